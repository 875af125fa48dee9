//! Gives a `<disk>` another image, and keeps its name, its bus and its other settings.

use super::chain::Chain;
use super::{attribute_of, child};
use crate::edit::replaced;
use crate::limits::parse_xml;
use roxmltree::Node;
use std::ops::Range;

/// The children of a `<disk>` that belong to its image. libvirt accepts the last two there or in `<source>`.
const OF_IMAGE: [&str; 4] = ["source", "backingStore", "auth", "encryption"];

/// The image that QEMU uses for a disk, in place of the one that libvirt names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Switch {
    /// The disk's name in the domain (`vda`).
    pub target: String,
    /// The path of the file or device.
    pub path: String,
    /// `raw`, `qcow2`, …
    pub format: String,
    /// Whether libvirt's image is its backing image, as after a snapshot.
    pub is_overlay: bool,
}

/// The name of the disk that has this alias in the XML of a running domain. QEMU knows a disk only by its alias.
#[must_use]
pub fn disk_with_alias(running: &str, is_alias: impl Fn(&str) -> bool) -> Option<String> {
    let document = parse_xml(running).ok()?;
    let mut disks = Chain::all(document.root_element());
    disks.find(|chain| attribute_of(chain.node, "alias", "name").is_some_and(&is_alias)).map(|chain| chain.disk.target)
}

/// The XML of a running domain as libvirt would have it if it had not missed this switch.
#[must_use]
pub fn with_switch(running: &str, switch: &Switch) -> Option<String> {
    let document = parse_xml(running).ok()?;
    let old = Chain::all(document.root_element()).find(|chain| chain.disk.target == switch.target)?.node;
    let (path, format) = (escaped(&switch.path), escaped(&switch.format));
    let (kind, key) = if path.starts_with("/dev/") { ("block", "dev") } else { ("file", "file") };
    // Keep the old image in the chain, because only the definition has the secret with which to open it.
    let backing = match (switch.is_overlay, old.attribute("type"), attribute_of(old, "driver", "type")) {
        (true, Some(kind), Some(format)) => {
            let image = text_of(running, old, &OF_IMAGE[..2])?;
            format!("<backingStore type='{}'><format type='{}'/>{image}</backingStore>", escaped(kind), escaped(format))
        }
        _ => String::new(),
    };
    let new = format!("<disk type='{kind}'><driver type='{format}'/><source {key}='{path}'/>{backing}</disk>");
    Some(replaced(running, [(old.range(), with_image_of(running.get(old.range())?, &new)?)]))
}

/// The element `disk` with the image of the element `other`, and without a block job on its former image.
pub(super) fn with_image_of(disk: &str, other: &str) -> Option<String> {
    let (own_document, other_document) = (parse_xml(disk).ok()?, parse_xml(other).ok()?);
    let (own, image) = (own_document.root_element(), other_document.root_element());
    let (mut new, format) = (text_of(other, image, &OF_IMAGE)?, attribute_of(image, "driver", "type").unwrap_or("raw"));
    let mut edits = vec![set_type(own, image.attribute("type").unwrap_or("file"))];
    match child(own, "driver") {
        Some(driver) => edits.push(set_type(driver, format)),
        None => new.insert_str(0, &format!("<driver name='qemu' type='{}'/>", escaped(format))),
    }
    let old = own.children().filter(|part| OF_IMAGE.contains(&part.tag_name().name()) || part.has_tag_name("mirror"));
    // The first of the old parts makes room for all new ones.
    edits.extend(old.map(|part| (part.range(), std::mem::take(&mut new))));
    new.is_empty().then(|| replaced(disk, edits))
}

fn text_of(xml: &str, node: Node<'_, '_>, tags: &[&str]) -> Option<String> {
    node.children().filter(|part| tags.contains(&part.tag_name().name())).map(|part| xml.get(part.range())).collect()
}

fn set_type(node: Node<'_, '_>, value: &str) -> (Range<usize>, String) {
    let after_tag = node.range().start + "<".len() + node.tag_name().name().len();
    match node.attribute_node("type") {
        Some(old) => (old.range_value(), escaped(value)),
        None => (after_tag..after_tag, format!(" type='{}'", escaped(value))),
    }
}

/// The value of an attribute, for either kind of quotes.
pub(super) fn escaped(value: &str) -> String {
    value.replace('&', "&amp;").replace('<', "&lt;").replace('\'', "&#39;").replace('"', "&#34;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overlay_keeps_the_old_image_with_its_secret_and_a_copy_replaces_it() {
        let domain = |disk: &str| format!("<domain><devices><disk {disk}<target dev='vda'/></disk></devices></domain>");
        let old = "<source dev='/dev/a'><encryption/></source><backingStore/>";
        let running = domain(&format!("type='block'><driver type='raw'/>{old}<mirror ready='pivot'/>"));
        let switch =
            |is_overlay| Switch { target: "vda".into(), path: "/it's".into(), format: "qcow2".into(), is_overlay };
        let new = "type='file'><driver type='qcow2'/><source file='/it&#39;s'/>";
        assert_eq!(with_switch(&running, &switch(false)), Some(domain(new)));
        let chain = format!("{new}<backingStore type='block'><format type='raw'/>{old}</backingStore>");
        assert_eq!(with_switch(&running, &switch(true)), Some(domain(&chain)));
    }

    #[test]
    fn a_disk_that_names_no_format_gets_that_of_its_new_image() {
        let overlay = "<disk type='file'><driver type='qcow2'/><source file='/b'/></disk>";
        let with_driver = |driver| with_image_of(&format!("<disk>{driver}<source file='/a'/></disk>"), overlay);
        assert_eq!(with_driver("<driver/>").as_deref(), Some(overlay));
        assert_eq!(with_driver(""), Some(overlay.replace("<driver ", "<driver name='qemu' ")));
    }
}

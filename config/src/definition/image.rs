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
}

/// The name of the disk that has this alias in the XML of a running domain. QEMU knows a disk only by its alias.
#[must_use]
pub fn disk_with_alias(running: &str, is_alias: impl Fn(&str) -> bool) -> Option<String> {
    let document = parse_xml(running).ok()?;
    let mut disks = Chain::all(document.root_element());
    disks.find(|chain| attribute_of(chain.node, "alias", "name").is_some_and(&is_alias)).map(|chain| chain.disk.target)
}

/// The XML of a running domain as libvirt would have it if it had not missed this switch.
///
/// Only the XML has the secrets with which images are opened. So an image that it names elsewhere keeps its description,
/// and any other gets the whole old chain below it. [`with_confirmed_chains`](super::with_confirmed_chains) then removes
/// the images that do not belong there.
#[must_use]
pub fn with_switch(running: &str, switch: &Switch) -> Option<String> {
    let document = parse_xml(running).ok()?;
    let old = Chain::all(document.root_element()).find(|chain| chain.disk.target == switch.target)?.node;
    let describe = |tag: &str, format_tag: &str, image: Node<'_, '_>| {
        let kind = escaped(image.attribute("type").unwrap_or("file"));
        let format = attribute_of(image, "driver", "type").or(attribute_of(image, "format", "type")).unwrap_or("raw");
        let parts = text_of(running, image, &OF_IMAGE[..2])?;
        Some(format!("<{tag} type='{kind}'><{format_tag} type='{}'/>{parts}</{tag}>", escaped(format)))
    };
    let is_new = |image: &Node<'_, '_>| {
        ["file", "dev"].iter().any(|key| attribute_of(*image, "source", key) == Some(&switch.path))
    };
    // A backing image comes before `<mirror>`, and has the rest of its chain.
    let new = if let Some(named) = old.descendants().skip(1).find(is_new) {
        describe("disk", "driver", named)?
    } else {
        let (path, format) = (escaped(&switch.path), escaped(&switch.format));
        let (kind, key) = if path.starts_with("/dev/") { ("block", "dev") } else { ("file", "file") };
        let backing = describe("backingStore", "format", old)?;
        format!("<disk type='{kind}'><driver type='{format}'/><source {key}='{path}'/>{backing}</disk>")
    };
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
    fn a_switch_keeps_the_secrets_of_the_images() {
        let domain = |disk: &str| format!("<domain><devices><disk {disk}<target dev='vda'/></disk></devices></domain>");
        let [old, copy] = ["/dev/a", "/dev/b"].map(|path| format!("<source dev='{path}'><encryption/></source>"));
        let mirror = format!("<mirror type='block'><format type='raw'/>{copy}</mirror>");
        let running = domain(&format!("type='block'><driver type='raw'/>{old}{mirror}"));
        let to = |path: &str, format: &str| {
            with_switch(&running, &Switch { target: "vda".into(), path: path.into(), format: format.into() })
        };
        assert_eq!(to("/dev/b", "luks"), Some(domain(&format!("type='block'><driver type='raw'/>{copy}"))));
        let overlay = format!(
            "type='file'><driver type='qcow2'/><source file='/it&#39;s'/>\
             <backingStore type='block'><format type='raw'/>{old}</backingStore>"
        );
        assert_eq!(to("/it's", "qcow2"), Some(domain(&overlay)));
    }

    #[test]
    fn a_disk_that_names_no_format_gets_that_of_its_new_image() {
        let overlay = "<disk type='file'><driver type='qcow2'/><source file='/b'/></disk>";
        let with_driver = |driver| with_image_of(&format!("<disk>{driver}<source file='/a'/></disk>"), overlay);
        assert_eq!(with_driver("<driver/>").as_deref(), Some(overlay));
        assert_eq!(with_driver(""), Some(overlay.replace("<driver ", "<driver name='qemu' ")));
    }
}

//! Compares two definitions in full, apart from the layout that libvirt changes when it writes one again.

use super::text;
use crate::limits::{parse_xml, with_levels};
use roxmltree::Node;

/// Whether two definitions differ at most in white space, quotes, and an order of devices that means nothing.
#[must_use]
pub fn is_same_xml(one: &str, other: &str) -> bool {
    is_same_without(one, other, |_| false)
}

/// Like [`is_same_xml`], but also ignores the `<profile>` of a TPM.
#[must_use]
pub fn differ_only_in_tpm_profile(one: &str, other: &str) -> bool {
    is_same_without(one, other, |node| {
        node.has_tag_name("profile") && node.ancestors().any(|outer| outer.has_tag_name("tpm"))
    })
}

/// Compares two definitions without the elements of devices that are `ignored`.
fn is_same_without(one: &str, other: &str, ignored: fn(Node<'_, '_>) -> bool) -> bool {
    if one == other {
        return true;
    }
    let (Ok(one), Ok(other)) = (parse_xml(one), parse_xml(other)) else { return false };
    parts(one.root_element(), ignored) == parts(other.root_element(), ignored)
}

/// An element without its children, at a depth below the part to which it belongs.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Element<'a> {
    name: &'a str,
    namespace: Option<&'a str>,
    level: usize,
    attributes: Vec<(&'a str, &'a str)>,
    text: String,
}

impl<'a> Element<'a> {
    fn of((level, node): (usize, Node<'a, 'a>)) -> Self {
        let mut attributes: Vec<_> = node.attributes().map(|it| (it.name(), it.value())).collect();
        attributes.sort_unstable();
        let text = if node.first_element_child().is_none() { text(node).trim().to_owned() } else { String::new() };
        Self { name: node.tag_name().name(), namespace: node.tag_name().namespace(), level, attributes, text }
    }
}

/// The domain without its devices, and each device.
fn parts<'a>(domain: Node<'a, 'a>, ignored: fn(Node<'_, '_>) -> bool) -> (Vec<Element<'a>>, Vec<Vec<Element<'a>>>) {
    let (mut rest, mut devices) = (vec![Element::of((0, domain))], Vec::<Vec<_>>::new());
    for part in domain.children().filter(Node::is_element) {
        if part.has_tag_name("devices") {
            let all = part.children().filter(Node::is_element);
            let elements = |device| with_levels(device).filter(|(_, node)| !ignored(*node)).map(Element::of).collect();
            devices.extend(all.map(elements));
        } else {
            rest.extend(with_levels(part).map(Element::of));
        }
    }
    // libvirt sorts disks and controllers itself. For other devices, such as interfaces, the order counts.
    let kind = |device: &[Element<'a>]| device.first().map(|element| element.name);
    devices.sort_by(|one, other| match kind(one) {
        Some("disk" | "controller") => one.cmp(other),
        own => own.cmp(&kind(other)),
    });
    (rest, devices)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_layout_is_ignored() {
        let is_same = |one: &str, other: &str| {
            let domain = |devices| format!("<domain><devices>{devices}</devices></domain>");
            is_same_xml(&domain(one), &domain(other).replace("><", ">\n<"))
        };
        assert!(is_same("<disk a='1' b='2'/><controller/><disk/>", "<disk/> <disk b=\"2\" a='1'/><controller/>"));
        assert!(!is_same("<interface a='1'/><interface/>", "<interface/><interface a='1'/>"));
        assert!(!is_same("<emulator>/a</emulator>", "<emulator>/b</emulator>"));
        assert!(!is_same("<disk><driver/></disk>", "<disk><driver cache='none'/></disk>"));
    }

    #[test]
    fn the_profile_that_libvirt_adds_to_a_tpm_can_be_ignored() {
        let domain = |backend: &str| format!("<domain><devices><tpm>{backend}</tpm></devices></domain>");
        let (new, started) = ("<backend version='2.0'/>", "<backend version='2.0'> <profile name='v1'/> </backend>");
        assert!(differ_only_in_tpm_profile(&domain(new), &domain(started)));
        assert!(!is_same_xml(&domain(new), &domain(started)));
        assert!(!differ_only_in_tpm_profile(&domain("<backend version='1.2'/>"), &domain(started)));
    }
}

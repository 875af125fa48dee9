//! The elements of a definition, without the layout that libvirt changes when it writes one again: white space, quotes,
//! comments, the order of attributes, and an order of devices that means nothing.

use super::{Disk, disk, text};
use crate::limits::with_levels;
use roxmltree::Node;

/// An element without its children, at a depth below the part to which it belongs.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Element<'a> {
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

/// All elements of a domain, sorted by what a difference in them means.
#[derive(Default)]
pub(super) struct Elements<'a> {
    pub(super) disks: Vec<DiskElements<'a>>,
    pub(super) tpm_profiles: Vec<Element<'a>>,
    /// The other devices.
    pub(super) devices: Vec<Vec<Element<'a>>>,
    /// The domain without its devices.
    pub(super) rest: Vec<Element<'a>>,
}

pub(super) struct DiskElements<'a> {
    pub(super) disk: Disk,
    bus: Option<&'a str>,
    pub(super) settings: Vec<Element<'a>>,
    pub(super) backing_chain: Vec<Element<'a>>,
}

impl<'a> Elements<'a> {
    pub(super) fn of(domain: Node<'a, 'a>) -> Self {
        let mut all = Self { rest: vec![Element::of((0, domain))], ..Self::default() };
        for part in domain.children().filter(Node::is_element) {
            if part.has_tag_name("devices") {
                part.children().filter(Node::is_element).for_each(|device| all.add_device(device));
            } else {
                all.rest.extend(with_levels(part).map(Element::of));
            }
        }
        // libvirt sorts controllers, and the disks of each bus. Any other order counts, and may choose the boot disk.
        let buses = Vec::from_iter(all.disks.iter().map(|disk| disk.bus));
        let bus = |disk: &DiskElements<'a>| buses.iter().position(|bus| *bus == disk.bus);
        all.disks.sort_by(|one, other| {
            (bus(one), &one.disk.target, &one.settings).cmp(&(bus(other), &other.disk.target, &other.settings))
        });
        let kind = |device: &[Element<'a>]| device.first().map(|element| element.name);
        all.devices.sort_by(|one, other| match kind(one) {
            Some("controller") => one.cmp(other),
            own => own.cmp(&kind(other)),
        });
        all
    }

    fn add_device(&mut self, device: Node<'a, 'a>) {
        if device.has_tag_name("disk") {
            let (backing_chain, settings) = split(device, "backingStore");
            let bus = device.children().find(|it| it.has_tag_name("target")).and_then(|it| it.attribute("bus"));
            self.disks.push(DiskElements { disk: disk(device), bus, settings, backing_chain });
        } else if device.has_tag_name("tpm") {
            let (profile, rest) = split(device, "profile");
            self.tpm_profiles.extend(profile);
            self.devices.push(rest);
        } else {
            self.devices.push(with_levels(device).map(Element::of).collect());
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Element<'a>> {
        let disks = self.disks.iter().flat_map(|disk| disk.settings.iter().chain(&disk.backing_chain));
        disks.chain(&self.tpm_profiles).chain(self.devices.iter().flatten()).chain(&self.rest)
    }
}

/// The elements of a device that are within one with this tag, and the others.
fn split<'a>(device: Node<'a, 'a>, tag: &str) -> (Vec<Element<'a>>, Vec<Element<'a>>) {
    let (mut within, mut others) = (Vec::new(), Vec::new());
    for (level, node) in with_levels(device) {
        let is_within = node.ancestors().any(|outer| outer.has_tag_name(tag));
        if is_within { &mut within } else { &mut others }.push(Element::of((level, node)));
    }
    (within, others)
}

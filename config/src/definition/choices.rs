//! What a definition leaves to libvirt, and how each start gets what libvirt chose at the first one.
//!
//! libvirt chooses again whenever it gets the text: a UUID and MAC addresses at random, the newest machine type and firmware of the
//! host, and PCI addresses in the order of the devices.
//!
//! The key of a choice repeats what the text asks for. So a choice ends when an administrator asks for something else. The keys are
//! stored, and must stay the same in later versions.

mod addresses;
#[cfg(test)]
mod tests;

use super::{attribute_of, child, children, path, source};
use crate::edit::replaced;
use crate::limits::parse_xml;
use belay_proto::definition::Choices;
use roxmltree::Node;
use std::collections::BTreeMap;
use std::ops::Range;

type Xml<'a> = Node<'a, 'a>;

/// Something that a definition leaves open.
struct Gap<'a> {
    key: String,
    place: Place<'a>,
    /// What the running domain has there.
    chosen: Option<String>,
}

enum Place<'a> {
    /// At the end of this element.
    Inside(Xml<'a>),
    /// Instead of this element.
    Instead(Xml<'a>),
    /// The attribute `machine` of this element.
    Machine(Xml<'a>),
    /// Instead of all that this `<os>` says about the firmware.
    Firmware(Xml<'a>),
}

/// What libvirt has chosen for a domain that was started with `text`. The choices in `before` stay if they still fit.
#[must_use]
pub fn choices(text: &str, before: &Choices, running: &str) -> Option<Choices> {
    let (own, running) = (parse_xml(text).ok()?, parse_xml(running).ok()?);
    let (own, running) = (own.root_element(), Some(running.root_element()));
    let layout = addresses::gaps(own, running);
    let fits = addresses::fit(own, &layout, before);
    let all = gaps(own, running).into_iter().map(|gap| (gap, true)).chain(layout.into_iter().map(|gap| (gap, fits)));
    let all = all.filter_map(|(Gap { key, chosen, .. }, stays)| {
        let kept = if stays { before.get(&key).cloned() } else { None };
        Some((key, kept.or(chosen)?))
    });
    Some(Choices::new(all.collect()))
}

/// The definition with what libvirt chose earlier. `None` if nothing changes.
#[must_use]
pub fn with_choices(text: &str, choices: &Choices) -> Option<String> {
    if choices.is_empty() {
        return None;
    }
    let document = parse_xml(text).ok()?;
    let own = document.root_element();
    let (mut all, layout) = (gaps(own, None), addresses::gaps(own, None));
    if addresses::fit(own, &layout, choices) {
        all.extend(layout);
    }
    let mut edits: Vec<(Range<usize>, String)> = Vec::new();
    let mut added: BTreeMap<Xml<'_>, String> = BTreeMap::new();
    for (place, chosen) in all.into_iter().filter_map(|gap| Some((gap.place, choices.get(&gap.key)?))) {
        match place {
            Place::Inside(node) => added.entry(node).or_default().push_str(chosen),
            Place::Instead(node) => edits.push((node.range(), chosen.clone())),
            Place::Machine(node) => {
                let first = node.range().start + "<type".len();
                edits.push(match node.attribute_node("machine") {
                    Some(asked) => (asked.range_value(), chosen.clone()),
                    None => (first..first, format!(" machine='{chosen}'")),
                });
            }
            Place::Firmware(os) => {
                let asked = firmware_parts(os).map(|part| part.range());
                let asked = asked.chain(os.attribute_node("firmware").map(|kind| kind.range()));
                edits.extend(asked.map(|range| (range, String::new())));
                added.entry(os).or_default().push_str(chosen);
            }
        }
    }
    for (node, inside) in added {
        let (element, Range { start, end }) = (written(node), node.range());
        edits.push(if element.ends_with("/>") {
            (end - "/>".len()..end, format!(">{inside}</{}>", node.tag_name().name()))
        } else {
            let last = start + element.rfind("</")?;
            (last..last, inside)
        });
    }
    (!edits.is_empty()).then(|| replaced(text, edits))
}

/// All gaps but PCI addresses.
fn gaps<'a>(own: Xml<'a>, running: Option<Xml<'a>>) -> Vec<Gap<'a>> {
    let mut gaps = Vec::new();
    let mut id = |tag, place| {
        let chosen = running.and_then(|running| Some(written(child(running, tag)?).to_owned()));
        gaps.push(Gap { key: tag.to_owned(), place, chosen });
    };
    if child(own, "uuid").is_none() {
        id("uuid", Place::Inside(own));
    }
    if let Some(empty) = child(own, "genid").filter(|node| path(*node).is_none()) {
        id("genid", Place::Instead(empty));
    }
    // A domain that was started by hand can be another kind of machine.
    let alike = running.filter(|running| is_q35(*running) == is_q35(own));
    gaps.extend(machine_gap(own, alike));
    gaps.extend(firmware_gaps(own, alike).into_iter().flatten());
    for Device { name, node, shown } in devices(own, running) {
        if node.has_tag_name("interface") && child(node, "mac").is_none() {
            let chosen = shown.and_then(|shown| Some(written(child(shown, "mac")?).to_owned()));
            gaps.push(Gap { key: format!("mac {name}"), place: Place::Inside(node), chosen });
        }
    }
    gaps
}

fn machine(domain: Xml<'_>) -> Option<&str> {
    attribute_of(child(domain, "os")?, "type", "machine")
}

fn is_q35(domain: Xml<'_>) -> bool {
    machine(domain).is_some_and(|machine| machine.contains("q35"))
}

fn machine_gap<'a>(own: Xml<'a>, running: Option<Xml<'a>>) -> Option<Gap<'a>> {
    let (node, asked) = (child(child(own, "os")?, "type")?, machine(own).unwrap_or_default());
    let chosen = running.and_then(machine).filter(|chosen| *chosen != asked).map(str::to_owned);
    // A name with a version means the same on each host.
    (!asked.contains('.')).then(|| Gap { key: format!("machine {asked}"), place: Place::Machine(node), chosen })
}

fn firmware_parts(os: Xml<'_>) -> impl Iterator<Item = Xml<'_>> {
    ["firmware", "loader", "nvram", "varstore"].into_iter().filter_map(move |tag| child(os, tag))
}

/// The variables of one firmware do not fit another one.
fn firmware_gaps<'a>(own: Xml<'a>, running: Option<Xml<'a>>) -> Option<Vec<Gap<'a>>> {
    let os = child(own, "os")?;
    let names = |os, tag| child(os, tag).is_some_and(|node| path(node).is_some() || child(node, "source").is_some());
    let is_uefi = os.attribute("firmware") == Some("efi") || attribute_of(os, "loader", "type") == Some("pflash");
    if !is_uefi || names(os, "loader") && names(os, "nvram") {
        return None;
    }
    let asked: String = firmware_parts(os).flat_map(|part| written(part).split_whitespace()).collect();
    let asked = format!("{} {asked}", if is_q35(own) { "q35" } else { "other" });
    let shown = running.and_then(|running| child(running, "os")).filter(|os| names(*os, "loader"));
    let chosen =
        shown.map(|os| firmware_parts(os).filter(|part| !part.has_tag_name("firmware")).map(written).collect());
    let mut gaps = vec![Gap { key: format!("firmware {asked}"), place: Place::Firmware(os), chosen }];
    // Secure Boot needs it, and libvirt switches it on only for a firmware that it chooses.
    if let Some(features) = child(own, "features").filter(|features| child(*features, "smm").is_none()) {
        let chosen = running.and_then(|running| Some(written(child(child(running, "features")?, "smm")?).to_owned()));
        gaps.push(Gap { key: format!("smm {asked}"), place: Place::Inside(features), chosen });
    }
    Some(gaps)
}

/// A device of a definition.
struct Device<'a> {
    /// It stays the same when other kinds of devices come and go.
    name: String,
    node: Xml<'a>,
    /// The same device in the running domain.
    shown: Option<Xml<'a>>,
}

fn all_devices(domain: Xml<'_>) -> impl Iterator<Item = Xml<'_>> {
    children(domain, "devices").flat_map(|devices| devices.children()).filter(Node::is_element)
}

fn devices<'a>(own: Xml<'a>, running: Option<Xml<'a>>) -> Vec<Device<'a>> {
    let with_marks = |node| (node, marks(node));
    let mut left: Vec<_> = running.into_iter().flat_map(all_devices).map(with_marks).collect();
    let mut own: Vec<_> = all_devices(own).map(with_marks).collect();
    // Otherwise an interface without a MAC address could be taken for one that has its own.
    own.sort_by_key(|(_, marks)| std::cmp::Reverse(marks.len()));
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let devices = own.into_iter().map(|(node, marks)| {
        let same = left.iter().position(|(_, shown)| marks.iter().all(|mark| shown.contains(mark)));
        let name = marks.join(" ");
        let count = counts.entry(name.clone()).or_default();
        *count += 1;
        Device { name: format!("{name} {count}"), node, shown: same.map(|place| left.remove(place).0) }
    });
    devices.collect()
}

/// What tells a device from the others. libvirt adds more of it.
fn marks(device: Xml<'_>) -> Vec<String> {
    let (tag, inner) = (device.tag_name().name(), |tag, key| attribute_of(device, tag, key));
    let of_host = source(device, "").map(|source| source.name);
    let marks = match tag {
        "disk" => vec![inner("target", "dev"), inner("target", "bus")],
        "interface" => {
            vec![inner("mac", "address"), ["network", "bridge", "dev"].into_iter().find_map(|key| inner("source", key))]
        }
        "hostdev" => vec![of_host.as_deref()],
        _ => {
            vec![device.attribute("type"), device.attribute("index"), device.attribute("model"), inner("target", "dir")]
        }
    };
    std::iter::once(format!("<{tag}>")).chain(marks.into_iter().flatten().map(str::to_lowercase)).collect()
}

fn written(node: Xml<'_>) -> &str {
    node.document().input_text().get(node.range()).unwrap_or_default()
}

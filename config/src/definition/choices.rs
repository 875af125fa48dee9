//! Keeps a VM's virtual hardware stable across starts, by recording the values that libvirt chose at the first one.
//!
//! If a definition omits a value, libvirt chooses it anew each time it is given the XML: a random UUID and MAC
//! addresses, the host's newest machine type and firmware, and PCI addresses in device order. The guest would see
//! different hardware after a restart or a failover.
//!
//! Each omitted value is a *gap*, and libvirt's value for it is a *choice*. `choices` reads the choices from the live
//! XML of the running domain, and `with_choices` inserts them into the definition for the next start.
//!
//! A guest can use its hardware before the choices have reached the cluster. The values that would be random on the same
//! host, MAC addresses and the generation ID, are therefore not left to libvirt: `settled` derives them from the text.
//!
//! The key of a choice includes what the definition asked for: `machine q35` may map to `pc-q35-7.2`. If an
//! administrator asks for something else, the key no longer matches, and libvirt chooses again. The keys are stored, so
//! their format must not change in later versions.

mod addresses;
#[cfg(test)]
mod tests;

use super::{attribute_of, child, children, path, source};
use crate::edit::replaced;
use crate::limits::parse_xml;
use belay_proto::definition::Choices;
use belay_proto::hash;
use roxmltree::Node;
use std::collections::BTreeMap;
use std::ops::Range;

type Xml<'a> = Node<'a, 'a>;

/// A value that the definition leaves for libvirt to choose.
struct Gap<'a> {
    key: String,
    place: Place<'a>,
    /// The value in the running domain, if one was given.
    chosen: Option<String>,
}

enum Place<'a> {
    /// Append to the children of this element.
    Inside(Xml<'a>),
    /// Replace this element.
    Instead(Xml<'a>),
    /// Set the attribute `machine` of this element.
    Machine(Xml<'a>),
    /// Replace all firmware settings of this `<os>`.
    Firmware(Xml<'a>),
}

/// The values that libvirt chose for a domain that was started with `text`, and whose live XML is `running`.
///
/// Earlier choices in `before` take precedence. If their PCI addresses now collide, all of those are replaced.
#[must_use]
pub fn choices(text: &str, before: &Choices, running: &str) -> Option<Choices> {
    let (own, running) = (parse_xml(text).ok()?, parse_xml(running).ok()?);
    let (own, running) = (own.root_element(), Some(running.root_element()));
    let layout = addresses::gaps(own, running);
    let fits = addresses::are_free_of_collisions(own, &layout, before);
    let all = gaps(own, running).into_iter().map(|gap| (gap, true)).chain(layout.into_iter().map(|gap| (gap, fits)));
    let all = all.filter_map(|(Gap { key, chosen, .. }, keeps_earlier)| {
        let kept = if keeps_earlier { before.get(&key).cloned() } else { None };
        Some((key, kept.or(chosen)?))
    });
    Some(Choices::new(all.collect()))
}

/// The definition with libvirt's earlier choices filled in. `None` if nothing changes.
#[must_use]
pub fn with_choices(text: &str, choices: &Choices) -> Option<String> {
    if choices.is_empty() {
        return None;
    }
    let document = parse_xml(text).ok()?;
    let own = document.root_element();
    let (mut all, layout) = (gaps(own, None), addresses::gaps(own, None));
    if addresses::are_free_of_collisions(own, &layout, choices) {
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
        let (element, Range { start, end }) = (source_text(node), node.range());
        edits.push(if element.ends_with("/>") {
            (end - "/>".len()..end, format!(">{inside}</{}>", node.tag_name().name()))
        } else {
            let last = start + element.rfind("</")?;
            (last..last, inside)
        });
    }
    (!edits.is_empty()).then(|| replaced(text, edits))
}

/// The `known` choices, and a derived one for each other gap in `text` that libvirt would fill at random.
#[must_use]
pub fn settled(text: &str, known: &Choices, cluster: &str) -> Choices {
    let Ok(document) = parse_xml(text) else { return known.clone() };
    let own = document.root_element();
    let new = gaps(own, None).into_iter().filter_map(|Gap { key, .. }| {
        let value = derived(cluster, text, &key)?;
        Some((key, value))
    });
    Choices::new(new.chain(known.iter().map(|(key, value)| (key.clone(), value.clone()))).collect())
}

/// A value that is the same on all hosts, and differs between clusters that share a network.
///
/// The UUID is not derived, because libvirt may already have the domain with another one, under which it keeps the TPM.
fn derived(cluster: &str, text: &str, key: &str) -> Option<String> {
    // The text comes last, so that it spreads a small difference between two keys over all bits.
    let hash =
        |part: &str| [part, key, cluster, text].iter().fold(hash::START, |sum, it| hash::extend(sum, it.as_bytes()));
    if key.starts_with("mac ") {
        // libvirt's prefix for QEMU.
        let [first, second, third, ..] = hash("").to_be_bytes();
        Some(format!("<mac address='52:54:00:{first:02x}:{second:02x}:{third:02x}'/>"))
    } else {
        (key == "genid").then(|| format!("<genid>{:016x}{:016x}</genid>", hash("high"), hash("low")))
    }
}

/// All gaps in the configured definition `own`, except PCI addresses. `running` is the live XML when choices are
/// recorded, and `None` when they are applied.
fn gaps<'a>(own: Xml<'a>, running: Option<Xml<'a>>) -> Vec<Gap<'a>> {
    let mut gaps = Vec::new();
    let mut id = |tag, place| {
        let chosen = running.and_then(|running| Some(source_text(child(running, tag)?).to_owned()));
        gaps.push(Gap { key: tag.to_owned(), place, chosen });
    };
    if child(own, "uuid").is_none() {
        id("uuid", Place::Inside(own));
    }
    if let Some(empty) = child(own, "genid").filter(|node| path(*node).is_none()) {
        id("genid", Place::Instead(empty));
    }
    // A domain that was started by hand may have another chipset than the definition. Its machine type and firmware
    // would not fit the definition, so do not record them.
    let same_chipset = running.filter(|running| is_q35(*running) == is_q35(own));
    gaps.extend(machine_gap(own, same_chipset));
    gaps.extend(firmware_gaps(own, same_chipset).into_iter().flatten());
    for Device { name, node, live } in devices(own, running) {
        if node.has_tag_name("interface") && child(node, "mac").is_none() {
            let chosen = live.and_then(|live| Some(source_text(child(live, "mac")?).to_owned()));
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
    // A versioned machine type, such as `pc-q35-7.2`, means the same on each host and so is no gap.
    (!asked.contains('.')).then(|| Gap { key: format!("machine {asked}"), place: Place::Machine(node), chosen })
}

fn firmware_parts(os: Xml<'_>) -> impl Iterator<Item = Xml<'_>> {
    ["firmware", "loader", "nvram", "varstore"].into_iter().filter_map(move |tag| child(os, tag))
}

/// Pins the UEFI firmware, because the variables that one firmware has written do not work with another.
fn firmware_gaps<'a>(own: Xml<'a>, running: Option<Xml<'a>>) -> Option<Vec<Gap<'a>>> {
    let os = child(own, "os")?;
    let has_file = |os, tag| child(os, tag).is_some_and(|node| path(node).is_some() || child(node, "source").is_some());
    let is_uefi = os.attribute("firmware") == Some("efi") || attribute_of(os, "loader", "type") == Some("pflash");
    if !is_uefi || has_file(os, "loader") && has_file(os, "nvram") {
        return None;
    }
    let asked: String = firmware_parts(os).flat_map(|part| source_text(part).split_whitespace()).collect();
    let asked = format!("{} {asked}", if is_q35(own) { "q35" } else { "other" });
    let live = running.and_then(|running| child(running, "os")).filter(|os| has_file(*os, "loader"));
    let chosen =
        live.map(|os| firmware_parts(os).filter(|part| !part.has_tag_name("firmware")).map(source_text).collect());
    let mut gaps = vec![Gap { key: format!("firmware {asked}"), place: Place::Firmware(os), chosen }];
    // Secure Boot needs SMM. libvirt enables it only when it selects the firmware itself, which it no longer does once
    // the firmware is pinned.
    if let Some(features) = child(own, "features").filter(|features| child(*features, "smm").is_none()) {
        let chosen =
            running.and_then(|running| Some(source_text(child(child(running, "features")?, "smm")?).to_owned()));
        gaps.push(Gap { key: format!("smm {asked}"), place: Place::Inside(features), chosen });
    }
    Some(gaps)
}

/// A device of a definition.
struct Device<'a> {
    /// Identifies the device in the keys of choices. It is not affected by adding or removing other kinds of devices.
    name: String,
    node: Xml<'a>,
    /// The same device in the running domain.
    live: Option<Xml<'a>>,
}

fn all_devices(domain: Xml<'_>) -> impl Iterator<Item = Xml<'_>> {
    children(domain, "devices").flat_map(|devices| devices.children()).filter(Node::is_element)
}

/// Lists the devices of the definition, and pairs each with the same device in the running domain, if there is one.
fn devices<'a>(own: Xml<'a>, running: Option<Xml<'a>>) -> Vec<Device<'a>> {
    let with_identifiers = |node| (node, identifiers(node));
    let mut left: Vec<_> = running.into_iter().flat_map(all_devices).map(with_identifiers).collect();
    let mut own: Vec<_> = all_devices(own).map(with_identifiers).collect();
    // Match the most specific devices first. Otherwise an interface without a MAC address could be paired with the live
    // interface that belongs to one with an explicit address.
    own.sort_by_key(|(_, identifiers)| std::cmp::Reverse(identifiers.len()));
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let devices = own.into_iter().map(|(node, identifiers)| {
        let same = left.iter().position(|(_, live)| identifiers.iter().all(|mark| live.contains(mark)));
        let name = identifiers.join(" ");
        let count = counts.entry(name.clone()).or_default();
        *count += 1;
        Device { name: format!("{name} {count}"), node, live: same.map(|place| left.remove(place).0) }
    });
    devices.collect()
}

/// The values that identify a device. In the live XML the same device can have more of them, because libvirt fills in
/// omitted ones.
fn identifiers(device: Xml<'_>) -> Vec<String> {
    let (tag, inner) = (device.tag_name().name(), |tag, key| attribute_of(device, tag, key));
    let of_host = source(device, "").map(|source| source.name);
    let identifiers = match tag {
        "disk" => vec![inner("target", "dev"), inner("target", "bus")],
        "interface" => {
            vec![inner("mac", "address"), ["network", "bridge", "dev"].into_iter().find_map(|key| inner("source", key))]
        }
        "hostdev" => vec![of_host.as_deref()],
        _ => {
            vec![device.attribute("type"), device.attribute("index"), device.attribute("model"), inner("target", "dir")]
        }
    };
    std::iter::once(format!("<{tag}>")).chain(identifiers.into_iter().flatten().map(str::to_lowercase)).collect()
}

fn source_text(node: Xml<'_>) -> &str {
    node.document().input_text().get(node.range()).unwrap_or_default()
}

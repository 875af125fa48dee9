//! Tracks changes to the disks of a running domain, and applies them to the definition for its next start.
//!
//! An external snapshot, a block job or a hot-plug changes which images a domain uses, but not the definition that it
//! was started with. A restart from that definition would use stale images. So `known_disks` records each disk's
//! original source (`was`) and its current one (`now`), and `with_known_disks` replays the differences.

use super::chain::Chain;
use super::image::{escaped, with_image_of};
use super::{Disk, VmDefinition, attribute_of, child, children, disk, text_without, without_devices};
use crate::edit::replaced;
use crate::limits::parse_xml;
use belay_proto::DefinitionText;
use belay_proto::disks::{DiskFacts, KnownDisk};
use roxmltree::Node;
use std::collections::BTreeMap;
use std::ops::Range;

/// The children that `known_disks` leaves out of a disk. The engine calls that function, so members of all releases
/// must agree on this list.
const RUNTIME_CHILDREN: [&str; 3] = ["backingStore", "mirror", "alias"];

impl Disk {
    /// What the cluster knows about the image of this disk, under whichever name the domain had it.
    #[must_use]
    pub fn known_in<'a>(&self, known: &'a [KnownDisk]) -> Option<&'a KnownDisk> {
        let source = self.source.as_ref()?.to_string();
        known.iter().find(|known| known.now.as_ref() == Some(&source))
    }
}

/// Compares the live XML of a domain (`running`) with the definition that it was started with.
///
/// `before` is the previous result. If `started_with` is not known, the original sources come from `before`, and a disk
/// that is not listed there is treated as unchanged.
#[must_use]
pub fn known_disks(
    started_with: Option<&str>,
    before: &[KnownDisk],
    running: &str,
    facts: &BTreeMap<String, DiskFacts>,
) -> Option<Vec<KnownDisk>> {
    let own = match started_with {
        Some(text) => Some(VmDefinition::read(text).ok()?),
        None => None,
    };
    let source_before = |target: &str, now: Option<&str>| match &own {
        Some(own) => own.disks.iter().find(|disk| disk.target == target).map(source_name),
        None => {
            before.iter().find(|disk| disk.target == target).map_or(now.map(str::to_owned), |disk| disk.was.clone())
        }
    };
    let document = parse_xml(running).ok()?;
    let devices = child(document.root_element(), "devices")?;
    let mut known: Vec<KnownDisk> = Vec::new();
    for node in children(devices, "disk") {
        let found = disk(node);
        let now = source_name(&found);
        let was = source_before(&found.target, Some(&now));
        // If an optional medium was missing at the start, libvirt leaves the drive empty. Do not record that as a
        // change, so that the next start tries the medium again.
        let is_missing = now.is_empty() && own.as_ref().is_some_and(|own| is_optional(own, &found.target));
        let now = if is_missing { was.clone().unwrap_or_default() } else { now };
        let changed = was.as_ref() != Some(&now);
        let element = changed
            .then(|| text_without(running, node, |child| RUNTIME_CHILDREN.contains(&child.tag_name().name())))
            .flatten()
            .map(DefinitionText::from);
        let mut facts = facts.get(&found.target).cloned().unwrap_or_default();
        if facts.storage.is_none() {
            // Hung storage cannot be identified, so keep what was last known about the same image.
            let last = before.iter().find(|disk| disk.target == found.target && disk.now.as_ref() == Some(&now));
            facts.storage = last.and_then(|disk| disk.facts.storage.clone());
        }
        known.push(KnownDisk { target: found.target, was, now: Some(now), element, format: None, facts });
    }
    let targets: Vec<String> = match &own {
        // An optional disk may be absent only because its image was missing at the start, so it was not detached.
        Some(own) => own.disks.iter().filter(|disk| !disk.optional).map(|disk| disk.target.clone()).collect(),
        None => before.iter().filter(|disk| disk.was.is_some()).map(|disk| disk.target.clone()).collect(),
    };
    for target in targets {
        if known.iter().all(|disk| disk.target != target) {
            let was = source_before(&target, None);
            known.push(KnownDisk { target, was, now: None, element: None, format: None, facts: DiskFacts::default() });
        }
    }
    Some(known)
}

/// The disks that differ between two definitions, each with its backing chain as in [`disk_element`].
#[must_use]
pub fn disk_changes(before: &str, now: &str) -> Option<Vec<KnownDisk>> {
    let mut disks = known_disks(Some(before), &[], now, &BTreeMap::new())?;
    disks.retain(|disk| disk.was != disk.now);
    for disk in &mut disks {
        disk.element = disk_element(now, &disk.target).map(DefinitionText::from);
    }
    Some(disks)
}

/// The definition, updated to the disks that the domain last used. `None` if it has them already.
///
/// A disk is its image, so it follows a switch to another image even if an edit has renamed it, as a change of its bus
/// does. If an administrator has given a disk another image since the domain was started, that change wins.
#[must_use]
pub fn with_known_disks(text: &str, known: &[KnownDisk]) -> Option<String> {
    with_changes(text, known, true)
}

/// Like [`with_known_disks`], but a renamed disk keeps its image. The engine decides that way before protocol 15.
#[must_use]
pub fn with_known_disks_by_name(text: &str, known: &[KnownDisk]) -> Option<String> {
    with_changes(text, known, false)
}

fn with_changes(text: &str, known: &[KnownDisk], follows_renamed: bool) -> Option<String> {
    if known.iter().all(|disk| disk.was == disk.now) {
        return None;
    }
    let document = parse_xml(text).ok()?;
    let devices = child(document.root_element(), "devices")?;
    let end = devices.last_child()?.range().end;
    let mut edits: Vec<(Range<usize>, String)> = Vec::new();
    for changed in known.iter().filter(|disk| disk.was != disk.now) {
        let named = children(devices, "disk").find(|node| disk(*node).target == changed.target);
        let renamed = if named.map(|node| source_name(&disk(node))) == changed.was {
            None
        } else if follows_renamed && let Some(node) = renamed_disk(devices, changed, known) {
            Some(node)
        } else {
            continue;
        };
        let node = renamed.or(named);
        let element = match (&changed.element, &changed.now, node) {
            (Some(element), _, Some(node)) if renamed.is_some() => with_image_of(text.get(node.range())?, element)?,
            (Some(element), ..) => element.to_string(),
            // An administrator chose another file for this disk.
            (None, Some(now), Some(node)) => with_file(text.get(node.range())?, now, changed.format.as_deref())?,
            _ => String::new(),
        };
        edits.push((node.map_or(end..end, |node| node.range()), element));
    }
    (!edits.is_empty()).then(|| replaced(text, edits))
}

/// The writable disk that still has the image which `changed` has left, under another name.
fn renamed_disk<'a, 'i>(devices: Node<'a, 'i>, changed: &KnownDisk, known: &[KnownDisk]) -> Option<Node<'a, 'i>> {
    let (left, now) = changed.was.as_ref().zip(changed.now.as_ref())?;
    // If the domain had the image under two names, or still has it, the other one is no renamed disk.
    let is_shared =
        |other: &KnownDisk| other.target != changed.target && [&other.was, &other.now].contains(&&changed.was);
    // If the definition has the new image already, the old one is a further disk.
    let has_new_image = children(devices, "disk").any(|node| source_name(&disk(node)) == *now);
    if left.is_empty() || now.is_empty() || has_new_image || known.iter().any(is_shared) {
        return None;
    }
    children(devices, "disk").find(|node| disk(*node).writable && source_name(&disk(*node)) == *left)
}

/// Like [`Comparison::WithoutImages`](super::Comparison), but another layout of the XML is a difference too. The engine
/// decides that way before protocol 15.
#[must_use]
pub fn differ_only_in_disks(one: &str, other: &str) -> bool {
    let parts = |xml: &str| {
        let words = |text: String| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let document = parse_xml(xml).ok()?;
        let disks = child(document.root_element(), "devices").into_iter().flat_map(|all| children(all, "disk"));
        let settings = disks.map(|node| {
            let text = text_without(xml, node, |part| part.has_tag_name("backingStore"));
            let Disk { target, source, .. } = disk(node);
            ((target, source), text.map(words))
        });
        Some((words(without_devices(xml, |device| device.has_tag_name("disk"))?), BTreeMap::from_iter(settings)))
    };
    one == other
        || parts(one).zip(parts(other)).is_some_and(|((rest, disks), (other_rest, others))| {
            rest == other_rest && disks.iter().all(|(disk, own)| others.get(disk).is_none_or(|other| other == own))
        })
}

/// The `<disk>` with this name in libvirt's XML of a domain, in the form for a definition.
///
/// Unlike the element from [`known_disks`], it has the backing chain, with the secrets of encrypted images. A disk
/// without a path gets none, because no start could check it against the image headers.
#[must_use]
pub fn disk_element(xml: &str, target: &str) -> Option<String> {
    let document = parse_xml(xml).ok()?;
    let chain = Chain::all(document.root_element()).find(|chain| chain.disk.target == target)?;
    let keeps_chain = chain.images.first().is_some_and(|top| top.local().is_some());
    text_without(xml, chain.node, |part| match part.tag_name().name() {
        "mirror" => true,
        "backingStore" => !keeps_chain,
        // Only the aliases with this prefix are an administrator's.
        "alias" => !part.attribute("name").is_some_and(|name| name.starts_with("ua-")),
        _ => false,
    })
}

/// Changes the source of a `<disk>` to another file (`file /vms/web1.qcow2`) or device (`block /dev/vg/web1`), and
/// optionally its format.
#[must_use]
pub fn with_file(element: &str, file: &str, format: Option<&str>) -> Option<String> {
    let document = parse_xml(element).ok()?;
    let place = |tag, key: &str| Some(child(document.root_element(), tag)?.attribute_node(key)?.range_value());
    let (kind, file) = file.split_once(' ')?;
    let file = escaped(file);
    let source = child(document.root_element(), "source")?;
    let path = source.attribute_node("file").or_else(|| source.attribute_node("dev"))?;
    let key = if kind == "block" { "dev" } else { "file" };
    let mut edits = vec![(path.range_qname(), key), (path.range_value(), file.as_str())];
    edits.extend(document.root_element().attribute_node("type").map(|old| (old.range_value(), kind)));
    if let Some(format) = format {
        edits.push((place("driver", "type")?, format));
    }
    // The backing chain belongs to the previous file.
    edits.extend(child(document.root_element(), "backingStore").map(|chain| (chain.range(), "")));
    Some(replaced(element, edits))
}

/// The block jobs that are ready to pivot: for each disk's name, the file that it would switch to and its format.
pub type ReadyJobs = BTreeMap<String, (String, Option<String>)>;

/// Finds the block jobs that are ready to pivot in the live XML of a domain.
#[must_use]
pub fn ready_block_jobs(running: &str) -> ReadyJobs {
    let Ok(document) = parse_xml(running) else { return BTreeMap::new() };
    let devices = child(document.root_element(), "devices").into_iter();
    let ready = devices.flat_map(|devices| children(devices, "disk")).filter_map(|node| {
        // `ready` is `pivot` while the switch is in progress.
        let mirror =
            child(node, "mirror").filter(|mirror| matches!(mirror.attribute("ready"), Some("yes" | "pivot")))?;
        let file = child(mirror, "source").and_then(|source| source.attribute("file").or(source.attribute("dev")));
        let format = attribute_of(mirror, "format", "type").map(str::to_owned);
        Some((disk(node).target, (file.unwrap_or("another image").to_owned(), format)))
    });
    ready.collect()
}

fn is_optional(definition: &VmDefinition, target: &str) -> bool {
    definition.disks.iter().any(|disk| disk.target == target && disk.optional)
}

fn source_name(disk: &Disk) -> String {
    disk.source.as_ref().map(ToString::to_string).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(target: &str, file: &str) -> String {
        format!("<disk type='file'><driver type='qcow2'/><source file='{file}'/><target dev='{target}'/></disk>")
    }

    fn domain(disks: &[String]) -> String {
        format!("<domain><name>a</name><devices><emulator>/q</emulator>{}</devices></domain>", disks.concat())
    }

    /// The definition for the next start after the domain ran with `running`.
    fn next(started_with: &str, running: &str) -> Option<String> {
        with_known_disks(started_with, &known_disks(Some(started_with), &[], running, &BTreeMap::new()).unwrap())
    }

    #[test]
    fn a_start_gets_the_disks_that_the_domain_had_last() {
        let (a, b) = (file("vda", "/a"), file("vdb", "/b"));
        let own = domain(&[a.clone(), b.clone()]);
        assert_eq!(next(&own, &own), None);
        let snapshot = file("vda", "/a.snap");
        let shown = snapshot.replace("<target", "<backingStore type='file'><source file='/a'/></backingStore><target");
        assert_eq!(next(&own, &domain(&[shown, b.clone()])), Some(domain(&[snapshot, b.clone()])));
        assert_eq!(
            next(&own, &domain(std::slice::from_ref(&a))),
            Some(domain(std::slice::from_ref(&a))),
            "a detached disk"
        );
        let more = [a, b, file("vdc", "/c")];
        assert_eq!(next(&own, &domain(&more)), Some(domain(&more)), "an attached disk");
    }

    #[test]
    fn a_disk_that_was_changed_in_the_definition_stays() {
        let own = domain(&[file("vda", "/a")]);
        let known = known_disks(Some(&own), &[], &domain(&[file("vda", "/a.snap")]), &BTreeMap::new()).unwrap();
        let edited = domain(&[file("vda", "/new")]);
        assert_eq!(with_known_disks(&edited, &known), None);
        assert_eq!(with_known_disks(&domain(&[]), &known), None, "the administrator has removed it");
        assert_eq!(with_known_disks("no XML", &known), None);
    }

    #[test]
    fn a_renamed_disk_follows_its_image_and_keeps_its_own_settings() {
        let own = domain(&[file("vda", "/a"), file("vdb", "/b")]);
        let running = domain(&[file("vda", "/a.snap"), file("vdb", "/b.snap")]);
        let known = known_disks(Some(&own), &[], &running, &BTreeMap::new()).unwrap();
        let renamed = |names: [&str; 2], ending: &str| {
            let first = file(names[0], &format!("/a{ending}")).replace("<driver ", "<driver cache='none' ");
            domain(&[first, file(names[1], &format!("/b{ending}"))])
        };
        for names in [["sda", "sdb"], ["vdb", "vda"]] {
            let raw = renamed(names, "").replace("qcow2", "raw");
            assert_eq!(with_known_disks(&raw, &known), Some(renamed(names, ".snap")));
            assert_eq!(with_known_disks_by_name(&raw, &known), None);
        }
        let both = domain(&[file("vda", "/a.snap"), file("vdc", "/a")]);
        assert_eq!(with_known_disks(&both, &known), None, "the old image is a further disk");
        let read_only = file("sda", "/a").replace("<target", "<readonly/><target");
        assert_eq!(with_known_disks(&domain(&[read_only]), &known), None, "a look at the old image");
    }

    #[test]
    fn other_settings_of_a_disk_are_a_difference_and_other_disks_are_none() {
        let own = domain(&[file("vda", "/a") + "\n"]);
        assert!(differ_only_in_disks(&own, &domain(&[file("vda", "/a.snap") + "\n", file("vdb", "/b") + "\n"])));
        assert!(!differ_only_in_disks(&own, &own.replace("<driver ", "<driver cache='none' ")));
        assert!(!differ_only_in_disks(&own, &own.replace("<source ", "<source startupPolicy='optional' ")));
    }

    #[test]
    fn changes_add_up_while_the_definition_is_not_known() {
        let (facts, running) = (BTreeMap::new(), |file_name: &str| domain(&[file("vda", file_name)]));
        let first = known_disks(None, &[], &running("/a"), &facts).unwrap();
        assert_eq!(with_known_disks(&running("/a"), &first), None);
        let second = known_disks(None, &first, &running("/a.1"), &facts).unwrap();
        let third = known_disks(None, &second, &running("/a.2"), &facts).unwrap();
        assert_eq!(with_known_disks(&running("/a"), &third), Some(running("/a.2")));
        let detached = known_disks(None, &third, &domain(&[]), &facts).unwrap();
        assert_eq!(with_known_disks(&running("/a"), &detached), Some(domain(&[])));
    }

    #[test]
    fn an_administrator_can_choose_another_file_in_another_format() {
        let (facts, format) = (DiskFacts::default(), Some("raw".to_owned()));
        let [was, now] = ["file /a.snap", "file /it's & <it>"].map(|text| Some(text.to_owned()));
        let known = [KnownDisk { target: "vda".to_owned(), was, now, element: None, format, facts }];
        let text = with_known_disks(&domain(&[file("vda", "/a.snap")]), &known).unwrap();
        assert!(text.contains("type='raw'"), "{text}");
        let source = VmDefinition::read(&text).unwrap().disks[0].source.clone().unwrap();
        assert_eq!(source.name, "/it's & <it>");
    }

    #[test]
    fn an_administrator_can_choose_a_device_instead_of_a_file_and_back() {
        let device = with_file(&file("vda", "/a"), "block /dev/vg/a", None).unwrap();
        assert!(device.starts_with("<disk type='block'>") && device.contains("<source dev='/dev/vg/a'/>"), "{device}");
        assert_eq!(with_file(&device, "file /a", None), Some(file("vda", "/a")));
    }

    #[test]
    fn an_optional_disk_that_was_missing_comes_back() {
        let cd = file("sda", "/cd.iso").replace("<source ", "<source startupPolicy='optional' ");
        let own = domain(&[file("vda", "/a"), cd]);
        assert_eq!(next(&own, &domain(&[file("vda", "/a")])), None);
    }

    #[test]
    fn a_block_job_that_can_switch_at_any_moment_is_found() {
        let disk = |ready: &str| {
            let mirror = format!(
                "<mirror type='file' file='/a' job='active-commit'{ready}><format type='raw'/><source file='/a'/></mirror>"
            );
            domain(&[file("vda", "/a.snap").replace("<target", &format!("{mirror}<target"))])
        };
        assert_eq!(ready_block_jobs(&disk("")), BTreeMap::new());
        let (ready, becomes) = (disk(" ready='yes'"), ("/a".to_owned(), Some("raw".to_owned())));
        assert_eq!(ready_block_jobs(&ready)["vda"], becomes);
        assert_eq!(ready_block_jobs(&ready.replace("file='/a'", "dev='/a'"))["vda"], becomes);
    }

    #[test]
    fn a_chain_stays_with_its_disk_but_not_with_another_file() {
        let chain = "<backingStore type='file'><source file='/b'><encryption/></source></backingStore>";
        let with = |parts: &str| file("vda", "/a").replace("<target", &format!("{parts}<target"));
        let running = domain(&[with(&format!("{chain}<mirror/><alias name='virtio-disk0'/>"))]);
        assert_eq!(disk_element(&running, "vda"), Some(with(chain)));
        let remote = running.replace("file='/a'", "protocol='rbd'");
        assert!(!disk_element(&remote, "vda").unwrap().contains("backingStore"));
        assert_eq!(with_file(&with(chain), "file /restored", None), Some(file("vda", "/restored")));
    }
}

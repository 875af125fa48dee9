//! Compares libvirt's snapshot and checkpoint metadata with the cluster's copy. libvirt keeps one XML file for each
//! snapshot or checkpoint; the data itself is in the disk images.

use super::LocalStateFiles;
use super::files::{Files, pack, unpack};
use super::reading::read_metadata;
use belay_proto::local_state::{LocalStateItem, Part};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

/// A snapshot or a checkpoint that has to be redefined in libvirt.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Metadata {
    pub(crate) part: Part,
    /// The content of libvirt's metadata file, which it also accepts for a redefinition.
    pub(crate) xml: String,
    /// Whether it is the current snapshot, which becomes the parent of the next one.
    pub(crate) current: bool,
}

/// How libvirt's lists differ from the cluster's.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Differences {
    /// The names of the entries that only libvirt has, because they were deleted on another host.
    pub(crate) stale: Vec<(Part, String)>,
    /// The entries that libvirt lacks or has in another version, parents before their children.
    pub(crate) missing: Vec<Metadata>,
}

impl LocalStateFiles {
    /// The domain has been running on this host since `started`. An entry that was made since then cannot have been
    /// deleted elsewhere, so it stays, although the cluster has not heard of it yet.
    pub(crate) fn differences(
        &self,
        name: &str,
        carried: &BTreeMap<Part, LocalStateItem>,
        started: SystemTime,
    ) -> Result<Differences, String> {
        let mut differences = Differences::default();
        for part in [Part::Snapshots, Part::Checkpoints] {
            let mut wanted = match carried.get(&part) {
                Some(carried) => unpack(carried.files.as_ref().map_err(Clone::clone)?)?,
                None => Files::new(),
            };
            let present = read_metadata(&self.folders, name, part)?;
            let unknown = present.iter().filter(|(file, _)| !wanted.contains_key(*file));
            let (new, stale): (Vec<_>, Vec<_>) = unknown.partition(|(_, xml)| is_made_since(xml, started));
            let stale = stale.into_iter().filter_map(|(file, _)| Some((part, file.strip_suffix(".xml")?.to_owned())));
            differences.stale.extend(stale);
            wanted.retain(|file, content| present.get(file) != Some(content));
            // A new snapshot remains the current one.
            let missing = in_order(part, &wanted).into_iter();
            differences.missing.extend(missing.map(|it| Metadata { current: it.current && new.is_empty(), ..it }));
        }
        Ok(differences)
    }

    /// The lists of snapshots and checkpoints that libvirt has of a domain on this host.
    pub(crate) fn lists(&self, name: &str) -> BTreeMap<Part, LocalStateItem> {
        let list = |part| {
            let files = read_metadata(&self.folders, name, part).ok().filter(|files| !files.is_empty())?;
            Some((part, LocalStateItem::new(pack(&files))))
        };
        [Part::Snapshots, Part::Checkpoints].into_iter().filter_map(list).collect()
    }

    /// Whether the domain has a snapshot that was made since `time`, and that `cluster_copy` lacks.
    pub(crate) fn has_new_snapshot(&self, name: &str, cluster_copy: Option<&LocalStateItem>, time: SystemTime) -> bool {
        let known = cluster_copy.and_then(|copy| unpack(copy.files.as_ref().ok()?).ok()).unwrap_or_default();
        let present = read_metadata(&self.folders, name, Part::Snapshots).unwrap_or_default();
        present.iter().any(|(file, xml)| !known.contains_key(file) && is_made_since(xml, time))
    }

    /// Whether `cluster_copy` is exactly the snapshot metadata that libvirt has for the domain.
    pub(crate) fn snapshots_match(&self, name: &str, cluster_copy: &LocalStateItem) -> bool {
        let cluster_copy = cluster_copy.files.as_ref().ok().and_then(|files| unpack(files).ok());
        read_metadata(&self.folders, name, Part::Snapshots).is_ok_and(|present| Some(present) == cluster_copy)
    }
}

/// libvirt notes the time in whole seconds.
fn is_made_since(xml: &[u8], time: SystemTime) -> bool {
    let made = child_text(&String::from_utf8_lossy(xml), "creationTime").and_then(|made| made.parse::<u64>().ok());
    made.zip(time.duration_since(UNIX_EPOCH).ok()).is_some_and(|(made, time)| made >= time.as_secs())
}

/// Sorts the metadata topologically, so that each parent is redefined before its children.
fn in_order(part: Part, files: &Files) -> Vec<Metadata> {
    let texts = files.values().map(|content| String::from_utf8_lossy(content).into_owned());
    let mut waiting: Vec<String> = texts.collect();
    let mut ordered = Vec::new();
    while !waiting.is_empty() {
        let names: BTreeSet<String> =
            waiting.iter().filter_map(|xml| child_text(xml, "name").map(str::to_owned)).collect();
        let is_ready = |xml: &String| {
            let parent = child_text(xml, "parent").and_then(|parent| between(parent, "name"));
            parent.is_none_or(|parent| !names.contains(parent))
        };
        let (mut ready, rest): (Vec<String>, Vec<String>) = waiting.into_iter().partition(is_ready);
        waiting = rest;
        if ready.is_empty() {
            // The parents form a cycle. Pass the rest on in any order, and let libvirt report the error.
            ready.append(&mut waiting);
        }
        ordered.extend(ready.into_iter().map(|xml| Metadata {
            part,
            current: child_text(&xml, "active") == Some("1"),
            xml,
        }));
    }
    ordered
}

/// The content of a direct child of the root element. Skips the embedded domain definitions, which have elements with
/// the same names.
fn child_text<'a>(xml: &'a str, tag: &str) -> Option<&'a str> {
    // `omain>` matches the end of both `</domain>` and `</inactiveDomain>`.
    let (before, after) = (xml.split("<domain ").next()?, xml.rsplit("omain>").next()?);
    // Skip the comment at the start of the file.
    let before = before.find("<domain").and_then(|from| before.get(from..)).unwrap_or(before);
    between(before, tag).or_else(|| between(after, tag))
}

fn between<'a>(xml: &'a str, tag: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{tag}>"))?;
    Some(rest.split_once(&format!("</{tag}>"))?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(name: &str, parent: Option<&str>, active: u8) -> (String, Vec<u8>) {
        let parent = parent.map(|parent| format!("<parent><name>{parent}</name></parent>")).unwrap_or_default();
        let xml = format!(
            "<!-- virsh snapshot-edit <name>x</name> -->\n<domainsnapshot><name>{name}</name>{parent}
             <domain type='kvm'><name>web1</name><active>7</active></domain>
             <inactiveDomain type='kvm'><name>web1</name></inactiveDomain><active>{active}</active></domainsnapshot>"
        );
        (format!("{name}.xml"), xml.into_bytes())
    }

    #[test]
    fn parents_come_first_and_the_current_one_is_marked() {
        let files = Files::from([snapshot("a", Some("b"), 1), snapshot("b", Some("c"), 0), snapshot("c", None, 0)]);
        let ordered = in_order(Part::Snapshots, &files);
        let told: Vec<_> = ordered.iter().map(|one| (child_text(&one.xml, "name"), one.current)).collect();
        assert_eq!(told, [(Some("c"), false), (Some("b"), false), (Some("a"), true)]);
    }

    #[test]
    fn a_circle_ends() {
        let files = Files::from([snapshot("a", Some("b"), 0), snapshot("b", Some("a"), 0)]);
        assert_eq!(in_order(Part::Snapshots, &files).len(), 2);
    }
}

//! Resolves the disks of a domain into *claims*, with which the cluster keeps two VMs from using the same disk.
//!
//! A claim identifies an image or device by what its path resolves to, and says whether the VM writes to it. Backing
//! files are claimed for reading. A start carries the claims that the cluster has granted; if the domain needs more,
//! the agent answers `NeedsDisks` instead of starting it.
//!
//! Only the domain's own paths are looked up, each with a timeout, so the storage of another VM cannot delay a start.

use super::context::{Context, Session};
use super::disks::with_present_chains;
use super::faults::failed;
use crate::direct_read::read_block;
use crate::dispatcher::OpenCall;
use crate::live_xml::live_xml;
use crate::paths::StorageProber;
use crate::qcow2::{IMAGES_MAX, header};
use crate::same_storage::{image_id, path_id};
use belay_config::definition::{Layer, VmDefinition};
use belay_proto::agent::{Answer, Fault};
use belay_proto::disk_claims::{DiskClaim, DiskClaims};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The result of the lookups for one domain.
#[derive(Debug, Default)]
pub(super) struct Resolved {
    pub(super) claims: BTreeSet<DiskClaim>,
    /// The paths whose storage did not answer.
    silent: Vec<String>,
}

/// The claims with which a definition would start.
pub(super) fn of_definition(session: &Session<'_>, xml: &str) -> Resolved {
    resolve(session, with_present_chains(&session.context.claim_paths, xml).as_deref().unwrap_or(xml))
}

/// The claims of a running domain, from its live XML. `None` if its storage does not answer.
pub(super) fn of_running(session: &Session<'_>, xml: &str) -> Option<DiskClaims> {
    let Resolved { claims, silent } = resolve(session, xml);
    silent.is_empty().then(|| claims.into())
}

/// `disks_in_use`: the claims of each of these domains. One whose storage does not respond is left out of the answer.
pub(super) fn in_use(context: &Context, open_call: &Arc<OpenCall>, names: &[String]) -> Result<Answer, Fault> {
    let (session, mut found) = (context.session(open_call)?, BTreeMap::new());
    for name in names {
        let live = session.look_up(name, |domain| live_xml(&domain))?.flatten();
        let claims = live.map_or(Some(DiskClaims::default()), |xml| of_running(&session, &xml));
        found.extend(claims.map(|claims| (name.clone(), claims)));
    }
    Ok(Answer::DisksInUse(found))
}

fn resolve(session: &Session<'_>, xml: &str) -> Resolved {
    Resolved::of(&session.context.claim_paths, xml, |name| {
        let (pool, volume) = name.split_once('/')?;
        let path = session.ask("looking a volume up", |connect| {
            connect.lookup_storage_pool_by_name(pool)?.lookup_storage_vol_by_name(volume)?.path()
        });
        path.ok()
    })
}

impl Resolved {
    /// Returns `None` if the `granted` claims allow the start, and otherwise all claims that the domain needs.
    pub(super) fn unless_covered_by(mut self, granted: &DiskClaims) -> Result<Option<DiskClaims>, Fault> {
        for path in &self.silent {
            // Slow storage must not fail the recovery of a VM, so reuse the claims that were granted for this path
            // before.
            let mut known = granted.iter().filter(|claim| claim.path == *path).cloned().peekable();
            if known.peek().is_none() {
                return Err(failed(format!("the storage of {path} does not answer")));
            }
            self.claims.extend(known);
        }
        let needs_more = self.claims.iter().any(|claim| !claim.is_covered_by(granted));
        Ok(needs_more.then(|| self.claims.into()))
    }

    fn of(paths: &StorageProber, xml: &str, volume_path: impl Fn(&str) -> Option<String>) -> Self {
        let mut found = Self::default();
        for layer in Layer::of_exclusive_disks(xml) {
            let Layer { source, servers, writes, .. } = &layer;
            let path = match source.kind.as_str() {
                "file" | "block" => Some(source.name.clone()),
                "volume" => volume_path(&source.name).filter(|path| path.starts_with('/')),
                "network" => None,
                _ => continue,
            };
            match path {
                Some(path) => found.add_chain(paths, path.into(), &layer),
                None if servers.is_empty() => found.add([source.to_string()], &source.name, *writes),
                // Two definitions may list different monitors of one Ceph cluster, so one server in common is enough.
                None => found.add(servers.iter().map(|server| format!("{source} at {server}")), &source.name, *writes),
            }
        }
        // The cluster writes a VM's UEFI variables to this path on whichever host starts it, so a local path conflicts
        // too.
        if let Some(name) = VmDefinition::read(xml).ok().and_then(|definition| definition.nvram) {
            let path = PathBuf::from(&name);
            let real = move || {
                let uncreated = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
                path.canonicalize().ok().or_else(uncreated).unwrap_or(path)
            };
            match paths.with_timeout(Path::new(&name), real) {
                Some(real) => found.add([path_id(&real)], &name, true),
                None => found.silent.push(name),
            }
        }
        found
    }

    /// Adds claims for an image and its backing chain. A raw image is not checked for a qcow2 header, because the guest
    /// could have written one.
    fn add_chain(&mut self, paths: &StorageProber, mut path: PathBuf, top: &Layer) {
        let (mut name, mut writes, mut is_qcow2) = (top.source.name.clone(), top.writes, top.may_have_backing);
        let mut seen = BTreeSet::new();
        while seen.len() < IMAGES_MAX && seen.insert(path.clone()) {
            let owned_path = path.clone();
            let read_id_and_header =
                move || (image_id(&owned_path), if is_qcow2 { read_block(&owned_path).ok() } else { None });
            let Some((id, block)) = paths.with_timeout(&path, read_id_and_header) else {
                return self.silent.push(name);
            };
            match id {
                Ok(id) => self.add(id, &name, writes),
                // Leave it to libvirt to report a missing image.
                Err(error) if error.kind() == ErrorKind::NotFound => return,
                // QEMU may have a permission that root lacks.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => self.add([path_id(&path)], &name, writes),
                Err(_) => return self.silent.push(name),
            }
            let image = block.and_then(|block| header(&block)).unwrap_or_default();
            let Some(next) = image.backing_path(&path) else { return };
            path = next;
            (name, writes, is_qcow2) = (path.display().to_string(), false, image.format.as_deref() == Some("qcow2"));
        }
    }

    fn add(&mut self, ids: impl IntoIterator<Item = String>, path: &str, writes: bool) {
        self.claims.extend(ids.into_iter().map(|id| DiskClaim { id, writes, path: path.to_owned() }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::same_storage::identity;
    use std::fs;

    fn conflict(one: &str, other: &str) -> bool {
        let claims = |inside| {
            Resolved::of(&StorageProber::default(), &format!("<domain><name>a</name>{inside}</domain>"), |_| None)
                .claims
        };
        let others = claims(other).into_iter().map(|claim| (claim, String::new())).collect();
        claims(one).iter().any(|claim| claim.conflicts_in(&others).next().is_some())
    }

    #[test]
    fn files_conflict_by_what_they_resolve_to_and_by_how_they_are_used() {
        let folder = tempfile::tempdir().expect("a folder");
        let at = |name: &str| folder.path().join(name);
        let mut overlay = b"QFI\xfb\0\0\0\x02\0\0\0\0\0\0\0\x50\0\0\0\x04".to_vec();
        overlay.resize(0x50, 0);
        overlay.extend(b"base");
        for (name, content) in [("base", &Vec::new()), ("one", &overlay), ("two", &overlay)] {
            fs::write(at(name), content).expect("an image");
        }
        std::os::unix::fs::symlink(at("base"), at("link")).expect("a link");
        identity(&StorageProber::default(), &at("base")).expect("a marker, as after the first start");
        let disk =
            |name, more| format!("<devices><disk><source file='{}'/>{more}</disk></devices>", at(name).display());
        let (base, qcow2) = (disk("base", ""), "<driver type='qcow2'/>");
        assert!(conflict(&base, &disk("link", "")));
        assert!(conflict(&base, &disk("one", qcow2)) && conflict(&disk("one", qcow2), &base));
        assert!(!conflict(&disk("one", qcow2), &disk("two", qcow2)), "a common backing file");
        assert!(!conflict(&base, &disk("one", "")), "a guest may have written the header of a raw disk");
        for shared in ["<readonly/>", "<shareable/>", "<transient/>"] {
            assert!(!conflict(&disk("base", shared), &disk("base", shared)), "{shared}");
        }
        assert!(conflict(&base, &disk("base", "<shareable/>")), "only one of the two expects another writer");
        let variables = |name| format!("<os><nvram>{}</nvram></os>", at(name).display());
        assert!(conflict(&variables("new.fd"), &variables("./new.fd")));
        assert!(!conflict(&variables("new.fd"), &variables("other.fd")));
    }

    #[test]
    fn network_disks_conflict_only_on_a_common_server() {
        let disk = |hosts| {
            format!("<devices><disk type='network'><source protocol='rbd' name='p/a'>{hosts}</source></disk></devices>")
        };
        assert!(conflict(&disk("<host name='a'/><host name='b'/>"), &disk("<host name='b' port='6789'/>")));
        assert!(!conflict(&disk("<host name='a'/>"), &disk("<host name='b'/>")));
        assert!(!conflict(&disk("<config file='/a.conf'/>"), &disk("<config file='/b.conf'/>")), "two Ceph clusters");
        for own in ["<host name='localhost'/>", "<host name='127.0.0.1'/>", "<host transport='unix' socket='/s'/>"] {
            assert!(!conflict(&disk(own), &disk(own)), "each host has its own {own}");
        }
    }

    /// A snapshot of a file system has the marker of its original, even with the same inode number. A hard link
    /// imitates that.
    #[test]
    fn a_disk_does_not_conflict_with_its_copy_in_a_clone_of_the_storage() {
        let [original, clone] = [(), ()].map(|()| tempfile::tempdir().expect("a folder"));
        let [one, other] = [&original, &clone].map(|folder| {
            fs::write(folder.path().join("db"), "").expect("an image");
            format!("<devices><disk><source file='{}/db'/></disk></devices>", folder.path().display())
        });
        identity(&StorageProber::default(), &original.path().join("db")).expect("a marker");
        fs::hard_link(original.path().join(".belay-storage"), clone.path().join(".belay-storage")).expect("a link");
        assert!(conflict(&one, &one) && !conflict(&one, &other));
    }

    #[test]
    fn slow_storage_fails_only_a_start_on_a_path_that_was_never_granted() {
        let slow = || Resolved { silent: vec!["/a".to_owned()], ..Resolved::default() };
        let granted = BTreeSet::from([DiskClaim { id: "file /a".to_owned(), writes: true, path: "/a".to_owned() }]);
        assert_eq!(slow().unless_covered_by(&granted.into()), Ok(None));
        assert!(slow().unless_covered_by(&DiskClaims::default()).is_err());
    }
}

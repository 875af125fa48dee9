//! Chooses the file system for an automatic witness, creates the witness there, and deletes unused ones.

use super::threads::{Service, log};
use crate::create;
use crate::storage::shared_mount;
use belay_proto::witness::Witness;
use belay_proto::witness::service::{News, Order};
use belay_system::mounts::Mounts;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

/// How long a file system is left alone after a witness could not be created on it.
const RETRY_AFTER: Duration = Duration::from_secs(600);
/// `belayd` repeats its order every few seconds. After a longer pause, the next order is about a new need.
const ORDER_LASTS: Duration = Duration::from_secs(15);

/// A suitable file system with disks.
#[derive(Debug, PartialEq, Eq)]
struct Candidate {
    mount: PathBuf,
    /// Its directory with the most disks.
    folder: PathBuf,
}

/// The suitable file systems, those with the most disks first.
fn candidates(mounts: &Mounts, folders: &BTreeMap<String, u32>) -> Vec<Candidate> {
    let mut by_mount = BTreeMap::<&Path, Vec<(u32, &str)>>::new();
    for (folder, disks) in folders {
        if let Ok(mount) = shared_mount(mounts, Path::new(folder)) {
            by_mount.entry(&mount.point).or_default().push((*disks, folder));
        }
    }
    let mut by_mount = Vec::from_iter(by_mount);
    by_mount.sort_by_key(|(_, folders)| Reverse(folders.iter().map(|(disks, _)| u64::from(*disks)).sum::<u64>()));
    let candidate = |(mount, folders): (&Path, Vec<(u32, &str)>)| {
        Some(Candidate { mount: mount.to_owned(), folder: folders.into_iter().max()?.1.into() })
    };
    by_mount.into_iter().filter_map(candidate).collect()
}

pub(super) fn serve(service: &Service, orders: &Receiver<Order>) {
    // For each file system: when this host may create a witness there, and when it was last asked to.
    let mut due = BTreeMap::<PathBuf, (Instant, Instant)>::new();
    for order in orders {
        match order {
            Order::Create { folders, after } => {
                let now = Instant::now();
                due.retain(|_, (_, asked)| now.duration_since(*asked) < ORDER_LASTS);
                for candidate in candidates(&Mounts::read().unwrap_or_default(), &folders) {
                    let (at, asked) = due.entry(candidate.mount.clone()).or_insert((now + after.into(), now));
                    *asked = now;
                    if *at > now {
                        continue;
                    }
                    if let Some(witness) = create_on(&candidate) {
                        service.tell(News::Created(witness));
                        break;
                    }
                    *at = now + RETRY_AFTER;
                }
            }
            Order::Delete(witness) => match create::delete(&witness) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    log(&format!("cannot delete the unused witness {} in {}: {error}", witness.id, witness.path));
                }
                _ => {}
            },
            Order::Use(_) | Order::Read(_) | Order::Say(_) | Order::Revoke(_) | Order::Vote { .. } | Order::MakeKey => {
            }
        }
    }
}

/// The top of the file system is the better place, because the directory of a disk may be deleted with its VM. But
/// with `root_squash`, often only that directory is writable.
fn create_on(candidate: &Candidate) -> Option<Witness> {
    let create_in = |directory: &Path| create::in_directory(directory).map(|id| (id, directory.display().to_string()));
    match create_in(&candidate.mount).or_else(|_| create_in(&candidate.folder)) {
        Ok((id, path)) => Some(Witness { id, path, mount: Some(candidate.mount.display().to_string()) }),
        Err(error) => {
            log(&format!("cannot create a witness in {}: {error}", candidate.folder.display()));
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shared_file_system_with_the_most_disks_comes_first() {
        let mounts = Mounts::parse(
            "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 0:40 / /a rw - nfs4 nas:/a rw\n3 1 0:41 / /b rw - nfs4 nas:/b rw\n",
        );
        let folders = [("/local", 9), ("/a", 3), ("/b/web", 3), ("/b/db", 1)].map(|(it, disks)| (it.to_owned(), disks));
        let expected =
            [("/b", "/b/web"), ("/a", "/a")].map(|(mount, it)| Candidate { mount: mount.into(), folder: it.into() });
        assert_eq!(candidates(&mounts, &folders.into()), expected);
    }
}

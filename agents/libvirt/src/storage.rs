//! Notices storage that hangs. The guests hang too, although their processes run.
//!
//! The agent regularly reads a block from each mount and each device on which the emulators have their disks. Nothing can
//! interrupt such a read. So each has a thread, and the next one begins only when it has ended.

use crate::direct_read::read_block;
use crate::domains::Domains;
use crate::output::Output;
use crate::threads::spawn;
use belay_proto::agent::AgentEvent;
use belay_system::mounts::Mounts;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

const EVERY: Duration = Duration::from_secs(10);
/// A read that takes this long hangs. Busy storage answers sooner.
const HANGS_AFTER: Duration = Duration::from_secs(10);
/// How often to look for disks that were added to a running domain.
const DISKS_EVERY: u32 = 30;

/// Begins to watch.
pub(crate) fn start(domains: Arc<Domains>, output: Arc<Output>) {
    if domains.sees_processes() {
        spawn("storage", move || {
            let mut watch = StorageWatch::default();
            loop {
                if let Some(domains) = watch.look(&domains.processes(), Instant::now()) {
                    output.event(AgentEvent::StorageHangs { domains });
                }
                thread::sleep(EVERY);
            }
        });
    }
}

#[derive(Debug, Default)]
struct StorageWatch {
    rounds: u32,
    /// The disks of each process.
    disks: BTreeMap<u32, Vec<Disk>>,
    /// The last read from each mount or device, and when it began. The thread that reads has the other reference.
    reads: BTreeMap<String, (Instant, Arc<()>)>,
    told: Option<BTreeMap<String, String>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Disk {
    /// The mount point or the device.
    place: String,
    /// The emulator's open file.
    file: PathBuf,
}

impl StorageWatch {
    /// Begins the reads that are due. Returns the domains whose storage hangs, if that has changed.
    fn look(&mut self, processes: &[(String, u32)], now: Instant) -> Option<BTreeMap<String, String>> {
        let again = self.rounds.is_multiple_of(DISKS_EVERY);
        self.rounds = self.rounds.wrapping_add(1);
        self.disks.retain(|pid, _| !again && processes.iter().any(|(_, known)| known == pid));
        for (_, pid) in processes {
            self.disks.entry(*pid).or_insert_with(|| disks(*pid).unwrap_or_default());
        }
        let places: BTreeMap<&String, &PathBuf> =
            self.disks.values().flatten().map(|disk| (&disk.place, &disk.file)).collect();
        self.reads.retain(|place, (_, thread)| places.contains_key(place) || Arc::strong_count(thread) > 1);
        for (place, file) in places {
            if self.reads.get(place).is_none_or(|(_, thread)| Arc::strong_count(thread) == 1) {
                let (ended, file) = (Arc::new(()), file.clone());
                self.reads.insert(place.clone(), (now, Arc::clone(&ended)));
                spawn("read", move || {
                    // A failure is an answer too. The emulator gets it as well, and pauses the guest.
                    let _ = read_block(&file);
                    drop(ended);
                });
            }
        }
        self.news(processes, now)
    }

    fn news(&mut self, processes: &[(String, u32)], now: Instant) -> Option<BTreeMap<String, String>> {
        let open = || self.reads.iter().filter(|(_, (_, thread))| Arc::strong_count(thread) > 1);
        let hanging: BTreeSet<&String> = open()
            .filter(|(_, (began, _))| now.duration_since(*began) >= HANGS_AFTER)
            .map(|(place, _)| place)
            .collect();
        let of_domain = |(name, pid): &(String, u32)| {
            let disk = self.disks.get(pid)?.iter().find(|disk| hanging.contains(&disk.place))?;
            Some((name.clone(), disk.place.clone()))
        };
        let domains: BTreeMap<String, String> = processes.iter().filter_map(of_domain).collect();
        // The daemon may know more from the agent before this one, until the first reads have ended.
        let too_early = self.told.is_none() && open().count() > hanging.len();
        if too_early || self.told.as_ref() == Some(&domains) {
            return None;
        }
        self.told = Some(domains.clone());
        Some(domains)
    }
}

/// The disks that a process has open. This reads nothing from them, since they may hang.
fn disks(pid: u32) -> io::Result<Vec<Disk>> {
    let process = Path::new("/proc").join(pid.to_string());
    let mounts = Mounts::of_process(pid)?;
    let mut disks = Vec::new();
    for entry in fs::read_dir(process.join("fd"))?.flatten() {
        let (file, number) = (entry.path(), entry.file_name());
        let Ok(target) = fs::read_link(&file) else { continue };
        let place = if let Ok(device) = target.strip_prefix("/dev") {
            let is_block = Path::new("/sys/class/block").join(device.file_name().unwrap_or_default()).exists();
            is_block.then(|| target.display().to_string())
        } else if target.is_absolute() {
            let info = fs::read_to_string(process.join("fdinfo").join(number)).unwrap_or_default();
            mount_point(&mounts, &info)
        } else {
            None
        };
        disks.extend(place.map(|place| Disk { place, file }));
    }
    Ok(disks)
}

/// The mount point of an open file, from `mountinfo` and `fdinfo`. `None` for file systems that are only in memory.
fn mount_point(mounts: &Mounts, info: &str) -> Option<String> {
    let id: u64 = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim().parse().ok()?;
    let mount = mounts.0.iter().find(|mount| mount.id == id)?;
    let in_memory =
        ["tmpfs", "devtmpfs", "proc", "sysfs", "hugetlbfs", "cgroup2", "devpts"].contains(&mount.kind.as_str());
    (!in_memory).then(|| mount.point.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "30 1 0:26 / / rw,relatime - ext4 /dev/sda1 rw\n\
                          41 30 0:38 / /srv/vm rw,relatime shared:5 - nfs4 nas:/vm rw\n\
                          42 30 0:39 / /run rw - tmpfs tmpfs rw\n";

    #[test]
    fn the_mount_of_an_open_file_is_found_without_a_look_at_it() {
        let place = |id: u32| {
            mount_point(&Mounts::parse(MOUNTS), &format!("pos:\t0\nflags:\t02140002\nmnt_id:\t{id}\nino:\t7\n"))
        };
        assert_eq!(place(41).as_deref(), Some("/srv/vm"));
        assert_eq!(place(42), None, "it is only in memory");
        assert_eq!(place(43), None);
    }

    #[test]
    fn the_disks_of_a_process_are_found() {
        let file = tempfile::NamedTempFile::new_in(env!("CARGO_MANIFEST_DIR")).expect("a file");
        let found = disks(std::process::id()).expect("this process");
        let ours = found.iter().find(|disk| fs::read_link(&disk.file).is_ok_and(|path| path == file.path()));
        assert!(ours.is_some_and(|disk| !disk.place.is_empty()), "{found:?}");
        assert!(ours.is_some_and(|disk| read_block(&disk.file).is_ok()));
    }

    #[test]
    fn storage_that_hangs_is_reported_once_and_again_when_it_answers() {
        let disk = |place: &str| vec![Disk { place: place.to_owned(), file: PathBuf::from("/nowhere") }];
        let mut watch = StorageWatch { rounds: 1, ..StorageWatch::default() };
        watch.disks = BTreeMap::from([(1, disk("/srv/vm")), (2, disk("/local"))]);
        let (start, thread) = (Instant::now(), Arc::new(()));
        let hung = Arc::clone(&thread);
        watch.reads.insert("/srv/vm".to_owned(), (start, thread));
        let processes = [("web1".to_owned(), 1), ("web2".to_owned(), 2)];
        assert_eq!(watch.news(&processes, start + Duration::from_secs(9)), None, "it may only be slow");
        let hangs = BTreeMap::from([("web1".to_owned(), "/srv/vm".to_owned())]);
        assert_eq!(watch.news(&processes, start + HANGS_AFTER), Some(hangs));
        assert_eq!(watch.news(&processes, start + HANGS_AFTER * 2), None);
        drop(hung);
        assert_eq!(watch.news(&processes, start + HANGS_AFTER * 3), Some(BTreeMap::new()));
    }
}

//! Detects storage that hangs or fails under running VMs, whose QEMU processes stay alive although the guests have lost
//! their disks.
//!
//! 1. Find the files that each QEMU has open in `/proc`, without touching the storage, and group them by *place*: a
//!    mount point or a block device.
//! 2. Every `EVERY`, read a block from each place with direct I/O. Nothing can interrupt such a read, so each has its
//!    own thread, and the next one starts only when it has returned.
//! 3. A place *hangs* if a read takes `HANGS_AFTER`, and *fails* after `FAILS_AFTER` consecutive errors.
//! 4. Merge in the results of the [watch](NetworkWatch) for network disks, and send `StorageHangs` whenever the outcome
//!    changes.
//!
//! A hung disk can get the host fenced. The report therefore separates the guest's writable disks and their backing
//! files from everything else that QEMU has open: ISOs, the targets of backups and block copies, dumps and logs.

use crate::direct_read::{read_block, storage_failure};
use crate::domains::Domains;
use crate::essential_files::EssentialFiles;
use crate::link::ConnectionManager;
use crate::network_disks::watch::{self, NetworkWatch};
use crate::threads::spawn;
use belay_config::definition::Drive;
use belay_proto::agent::AgentEvent;
use belay_system::mounts::Mounts;
use nix::errno::Errno;
use nix::libc::{O_ACCMODE, O_RDONLY};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

const EVERY: Duration = Duration::from_secs(10);
/// A read that takes this long is considered hung. Storage that is merely busy responds sooner.
const HANGS_AFTER: Duration = Duration::from_secs(10);
/// The number of rounds between two scans for files that QEMU has opened without libvirt recording it, such as a dump.
const DISKS_EVERY: u32 = 30;
/// For this many rounds, a new emulator may still be opening its disks, so its files are scanned each time.
const OPENS_WITHIN: u32 = 3;
/// The number of consecutive read errors that count as a failure. One is not enough, because another path to the
/// storage may take over.
const FAILS_AFTER: u32 = 2;
/// The watch for network disks delivers no results while libvirt is down. Its last result expires after this time, so
/// that no host is fenced for an outage that may be over.
const NETWORK_RESULT_LASTS: Duration = Duration::from_secs(45);

/// Maps each domain whose storage hangs or fails to the name of that storage.
type Troubles = BTreeMap<String, String>;

/// The affected domains on mounts and block devices, split by whether an essential file is affected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct FileTroubles {
    disks: Troubles,
    other_files: Troubles,
}

/// Starts the monitoring threads, unless the hypervisor has no local processes.
pub(crate) fn start(domains: &Arc<Domains>, link: &Arc<ConnectionManager>) {
    if !domains.sees_processes() {
        return;
    }
    let ((sender, results), watched, link) = (mpsc::channel(), Arc::clone(domains), Arc::clone(link));
    let kept_open = sender.clone();
    spawn("network-disks", move || {
        let mut network = NetworkWatch::default();
        loop {
            let began = Instant::now();
            let _ = network.round(&watched, &link).map(|troubles| sender.send(troubles));
            thread::sleep(watch::EVERY.saturating_sub(began.elapsed()));
        }
    });
    let domains = Arc::clone(domains);
    spawn("storage", move || {
        // Keep the channel open even if the other thread is gone. Otherwise `recv_timeout` would return at once, and
        // the loop would spin.
        let _sender = kept_open;
        report(&domains, &results);
    });
}

/// Probes files and devices, merges in the results for network disks, and reports each change.
fn report(domains: &Domains, network: &mpsc::Receiver<Troubles>) {
    let (mut watch, mut next_round, mut network_result_at) = (StorageWatch::default(), Instant::now(), Instant::now());
    let (mut of_files, mut of_network, mut told): (Option<FileTroubles>, Option<Troubles>, _) = (None, None, None);
    loop {
        if Instant::now() >= next_round {
            of_files = watch.run_round(domains, Instant::now()).or(of_files);
            next_round = Instant::now() + EVERY;
        }
        if network_result_at.elapsed() > NETWORK_RESULT_LASTS {
            of_network = Some(Troubles::new());
        }
        if let Some((mut all, FileTroubles { disks, mut other_files })) = of_network.clone().zip(of_files.clone()) {
            all.extend(disks);
            other_files.retain(|domain, _| !all.contains_key(domain));
            let event = AgentEvent::StorageHangs { domains: all, other_files };
            if told.replace(event.clone()).as_ref() != Some(&event) {
                domains.send(event);
            }
        }
        if let Ok(troubles) = network.recv_timeout(next_round.saturating_duration_since(Instant::now())) {
            (of_network, network_result_at) = (Some(troubles), Instant::now());
        }
    }
}

#[derive(Debug, Default)]
struct StorageWatch {
    rounds: u32,
    /// By process id.
    emulators: BTreeMap<u32, OpenFiles>,
    /// By mount point or device.
    places: BTreeMap<String, StorageProbe>,
    told: Option<FileTroubles>,
}

/// The files of one emulator.
#[derive(Debug, Default)]
struct OpenFiles {
    /// The round in which the process was first seen.
    first_round: u32,
    /// The modification time of libvirt's status file when `disks` was last scanned.
    as_of: Option<SystemTime>,
    disks: Vec<Disk>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Disk {
    /// The mount point or the device.
    place: String,
    /// The path of the open file in `/proc/PID/fd`.
    file: PathBuf,
    /// Whether it is open for writing. Read-only media such as an installation ISO may fail without harm to the guest.
    is_written: bool,
    /// It is a writable disk of the guest, or one of its backing files.
    is_essential: bool,
}

/// The state of the probes of one mount or device.
#[derive(Debug)]
struct StorageProbe {
    /// When the latest read began.
    began: Instant,
    /// The result of the latest read. The reading thread holds the other reference.
    failure: Arc<OnceLock<Option<&'static str>>>,
    /// The consecutive failures before the latest read: the first error, and their number.
    failed: Option<(&'static str, u32)>,
}

impl StorageProbe {
    fn is_being_read(&self) -> bool {
        self.failure.get().is_none() && Arc::strong_count(&self.failure) > 1
    }

    /// The consecutive failures, including the latest read if it has finished.
    fn failures(&self) -> Option<(&'static str, u32)> {
        match (self.failure.get(), self.failed) {
            (None, failed) => failed,
            (Some(None), _) => None,
            (Some(Some(error)), None) => Some((error, 1)),
            (Some(Some(_)), Some((first, count))) => Some((first, count.saturating_add(1))),
        }
    }

    /// Describes the place for the report, if it hangs or fails.
    fn trouble(&self, name: &str, now: Instant) -> Option<String> {
        match self.failures() {
            Some((error, count)) if count >= FAILS_AFTER => Some(format!("{name} ({error})")),
            _ => (self.is_being_read() && now.duration_since(self.began) >= HANGS_AFTER).then(|| name.to_owned()),
        }
    }
}

impl StorageWatch {
    /// Starts the reads that are due. Returns the domains whose storage hangs or fails, if that has changed.
    fn run_round(&mut self, domains: &Domains, now: Instant) -> Option<FileTroubles> {
        let processes = &domains.processes();
        self.find_disks(domains, processes);
        let mut files: BTreeMap<&String, Vec<Disk>> = BTreeMap::new();
        for disk in self.emulators.values().flat_map(|it| &it.disks) {
            files.entry(&disk.place).or_default().push(disk.clone());
        }
        self.places.retain(|name, place| files.contains_key(name) || place.is_being_read());
        let news = self.troubles(processes, now);
        for (name, files) in files {
            if self.places.get(name).is_none_or(|place| !place.is_being_read()) {
                let (failure, failed) =
                    (Arc::new(OnceLock::new()), self.places.get(name).and_then(StorageProbe::failures));
                self.places.insert(name.clone(), StorageProbe { began: now, failure: Arc::clone(&failure), failed });
                spawn("read", move || {
                    failure.get_or_init(|| failure_of_all(&files, read_block));
                });
            }
        }
        self.if_changed(news)
    }

    fn find_disks(&mut self, domains: &Domains, processes: &[(String, u32)]) {
        let round = self.rounds;
        self.rounds = round.wrapping_add(1);
        self.emulators.retain(|pid, _| processes.iter().any(|(_, known)| known == pid));
        for (name, pid) in processes {
            let known = self.emulators.entry(*pid).or_insert(OpenFiles { first_round: round, ..OpenFiles::default() });
            // Rescan while a disk is in trouble, because an administrator may have detached it and then switched off
            // its server.
            let fails = |disk: &Disk| {
                self.places.get(&disk.place).is_some_and(|it| it.is_being_read() || it.failures().is_some())
            };
            let changed = domains.drives_changed(name);
            let is_due = round.wrapping_sub(known.first_round) < OPENS_WITHIN || round.is_multiple_of(DISKS_EVERY);
            if is_due || known.as_of != changed || known.disks.iter().any(fails) {
                known.as_of = changed;
                known.disks = disks(*pid, domains.drives(name).as_deref()).unwrap_or_default();
            }
        }
    }

    /// The domains whose storage hangs or fails. `None` if that is not known yet.
    fn troubles(&self, processes: &[(String, u32)], now: Instant) -> Option<FileTroubles> {
        let trouble = |disk: &Disk| self.places.get(&disk.place)?.trouble(&disk.place, now);
        let of_domains = |is_essential: bool| {
            let first = |pid| {
                self.emulators.get(pid)?.disks.iter().filter(|it| it.is_essential == is_essential).find_map(trouble)
            };
            processes.iter().filter_map(|(name, pid)| Some((name.clone(), first(pid)?))).collect()
        };
        // A new agent reports nothing until its first reads have results. An empty report would clear an outage that
        // the daemon knows from the previous agent.
        let is_known = |disk: &Disk| {
            let works = |place: &StorageProbe| !place.is_being_read() && place.failures().is_none();
            trouble(disk).is_some() || self.places.get(&disk.place).is_some_and(works)
        };
        let is_early = self.told.is_none()
            && self.rounds <= OPENS_WITHIN
            && !self.emulators.values().flat_map(|it| &it.disks).all(is_known);
        (!is_early).then(|| FileTroubles { disks: of_domains(true), other_files: of_domains(false) })
    }

    fn if_changed(&mut self, troubles: Option<FileTroubles>) -> Option<FileTroubles> {
        let troubles = troubles.filter(|troubles| self.told.as_ref() != Some(troubles))?;
        self.told = Some(troubles.clone());
        Some(troubles)
    }
}

/// Returns the first error if no file of a place can be read, and at least one of them is written or essential. A
/// single unreadable file is not enough: it may have a bad block, or have been deleted on the server.
fn failure_of_all(disks: &[Disk], read: impl Fn(&Path) -> io::Result<Vec<u8>>) -> Option<&'static str> {
    let mut first = None;
    for disk in disks {
        let error = read(&disk.file).err()?;
        // QEMU has closed the file since the scan.
        if error.kind() == io::ErrorKind::NotFound {
            continue;
        }
        let failure = storage_failure(&error)?;
        // A file that was replaced on the server has a stale handle too. That is a storage failure only if the mount
        // point itself fails.
        let is_stale = error.raw_os_error() == Some(Errno::ESTALE as i32);
        if is_stale {
            storage_failure(&read(Path::new(&disk.place)).err()?)?;
        }
        if disk.is_written || disk.is_essential {
            first = first.or(Some(failure));
        }
    }
    first
}

/// The paths of the files and block devices that a process has open for writing.
pub(crate) fn written_files(pid: u32) -> Vec<PathBuf> {
    let written = disks(pid, None).unwrap_or_default().into_iter().filter(|disk| disk.is_written);
    written.filter_map(|disk| fs::read_link(disk.file).ok()).collect()
}

/// The files and block devices that a process has open. Reads only `/proc` and `/sys`, since the files may hang.
fn disks(pid: u32, drives: Option<&[Drive]>) -> io::Result<Vec<Disk>> {
    let process = Path::new("/proc").join(pid.to_string());
    let mounts = Mounts::of_process(pid)?;
    let (mut disks, mut paths) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(process.join("fd"))?.flatten() {
        let (file, number) = (entry.path(), entry.file_name());
        let Ok(target) = fs::read_link(&file) else { continue };
        let info = fs::read_to_string(process.join("fdinfo").join(number)).unwrap_or_default();
        let place = if let Ok(device) = target.strip_prefix("/dev") {
            let is_block = Path::new("/sys/class/block").join(device.file_name().unwrap_or_default()).exists();
            is_block.then(|| target.display().to_string())
        } else if target.is_absolute() {
            mount_point(&mounts, &info)
        } else {
            None
        };
        if let Some(place) = place {
            disks.push(Disk { place, file, is_written: is_open_for_writing(&info), is_essential: false });
            paths.push(target);
        }
    }
    let essential = EssentialFiles::among(&paths, drives);
    for (disk, path) in disks.iter_mut().zip(&paths) {
        disk.is_essential = essential.contains(path, disk.is_written);
    }

    Ok(disks)
}

/// Reads the access mode from the octal flags in `fdinfo`.
fn is_open_for_writing(info: &str) -> bool {
    let flags = info.lines().find_map(|line| i32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
    flags.is_some_and(|flags| flags & O_ACCMODE != O_RDONLY)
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
    #[ignore = "needs a checkout on a disk, and not in memory"]
    fn the_disks_of_a_process_are_found() {
        let file = tempfile::NamedTempFile::new_in(env!("CARGO_MANIFEST_DIR")).expect("a file");
        let found = disks(std::process::id(), None).expect("this process");
        let ours = found.iter().find(|disk| fs::read_link(&disk.file).is_ok_and(|path| path == file.path()));
        assert!(
            ours.is_some_and(|disk| disk.is_written && !disk.place.is_empty() && read_block(&disk.file).is_ok()),
            "{found:?}"
        );
    }

    /// A watch in which web1 has its disk on `/srv/vm`, and that mount is in the given state.
    fn watch_with(place: StorageProbe) -> StorageWatch {
        let disk = vec![Disk {
            place: "/srv/vm".to_owned(),
            file: PathBuf::from("/nowhere"),
            is_written: true,
            is_essential: true,
        }];
        StorageWatch {
            emulators: BTreeMap::from([(1, OpenFiles { disks: disk, ..OpenFiles::default() })]),
            places: BTreeMap::from([("/srv/vm".to_owned(), place)]),
            ..StorageWatch::default()
        }
    }

    fn news(watch: &mut StorageWatch, now: Instant) -> Option<Vec<String>> {
        let troubles = watch.troubles(&[("web1".to_owned(), 1)], now);
        watch.if_changed(troubles).map(|troubles| troubles.disks.into_values().collect())
    }

    #[test]
    fn storage_that_hangs_is_reported_once_and_again_when_it_answers() {
        let (began, thread) = (Instant::now(), Arc::new(OnceLock::new()));
        let watch = &mut watch_with(StorageProbe { began, failure: Arc::clone(&thread), failed: None });
        assert_eq!(news(watch, began + Duration::from_secs(9)), None, "it may only be slow");
        assert_eq!(news(watch, began + HANGS_AFTER), Some(vec!["/srv/vm".to_owned()]));
        assert_eq!(news(watch, began + HANGS_AFTER * 2), None);
        thread.set(None).expect("the first result");
        assert_eq!(news(watch, began + HANGS_AFTER * 3), Some(Vec::new()));
    }

    #[test]
    fn storage_fails_from_the_second_error_on_until_a_read_works() {
        let began = Instant::now();
        let after = |failed, last| {
            news(&mut watch_with(StorageProbe { began, failure: Arc::new(OnceLock::from(last)), failed }), began)
        };
        assert_eq!(after(None, Some("I/O error")), None, "another path may take over");
        assert_eq!(
            after(Some(("I/O error", 1)), Some("Stale file handle")),
            Some(vec!["/srv/vm (I/O error)".to_owned()])
        );
        assert_eq!(after(Some(("I/O error", 9)), None), Some(Vec::new()));
    }

    #[test]
    fn one_file_that_fails_is_no_failure_of_its_storage() {
        let read = |file: &Path| match file.to_str() {
            Some("broken") => Err(Errno::EIO.into()),
            Some("stale" | "/stale") => Err(Errno::ESTALE.into()),
            Some("closed") => Err(Errno::ENOENT.into()),
            Some("forbidden") => Err(Errno::EACCES.into()),
            _ => Ok(Vec::new()),
        };
        let failure = |place: &str, files: [&str; 2], is_written| {
            failure_of_all(
                &files.map(|file| Disk {
                    place: place.to_owned(),
                    file: file.into(),
                    is_written,
                    is_essential: is_written,
                }),
                read,
            )
        };
        assert_eq!(failure("/srv", ["closed", "broken"], true), Some("I/O error"));
        assert_eq!(failure("/stale", ["stale", "stale"], true), Some("Stale file handle"));
        assert_eq!(failure("/srv", ["broken", "good"], true), None);
        assert_eq!(failure("/srv", ["broken", "forbidden"], true), None, "the emulator may have the right");
        assert_eq!(failure("/srv", ["closed", "closed"], true), None);
        assert_eq!(failure("/srv", ["stale", "stale"], true), None, "they were replaced on the server");
        assert_eq!(failure("/srv", ["broken", "broken"], false), None, "they are only media");
    }
}

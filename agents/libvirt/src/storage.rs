//! Notices storage that hangs or fails. The guests have no disks then, although their processes run.
//!
//! The agent regularly reads a block from each mount and each device on which the emulators have their disks. Nothing can
//! interrupt such a read. So each has a thread, and the next one begins only when it has ended. Disks on the network have a
//! [watch](NetworkWatch) of their own, whose results join the same report.
//!
//! A hanging disk can get the host fenced, so the report tells the guest's writable disks and their backing files from all else that
//! QEMU has open: ISOs, the targets of backups and block copies, dumps and logs.

use crate::direct_read::{read_block, storage_failure};
use crate::domains::Domains;
use crate::essential_files::EssentialFiles;
use crate::link::Link;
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
/// A read that takes this long hangs. Busy storage answers sooner.
const HANGS_AFTER: Duration = Duration::from_secs(10);
/// How often to look for files that QEMU has opened without libvirt recording it, such as a dump.
const DISKS_EVERY: u32 = 30;
/// For so many rounds a new emulator may still be opening its disks.
const OPENS_WITHIN: u32 = 3;
/// Storage fails after so many failed reads in a row. Another path may take over after the first.
const FAILS_AFTER: u32 = 2;
/// The watch over network disks needs libvirt. Its last result expires, so that no host is fenced for an outage that may be over.
const NETWORK_RESULT_LASTS: Duration = Duration::from_secs(45);

/// Domains whose storage hangs or fails, each with that storage.
type Troubles = BTreeMap<String, String>;

/// The troubles with mounts and devices.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct FileTroubles {
    disks: Troubles,
    other_files: Troubles,
}

/// Begins to watch.
pub(crate) fn start(domains: &Arc<Domains>, link: &Arc<Link>) {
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
        // Without a sender, the wait for a result would end at once.
        let _sender = kept_open;
        report(&domains, &results);
    });
}

/// Watches files and devices, and reports each change of their troubles or of those on the network.
fn report(domains: &Domains, network: &mpsc::Receiver<Troubles>) {
    let (mut watch, mut next_look, mut heard) = (StorageWatch::default(), Instant::now(), Instant::now());
    let (mut of_files, mut of_network, mut told): (Option<FileTroubles>, Option<Troubles>, _) = (None, None, None);
    loop {
        if Instant::now() >= next_look {
            of_files = watch.look(domains, Instant::now()).or(of_files);
            next_look = Instant::now() + EVERY;
        }
        if heard.elapsed() > NETWORK_RESULT_LASTS {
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
        if let Ok(troubles) = network.recv_timeout(next_look.saturating_duration_since(Instant::now())) {
            (of_network, heard) = (Some(troubles), Instant::now());
        }
    }
}

#[derive(Debug, Default)]
struct StorageWatch {
    rounds: u32,
    /// By process id.
    emulators: BTreeMap<u32, OpenFiles>,
    /// By mount point or device.
    places: BTreeMap<String, Place>,
    told: Option<FileTroubles>,
}

/// The files of one emulator.
#[derive(Debug, Default)]
struct OpenFiles {
    /// The round in which the process was first seen.
    first_round: u32,
    /// The last change of its drives that `disks` reflects.
    as_of: Option<SystemTime>,
    disks: Vec<Disk>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Disk {
    /// The mount point or the device.
    place: String,
    /// The emulator's open file.
    file: PathBuf,
    /// An installation medium is not written, and may fail without harm to the guest.
    is_written: bool,
    /// It is a writable disk of the guest, or one of its backing files.
    is_essential: bool,
}

/// The reads from one mount or device.
#[derive(Debug)]
struct Place {
    /// When the last one began.
    began: Instant,
    /// Its result. The thread that reads has the other reference.
    failure: Arc<OnceLock<Option<&'static str>>>,
    /// The first error of those before it that failed in a row, and their number.
    failed: Option<(&'static str, u32)>,
}

impl Place {
    fn is_being_read(&self) -> bool {
        self.failure.get().is_none() && Arc::strong_count(&self.failure) > 1
    }

    /// The reads that have failed in a row, also the last one if it has ended.
    fn failures(&self) -> Option<(&'static str, u32)> {
        match (self.failure.get(), self.failed) {
            (None, failed) => failed,
            (Some(None), _) => None,
            (Some(Some(error)), None) => Some((error, 1)),
            (Some(Some(_)), Some((first, count))) => Some((first, count.saturating_add(1))),
        }
    }

    /// The place as the cluster hears of it, if it hangs or fails.
    fn trouble(&self, name: &str, now: Instant) -> Option<String> {
        match self.failures() {
            Some((error, count)) if count >= FAILS_AFTER => Some(format!("{name} ({error})")),
            _ => (self.is_being_read() && now.duration_since(self.began) >= HANGS_AFTER).then(|| name.to_owned()),
        }
    }
}

impl StorageWatch {
    /// Begins the reads that are due. Returns the domains whose storage hangs or fails, if that has changed.
    fn look(&mut self, domains: &Domains, now: Instant) -> Option<FileTroubles> {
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
                let (failure, failed) = (Arc::new(OnceLock::new()), self.places.get(name).and_then(Place::failures));
                self.places.insert(name.clone(), Place { began: now, failure: Arc::clone(&failure), failed });
                spawn("read", move || {
                    failure.get_or_init(|| failure_of_all(&files, read_block));
                });
            }
        }
        self.news(news)
    }

    fn find_disks(&mut self, domains: &Domains, processes: &[(String, u32)]) {
        let round = self.rounds;
        self.rounds = round.wrapping_add(1);
        self.emulators.retain(|pid, _| processes.iter().any(|(_, known)| known == pid));
        for (name, pid) in processes {
            let known = self.emulators.entry(*pid).or_insert(OpenFiles { first_round: round, ..OpenFiles::default() });
            // An administrator may have removed the disk, and then its server.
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
        // The daemon may know more from the agent before this one, until the first reads have a result.
        let is_known = |disk: &Disk| {
            let works = |place: &Place| !place.is_being_read() && place.failures().is_none();
            trouble(disk).is_some() || self.places.get(&disk.place).is_some_and(works)
        };
        let is_early = self.told.is_none()
            && self.rounds <= OPENS_WITHIN
            && !self.emulators.values().flat_map(|it| &it.disks).all(is_known);
        (!is_early).then(|| FileTroubles { disks: of_domains(true), other_files: of_domains(false) })
    }

    fn news(&mut self, troubles: Option<FileTroubles>) -> Option<FileTroubles> {
        let troubles = troubles.filter(|troubles| self.told.as_ref() != Some(troubles))?;
        self.told = Some(troubles.clone());
        Some(troubles)
    }
}

/// The first error, if the storage gives no file, and a guest writes to one of them. One file alone may have a bad block, or may have
/// been deleted on the server.
fn failure_of_all(disks: &[Disk], read: impl Fn(&Path) -> io::Result<Vec<u8>>) -> Option<&'static str> {
    let mut first = None;
    for disk in disks {
        let error = read(&disk.file).err()?;
        // The emulator has closed it.
        if error.kind() == io::ErrorKind::NotFound {
            continue;
        }
        let failure = storage_failure(&error)?;
        // A file that was replaced on the server is stale, and its mount is not.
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

/// The disks that a process has open. This reads nothing from them, since they may hang.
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

/// By the octal flags in `fdinfo`.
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

    /// web1 has its disk on `/srv/vm`, where this is known.
    fn watch_with(place: Place) -> StorageWatch {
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
        watch.news(troubles).map(|troubles| troubles.disks.into_values().collect())
    }

    #[test]
    fn storage_that_hangs_is_reported_once_and_again_when_it_answers() {
        let (began, thread) = (Instant::now(), Arc::new(OnceLock::new()));
        let watch = &mut watch_with(Place { began, failure: Arc::clone(&thread), failed: None });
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
            news(&mut watch_with(Place { began, failure: Arc::new(OnceLock::from(last)), failed }), began)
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

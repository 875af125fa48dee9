//! Watches files with inotify, and reports changes with debouncing and exponential backoff.
//!
//! Programs write a file in several steps, and some rewrite it immediately. A change is therefore reported only when
//! the file has been quiet for a short time, or after [`AT_MOST`] if it keeps changing. This also works for files that
//! a program keeps open, because inotify reports each write.
//!
//! Each report can become an entry in the replicated log, and a guest can change its TPM as often as it likes. So the
//! minimum interval between two reports of one file doubles with each report. With a quiet time of 100 ms, it is 200,
//! 400, 800 and 1600 ms, and then stays at 2 s (`LONGEST_PAUSE`).

use crate::log::log;
use crate::threads::spawn;
use belay_system::lock;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, InotifyEvent, WatchDescriptor};
use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The longest time for which debouncing delays a report. The backoff can delay it further.
const AT_MOST: Duration = Duration::from_secs(2);

/// The backoff of a file is reset when it has not been reported for this long.
const CALM: Duration = Duration::from_secs(30);
/// The cap of the backoff, as a multiple of the file's quiet time.
const LONGEST_PAUSE: u32 = 20;

/// Watches single files, and directories recursively.
#[derive(Debug)]
pub(crate) struct FileWatch {
    inotify: Inotify,
    watched: Mutex<BTreeMap<WatchDescriptor, (PathBuf, Duration)>>,
}

/// The changes that are waiting to be reported, and the backoff state of recently reported files.
#[derive(Debug, Default)]
struct Changed {
    waiting: BTreeMap<PathBuf, Change>,
    /// For each file, the time of its last report, and the number of reports since its backoff was reset.
    reported: BTreeMap<PathBuf, (Instant, u32)>,
}

#[derive(Debug)]
struct Change {
    first: Instant,
    last: Instant,
    quiet: Duration,
    not_before: Instant,
}

impl Changed {
    fn note(&mut self, path: PathBuf, quiet: Duration, now: Instant) {
        let pause = |(at, times): &(Instant, u32)| *at + quiet * 2_u32.saturating_pow(*times).min(LONGEST_PAUSE);
        let not_before = self.reported.get(&path).map_or(now, pause);
        self.waiting.entry(path).or_insert(Change { first: now, last: now, quiet, not_before }).last = now;
    }

    fn take_quiet(&mut self, now: Instant) -> Vec<PathBuf> {
        let ready = self.waiting.iter().filter(|(_, change)| change.due() <= now).map(|(path, _)| path.clone());
        let ready: Vec<PathBuf> = ready.collect();
        self.reported.retain(|_, (at, _)| now.saturating_duration_since(*at) < CALM);
        for path in &ready {
            self.waiting.remove(path);
            let (at, times) = self.reported.entry(path.clone()).or_insert((now, 0));
            (*at, *times) = (now, times.saturating_add(1));
        }
        ready
    }

    fn next(&self) -> Option<Instant> {
        self.waiting.values().map(Change::due).min()
    }
}

impl Change {
    fn due(&self) -> Instant {
        (self.last + self.quiet).min(self.first + AT_MOST).max(self.not_before)
    }
}

impl FileWatch {
    /// Starts a thread that calls `report` for each file that was written, created, renamed or deleted.
    pub(crate) fn start(mut report: impl FnMut(&Path) + Send + 'static) -> io::Result<Arc<Self>> {
        let inotify = Inotify::init(InitFlags::IN_CLOEXEC | InitFlags::IN_NONBLOCK)?;
        let this = Arc::new(Self { inotify, watched: Mutex::default() });
        let watch = Arc::clone(&this);
        spawn("files", move || {
            let mut changed = Changed::default();
            loop {
                changed.take_quiet(Instant::now()).iter().for_each(|path| report(path));
                watch.wait_for_events(&mut changed);
            }
        });
        Ok(this)
    }

    /// Adds a watch for a file, or for a directory including all present and future subdirectories. A change is
    /// reported once the file has been unchanged for `quiet`.
    ///
    /// A watch belongs to an inode, so a deleted directory or a replaced file must be added again.
    pub(crate) fn add(&self, path: &Path, quiet: Duration) -> io::Result<()> {
        self.add_tree(path, quiet, &mut |_| ())
    }

    /// Adds watches recursively, and calls `found` for each existing file.
    fn add_tree(&self, path: &Path, quiet: Duration, found: &mut dyn FnMut(PathBuf)) -> io::Result<()> {
        let content = AddWatchFlags::IN_MODIFY | AddWatchFlags::IN_CLOSE_WRITE;
        let names = AddWatchFlags::IN_CREATE | AddWatchFlags::IN_DELETE | AddWatchFlags::IN_MOVE;
        let watch = self.inotify.add_watch(path, content | names | AddWatchFlags::IN_DELETE_SELF)?;
        lock(&self.watched).insert(watch, (path.to_owned(), quiet));
        // List the directory only after adding its watch, so that a file created in between is not missed.
        for entry in path.read_dir().into_iter().flatten().flatten() {
            if entry.file_type()?.is_dir() {
                self.add_tree(&entry.path(), quiet, found)?;
            } else {
                found(entry.path());
            }
        }
        Ok(())
    }

    /// Waits for inotify events, at most until the next report is due.
    fn wait_for_events(&self, changed: &mut Changed) {
        // Round up, or the loop would spin during the last millisecond.
        let timeout = changed.next().map_or(PollTimeout::NONE, |at| {
            let left = at.saturating_duration_since(Instant::now()).as_millis().saturating_add(1);
            PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX)
        });
        let polled = poll(&mut [PollFd::new(self.inotify.as_fd(), PollFlags::POLLIN)], timeout);
        let events = polled.and_then(|ready| if ready > 0 { self.inotify.read_events() } else { Ok(Vec::new()) });
        match events {
            Ok(events) => events.iter().for_each(|event| self.note(event, changed)),
            Err(Errno::EINTR | Errno::EAGAIN) => {}
            Err(error) => {
                log!("warning: cannot wait for changed files: {error}");
                std::thread::sleep(Duration::from_millis(200));
            }
        }
    }

    fn note(&self, event: &InotifyEvent, changed: &mut Changed) {
        let now = Instant::now();
        if event.mask.contains(AddWatchFlags::IN_Q_OVERFLOW) {
            // The kernel dropped events, so every file may have changed.
            let all: Vec<(PathBuf, Duration)> = lock(&self.watched).values().cloned().collect();
            for (path, quiet) in all {
                let mut note = |path| changed.note(path, quiet, now);
                if !path.is_dir() || self.add_tree(&path, quiet, &mut note).is_err() {
                    note(path);
                }
            }
            return;
        }
        let mut watched = lock(&self.watched);
        let Some((path, quiet)) = watched.get(&event.wd).cloned() else { return };
        let mut note = |path| changed.note(path, quiet, now);
        if event.mask.contains(AddWatchFlags::IN_IGNORED) {
            watched.remove(&event.wd);
            return;
        }
        let path = event.name.as_ref().map_or_else(|| path.clone(), |name| path.join(name));
        if !event.mask.contains(AddWatchFlags::IN_ISDIR) {
            drop(watched);
            return note(path);
        }
        if event.mask.contains(AddWatchFlags::IN_MOVED_FROM) {
            // A renamed directory keeps its watches, but they would report paths under the old name. Remove them; if
            // the new name is in a watched directory, `IN_MOVED_TO` adds them again.
            let moved: Vec<_> =
                watched.iter().filter(|(_, (old, _))| old.starts_with(&path)).map(|(wd, _)| *wd).collect();
            for wd in moved {
                let _ = self.inotify.rm_watch(wd);
            }
        }
        drop(watched);
        if event.mask.intersects(AddWatchFlags::IN_CREATE | AddWatchFlags::IN_MOVED_TO) {
            // Ignore errors: the directory may have been removed already.
            let _ = self.add_tree(&path, quiet, &mut note);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, File};
    use std::io::Write;
    use std::sync::mpsc::{self, Receiver};

    const QUIET: Duration = Duration::from_millis(30);

    fn watch(dir: &Path) -> (Arc<FileWatch>, Receiver<PathBuf>) {
        let (sender, receiver) = mpsc::channel();
        let watch = FileWatch::start(move |path| drop(sender.send(path.to_owned()))).expect("inotify works");
        watch.add(dir, QUIET).expect("the folder exists");
        (watch, receiver)
    }

    /// Waits for a report about this file. On a busy machine, earlier steps may have been reported before.
    fn expect(receiver: &Receiver<PathBuf>, path: &Path) {
        while receiver.recv_timeout(Duration::from_secs(60)).expect("the change is reported") != path {}
    }

    #[test]
    fn a_file_is_reported_once_when_it_is_quiet_or_changes_for_long() {
        let (mut changed, start) = (Changed::default(), Instant::now());
        for step in 0..3 {
            changed.note("a".into(), QUIET, start + QUIET / 2 * step);
            assert!(changed.take_quiet(start + QUIET / 2 * step).is_empty());
        }
        assert_eq!(changed.next(), Some(start + QUIET * 2));
        assert_eq!(changed.take_quiet(start + QUIET * 2), [PathBuf::from("a")]);
        assert_eq!(changed.next(), None);
        changed.note("b".into(), QUIET, start);
        changed.note("b".into(), QUIET, start + AT_MOST);
        assert_eq!(changed.take_quiet(start + AT_MOST), [PathBuf::from("b")]);
    }

    #[test]
    fn a_file_that_changes_again_and_again_is_reported_less_often() {
        let (mut changed, start) = (Changed::default(), Instant::now());
        let (mut now, mut reports) = (start, 0);
        while now < start + QUIET * 1000 {
            changed.note("a".into(), QUIET, now);
            now += QUIET;
            reports += changed.take_quiet(now).len();
        }
        assert!((50..60).contains(&reports), "{reports}");
        now += CALM;
        assert!(changed.take_quiet(now).len() <= 1);
        changed.note("a".into(), QUIET, now + CALM);
        assert_eq!(changed.next(), Some(now + CALM + QUIET), "it was calm");
    }

    #[test]
    fn each_write_to_an_open_file_is_reported() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("vars.fd");
        let mut file = File::create(&path).expect("a file");
        let (_watch, receiver) = watch(dir.path());
        for _ in 0..2 {
            file.write_all(b"x").expect("it can be written");
            expect(&receiver, &path);
        }
    }

    #[test]
    fn a_file_that_replaces_another_and_a_deleted_one_are_reported() {
        let dir = tempfile::tempdir().expect("a folder");
        let (path, new) = (dir.path().join("state"), dir.path().join("state.new"));
        let (_watch, receiver) = watch(dir.path());
        fs::write(&new, "1").and_then(|()| fs::rename(&new, &path)).expect("it can be written");
        expect(&receiver, &path);
        fs::remove_file(&path).expect("it can be deleted");
        expect(&receiver, &path);
    }

    #[test]
    fn files_in_new_and_renamed_folders_are_reported_with_their_present_names() {
        let dir = tempfile::tempdir().expect("a folder");
        let (_watch, receiver) = watch(dir.path());
        let (old, new) = (dir.path().join("web1"), dir.path().join("web2"));
        fs::create_dir_all(old.join("deep")).and_then(|()| fs::write(old.join("deep/a"), "1")).expect("written");
        expect(&receiver, &old.join("deep/a"));
        fs::rename(&old, &new).expect("it can be renamed");
        expect(&receiver, &new.join("deep/a"));
        fs::write(new.join("deep/b"), "1").expect("written");
        expect(&receiver, &new.join("deep/b"));
    }

    #[test]
    fn after_lost_events_every_file_counts_as_changed() {
        let dir = tempfile::tempdir().expect("a folder");
        fs::create_dir(dir.path().join("sub")).expect("a folder");
        let files = [dir.path().join("a"), dir.path().join("sub/b")];
        files.iter().for_each(|path| fs::write(path, "1").expect("written"));
        let (watch, _receiver) = watch(dir.path());
        let wd = *lock(&watch.watched).keys().next().expect("a watch");
        let mut changed = Changed::default();
        watch.note(&InotifyEvent { wd, mask: AddWatchFlags::IN_Q_OVERFLOW, cookie: 0, name: None }, &mut changed);
        assert_eq!(changed.waiting.into_keys().collect::<Vec<_>>(), files);
    }
}

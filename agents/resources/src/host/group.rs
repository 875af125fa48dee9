//! The processes that one action has started: those of its scope and its logins, or without a scope those of its session.
//!
//! Each group has a note in the agent's folder, so that the next agent finds it too. The name of a note is `OWNER.ROLE`, where
//! the owner is a hash of the part's identity. The role is `kept` for what a start has left running, begins with `stuck` for
//! what SIGKILL did not end, and is a number while the action runs.

use super::processes;
use crate::{Outcome, log};
use belay_system::process::Stat;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The folder of the notes.
pub(crate) const NOTES: &str = "processes";
pub(crate) const KEPT: &str = "kept";
pub(crate) const STUCK: &str = "stuck";
/// Belay 0.2 had the output of an action in a file beside the note, with this at the end of its name.
const OUTPUT: &str = "-output";

/// The path of a note.
pub(crate) struct Group(pub(crate) PathBuf);

impl Group {
    /// All groups whose notes have a name that begins so.
    pub(crate) fn all(notes: &Path, beginning: &str) -> Vec<Self> {
        let entries = fs::read_dir(notes).into_iter().flatten().flatten();
        let is_wanted = |name: &str| name.starts_with(beginning) && !name.ends_with(OUTPUT);
        entries.filter(|entry| entry.file_name().to_str().is_some_and(is_wanted)).map(|it| Self(it.path())).collect()
    }

    /// The first process of the group calls this, before it starts any other.
    pub(crate) fn register(&self, scope: &str) -> io::Result<()> {
        let own =
            processes::running(nix::unistd::setsid()?.as_raw()).ok_or_else(|| io::Error::other("/proc is missing"))?;
        fs::write(&self.0, format!("{} {} {scope}", own.pid, own.started)).map_err(|error| {
            io::Error::other(format!("cannot write to {}: {error}", self.0.parent().unwrap_or(&self.0).display()))
        })
    }

    /// The first process calls this for the processes that it leaves.
    pub(crate) fn add_sessions_of(&self, left: &[Stat]) -> io::Result<()> {
        let mut sessions: BTreeSet<_> = left.iter().filter_map(|it| processes::login_session(it.pid)).collect();
        sessions.remove(&processes::login_session(std::process::id() as i32).unwrap_or_default());
        let words: String = sessions.iter().filter_map(|it| Some(format!(" {it}={}", invocation(it)?))).collect();
        File::options().append(true).open(&self.0)?.write_all(words.as_bytes())
    }

    /// Whether the first process has written the note. Without it, it runs no program.
    pub(crate) fn is_registered(&self) -> bool {
        self.0.metadata().is_ok_and(|note| note.len() > 0)
    }

    fn output(&self) -> PathBuf {
        let mut path = self.0.clone().into_os_string();
        path.push(OUTPUT);
        path.into()
    }

    pub(crate) fn is_kept(&self) -> bool {
        self.0.extension().is_some_and(|role| role == KEPT)
    }

    pub(crate) fn members(&self) -> Vec<Stat> {
        let note = fs::read_to_string(&self.0).unwrap_or_default();
        let mut words = note.split(' ');
        let (Some(Ok(first)), Some(Ok(began))) = (words.next().map(str::parse), words.next().map(str::parse::<u64>))
        else {
            return Vec::new();
        };
        let leader = processes::running(first);
        let is_reused = leader.as_ref().is_some_and(|leader| leader.started != began);
        match words.next().filter(|scope| !scope.is_empty()) {
            Some(scope) => {
                let mut members = processes::in_cgroup(&format!("/system.slice/{scope}"));
                for (session, id) in words.filter_map(|word| word.split_once('=')) {
                    if invocation(session).is_some_and(|now| now == id) {
                        members.extend(processes::in_cgroup(session));
                    }
                }
                // The first process may be outside of the scope, and notes the sessions only at its end.
                if leader.is_some() && !is_reused {
                    members.extend(processes::with_children(|it| it.pid == first));
                }
                members.sort_by_key(|it| it.pid);
                members.dedup_by_key(|it| it.pid);
                members
            }
            None if is_reused => Vec::new(),
            // `su` and others give their children a new session.
            None => processes::with_children(|it| it.session == first),
        }
    }

    /// Ends the processes, and removes the note if none is left.
    pub(crate) fn end(&self, grace: Duration) -> Outcome {
        processes::end(|| self.members(), grace)?;
        self.forget();
        Ok(())
    }

    pub(crate) fn forget(&self) {
        let _ = fs::remove_file(self.output());
        let _ = fs::remove_file(&self.0);
    }

    #[expect(clippy::disallowed_methods, reason = "the note is in /run, and ends with the boot like its processes")]
    pub(crate) fn give_role(&self, role: &str) {
        let _ = fs::rename(&self.0, self.0.with_extension(role));
    }
}

/// What tells a session's scope from a later one of the same name.
fn invocation(cgroup: &str) -> Option<String> {
    let link = format!("/run/systemd/units/invocation:{}", cgroup.rsplit('/').next()?);
    fs::read_link(link).ok()?.into_os_string().into_string().ok()
}

/// Ends the actions that were running when the last agent ended.
pub(crate) fn end_interrupted(folder: &Path) {
    let mut groups = Group::all(&folder.join(NOTES), "");
    groups.retain(|group| !group.is_kept());
    for error in belay_system::side_by_side(&groups, |group| group.end(Duration::ZERO).err()) {
        log::warn(format_args!("an action of the last agent is left: {error}"));
    }
}

/// Empties the files to which the daemons print that Belay 0.2 has started, until these have stopped.
pub(crate) fn empty_old_output(folder: &Path) {
    let paths = fs::read_dir(folder.join(NOTES)).into_iter().flatten().flatten().map(|entry| entry.path());
    let paths = paths.filter(|path| path.to_string_lossy().ends_with(OUTPUT));
    let mut files: Vec<File> = paths.filter_map(|path| File::options().write(true).open(path).ok()).collect();
    std::thread::spawn(move || {
        while !files.is_empty() {
            files.retain(|file| file.set_len(0).and_then(|()| file.metadata()).is_ok_and(|file| file.nlink() > 0));
            std::thread::sleep(Duration::from_secs(1));
        }
    });
}

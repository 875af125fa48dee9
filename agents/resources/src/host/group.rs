//! The processes that one action has started: those of its scope, or without a scope those of its session.
//!
//! Each group has a note in the agent's folder, so that the next agent finds it too. The name of a note is `OWNER.ROLE`, where
//! the owner is a hash of the part's identity. The role is `kept` for what a start has left running, begins with `stuck` for
//! what SIGKILL did not end, and is a number while the action runs.

use super::processes;
use crate::{Outcome, log};
use belay_system::process::Stat;
use std::fs::{self, File};
use std::io;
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
                // The first process is outside until systemd has made the scope.
                members.extend(leader.filter(|leader| !is_reused && members.iter().all(|it| it.pid != leader.pid)));
                members
            }
            None if is_reused => Vec::new(),
            None => session_with_children(first),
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

/// `su` and others give their children a new session.
fn session_with_children(session: i32) -> Vec<Stat> {
    let (mut members, mut others): (Vec<_>, Vec<_>) =
        processes::all().into_iter().partition(|it| it.session == session);
    loop {
        let children: Vec<_> =
            others.extract_if(.., |it| members.iter().any(|member| member.pid == it.parent)).collect();
        if children.is_empty() {
            return members;
        }
        members.extend(children);
    }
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

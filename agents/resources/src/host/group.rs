//! Tracks the *group* of processes that one action has started, so that they can be monitored and killed.
//!
//! A group consists of the processes in the action's systemd scope and in the login sessions that it has opened.
//! Without a scope, it consists of those in the action's Unix session.
//!
//! Each group has a *note*, a file in the agent's runtime directory, so that the next agent can find it after a
//! restart. The note contains the pid and start time of the first process, the scope, and the login sessions. Its name
//! is `OWNER.ROLE`, where the owner is a hash of the part's identity, and the role is one of:
//!
//! * a number, while the action is running;
//! * `kept`, for the daemons that a start has left running;
//! * `stuck` and a number, for processes that have survived SIGKILL.

use super::processes;
use crate::log;
use crate::step::StepResult;
use belay_system::process::Stat;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The subdirectory for the notes.
pub(crate) const NOTES: &str = "processes";
pub(crate) const KEPT: &str = "kept";
pub(crate) const STUCK: &str = "stuck";

/// A process group, identified by the path of its note.
pub(crate) struct ProcessGroup(pub(crate) PathBuf);

impl ProcessGroup {
    /// All groups whose notes have a name with this prefix.
    pub(crate) fn all(notes: &Path, beginning: &str) -> Vec<Self> {
        let entries = fs::read_dir(notes).into_iter().flatten().flatten();
        let is_wanted = |name: &str| name.starts_with(beginning);
        entries.filter(|entry| entry.file_name().to_str().is_some_and(is_wanted)).map(|it| Self(it.path())).collect()
    }

    /// Starts a new session and writes the note. The first process of the group calls this before it starts any other.
    pub(crate) fn register(&self, scope: &str) -> io::Result<()> {
        let own =
            processes::running(nix::unistd::setsid()?.as_raw()).ok_or_else(|| io::Error::other("/proc is missing"))?;
        fs::write(&self.0, format!("{} {} {scope}", own.pid, own.started)).map_err(|error| {
            io::Error::other(format!("cannot write to {}: {error}", self.0.parent().unwrap_or(&self.0).display()))
        })
    }

    /// Appends the login sessions of the processes in `left` to the note. The first process calls this before it exits.
    pub(crate) fn add_sessions_of(&self, left: &[Stat]) -> io::Result<()> {
        let mut sessions: BTreeSet<_> = left.iter().filter_map(|it| processes::login_session(it.pid)).collect();
        sessions.remove(&processes::login_session(std::process::id() as i32).unwrap_or_default());
        let words: String = sessions.iter().filter_map(|it| Some(format!(" {it}={}", invocation(it)?))).collect();
        File::options().append(true).open(&self.0)?.write_all(words.as_bytes())
    }

    /// Whether the first process has written the note. If not, it has not run the program either.
    pub(crate) fn is_registered(&self) -> bool {
        self.0.metadata().is_ok_and(|note| note.len() > 0)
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
                // The first process may be outside of the scope, and records the login sessions only when it exits.
                // Until then, find their processes as its descendants.
                if leader.is_some() && !is_reused {
                    members.extend(processes::with_children(|it| it.pid == first));
                }
                members.sort_by_key(|it| it.pid);
                members.dedup_by_key(|it| it.pid);
                members
            }
            None if is_reused => Vec::new(),
            // Include descendants, because `su` and similar programs put their children in a new session.
            None => processes::with_children(|it| it.session == first),
        }
    }

    /// Kills the processes, with SIGTERM first unless `grace` is zero, and removes the note if none is left.
    pub(crate) fn kill(&self, grace: Duration) -> StepResult {
        processes::terminate(|| self.members(), grace)?;
        self.forget();
        Ok(())
    }

    pub(crate) fn forget(&self) {
        let _ = fs::remove_file(&self.0);
    }

    #[expect(clippy::disallowed_methods, reason = "the note is in /run, and ends with the boot like its processes")]
    pub(crate) fn give_role(&self, role: &str) {
        let _ = fs::rename(&self.0, self.0.with_extension(role));
    }
}

/// systemd's invocation id of a login session's scope, which distinguishes it from a later session with the same name.
fn invocation(cgroup: &str) -> Option<String> {
    let link = format!("/run/systemd/units/invocation:{}", cgroup.rsplit('/').next()?);
    fs::read_link(link).ok()?.into_os_string().into_string().ok()
}

/// Kills the actions that were in progress when the previous agent exited. Daemons of completed starts keep running.
pub(crate) fn kill_interrupted_actions(folder: &Path) {
    let mut groups = ProcessGroup::all(&folder.join(NOTES), "");
    groups.retain(|group| !group.is_kept());
    for error in belay_system::in_parallel(&groups, |group| group.kill(Duration::ZERO).err()) {
        log::warn(format_args!("cannot kill an action that the previous resource agent started: {error}"));
    }
}

//! Starts fence agents in such a way that none outlives the daemon.
//!
//! After a daemon was killed, the next daemon or another member runs its own agents, and an orphaned agent could
//! invalidate their result. Take a host with two power supplies: if the orphan switches the first one on again between
//! the two `off` calls, the host never loses power, but the fencing is reported as successful.
//!
//! Two mechanisms prevent that:
//!
//! 1. Each agent has a parent-death signal, so the kernel kills it when the thread that started it exits.
//! 2. That signal does not reach the agent's children, such as `ipmitool` or `ssh`. They inherit a mark in their
//!    environment, and the next daemon on this host kills all processes with that mark before it runs an agent.

use belay_system::lock;
use belay_system::process::{pids, real_user, variable_of};
use belay_system::program::kill_on_thread_exit;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpid, getuid};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The environment variable with the mark.
const MARK: &str = "BELAY_FENCES_FOR";

/// The timeout of the search for marked processes, during which fencing has to wait.
const SEARCH_LIMIT: Duration = Duration::from_secs(5);
/// How long the search waits for one process before it continues with the others.
const STALLED_AFTER: Duration = Duration::from_millis(100);

struct StartOrder {
    command: Command,
    runtime: Handle,
    reply: oneshot::Sender<std::io::Result<Child>>,
}

/// A dedicated thread that spawns the agents.
///
/// The parent-death signal is sent when the parent *thread* exits, so a thread of the runtime would not do: the runtime
/// may retire it at any time.
#[derive(Debug)]
pub(super) struct Starter {
    orders: mpsc::Sender<StartOrder>,
    mark: Option<OsString>,
}

impl Starter {
    /// Starts the thread, which first kills the processes that an earlier daemon with the same mark has left behind.
    pub(super) fn new(mark: Option<OsString>) -> Self {
        let (orders, waiting) = mpsc::channel::<StartOrder>();
        let earlier_mark = mark.clone();
        let started = std::thread::Builder::new().name("fence-agents".into()).spawn(move || {
            if let Some(mark) = earlier_mark {
                kill_marked(&mark, SEARCH_LIMIT);
            }
            for StartOrder { mut command, runtime, reply } in waiting {
                let _runtime = runtime.enter();
                // If the caller has stopped waiting, the child is dropped here, which kills it.
                let _ = reply.send(command.spawn());
            }
        });
        if let Err(error) = started {
            tracing::error!("cannot start the thread that runs fence agents: {error}; restart belayd");
        }
        Self { orders, mark }
    }

    /// Starts a program that the kernel kills when this daemon exits.
    pub(super) async fn start(&self, mut command: Command) -> std::io::Result<Child> {
        if let Some(mark) = &self.mark {
            command.env(MARK, mark);
        }
        kill_on_thread_exit(command.as_std_mut());
        let gone = || std::io::Error::other("the thread that starts fence agents is gone: restart belayd");
        let (reply, child) = oneshot::channel();
        self.orders.send(StartOrder { command, runtime: Handle::current(), reply }).map_err(|_| gone())?;
        child.await.map_err(|_| gone())?
    }
}

fn kill_marked(mark: &OsStr, limit: Duration) {
    // Skip this process: it has the mark itself if a fence agent started it.
    let mut seen = BTreeSet::from([getpid().as_raw()]);
    let (mut killed, until, mark) = (0, Instant::now() + limit, mark.to_owned());
    let unread = search(
        // Search only this user's processes. Other users can give theirs any environment, including the mark, or one
        // that cannot be read in time.
        || pids().filter(|pid| seen.insert(*pid) && real_user(*pid) == Some(getuid().as_raw())).collect(),
        move |pid| variable_of(pid, MARK, until + STALLED_AFTER).is_some_and(|value| value == mark),
        |pid| killed += usize::from(kill(Pid::from_raw(pid), Signal::SIGKILL).is_ok()),
        until,
    );
    if killed > 0 {
        tracing::warn!("killed {killed} processes of fence agents that an earlier belayd had started");
    }
    if !unread.is_empty() {
        tracing::warn!(
            "cannot tell within {} s whether the processes {unread:?} belong to fence agents of an earlier belayd; check them with \
             ps, and kill those that do",
            limit.as_secs()
        );
    }
}

/// Calls `found` for each marked process, and returns the processes that could not be read in time.
///
/// Reading a process's environment can hang if that process's storage hangs. So a worker thread takes the processes
/// from a queue, and whenever it stalls, a new thread continues with the rest.
fn search(
    mut new_processes: impl FnMut() -> Vec<i32>,
    has_mark: impl Fn(i32) -> bool + Clone + Send + 'static,
    mut found: impl FnMut(i32),
    until: Instant,
) -> BTreeSet<i32> {
    let (queue, mut unread) = (Arc::new(Mutex::new(Vec::new())), BTreeSet::new());
    let (sender, answers) = mpsc::channel();
    let left = || until.checked_duration_since(Instant::now());
    while left().is_some() {
        let new = new_processes();
        unread.extend(new.iter().copied());
        // A process can fork just before it is killed, so the search is complete only when a scan finds no new process.
        if unread.is_empty() {
            break;
        }
        lock(&queue).extend(new);
        let (queue, sender, has_mark) = (Arc::clone(&queue), sender.clone(), has_mark.clone());
        let next = move || lock(&queue).pop();
        let read = move || std::iter::from_fn(next).try_for_each(|pid| sender.send((pid, has_mark(pid))));
        if let Err(error) = std::thread::Builder::new().name("fence-leftovers".into()).spawn(read) {
            tracing::warn!("cannot look for processes of fence agents that an earlier belayd has left: {error}");
            break;
        }
        while !unread.is_empty()
            && let Some((pid, is_marked)) = left().and_then(|left| answers.recv_timeout(left.min(STALLED_AFTER)).ok())
        {
            unread.remove(&pid);
            if is_marked {
                found(pid);
            }
        }
    }
    unread
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Child, Command, Stdio};

    /// Starts a shell, and waits until it runs.
    fn marked(mark: &str, script: &str) -> Child {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("echo; {script}"), script]).env(MARK, mark);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        child
    }

    #[test]
    #[ignore = "needs root, for a PID namespace"]
    fn a_leftover_is_killed_also_during_an_exec_and_the_agent_of_another_daemon_is_not() {
        // Any process of the machine that stalls in its `exec` could use up the time of the search. So the test starts
        // itself again in a PID namespace, where the search sees only the test's own processes.
        if getpid().as_raw() != 1 {
            let mut again = Command::new("unshare");
            again.args(["--pid", "--fork", "--kill-child", "--mount-proc"]).arg(std::env::current_exe().unwrap());
            let output = again.args(["--ignored", "a_leftover_is_killed_also_during_an_exec"]).output().unwrap();
            assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
            return;
        }
        let mut other = marked("test-other", "cat");
        for _ in 0..10 {
            let mut leftover = marked("test", r#"exec sh -c "$0" "$0""#);
            kill_marked("test".as_ref(), Duration::from_secs(300));
            kill(Pid::from_raw(leftover.id().cast_signed()), Signal::SIGTERM).unwrap();
            assert_eq!(
                leftover.wait().unwrap().signal(),
                Some(Signal::SIGKILL as i32),
                "the search missed the leftover"
            );
        }
        assert!(other.wait().unwrap().success());
    }

    #[test]
    fn a_stalled_process_hides_neither_the_others_nor_their_children() {
        static CHILD_FOUND: std::sync::OnceLock<()> = std::sync::OnceLock::new();
        let (mut looks, mut found) = ([vec![1, 2, 3], vec![4]].into_iter(), BTreeSet::new());
        let has_mark = |pid| {
            if pid % 2 == 1 {
                CHILD_FOUND.wait();
            }
            pid % 2 == 0
        };
        let note = |pid| {
            found.insert(pid);
            if found.len() == 2 {
                CHILD_FOUND.set(()).unwrap();
            }
        };
        let unread =
            search(|| looks.next().unwrap_or_default(), has_mark, note, Instant::now() + Duration::from_secs(300));
        assert_eq!((found, unread), ([2, 4].into(), [].into()));
    }
}

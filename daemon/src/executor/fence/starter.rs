//! Starts agents so that none of them outlives the daemon.
//!
//! After a daemon was killed, the next one or another member runs agents of its own. An old agent could disturb them:
//! if it switches a host with two power supplies on between the two `off`, the fencing proves nothing. So the kernel
//! kills an agent when the thread that started it ends. The kernel does not kill the agent's children (`ipmitool`,
//! `ssh`). They have a mark in their environment, and the next daemon on this host kills all processes with this mark
//! before it runs an agent.

#![allow(unsafe_code)] // `pre_exec` has no safe wrapper.

use belay_files::variable_of;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpid, getppid};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The environment variable with the mark.
const MARK: &str = "BELAY_FENCES_FOR";

/// How long the search for marked processes waits and repeats itself. Fencing waits meanwhile, and any user can prolong it.
const SEARCH_LIMIT: Duration = Duration::from_secs(1);

struct StartOrder {
    command: Command,
    runtime: Handle,
    reply: oneshot::Sender<std::io::Result<Child>>,
}

/// The thread that starts agents. The kernel kills an agent when this *thread* ends, so a thread of the runtime would
/// not do: the runtime may end it at any time.
#[derive(Debug)]
pub(super) struct Starter {
    orders: mpsc::Sender<StartOrder>,
    mark: Option<OsString>,
}

impl Starter {
    /// Starts the thread, which first kills the processes that an earlier daemon with the same mark left.
    pub(super) fn new(mark: Option<OsString>) -> Self {
        let (orders, waiting) = mpsc::channel::<StartOrder>();
        let earlier_mark = mark.clone();
        let started = std::thread::Builder::new().name("fence-agents".into()).spawn(move || {
            if let Some(mark) = earlier_mark {
                kill_marked(&mark);
            }
            for StartOrder { mut command, runtime, reply } in waiting {
                let _runtime = runtime.enter();
                // If the caller no longer waits, this drops the child and kills it.
                let _ = reply.send(command.spawn());
            }
        });
        if let Err(error) = started {
            tracing::error!("cannot start the thread that runs fence agents: {error}; restart belayd");
        }
        Self { orders, mark }
    }

    /// Starts a program that the kernel kills when this daemon ends.
    pub(super) async fn start(&self, mut command: Command) -> std::io::Result<Child> {
        if let Some(mark) = &self.mark {
            command.env(MARK, mark);
        }
        let daemon = getpid();
        // SAFETY: between fork and exec only two system calls are made, and nothing is allocated or locked.
        unsafe {
            command.pre_exec(move || {
                set_pdeathsig(Signal::SIGKILL)?;
                // Otherwise the daemon ended before the call above, and the kernel would not kill this process.
                if getppid() == daemon { Ok(()) } else { Err(std::io::ErrorKind::BrokenPipe.into()) }
            });
        }
        let gone = || std::io::Error::other("the thread that starts fence agents is gone: restart belayd");
        let (reply, child) = oneshot::channel();
        self.orders.send(StartOrder { command, runtime: Handle::current(), reply }).map_err(|_| gone())?;
        child.await.map_err(|_| gone())?
    }
}

fn kill_marked(mark: &OsStr) {
    // This daemon has the mark itself if an agent started it.
    let mut seen = BTreeSet::from([getpid().as_raw()]);
    let (mut killed, until) = (0, Instant::now() + SEARCH_LIMIT);
    let has_mark = |pid| variable_of(pid, MARK, until).is_some_and(|value| value == mark);
    // A process can start another one before it is killed. So all are dead when a look finds no new one.
    loop {
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        let marked = pids.filter(|pid| seen.insert(*pid) && has_mark(*pid));
        let new = marked.filter(|pid| kill(Pid::from_raw(*pid), Signal::SIGKILL).is_ok()).count();
        killed += new;
        if new == 0 || Instant::now() > until {
            break;
        }
    }
    if killed > 0 {
        tracing::warn!("killed {killed} processes of fence agents that an earlier belayd had started");
    }
}

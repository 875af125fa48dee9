//! Lists and ends processes.

use super::{kernel, wait};
use crate::Outcome;
use belay_proto::text::clean;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A process that has not ended so long after SIGKILL is stuck in the kernel.
const DIES_WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    pub(crate) name: String,
    pub(crate) parent: i32,
    pub(crate) session: i32,
    /// When it began, in ticks since the boot. It tells two processes with the same id apart.
    pub(crate) began: u64,
}

impl Process {
    /// A process that has not ended.
    pub(crate) fn read(pid: i32) -> Option<Self> {
        let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let (name, rest) = stat.split_once('(')?.1.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        // The first thread of a process can be a zombie while others run.
        if matches!(*fields.first()?, "Z" | "X") && matches!(*fields.get(17)?, "0" | "1") {
            return None;
        }
        let (parent, session) = (fields.get(1)?.parse().ok()?, fields.get(3)?.parse().ok()?);
        Some(Self { pid, name: name.to_owned(), parent, session, began: fields.get(19)?.parse().ok()? })
    }

    pub(crate) fn signal(&self, signal: Signal) {
        if self.pid > 1 && Self::read(self.pid).is_some_and(|now| now.began == self.began) {
            let _ = kill(Pid::from_raw(self.pid), signal);
        }
    }
}

fn pids() -> impl Iterator<Item = i32> {
    fs::read_dir("/proc").into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

pub(crate) fn all() -> Vec<Process> {
    pids().filter_map(Process::read).collect()
}

fn cgroups(pid: i32) -> Vec<PathBuf> {
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    text.lines().filter_map(|line| Some(line.splitn(3, ':').nth(2)?.into())).collect()
}

/// The processes in a control group of systemd, and in those below it. The whole path counts, because users name the groups below
/// their own. In a container, systemd's groups may begin below the root.
pub(crate) fn in_cgroup(path: &str) -> Vec<Process> {
    let of_systemd = cgroups(1).into_iter().filter(|own| own.ends_with("init.scope"));
    let wanted = of_systemd.map(|own| own.with_file_name(path.trim_start_matches('/')));
    let wanted: Vec<PathBuf> = wanted.chain([path.into()]).collect();
    let is_inside = |pid: &i32| cgroups(*pid).iter().any(|its| wanted.iter().any(|path| its.starts_with(path)));
    pids().filter(is_inside).filter_map(Process::read).collect()
}

/// Names a few processes for a message.
pub(crate) fn describe(processes: &[Process]) -> String {
    let named: Vec<_> =
        processes.iter().take(3).map(|it| format!("{} (process {})", clean(&it.name), it.pid)).collect();
    named.join(", ") + if processes.len() > 3 { " and others" } else { "" }
}

/// Ends processes, and those that they start meanwhile. They get SIGTERM first, unless `grace` is zero.
pub(crate) fn end(list: impl Fn() -> Vec<Process>, grace: Duration) -> Outcome {
    let mut left = list();
    for (signal, limit) in [(Signal::SIGTERM, grace), (Signal::SIGKILL, DIES_WITHIN)] {
        let deadline = Instant::now() + limit;
        while !left.is_empty() && Instant::now() < deadline {
            left.iter().for_each(|process| process.signal(signal));
            for ended in left.iter().filter_map(|process| kernel::pidfd(process.pid).ok()) {
                wait(&[ended.as_fd()], Some(deadline));
            }
            left = list();
        }
    }
    if left.is_empty() {
        Ok(())
    } else {
        Err(format!("{} is stuck in the kernel, and cannot be ended", describe(&left)))
    }
}

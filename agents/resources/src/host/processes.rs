//! Lists and kills processes.

use super::wait;
use crate::step::StepResult;
use belay_proto::text::clean;
use belay_system::process::{Pidfd, Stat, pids};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A process that has not exited this long after SIGKILL is stuck in the kernel.
const DIES_WITHIN: Duration = Duration::from_secs(2);

/// The process with this pid, unless it has exited.
pub(crate) fn running(pid: i32) -> Option<Stat> {
    Stat::read(pid).filter(Stat::is_running)
}

/// Sends a signal, unless the pid has been reused by another process. Never signals PID 1.
pub(crate) fn send(process: &Stat, signal: Signal) {
    if process.pid > 1 && running(process.pid).is_some_and(|now| now.started == process.started) {
        let _ = kill(Pid::from_raw(process.pid), signal);
    }
}

pub(crate) fn all() -> Vec<Stat> {
    pids().filter_map(running).collect()
}

/// The processes that match `is_wanted`, and all their descendants.
pub(crate) fn with_children(is_wanted: impl Fn(&Stat) -> bool) -> Vec<Stat> {
    let (mut members, mut others): (Vec<_>, Vec<_>) = all().into_iter().partition(is_wanted);
    loop {
        let children: Vec<_> =
            others.extract_if(.., |it| members.iter().any(|member| member.pid == it.parent)).collect();
        if children.is_empty() {
            return members;
        }
        members.extend(children);
    }
}

/// The control group of the login session that a process is in.
pub(crate) fn login_session(pid: i32) -> Option<String> {
    cgroups(pid).iter().find_map(|path| {
        let (_, rest) = path.to_str()?.split_once("/user.slice/")?;
        let scope = rest.split_once('/')?.1;
        (scope.starts_with("session-") && !scope.contains('/')).then(|| format!("/user.slice/{rest}"))
    })
}

fn cgroups(pid: i32) -> Vec<PathBuf> {
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    text.lines().filter_map(|line| Some(line.splitn(3, ':').nth(2)?.into())).collect()
}

/// The processes in a systemd control group and its subgroups.
///
/// The whole path is compared, because users can create groups with any name below their own. In a container, systemd's
/// hierarchy may begin below the root, so the path is also tried relative to that of PID 1.
pub(crate) fn in_cgroup(path: &str) -> Vec<Stat> {
    let of_systemd = cgroups(1).into_iter().filter(|own| own.ends_with("init.scope"));
    let wanted = of_systemd.map(|own| own.with_file_name(path.trim_start_matches('/')));
    let wanted: Vec<PathBuf> = wanted.chain([path.into()]).collect();
    let is_inside = |pid: &i32| cgroups(*pid).iter().any(|its| wanted.iter().any(|path| its.starts_with(path)));
    pids().filter(is_inside).filter_map(running).collect()
}

/// Names a few processes for a message.
pub(crate) fn describe(processes: &[Stat]) -> String {
    let named: Vec<_> =
        processes.iter().take(3).map(|it| format!("{} (process {})", clean(&it.name), it.pid)).collect();
    named.join(", ") + if processes.len() > 3 { " and others" } else { "" }
}

/// Kills the processes that `list` returns, and repeats that to catch any that they fork meanwhile. They get SIGTERM
/// first, and SIGKILL after `grace`.
pub(crate) fn terminate(list: impl Fn() -> Vec<Stat>, grace: Duration) -> StepResult {
    let mut left = list();
    for (signal, limit) in [(Signal::SIGTERM, grace), (Signal::SIGKILL, DIES_WITHIN)] {
        let deadline = Instant::now() + limit;
        while !left.is_empty() && Instant::now() < deadline {
            left.iter().for_each(|process| send(process, signal));
            for ended in left.iter().filter_map(|process| Pidfd::open(process.pid).ok()) {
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

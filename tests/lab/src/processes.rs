//! Finds the QEMU processes of this machine, many times a second. With several labs, reading all of `/proc` each time would take a
//! core. So most looks read only the processes that are new, young, or QEMU.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

/// A process of this age may still become QEMU, as libvirtd's children do.
const YOUNG: Duration = Duration::from_secs(2);

/// All processes are read after this time. On a busy machine a new child may look like its parent for long.
const ALL_AGAIN: Duration = Duration::from_secs(1);

/// The process of a guest.
pub(crate) struct Qemu {
    pub(crate) vm: String,
    pub(crate) pid: i32,
    /// Started to receive a migration.
    pub(crate) incoming: bool,
}

/// What the looks so far have found.
#[derive(Default)]
pub(crate) struct Processes {
    /// The processes that each look reads, and when each was new or a guest.
    watched: BTreeMap<i32, Instant>,
    /// The newest process id at the last look, and the one before. A process has its id a moment before `/proc` shows it.
    newest: [i32; 2],
    all_read: Option<Instant>,
}

impl Processes {
    /// The guests that run now.
    pub(crate) fn guests(&mut self) -> Vec<Qemu> {
        let (now, newest) = (Instant::now(), newest_pid());
        let [last, before] = self.newest;
        let is_recent = self.all_read.is_some_and(|read| now - read < ALL_AGAIN);
        // The ids begin again when they reach their limit.
        let are_known = before > 0 && newest >= before;
        if are_known {
            self.watched.extend((before + 1..=newest).filter(|&id| is_process(id)).map(|pid| (pid, now)));
        }
        self.newest = [newest, if last > 0 { last } else { newest }];
        let guests: Vec<Qemu> = if is_recent && are_known {
            // Most new processes have ended a moment later.
            let mut guests = Vec::new();
            self.watched.retain(|&pid, _| arguments(pid).map(|words| guests.extend(guest(pid, &words))).is_some());
            guests
        } else {
            self.all_read = Some(now);
            let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
            let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
            pids.filter_map(|pid| guest(pid, &arguments(pid)?)).collect()
        };
        self.watched.extend(guests.iter().map(|guest| (guest.pid, now)));
        self.watched.retain(|_, since| now - *since < YOUNG);
        guests
    }
}

/// The id that the kernel has given out last, or 0.
fn newest_pid() -> i32 {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    load.split_whitespace().nth(4).and_then(|pid| pid.parse().ok()).unwrap_or(0)
}

/// Threads have ids of the same kind, and the command line of their process.
fn is_process(id: i32) -> bool {
    fs::read_to_string(format!("/proc/{id}/status")).is_ok_and(|status| status.contains(&format!("\nTgid:\t{id}\n")))
}

/// `None` if the process is gone. One that is dead but not reaped has an empty command line, and runs no guest.
fn arguments(pid: i32) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/cmdline")).ok()?).into_owned())
}

fn guest(pid: i32, arguments: &str) -> Option<Qemu> {
    let (program, rest) = arguments.split_once('\0')?;
    let (_, name) = program.ends_with("qemu-system-x86_64").then_some(rest)?.split_once("\0guest=")?;
    let name = name.split('\0').next()?;
    let name = name.rsplit_once(",debug-threads").map_or(name, |(name, _)| name);
    Some(Qemu { vm: name.replace(",,", ","), pid, incoming: rest.contains("\0-incoming\0") })
}

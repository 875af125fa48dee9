//! Finds this machine's QEMU processes, cheaply enough to do it many times a second.
//!
//! With several labs, reading all of `/proc` each time would take a whole core. So most scans read only the processes
//! that are new, young or already known to be QEMU.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

/// Up to this age, a process may still execute QEMU, as libvirtd's children do.
const YOUNG: Duration = Duration::from_secs(2);

/// The interval between full scans. They catch a child that executes QEMU late, as happens on a busy machine.
const ALL_AGAIN: Duration = Duration::from_secs(1);

/// The process of a guest.
pub(crate) struct Qemu {
    pub(crate) vm: String,
    pub(crate) pid: i32,
    /// Started to receive a migration.
    pub(crate) incoming: bool,
}

impl Qemu {
    /// How long ago it was started, or `None` if it is gone.
    pub(crate) fn age(&self) -> Option<Duration> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid)).ok()?;
        // Field 22, in hundredths of a second since the boot. The name in field 2 may contain blanks.
        let started: u64 = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()?;
        let uptime = fs::read_to_string("/proc/uptime").ok()?.split_whitespace().next()?.parse().ok()?;
        Some(Duration::from_secs_f64(uptime).saturating_sub(Duration::from_millis(started * 10)))
    }
}

/// What earlier scans have found.
#[derive(Default)]
pub(crate) struct Processes {
    /// The processes that each scan reads, and when each was last new or seen as a guest.
    watched: BTreeMap<i32, Instant>,
    /// The newest process id at the last scan and at the one before. Scans overlap, because a process gets its id a
    /// moment before `/proc` shows it.
    newest: [i32; 2],
    all_read: Option<Instant>,
}

impl Processes {
    /// The guests that run now.
    pub(crate) fn guests(&mut self) -> Vec<Qemu> {
        let (now, newest) = (Instant::now(), newest_pid());
        let [last, before] = self.newest;
        let is_recent = self.all_read.is_some_and(|read| now - read < ALL_AGAIN);
        // Process ids wrap around at their limit, and then a full scan is needed.
        let are_known = before > 0 && newest >= before;
        if are_known {
            self.watched.extend((before + 1..=newest).filter(|&id| is_process(id)).map(|pid| (pid, now)));
        }
        self.newest = [newest, if last > 0 { last } else { newest }];
        let guests: Vec<Qemu> = if is_recent && are_known {
            // Most new processes exit a moment later, and are dropped here.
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

/// Whether this id is a process and not a thread. Threads share the id space, and show their process's command line.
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

//! Reads the processes of this host from `/proc`, and detects their exit through pidfds.

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, Signal, pidfd_getfd, pidfd_open, pidfd_send_signal};
use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::str::FromStr;
use std::time::{Duration, Instant};
use std::{fs, io};

/// The numbers of fields in `/proc/PID/stat`, as in proc(5).
const STATE: usize = 3;
const PPID: usize = 4;
const SESSION: usize = 6;
const NUM_THREADS: usize = 20;
const STARTTIME: usize = 22;
const VSIZE: usize = 23;
const START_CODE: usize = 26;
const ENV_START: usize = 50;
const ENV_END: usize = 51;

/// What `/proc/PID/stat` says about a process. Reading it does not wait for the process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// Its id.
    pub pid: i32,
    /// The program's name, cut to 15 bytes. A process can choose any name.
    pub name: String,
    /// The state of its main thread: `R` is running, `S` sleeping, `T` stopped, and `Z` a zombie.
    pub state: char,
    /// The id of its parent.
    pub parent: i32,
    /// The id of its session.
    pub session: i32,
    /// The number of its threads.
    pub threads: u32,
    /// Its start time in clock ticks since boot, which distinguishes two processes with the same pid.
    pub started: u64,
}

impl Stat {
    /// `None` if there is no such process. A zombie still has one.
    #[must_use]
    pub fn read(pid: i32) -> Option<Self> {
        Self::parse(&text(pid, "stat")?)
    }

    fn parse(line: &str) -> Option<Self> {
        let (head, fields) = Fields::split(line)?;
        let (pid, name) = head.split_once(" (")?;
        Some(Self {
            pid: pid.parse().ok()?,
            name: name.to_owned(),
            state: fields.get(STATE)?,
            parent: fields.get(PPID)?,
            session: fields.get(SESSION)?,
            threads: fields.get(NUM_THREADS)?,
            started: fields.get(STARTTIME)?,
        })
    }

    /// Whether any of its threads is still alive. The main thread can be a zombie while others keep running.
    #[must_use]
    pub fn is_running(&self) -> bool {
        !self.is_zombie() || self.threads > 1
    }

    /// Whether its main thread has exited.
    #[must_use]
    pub fn is_zombie(&self) -> bool {
        matches!(self.state, 'Z' | 'X' | 'x')
    }
}

/// The fields after the name.
struct Fields<'a>(Vec<&'a str>);

impl<'a> Fields<'a> {
    /// Splits at the last `)`, because the name may contain spaces and parentheses, but no later field does.
    fn split(line: &'a str) -> Option<(&'a str, Self)> {
        line.rsplit_once(')').map(|(head, rest)| (head, Self(rest.split_whitespace().collect())))
    }

    fn get<T: FromStr>(&self, number: usize) -> Option<T> {
        self.0.get(number - STATE)?.parse().ok()
    }
}

/// Reads a file of a process. The conversion is lossy, because a process name need not be UTF-8.
fn text(pid: i32, file: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/{file}")).ok()?).into_owned())
}

/// The ids of all processes.
pub fn pids() -> impl Iterator<Item = i32> {
    fs::read_dir("/proc").into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

/// All processes, also zombies.
pub fn all() -> impl Iterator<Item = Stat> {
    pids().filter_map(Stat::read)
}

/// The real user id of a process.
#[must_use]
pub fn real_user(pid: i32) -> Option<u32> {
    text(pid, "status")?.lines().find_map(|line| line.strip_prefix("Uid:")?.split_whitespace().next()?.parse().ok())
}

/// The value of an environment variable that a process was started with.
///
/// During an `exec` the environment is incomplete, so this waits for the new program. It waits only until `until`,
/// because any user can make a process look as if it were in `exec` forever.
#[must_use]
pub fn variable_of(pid: i32, name: &str, until: Instant) -> Option<OsString> {
    loop {
        let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
        if is_whole(pid, &environment).unwrap_or(true) || Instant::now() > until {
            let mut variables = environment.split(|byte| *byte == 0);
            let value = variables.find_map(|variable| variable.strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
            return Some(OsStr::from_bytes(value).to_owned());
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Whether `environment` is complete. During an `exec`, the kernel shows none or only a part of it. `None` if the
/// process is gone.
fn is_whole(pid: i32, environment: &[u8]) -> Option<bool> {
    let line = text(pid, "stat")?;
    let (_, fields) = Fields::split(&line)?;
    let field = |number| fields.get::<usize>(number);
    // The kernel shows 1 in place of this address to a reader that may not trace the process. With `CAP_PERFMON` such a
    // reader still gets the environment, but cannot tell whether it is complete, however long it waits.
    if field(START_CODE)? == 1 {
        return Some(true);
    }
    // Kernel threads and exiting processes have no memory, so there is nothing to wait for. Otherwise a nonzero
    // `start_code` shows that `exec` has set up the environment, because it is set afterwards.
    let length = field(ENV_END)?.saturating_sub(field(ENV_START)?);
    Some(field(VSIZE)? == 0 || (field(START_CODE)? != 0 && length == environment.len()))
}

/// A handle for one process, which becomes readable as soon as the process exits. The kernel can reuse a pid, but a
/// pidfd always refers to the same process.
#[derive(Debug)]
pub struct Pidfd {
    pid: u32,
    handle: OwnedFd,
}

impl Pidfd {
    /// Opens a pidfd. A caller that has the pid from a file must check *after* this call that it is the right process,
    /// because the pid may have been reused until then.
    ///
    /// # Errors
    /// When there is no such process, or the kernel is older than 5.3.
    pub fn open(pid: impl TryInto<u32>) -> io::Result<Self> {
        let pid: u32 = pid.try_into().map_err(|_| io::ErrorKind::InvalidInput)?;
        let number = i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self { pid, handle: pidfd_open(number, PidfdFlags::empty())? })
    }

    /// The id that it was opened with.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Sends `SIGKILL`, and never to another process that has got the same id since.
    ///
    /// # Errors
    /// When the process is gone, or belongs to another user.
    pub fn kill(&self) -> io::Result<()> {
        Ok(pidfd_send_signal(&self.handle, Signal::KILL)?)
    }

    /// Duplicates the sockets of the process into this one, one at a time, because it may have any number of them. An option
    /// that is set on a duplicate applies to both.
    ///
    /// # Errors
    /// When this process may not trace the other one, or the kernel is older than 5.6.
    pub fn sockets(&self) -> io::Result<impl Iterator<Item = io::Result<OwnedFd>>> {
        Ok(fs::read_dir(format!("/proc/{}/fd", self.pid))?.flatten().filter_map(|entry| {
            // Files are never duplicated, because closing one can block on its storage.
            fs::read_link(entry.path()).ok().filter(|to| to.as_os_str().as_bytes().starts_with(b"socket:"))?;
            match pidfd_getfd(&self.handle, entry.file_name().to_str()?.parse().ok()?, PidfdGetfdFlags::empty()) {
                // The process has closed it meanwhile.
                Err(rustix::io::Errno::BADF) => None,
                socket => Some(socket.map_err(io::Error::from)),
            }
        }))
    }

    /// Whether the process has exited. That includes a zombie, which holds no memory, files or locks.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        // A failed poll does not prove an exit.
        poll(&mut [PollFd::new(self.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO).is_ok_and(|ready| ready > 0)
    }
}

impl AsFd for Pidfd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.handle.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_name_cannot_forge_the_fields_after_it() {
        let line = |state, threads| {
            format!("77 (a) S 1 2 3) {state} 500 76 75 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 {threads} 0 12345 0 0\n")
        };
        let (name, started) = ("a) S 1 2 3".to_owned(), 12345);
        let expected = Stat { pid: 77, name, state: 'Z', parent: 500, session: 75, threads: 1, started };
        assert_eq!(Stat::parse(&line('Z', 1)), Some(expected));
        let runs = |state, threads| Stat::parse(&line(state, threads)).unwrap().is_running();
        assert_eq!([runs('S', 1), runs('Z', 1), runs('Z', 2)], [true, false, true]);
        assert_eq!([Stat::parse("nonsense"), Stat::parse("77 (a) S 1")], [None, None]);
    }

    #[test]
    fn a_child_is_seen_until_it_is_reaped() {
        let mut child = Command::new("sleep").arg("100000").spawn().unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let pidfd = Pidfd::open(pid).unwrap();
        let (listed, user, ended_early) = (all().find(|stat| stat.pid == pid), real_user(pid), pidfd.has_ended());
        child.kill().unwrap();
        poll(&mut [PollFd::new(pidfd.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE).unwrap();
        let zombie = Stat::read(pid).unwrap();
        child.wait().unwrap();
        assert_eq!(listed.map(|stat| (stat.is_running(), stat.parent)), Some((true, nix::unistd::getpid().as_raw())));
        assert_eq!((user, ended_early), (Some(nix::unistd::getuid().as_raw()), false));
        assert!(pidfd.has_ended() && !zombie.is_running());
        assert_eq!(Stat::read(pid), None);
        assert!(Pidfd::open(0).is_err() && Pidfd::open(-1).is_err() && Pidfd::open(u32::MAX).is_err());
    }

    #[test]
    fn a_process_has_its_variables_also_during_an_exec() {
        const AGAIN: &str = r#"exec sh -c "$0" "$0""#;
        let mut child = Command::new("sh").args(["-c", AGAIN, AGAIN]).env("BELAY_MARK", "a=b").spawn().unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let read = |name| variable_of(pid, name, Instant::now() + Duration::from_secs(60));
        // For a moment after `spawn`, a child still has the memory of its parent.
        while read("BELAY_MARK").is_none() && child.try_wait().unwrap().is_none() {
            std::thread::yield_now();
        }
        let missed = (0..1000)
            .map(|_| read("BELAY_MARK"))
            .filter(|value| value.as_ref().is_none_or(|value| value != "a=b"))
            .count();
        let shorter_name = read("BELAY_MAR");
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!((missed, shorter_name), (0, None));
        assert_eq!(read("BELAY_MARK"), None, "it is gone");
    }
}

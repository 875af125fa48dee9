//! Finds the QEMU processes (*emulators*) of one hypervisor without calling libvirt, through the pid files of its QEMU
//! driver.
//!
//! A pid file can outlive its process, and the pid can be reused, so the name and the UUID are taken from the process's
//! command line. Only the hypervisor's own run directory is searched, because several embedded hypervisors on one
//! machine can have domains with the same name.

use belay_agent_libvirt::emulator::{embed_root, identity, run_dir};
use belay_system::process::Pidfd;
use nix::libc::{O_NOFOLLOW, O_NONBLOCK};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// The lock file of libvirt's driver, which looks like the pid file of a domain.
///
/// An embedded driver runs in this process, so the agent must never open the file: a process loses its POSIX lock when
/// it closes *any* descriptor of the file. A second driver could then start, and two drivers kill each other's
/// emulators.
const DRIVERS_LOCK: &str = "driver.pid";

/// Finds the emulators of one hypervisor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Emulators {
    /// `None` for a hypervisor on another machine, or without processes (`test:///default`).
    run_dir: Option<PathBuf>,
    embedded: bool,
}

/// A running emulator.
#[derive(Clone, Debug)]
pub(crate) struct Emulator {
    pub(crate) name: String,
    pub(crate) uuid: String,
    /// According to libvirt's status file, the domain is still starting up. If that start was interrupted, libvirt
    /// kills the process, unless the guest began to run at the last moment.
    pub(crate) starts: bool,
    /// According to libvirt's status file, the guest is running.
    pub(crate) runs: bool,
    pub(crate) process: Arc<Pidfd>,
}

impl Emulators {
    pub(crate) fn of(uri: &str) -> Self {
        Self { run_dir: run_dir(uri), embedded: embed_root(uri).is_some() }
    }

    /// Whether this hypervisor's domains are processes on this machine. If so, a domain without a process is not
    /// running.
    pub(crate) fn are_visible(&self) -> bool {
        self.run_dir.is_some()
    }

    pub(crate) fn find(&self, name: &str, uuid: &str) -> Option<Emulator> {
        self.named(name).filter(|found| found.uuid == uuid)
    }

    pub(crate) fn named(&self, name: &str) -> Option<Emulator> {
        let dir = self.run_dir.as_deref()?;
        self.read(&dir.join(format!("{}.pid", in_file_name(name)))).filter(|found| found.name == name)
    }

    /// The running processes of all domains except the `known` ones. With a thousand domains, reading the known ones
    /// again would be most of the work of a list.
    pub(crate) fn all_but(&self, known: &BTreeSet<String>) -> Vec<Emulator> {
        let Some(entries) = self.run_dir.as_deref().and_then(|dir| fs::read_dir(dir).ok()) else { return Vec::new() };
        let files = entries.flatten().map(|entry| entry.path());
        let wanted = |path: &PathBuf| {
            let is_known = path.file_stem().and_then(|stem| stem.to_str()).is_some_and(|name| known.contains(name));
            path.extension().is_some_and(|e| e == "pid") && !is_known
        };
        files.filter(wanted).filter_map(|path| self.read(&path)).collect()
    }

    /// The swtpm process of a domain. Its pid file has a shortened name, but its arguments name the domain's log.
    pub(crate) fn tpm(&self, name: &str) -> Option<Pidfd> {
        let log = format!("/{name}-swtpm.log");
        let files = fs::read_dir(self.run_dir.as_deref()?.join("swtpm")).ok()?.flatten().map(|entry| entry.path());
        files.filter(|file| file.extension().is_some_and(|ending| ending == "pid")).find_map(|file| {
            // QEMU's user can write to this directory, so the file may be a FIFO or a link to an endless device.
            let file = fs::File::options().read(true).custom_flags(O_NONBLOCK | O_NOFOLLOW).open(file).ok()?;
            let process = Pidfd::open(io::read_to_string(file.take(32)).ok()?.trim().parse::<u32>().ok()?).ok()?;
            let arguments = fs::read(format!("/proc/{}/cmdline", process.pid())).ok()?;
            // A log level may follow after a comma.
            arguments
                .split(|byte| [0, b','].contains(byte))
                .any(|argument| argument.ends_with(log.as_bytes()))
                .then_some(process)
        })
    }

    /// libvirt's status file of a running domain. It includes the devices that were hot-plugged since the start.
    pub(crate) fn status(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.run_dir.as_deref()?.join(format!("{name}.xml"))).ok()
    }

    /// When the domain's process was started.
    pub(crate) fn started(&self, name: &str) -> Option<SystemTime> {
        self.run_dir.as_deref()?.join(format!("{}.pid", in_file_name(name))).metadata().ok()?.modified().ok()
    }

    /// When libvirt last wrote the status file, which it does for each change of a disk and for each backup or block
    /// job.
    pub(crate) fn status_written(&self, name: &str) -> Option<SystemTime> {
        self.run_dir.as_deref()?.join(format!("{name}.xml")).metadata().ok()?.modified().ok()
    }

    /// Whether libvirt has noted that the guest is paused or stopping: the status file has another state than `running`,
    /// or has been removed. libvirt writes that file before it sends the event.
    pub(crate) fn has_ceased_to_run(&self, name: &str) -> bool {
        self.run_dir.as_deref().is_some_and(|dir| match fs::read_to_string(dir.join(format!("{name}.xml"))) {
            Ok(status) => domain_status(&status).is_some_and(|tag| !tag.contains("state='running'")),
            Err(error) => error.kind() == std::io::ErrorKind::NotFound,
        })
    }

    /// Whether libvirt has a job on this domain that could be taking a snapshot or reverting to one. The name of the
    /// job for a revert depends on libvirt's version.
    pub(crate) fn has_snapshot_job(&self, name: &str) -> bool {
        let status = self.status(name).unwrap_or_default();
        let jobs = status.split("<domain ").next().unwrap_or_default();
        jobs.contains("async='start'") || jobs.contains("async='snapshot'")
    }

    fn read(&self, file: &Path) -> Option<Emulator> {
        if self.embedded && file.file_name().is_some_and(|name| name == DRIVERS_LOCK) {
            return None;
        }
        let pid: u32 = fs::read_to_string(file).ok()?.trim().parse().ok()?;
        // Open the pidfd before reading the command line, and check it afterwards. If the process is still alive then,
        // the pid was not reused in between.
        let process = Pidfd::open(pid).ok()?;
        let (name, uuid) = identity(&fs::read(format!("/proc/{pid}/cmdline")).ok()?)?;
        let named_so = file.file_stem().is_some_and(|stem| stem.to_str() == Some(&*in_file_name(&name)));
        let status = fs::read_to_string(file.with_file_name(format!("{name}.xml"))).unwrap_or_default();
        let starts = domain_status(&status).is_some_and(|tag| tag.contains("reason='starting up'"));
        let runs = domain_status(&status).is_some_and(|tag| tag.contains("state='running'"));
        (named_so && !process.has_ended()).then(|| Emulator { name, uuid, starts, runs, process: Arc::new(process) })
    }
}

/// Returns the attributes of the root element of a status file, such as
/// `<domstatus state='paused' reason='starting up' pid='0'>`.
pub(crate) fn domain_status(text: &str) -> Option<&str> {
    text.split_once("\n<domstatus ")?.1.split_once('>').map(|(tag, _)| tag)
}

/// libvirt applies XML escaping to the domain's name when it builds the name of the pid file.
fn in_file_name(name: &str) -> String {
    let escapes = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&apos;")];
    escapes.iter().fold(name.to_owned(), |text, (letter, escape)| text.replace(*letter, escape))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};

    const UUID: &str = "11111111-2222-3333-4444-555555555555";

    #[test]
    fn a_pid_file_with_the_pid_of_another_program_is_ignored() -> std::io::Result<()> {
        let dir = tempfile::tempdir()?;
        fs::create_dir_all(dir.path().join("run/qemu"))?;
        fs::write(dir.path().join("run/qemu/web1.pid"), std::process::id().to_string())?;
        let emulators = Emulators::of(&format!("qemu:///embed?root={}", dir.path().display()));
        assert!(emulators.find("web1", UUID).is_none() && emulators.all_but(&BTreeSet::new()).is_empty());
        Ok(())
    }

    #[test]
    fn a_process_still_starts_until_libvirt_notes_that_its_guest_runs() -> std::io::Result<()> {
        let dir = tempfile::tempdir()?;
        let run = dir.path().join("run/qemu");
        fs::create_dir_all(&run)?;
        let arguments = ["-c", "echo; read _", "qemu", "-name", "guest=web1", "-uuid", UUID];
        let mut qemu = Command::new("sh").args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        qemu.stdout.as_mut().map(|output| output.read_exact(&mut [0])).transpose()?;
        fs::write(run.join("web1.pid"), qemu.id().to_string())?;
        let emulators = Emulators::of(&format!("qemu:///embed?root={}", dir.path().display()));
        for (state, starts) in [("'paused' reason='starting up'", true), ("'running' reason='booted'", false)] {
            fs::write(run.join("web1.xml"), format!("<!-- -->\n<domstatus state={state} pid='0'>"))?;
            assert_eq!(emulators.named("web1").map(|found| found.starts), Some(starts));
        }
        qemu.wait().map(drop)
    }

    #[test]
    fn a_guest_has_ceased_to_run_if_it_is_paused_or_shuts_down_or_has_no_status_any_more() -> std::io::Result<()> {
        let dir = tempfile::tempdir()?;
        let run = dir.path().join("run/qemu");
        fs::create_dir_all(&run)?;
        let emulators = Emulators::of(&format!("qemu:///embed?root={}", dir.path().display()));
        assert!(emulators.has_ceased_to_run("web1"));
        for (state, noted) in [
            ("'running' reason='booted'", false),
            ("'paused' reason='migration'", true),
            ("'shutdown' reason='unknown'", true),
        ] {
            fs::write(run.join("web1.xml"), format!("<!-- -->\n<domstatus state={state} pid='7'>"))?;
            assert_eq!(emulators.has_ceased_to_run("web1"), noted);
        }
        Ok(())
    }

    #[test]
    fn a_fifo_among_the_pid_files_of_swtpm_blocks_nothing() -> std::io::Result<()> {
        let dir = tempfile::tempdir()?;
        fs::create_dir_all(dir.path().join("run/qemu/swtpm"))?;
        nix::unistd::mkfifo(&dir.path().join("run/qemu/swtpm/planted.pid"), nix::sys::stat::Mode::S_IRWXU)?;
        assert!(Emulators::of(&format!("qemu:///embed?root={}", dir.path().display())).tpm("web1").is_none());
        Ok(())
    }

    #[test]
    fn only_processes_of_this_machine_are_visible() {
        assert!(!Emulators::of("test:///default").are_visible());
        assert!(!Emulators::of("qemu+ssh://other/system").are_visible());
        assert!(Emulators::of("qemu:///system").are_visible());
    }
}

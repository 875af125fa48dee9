//! Kills the VMs of a host whose watchdog has failed to reset it, as with `soft_noboot` or firmware that prevents the reset.
//!
//! The other hosts take the mere passing of the watchdog's time as proof, and are about to start these VMs. libvirt may hang, and
//! would give each QEMU seconds to exit, so the processes are found through libvirt's pid files and get `SIGKILL`.
//!
//! The host is not rebooted. The daemon may not do that itself, and systemd syncs the file systems first, which can hang on a host
//! that is cut off. Its return with the old boot id also shows the other hosts that this watchdog does not work.

use belay_system::emulator::{identity, run_dir};
use belay_system::process::Pidfd;
use belay_system::side_by_side;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Kills all domains of these hypervisors except the `spared` ones. This can block.
pub(crate) fn kill_vms(uris: &BTreeSet<String>, spared: &BTreeSet<String>) {
    let folders: BTreeSet<_> = uris.iter().filter_map(|uri| run_dir(uri)).collect();
    let files = folders.iter().flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path());
    let pid_files: Vec<_> = files.filter(|file| file.extension() == Some("pid".as_ref())).collect();
    // Reading the command line of a process that is stuck in the kernel can block, which must not delay the other kills.
    side_by_side(&pid_files, |file| {
        let (name, process) = emulator(file).filter(|(name, _)| !spared.contains(name))?;
        match process.kill() {
            Ok(()) => tracing::error!("killed the VM {name}, because another host may start it"),
            Err(error) => {
                tracing::error!("cannot kill the VM {name}, which may run twice: {error}; switch this host off")
            }
        }
        Some(())
    });
}

/// The folder also has the pid files of libvirt itself and of helpers, and a pid file can outlive its process.
fn emulator(pid_file: &Path) -> Option<(String, Pidfd)> {
    let pid: u32 = fs::read_to_string(pid_file).ok()?.trim().parse().ok()?;
    let process = Pidfd::open(pid).ok()?;
    let (name, _) = identity(&fs::read(format!("/proc/{pid}/cmdline")).ok()?)?;
    Some((name, process))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, Stdio};

    #[test]
    fn unprotected_vms_and_other_programs_are_not_killed() {
        let root = tempfile::tempdir().unwrap();
        let run = root.path().join("run/qemu");
        fs::create_dir_all(&run).unwrap();
        let children = [("web1", "guest=web1"), ("toy", "guest=toy"), ("driver", "libvirtd")].map(|(file, name)| {
            let arguments = ["-c", "echo; read _", "qemu", "-name", name, "-uuid", "1"];
            let mut child =
                Command::new("sh").args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            fs::write(run.join(format!("{file}.pid")), child.id().to_string()).unwrap();
            child
        });
        kill_vms(&[format!("qemu:///embed?root={}", root.path().display())].into(), &["toy".to_owned()].into());
        // `wait` closes the input, so that the survivors exit by themselves.
        assert_eq!(children.map(|mut child| child.wait().unwrap().signal()), [Some(9), None, None]);
    }
}

//! Checks the watchdog of a host that the cluster expects to self-fence.
//!
//! `belayd` logs a warning if it cannot use the device, but an administrator may not read that until a failover has
//! failed.

use super::examined::Host;
use belay_proto::check::{Finding, FindingKind};
use belay_system::UnfitWatchdog;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

pub(super) const FIX: &str = "systemctl enable --now belay-watchdog-driver";

pub(super) fn findings(host: &Host) -> Vec<Finding> {
    if !host.watchdog {
        return Vec::new();
    }
    let device = Path::new("/dev/watchdog");
    Vec::from_iter(evaluate(device, Path::new("/sys"), Path::new("/proc")).or_else(|| check_virtual_host(host, device)))
}

/// Reports a host that is itself a VM. Its watchdog's timer stops while it is paused, and the host cannot detect that.
fn check_virtual_host(host: &Host, device: &Path) -> Option<Finding> {
    device.metadata().ok().filter(|file| file.file_type().is_char_device())?;
    host.output(&["systemd-detect-virt", "--vm"])?;
    let text = "it is a virtual machine, and its watchdog stops while it is paused, so its VMs can run twice after a pause: \
                fence it through its hypervisor instead (see docs/how-to/watchdog.md)";
    Some(Finding::new(FindingKind::Watchdog, text.to_owned()))
}

fn evaluate(device: &Path, sys: &Path, processes: &Path) -> Option<Finding> {
    let finding = |text: String| Some(Finding::new(FindingKind::Watchdog, text));
    if !device.exists() {
        let text = "the cluster relies on its watchdog, and it has none: load the driver of its hardware, or softdog";
        return finding(text.to_owned()).map(|finding| finding.fixed_by(FIX));
    }
    if let Some(unfit) = UnfitWatchdog::find(device, sys) {
        return finding(format!("its watchdog {unfit}"));
    }
    let users = users(device, processes);
    // If belayd has the device open, other users are expected: systemd and the holder keep copies of its descriptor.
    if users.is_empty() || users.contains("belayd") {
        return None;
    }
    let users: Vec<String> = users.into_iter().collect();
    finding(format!(
        "its watchdog is in use by {}, so Belay cannot use it: see docs/how-to/watchdog.md",
        users.join(", ")
    ))
}

/// The names of the programs that have the device open.
fn users(device: &Path, processes: &Path) -> BTreeSet<String> {
    let processes = fs::read_dir(processes).into_iter().flatten().flatten().map(|process| process.path());
    // `/dev/watchdog` and `/dev/watchdog0` are the same device.
    let mut names = vec![device.to_owned(), PathBuf::from(format!("{}0", device.display()))];
    // A descriptor that has outlived the mount namespace of an earlier belayd shows its path within `/dev`.
    names.extend(["/watchdog", "/watchdog0"].map(PathBuf::from));
    let has_opened = |process: &Path| {
        let mut files = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|file| names.contains(&file)))
    };
    let users = processes.filter(|process| has_opened(process));
    users.filter_map(|process| Some(fs::read_to_string(process.join("comm")).ok()?.trim().to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watchdog_that_belay_cannot_use_is_found() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = |name: &str| folder.path().join(name);
        let found = || evaluate(&path("watchdog"), folder.path(), &path("proc")).map(|finding| finding.text);
        assert!(found().is_some_and(|text| text.contains("it has none")));
        fs::write(path("watchdog"), "").expect("a file");
        assert_eq!(found(), None);
        let open = |pid: &str, program: &str| {
            fs::create_dir_all(path("proc").join(pid).join("fd")).expect("a folder");
            fs::write(path("proc").join(pid).join("comm"), format!("{program}\n")).expect("a file");
            std::os::unix::fs::symlink(path("watchdog0"), path("proc").join(pid).join("fd/5")).expect("a link");
        };
        open("1", "systemd");
        assert!(found().is_some_and(|text| text.contains("in use by systemd")));
        open("70", "belayd");
        assert_eq!(found(), None, "systemd has a copy");
        fs::create_dir_all(path("class/watchdog/watchdog0")).expect("a folder");
        fs::write(path("class/watchdog/watchdog0/nowayout"), "1\n").expect("a file");
        assert!(found().is_some_and(|text| text.contains("nowayout=0")));
    }
}

//! Checks that `needrestart` is configured to leave corosync alone.
//!
//! It restarts services after an update of their libraries, and by default spares libvirt but not corosync. If hosts
//! update at the same time, the cluster then loses quorum for some seconds, during which no VM is recovered.

use super::examined::Host;
use belay_proto::check::{Finding, FindingKind};
use belay_proto::repair::Repair;
use std::fs;
use std::path::Path;

const FOLDER: &str = "/etc/needrestart";

pub(super) fn findings(_: &Host) -> Vec<Finding> {
    let text = "needrestart restarts corosync after updates, perhaps on all hosts at the same time";
    let finding = || Finding::new(FindingKind::Updates, text).fixed_safely_by(&Repair::Needrestart);
    Vec::from_iter(restarts_corosync(Path::new(FOLDER)).then(finding))
}

fn restarts_corosync(folder: &Path) -> bool {
    let Ok(settings) = fs::read_to_string(folder.join("needrestart.conf")) else { return false };
    let more = fs::read_dir(folder.join("conf.d")).into_iter().flatten().flatten().map(|entry| entry.path());
    let more = more.filter(|path| path.extension().is_some_and(|end| end == "conf"));
    let mut all = more.filter_map(|path| fs::read_to_string(path).ok()).chain([settings]);
    !all.any(|text| text.lines().any(|line| line.contains("corosync") && !line.trim_start().starts_with('#')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needrestart_without_an_exception_for_corosync_is_found() {
        let folder = tempfile::tempdir().expect("a folder");
        assert!(!restarts_corosync(folder.path()), "it is not installed");
        fs::write(folder.path().join("needrestart.conf"), "# corosync\n").expect("a file");
        assert!(restarts_corosync(folder.path()));
        fs::create_dir(folder.path().join("conf.d")).expect("a folder");
        let command = Repair::Needrestart.command().replace(FOLDER, &folder.path().display().to_string());
        assert!(std::process::Command::new("sh").args(["-c", &command]).status().is_ok_and(|status| status.success()));
        assert!(!restarts_corosync(folder.path()), "the printed command helps");
    }
}

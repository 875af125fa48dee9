//! Checks that `libvirt-guests` is disabled, because it stops all domains, including those that the cluster manages.

use belay_proto::check::{Finding, FindingKind};
use std::fs;
use std::path::Path;

/// The directory in which `systemctl enable` creates its symlinks.
const SYSTEMD: &str = "/etc/systemd/system";

pub(super) fn finding() -> Option<Finding> {
    let text =
        "libvirt-guests is enabled: it stops the VMs of Belay when it is restarted, and may start copies at boot";
    let enabled = is_enabled(Path::new(SYSTEMD), "libvirt-guests.service");
    // The fix is not marked as safe, because unmanaged VMs on this host may rely on the service.
    enabled.then(|| Finding::new(FindingKind::OtherManager, text).fixed_by("systemctl disable libvirt-guests"))
}

/// Whether systemd starts a unit at boot, as `systemctl is-enabled` finds out.
fn is_enabled(folder: &Path, unit: &str) -> bool {
    let wants = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut wants = wants.filter(|path| path.extension().is_some_and(|end| end == "wants" || end == "requires"));
    // `systemctl mask` leaves those links in place.
    let is_masked = fs::read_link(folder.join(unit)).is_ok_and(|target| target == Path::new("/dev/null"));
    !is_masked && wants.any(|folder| folder.join(unit).is_symlink())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_enabled_if_any_target_wants_it_and_it_is_not_masked() {
        let folder = tempfile::tempdir().expect("a folder");
        let wants = folder.path().join("multi-user.target.wants");
        fs::create_dir(&wants).expect("a folder");
        assert!(!is_enabled(folder.path(), "a.service"));
        std::os::unix::fs::symlink("/nowhere/a.service", wants.join("a.service")).expect("a link");
        assert!(is_enabled(folder.path(), "a.service"));
        assert!(!is_enabled(folder.path(), "b.service"));
        std::os::unix::fs::symlink("/dev/null", folder.path().join("a.service")).expect("a link");
        assert!(!is_enabled(folder.path(), "a.service"), "it is masked");
    }
}

//! Checks that the lock manager (DLM) waits for Belay's fencing, if a GFS2 volume is mounted.

use super::examined::Host;
use belay_proto::check::{Finding, FindingKind};
use belay_system::mounts::Mounts;
use std::fs;
use std::path::Path;

const DLM_CONF: &str = "/etc/dlm/dlm.conf";
/// `dlm_controld` writes this file when it starts, so its modification time tells when the configuration was read.
const DLM_PID: &str = "/run/dlm_controld/dlm_controld.pid";
/// The fence agent for DLM that asks Belay. It is installed beside the libvirt agent.
const HELPER: &str = "dlm-fence";

pub(super) fn findings(host: &Host) -> Vec<Finding> {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let helper = host.agent.canonicalize().unwrap_or_else(|_| host.agent.clone()).with_file_name(HELPER);
    let written = |path: &str| fs::metadata(path).and_then(|file| file.modified()).ok();
    let changed_since_start =
        written(DLM_CONF).zip(written(DLM_PID)).is_some_and(|(changed, started)| changed > started);
    Vec::from_iter(evaluate(&Mounts::read().unwrap_or_default(), &read(DLM_CONF), changed_since_start, &helper))
}

/// The advice is always to reboot, because `dlm_controld` does not reload `fence_all`, and ignores a restart while a
/// volume is mounted.
fn evaluate(mounts: &Mounts, dlm_conf: &str, changed_since_start: bool, helper: &Path) -> Option<Finding> {
    let folder = mounts.0.iter().find(|mount| mount.kind == "gfs2")?.point.display();
    let problem = if turns_fencing_off(dlm_conf) {
        format!("does not wait for any fencing: remove 'enable_fencing' from {DLM_CONF}, then")
    } else if names_belay_helper(dlm_conf) {
        changed_since_start
            .then(|| format!("may not wait for Belay's fencing, because {DLM_CONF} has changed since its start:"))?
    } else {
        let line = format!("fence_all {}", helper.display());
        format!("does not wait for Belay's fencing: write '{line}' into {DLM_CONF} as its first line, then")
    };
    let text = format!("{folder} has GFS2, and its lock manager {problem} reboot this host");
    Some(Finding::new(FindingKind::LockManager, text))
}

/// Whether `dlm.conf` names Belay's helper as the fence agent.
///
/// `dlm_controld` ignores indented lines and uses the first agent that it finds. It looks up a bare name only in
/// `PATH`, so the path must be absolute.
fn names_belay_helper(dlm_conf: &str) -> bool {
    let first = dlm_conf.lines().find(|line| line.starts_with("fence_all") || line.starts_with("device"));
    let agent = first.and_then(|line| line.strip_prefix("fence_all")?.split_whitespace().next()).map(Path::new);
    agent.is_some_and(|agent| agent.is_absolute() && agent.ends_with(HELPER))
}

fn turns_fencing_off(dlm_conf: &str) -> bool {
    dlm_conf.lines().filter_map(|line| line.strip_prefix("enable_fencing=")).any(|value| value.trim() == "0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gfs2_volume_without_the_helper_is_found() {
        let gfs2 = "30 1 8:1 / / rw - ext4 /dev/sda1 rw\n41 30 253:0 / /my\\040vms rw,noatime - gfs2 /dev/vg/vms rw\n";
        let helper = Path::new("/usr/libexec/belay/dlm-fence");
        let found = |mounts, conf| evaluate(&Mounts::parse(mounts), conf, false, helper).map(|finding| finding.text);
        assert!(found(gfs2, "").is_some_and(|text| text.starts_with("/my vms has GFS2")));
        for ignored in [
            "# fence_all /usr/libexec/belay/dlm-fence\n",
            "  fence_all /usr/libexec/belay/dlm-fence\n",
            "fence_all dlm-fence\n",
            "fence_all dlm_stonith\nfence_all /usr/libexec/belay/dlm-fence\n",
            "device pdu fence_apc\nconnect pdu node=1\n\nfence_all /usr/libexec/belay/dlm-fence\n",
            "fence_all /usr/libexec/belay/dlm-fence\nenable_fencing=0\n",
        ] {
            assert!(found(gfs2, ignored).is_some(), "{ignored}");
        }
        assert_eq!(found(gfs2, "log_debug=1\nfence_all /usr/libexec/belay/dlm-fence\n"), None);
        let unread = evaluate(&Mounts::parse(gfs2), "fence_all /usr/libexec/belay/dlm-fence\n", true, helper);
        assert!(unread.is_some_and(|finding| finding.text.ends_with("since its start: reboot this host")));
        assert_eq!(found("30 1 8:1 / / rw - ext4 /dev/sda1 rw\n", ""), None);
    }
}

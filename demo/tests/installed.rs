//! Tests which files `make install` installs, and whether systemd accepts the units and the journal the catalog.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn checkout() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap()
}

fn install(root: &Path) {
    install_with(root, &["PREFIX=/usr"]);
}

/// Installs the workspace's debug build below `root`.
fn install_with(root: &Path, variables: &[&str]) {
    let target = Path::new(env!("CARGO_BIN_EXE_belay-demo")).ancestors().nth(2).unwrap();
    let output = Command::new("make")
        .args(["--silent", "install", "PROFILE=debug", &format!("DESTDIR={}", root.display())])
        .args(variables)
        .env("CARGO_TARGET_DIR", target)
        // The `make` that runs this test has set variables of its own.
        .env_remove("MAKEFLAGS")
        .env_remove("MAKELEVEL")
        .current_dir(checkout())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn verify(unit: &Path) -> (bool, String) {
    let Output { status, stderr, .. } =
        Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(unit).output().unwrap();
    // systemd also checks other units of this machine, whose errors do not count.
    let text = String::from_utf8_lossy(&stderr);
    (status.success(), text.lines().filter(|line| line.contains("/belay")).collect::<Vec<_>>().join("\n"))
}

#[test]
fn an_installation_contains_all_files_with_their_final_paths() {
    let root = tempfile::tempdir().unwrap();
    install(root.path());
    for file in [
        "usr/sbin/belayd",
        "usr/bin/belay",
        "usr/libexec/belay/belay-agent-libvirt",
        "usr/libexec/belay/belay-agent-resources",
        "usr/libexec/belay/patch.d/ceph-functions",
        "usr/libexec/belay/patch.d/update",
        "usr/lib/systemd/system/belayd.service",
        "usr/lib/systemd/system/belay-resources.service",
        "usr/lib/systemd/system/belay-resources.socket",
        "usr/lib/systemd/system/belay-notify.service",
        "usr/lib/systemd/system/belay-patch.service",
        "usr/lib/systemd/system/belay-renew.service",
        "usr/lib/systemd/system/belay-shutdown.service",
        "usr/lib/systemd/system/belay-metrics.socket",
        "usr/lib/systemd/system/belay-metrics@.service",
        "usr/lib/systemd/system/corosync.service.d/belay.conf",
        "usr/lib/sysusers.d/belay.conf",
        "usr/lib/tmpfiles.d/belay.conf",
        "usr/lib/firewalld/services/belay.xml",
        "usr/share/belay/alerts.yml",
        "usr/share/belay/dashboard.json",
        "usr/share/cluster/cluster.rng",
        "usr/share/doc/belay/README.md",
        "usr/share/doc/belay/docs/developers/decisions/002-licences.md",
        "etc/ufw/applications.d/belay",
        // Links, which must lead to a file also below another root:
        "usr/sbin/clustat",
        "usr/sbin/clusvcadm",
        "usr/libexec/belay/dlm-fence",
        "usr/lib/systemd/system/cman.service",
        "usr/lib/systemd/system/rgmanager.service",
    ] {
        assert!(root.path().join(file).is_file(), "{file}");
    }
    let unit = fs::read_to_string(root.path().join("usr/lib/systemd/system/belayd.service")).unwrap();
    assert!(unit.contains("ExecStart=/usr/sbin/belayd --agent /usr/libexec/belay/belay-agent-libvirt"), "{unit}");
    assert!(!unit.contains("DIR@"), "a placeholder is left: {unit}");
}

#[test]
fn variables_move_files_together_with_the_links_and_units_that_name_them() {
    let root = tempfile::tempdir().unwrap();
    install_with(root.path(), &["BINDIR=/opt/tools", "UNITDIR=/units", "OLD_NAMES=clustat", "OLD_SERVICES="]);
    let path = |name: &str| root.path().join(name);
    assert_eq!(fs::read_link(path("usr/local/sbin/clustat")).unwrap(), Path::new("../../../opt/tools/belay"));
    assert!(fs::read_to_string(path("units/belay-notify.service")).unwrap().contains("=/opt/tools/belay notify"));
    assert!(!path("usr/local/sbin/clusvcadm").exists() && !path("units/cman.service").exists());
}

#[test]
fn the_journal_explains_each_event() {
    let root = tempfile::tempdir().unwrap();
    install(root.path());
    fs::create_dir_all(root.path().join("var/lib/systemd/catalog")).unwrap();
    let journalctl = |option: &str| {
        let mut journalctl = Command::new("journalctl");
        let output = journalctl.arg("--root").arg(root.path()).args([option, "--no-pager"]).output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    journalctl("--update-catalog");
    assert_eq!(journalctl("--list-catalog").lines().count(), 9);
}

#[test]
fn systemd_accepts_the_units() {
    let root = tempfile::tempdir().unwrap();
    install(root.path());
    let unit = |name: &str| {
        let unit = root.path().join("usr/lib/systemd/system").join(name);
        // systemd looks for the programs.
        let text = fs::read_to_string(&unit).unwrap().replace("/usr/", &format!("{}/usr/", root.path().display()));
        fs::write(&unit, text).unwrap();
        unit
    };
    for name in [
        "belay-firewall.service",
        "belay-notify.service",
        "belay-patch.service",
        "belay-renew.service",
        "belay-shutdown.service",
        "belay-watchdog-driver.service",
        "belay-metrics.socket",
        "belay-resources.service",
        "belay-resources.socket",
        "belayd.service",
    ] {
        assert_eq!(verify(&unit(name)), (true, String::new()));
    }

    // This shows that the check can fail:
    let unit = unit("belayd.service");
    let text = fs::read_to_string(&unit).unwrap();
    fs::write(&unit, text.replace("WatchdogSec=", "WatchdogSecs=")).unwrap();
    assert!(verify(&unit).1.contains("WatchdogSecs"));
}

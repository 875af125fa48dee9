//! What `belay install` verifies before it changes anything.

use super::system::has_systemd;
use crate::shared::console::Failure;
use belay_system::program::Program;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// The required packages: the name on Debian, the name on RHEL and Fedora, and files of which any one shows that the
/// package is installed.
const PACKAGES: &[(&str, &str, &[&str])] = &[
    ("corosync", "corosync", &["corosync"]),
    ("libvirt-daemon-system", "libvirt-daemon-kvm", &["libvirtd.service", "virtqemud.service"]),
    ("libvirt-clients", "libvirt-client", &["virsh"]),
    (QEMU, "qemu-kvm", &["qemu-kvm", "kvm", "qemu-system-x86_64", "qemu-system-aarch64"]),
    ("fence-agents", "fence-agents-all", &["fence_ipmilan"]),
    ("ipmitool", "ipmitool", &["ipmitool"]),
    ("openssl", "openssl", &["openssl"]),
    ("iproute2", "iproute", &["ip"]),
    // The systemd units of libvirt and `belayd` run `kill` to reload their daemons.
    ("procps", "util-linux-core", &["kill"]),
    ("mount", "util-linux", &["mount"]),
];

const QEMU: &str = if cfg!(target_arch = "x86_64") { "qemu-system-x86" } else { "qemu-system" };

/// The directories in which to look for those files, below `/`, `/usr` or `/usr/local`. The caller's `PATH` is not
/// used, because it may differ from that of `belayd`.
const FOLDERS: [&str; 4] = ["bin", "sbin", "libexec", "lib/systemd/system"];

const ANSWERS_WITHIN: Duration = Duration::from_secs(120);

pub(super) fn before_installation<'a>(folder: &Path, programs: impl Iterator<Item = &'a str>) -> Result<(), Failure> {
    if let Some(removal) = package_removal() {
        return Err(Failure::of(format!(
            "this host has the package belay, whose files would conflict with a second installation. Keep using the package, \
             or remove it first: {removal}"
        )));
    }
    if !has_systemd() {
        return Err(Failure::of(
            "systemd is not running on this host, and Belay needs it. Install Belay on a host with systemd",
        ));
    }
    // Packages first, because the programs do not start without the libraries of corosync and libvirt.
    require_packages()?;
    let builder = folder.join("belay").metadata().map_or(0, |own| own.uid());
    refuse_foreign(folder, builder)?;
    programs
        .map(|name| folder.join(name))
        .try_for_each(|path| refuse_foreign(&path, builder).and_then(|()| require_program(&path)))
}

/// Refuses a path that is world-writable, or owned by neither root nor the owner of `belay`.
///
/// The programs next to this one are run and installed as root. In a directory such as `/tmp`, any user could have put
/// them there.
fn refuse_foreign(path: &Path, builder: u32) -> Result<(), Failure> {
    if path.metadata().is_ok_and(|found| ![0, builder].contains(&found.uid()) || found.mode() & 0o002 != 0) {
        return Err(Failure::of(format!(
            "another user can change {}. Copy Belay's four programs into a directory of your own, and run the belay there",
            path.display()
        )));
    }
    Ok(())
}

/// Refuses the removal if Belay's package is installed.
///
/// The package shares libvirt's hook with an earlier `belay install`, and deleting that hook would let a protected VM
/// start twice.
pub(super) fn before_removal(has_record: bool) -> Result<(), Failure> {
    let Some(removal) = package_removal() else { return Ok(()) };
    Err(Failure::of(if has_record {
        format!(
            "the package belay was installed over this installation, and uses some of the same files. Run {removal}, repeat \
             this command, and then install the package again"
        )
    } else {
        format!("Belay was installed from a package on this host. To remove it: {removal}")
    }))
}

/// The command that removes Belay's package, if this host has one.
///
/// A Debian package that was removed but not purged counts too: it leaves `belayd.service` masked, and purging it later
/// would delete libvirt's hook.
fn package_removal() -> Option<&'static str> {
    let answer = |words: &[&str]| {
        let ended = Program::of_words(words, ANSWERS_WITHIN).run().ok()?;
        ended.status.success().then_some(ended.stdout)
    };
    let status = answer(&["dpkg-query", "--show", "--showformat=${db:Status-Status}", "belay"]);
    if status.is_some_and(|status| status != "not-installed") {
        return Some("apt-get purge belay");
    }
    answer(&["rpm", "--query", "belay"]).map(|_| "dnf remove belay")
}

fn require_packages() -> Result<(), Failure> {
    let is_found = |name: &str| {
        let below = |prefix: &str| FOLDERS.iter().any(|folder| Path::new(prefix).join(folder).join(name).exists());
        ["/", "/usr", "/usr/local"].into_iter().any(below)
    };
    let uses_dnf = is_found("dnf") && !is_found("apt-get");
    let missing = PACKAGES.iter().filter(|(.., files)| !files.iter().copied().any(is_found));
    let missing: Vec<&str> = missing.map(|&(debian, rhel, _)| if uses_dnf { rhel } else { debian }).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(Failure::of(format!(
        "this host lacks packages that Belay needs. Install them and run this command again:\n  {} install {}",
        if uses_dnf { "dnf" } else { "apt-get" },
        missing.join(" ")
    )))
}

fn require_program(program: &Path) -> Result<(), Failure> {
    let version = env!("CARGO_PKG_VERSION");
    let problem = match Program::new(program, ANSWERS_WITHIN).arg("--version").run() {
        Err(_) if !program.exists() => "is missing".to_owned(),
        Err(error) => error.cause.to_string(),
        Ok(ended) if !ended.status.success() => format!("does not run ({})", ended.stderr.trim()),
        Ok(ended) => match ended.stdout.split_whitespace().nth(1) {
            Some(found) if found == version => return Ok(()),
            found => format!("has version {}, but this program has {version}", found.unwrap_or("unknown")),
        },
    };
    Err(Failure::of(format!(
        "{} {problem}. Build all four programs together, and run the belay that is beside them:\n  \
         cargo install --locked --git URL --rev COMMIT belayd belay-cli belay-agent-libvirt belay-agent-resources\n  \
         sudo ~/.cargo/bin/belay install",
        program.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn programs_are_not_taken_from_a_folder_that_all_users_can_write() {
        let (folder, me) = (tempfile::tempdir().unwrap(), nix::unistd::geteuid().as_raw());
        for (mode, is_accepted) in [(0o755, true), (0o1777, false)] {
            std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(refuse_foreign(folder.path(), me).is_ok(), is_accepted);
        }
    }
}

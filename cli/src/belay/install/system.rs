//! Makes systemd, libvirt and SELinux pick up an installation or a removal. The scripts in `packaging/deb` and
//! `packaging/rpm` do the same for the packages.

use super::layout::Layout;
use crate::setup::services::systemctl;
use crate::shared::console::{Console, Failure};
use belay_proto::control::{DEFAULT_SOCKET, DEFAULT_STATE_DIR};
use belay_proto::hook::{ALIVE, ARRIVALS, PERMITS, VMS};
use belay_system::program::Program;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// The timeout for each program. The slowest is `semodule`, which recompiles the whole policy.
const LIMIT: Duration = Duration::from_secs(600);

/// The units to stop, in order. `belay-patch.service` is omitted, because it may be running the package manager.
const UNITS: [&str; 9] = [
    "belayd.service",
    "belay-firewall.service",
    "belay-notify.service",
    "belay-renew.service",
    "belay-resources.socket",
    "belay-resources.service",
    "belay-metrics.socket",
    "belay-watchdog-driver.service",
    "belay-witness.service",
];

pub(super) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

fn has_selinux() -> bool {
    Path::new("/etc/selinux/config").exists()
}

fn is_active(unit: &str) -> bool {
    systemctl(&["is-active", "--quiet", unit]).is_ok()
}

/// Creates the group and the directories, and makes systemd and libvirt read the new files.
pub(super) fn load_files(layout: &Layout, console: &mut Console) -> Result<(), Failure> {
    run(&["systemd-sysusers", "belay.conf"])?;
    run(&["systemd-tmpfiles", "--create", "belay.conf"])?;
    console.print(&output(&[&layout.path("LIBEXECDIR/keep-shutdown-delay").to_string_lossy()])?)?;
    reload(console)
}

/// Installs the SELinux module even while SELinux is disabled, since it may be enabled after the next boot.
pub(super) fn load_selinux_module(module: &Path, console: &mut Console) {
    let relabel = |()| run(&["restorecon", "-Ri", "/run/belay", "/usr/local/lib/systemd"]);
    if has_selinux()
        && let Err(failure) = run(&["semodule", "--install", &module.to_string_lossy()]).and_then(relabel)
    {
        console.print_error(&format!("{failure}. To see whether this host needs the SELinux module: belay doctor"));
    }
}

pub(super) fn unload_files(console: &mut Console) -> Result<(), Failure> {
    // This fails if the module was never loaded.
    if has_selinux() && run(&["semodule", "--remove", "belay"]).is_ok() {
        run(&["restorecon", "-Ri", "/run/belay"])?;
    }
    if has_systemd() { reload(console) } else { Ok(()) }
}

fn reload(console: &mut Console) -> Result<(), Failure> {
    systemctl(&["daemon-reload"])?;
    run(&["journalctl", "--update-catalog"])?;
    // Belay installs logind settings for shutdowns and the power button. The reload fails if logind is not running,
    // which is harmless.
    let _ = systemctl(&["kill", "--signal=HUP", "systemd-logind.service"]);
    // If libvirt has had no hook so far, it notices one only when it starts or reloads. A reload does not affect its
    // VMs.
    for unit in ["libvirtd.service", "virtqemud.service"].into_iter().filter(|unit| is_active(unit)) {
        if let Err(failure) = systemctl(&["reload", unit]) {
            console.print_error(&format!("{failure}\nTo make libvirt read its hooks: systemctl restart {unit}"));
        }
    }
    Ok(())
}

/// Restarts the daemons that are running, and returns whether `belayd` was among them.
pub(super) fn restart_daemons() -> Result<bool, Failure> {
    // Restart the units separately. The resource agent finishes its pending work before it exits. In a single call,
    // systemd would keep `belayd` down for all that time, and the other hosts could fence this one.
    systemctl(&["try-restart", "belay-resources.service"])?;
    let was_running = is_active("belayd.service");
    systemctl(&["try-restart", "belayd.service", "belay-firewall.service", "belay-witness.service"])?;
    Ok(was_running)
}

/// Stops and disables Belay's units. VMs and resource groups keep running.
pub(super) fn stop_daemons() -> Result<(), Failure> {
    for unit in UNITS {
        // Both calls fail for a unit whose file an interrupted removal has already deleted.
        let _ = systemctl(&["disable", "--quiet", unit]);
        systemctl(&["stop", unit]).or_else(|failure| if is_active(unit) { Err(failure) } else { Ok(()) })?;
    }
    Ok(())
}

/// Deletes what `belayd` has written for libvirt's hook. After a later installation, the hook would otherwise act on an
/// outdated list of protected VMs.
pub(super) fn remove_hook_files() -> Result<(), Failure> {
    let volatile = [VMS, PERMITS, ARRIVALS, ALIVE].map(|name| Path::new(DEFAULT_SOCKET).with_file_name(name));
    for path in volatile.into_iter().chain([Path::new(DEFAULT_STATE_DIR).join(VMS)]).filter(|path| path.exists()) {
        let deleted = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        deleted.map_err(|error| Failure::of_file("delete", &path, &error))?;
    }
    Ok(())
}

fn run(words: &[&str]) -> Result<(), Failure> {
    output(words).map(drop)
}

fn output(words: &[&str]) -> Result<String, Failure> {
    let failed = |reason: &str| Failure::of(format!("{}: {reason}", belay_proto::text::command(words)));
    let ended = Program::of_words(words, LIMIT).run().map_err(|error| failed(&error.cause.to_string()))?;
    if ended.status.success() { Ok(ended.stdout) } else { Err(failed(ended.stderr.trim())) }
}

//! Writes the configuration files of a new member, and controls its systemd units.

use super::certificates::authority::{Authority, Holder};
use super::certificates::given::needed;
use super::certificates::libvirt::Certificates;
use super::certificates::qemu::QemuCertificates;
use super::files::{keep_backup, write};
use super::host;
use super::libvirt::Libvirt;
use super::renewal::remove_other_keys;
use crate::shared::client::status_at;
use crate::shared::config::corosync::{present, refuse_here};
use crate::shared::console::{Console, Failure};
use crate::shared::paths::{cluster_conf, corosync_conf};
use belay_config::{Cluster, corosync};
use belay_proto::control::{Phase, Status};
use belay_system::program::Program;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Corosync and `belayd` need some seconds, and the first start of libvirt can take longer.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Stopping `belayd` can take this long, because it may wait for VMs to migrate away.
const SYSTEMCTL_LIMIT: Duration = Duration::from_secs(3600);

/// What a member needs from the cluster.
pub(crate) struct MemberFiles<'a> {
    pub(crate) text: &'a str,
    pub(crate) cluster: &'a Cluster,
    pub(crate) corosync_key: Option<&'a [u8]>,
    pub(crate) authority: Option<&'a Authority>,
    pub(crate) qemu_authority: Option<&'a Authority>,
}

/// Writes the files that make this host a member. `cluster.conf` comes last, because `resume` takes it as the sign that
/// the others are complete; without it, a repeated command starts over.
pub(crate) fn prepare(membership: &MemberFiles<'_>, console: &mut Console) -> Result<(), Failure> {
    let text = corosync::write(membership.cluster, membership.corosync_key.is_some());
    refuse_here(&text, None)?;
    if let Some(authority) = membership.authority {
        Certificates::of_this_host().store(authority)?;
    }
    // Remove QEMU certificates left from an earlier cluster, which would make migrations fail.
    let _ = std::fs::remove_file(QemuCertificates::of_this_host().remove()?);
    if let Some(authority) = membership.qemu_authority {
        QemuCertificates::of_this_host().store(authority)?;
    }
    let corosync_conf = corosync_conf();
    let key = corosync_conf.with_file_name("authkey");
    let differs = |content| std::fs::read(&key).is_ok_and(|present| present != content);
    if !corosync::is_ours(&present()) && membership.corosync_key.is_some_and(differs) {
        let kept = keep_backup(&key)?;
        console.print_error(&format!("This host had another key for corosync. It is now {}.", kept.display()));
    }
    if let Some(content) = membership.corosync_key {
        write(&key, content, 0o400)?;
    }
    if corosync_conf.exists() && !corosync::is_ours(&present()) {
        keep_backup(&corosync_conf)?;
    }
    write(&corosync_conf, text.as_bytes(), 0o644)?;
    write(&cluster_conf(), membership.text.as_bytes(), 0o640)
}

/// Starts a host whose files are in place, and waits until it has joined. It is safe to repeat after an error.
pub(crate) fn start(cluster: &Cluster, socket: &Path, console: &mut Console) -> Result<Status, Failure> {
    let name = host::name()?;
    let own = cluster
        .node_named(&name)
        .ok_or_else(|| Failure::of(format!("the cluster {} has no host {name}", cluster.name)))?;
    let certificates = Certificates::of_this_host();
    let authority = certificates.authority();
    let (qemu, holder) =
        (QemuCertificates::of_this_host(), Holder { name: &own.name, address: corosync::address(own) });
    if let Some(authority) = qemu.authority() {
        qemu.create(&authority, holder)?;
    }
    if let Some(authority) = &authority {
        certificates.certify(authority, holder)?;
        accept_migrations()?;
    } else if needed(cluster) && certificates.given(corosync::address(own)).is_some() {
        // Do not open the TLS port with an administrator's CA. Without an allow list, anyone with a certificate from
        // that CA would get root through libvirt.
        let listener = libvirt().listener;
        console.print_error(&format!(
            "VMs can migrate to this host when libvirt listens for the others. Name them in tls_allowed_dn_list of \
             /etc/libvirt/{listener}.conf first, then run: systemctl enable --now {listener}-tls.socket"
        ));
    }
    start_units()?;
    wait(socket, console)
}

fn libvirt() -> Libvirt {
    Libvirt::find(|question, unit| systemctl(&[question, unit]).is_ok())
}

/// Enables libvirt's TLS socket. systemd refuses to start a socket whose service is running, so the daemon is stopped
/// first, which does not affect running VMs.
fn accept_migrations() -> Result<(), Failure> {
    let listener = libvirt().listener;
    let (socket, tls) = (format!("{listener}.socket"), format!("{listener}-tls.socket"));
    if systemctl(&["is-active", "--quiet", &tls]).is_ok() {
        return reload_certificates();
    }
    systemctl(&["enable", "--quiet", &tls])?;
    systemctl(&["stop", &format!("{listener}.service"), &socket])?;
    systemctl(&["start", &tls])
}

/// Lets libvirt read its certificates again. A daemon that does not run reads them at its start.
pub(crate) fn reload_certificates() -> Result<(), Failure> {
    let listener = libvirt().listener;
    let service = format!("{listener}.service");
    let is_active = |unit: &str| systemctl(&["is-active", "--quiet", unit]).is_ok();
    if !is_active(&format!("{listener}-tls.socket")) || !is_active(&service) {
        return Ok(());
    }
    let reload = Program::new("virt-admin", Duration::from_secs(20));
    let reload = reload.args(["--connect", &format!("{listener}:///system"), "server-update-tls", listener]);
    if reload.run().is_ok_and(|ended| ended.status.success()) {
        return Ok(());
    }
    // libvirt's admin socket may be disabled, so fall back to a restart. That does not affect running VMs, but would
    // make a migration in progress fail.
    systemctl(&["try-restart", &service])
}

pub(crate) fn refuse_migrations() -> Result<(), Failure> {
    let listener = libvirt().listener;
    systemctl(&["disable", "--now", "--quiet", &format!("{listener}-tls.socket")])?;
    // The running daemon still has the socket open and the certificates in memory, so restart it.
    systemctl(&["try-restart", &format!("{listener}.service")])
}

/// Starts the daemons, now and at each boot.
pub(super) fn start_units() -> Result<(), Failure> {
    // libvirt-guests would stop the cluster's VMs at shutdown. Only disable it: stopping the unit would stop them now.
    let _ = systemctl(&["disable", "--quiet", "libvirt-guests.service"]);
    let libvirt = libvirt().units;
    systemctl(&[&["start"], &libvirt[..]].concat())?;
    systemctl(&[&["enable", "--quiet", "corosync.service", "belayd.service"], &libvirt[..]].concat())?;
    // Restart rather than start, because the distribution may have started corosync with its example file.
    systemctl(&["restart", "corosync.service", "belayd.service"])
}

/// Refuses a host on which systemd could not start `belayd`, as after `cargo install` alone. Otherwise `init` and
/// `join` would fail only after replacing corosync's configuration and key, and `join` after adding this host to the
/// cluster.
pub(super) fn require_unit() -> Result<(), Failure> {
    match systemctl_output(&["show", "--property=LoadState", "--value", "belayd.service"])?.trim() {
        "not-found" => Err(Failure::of(format!(
            "Belay is not fully installed on this host: systemd has no belayd.service. Install the package belay, or after \
             cargo install run: sudo {} install",
            std::env::current_exe().unwrap_or_else(|_| "belay".into()).display()
        ))),
        "masked" => {
            Err(Failure::of("belayd.service is masked, so it cannot start. First run: systemctl unmask belayd"))
        }
        _ => Ok(()),
    }
}

pub(crate) fn systemctl(arguments: &[&str]) -> Result<(), Failure> {
    systemctl_output(arguments).map(drop)
}

pub(super) fn systemctl_output(arguments: &[&str]) -> Result<String, Failure> {
    let failed = |reason: &str| Failure::of(format!("systemctl {}: {reason}", arguments.join(" ")));
    // Run in the foreground, because systemctl may prompt for a password.
    let ended = Program::new("systemctl", SYSTEMCTL_LIMIT).args(arguments).in_foreground().run();
    let ended = ended.map_err(|error| failed(&error.cause.to_string()))?;
    if ended.status.success() { Ok(ended.stdout) } else { Err(failed(ended.stderr.trim())) }
}

/// Waits until the daemon on this host works in a quorate cluster. A new cluster gets its first configuration a moment
/// after its quorum, so this waits for that too.
pub(crate) fn wait(socket: &Path, console: &mut Console) -> Result<Status, Failure> {
    let until = Instant::now() + START_TIMEOUT;
    let mut printed = "";
    loop {
        let status = status_at(socket);
        let waits_for = match &status {
            Ok(status) if status.quorate && status.phase == Phase::Working && !status.cluster.is_empty() => {
                return Ok(status.clone());
            }
            Ok(status) if !status.quorate => "the other hosts",
            Ok(_) => "the cluster's state",
            Err(_) => "corosync and belayd to start",
        };
        if Instant::now() >= until {
            let text = format!(
                "this host is still waiting for {waits_for}. See why with: belay status, and journalctl --boot --unit \
                 corosync --unit belayd"
            );
            return Err(Failure::of(text));
        }
        if printed != waits_for && console.stderr_is_terminal {
            console.print_error(&format!("Waiting for {waits_for} …"));
            printed = waits_for;
        }
        sleep(Duration::from_millis(200));
    }
}

/// Moves the cluster's files on this host into the directory `into`, where only root can read them.
///
/// `cluster.conf` goes last, because `belay leave` needs it to resume after an interruption.
pub(crate) fn put_aside(into: &Path) -> Result<(), Failure> {
    let corosync_conf = corosync_conf();
    remove_other_keys();
    let qemu = QemuCertificates::of_this_host().remove()?;
    let files = [qemu, corosync_conf.with_file_name("authkey"), corosync_conf, cluster_conf()];
    for file in Certificates::of_this_host().ours().into_iter().chain(files).filter(|file| file.exists()) {
        let content = std::fs::read(&file);
        let failed = |error| Failure::of_file("move", &file, &error);
        let name = file.file_name().unwrap_or_default();
        write(&into.join(name), &content.map_err(failed)?, 0o600)?;
        std::fs::remove_file(&file).map_err(failed)?;
    }
    Ok(())
}

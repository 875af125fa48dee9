//! The restrictions of `belayd.service` hold for all programs that `belayd` starts: an attack by root on the host fails
//! inside of the unit. The other tests show that the daemon, libvirt and the fence agents can work in it.

use super::PATIENCE;
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use std::fmt::Write as _;

/// What an attacker could try from a fence agent or the daemon.
const ATTEMPTS: &[&str] = &[
    "touch /usr/attempt",
    "touch /etc/attempt",
    "mount --types tmpfs none /mnt && umount /mnt",
    "unshare --mount true",
    "unshare --user true",
    "mknod /run/attempt-device c 1 3",
    "cp /bin/true /run/attempt-suid && chmod u+s /run/attempt-suid",
];

/// What the daemon must still be able to do.
const NEEDS: &[&str] = &["touch /etc/cluster/need", "touch /run/need", "touch /var/lib/need", "cat /srv/vm/web1.xml"];

pub(crate) fn restricted_unit(cluster: &Cluster) -> Result<()> {
    let host = &cluster.lab.hosts()[0];
    let mut script = String::new();
    for command in ATTEMPTS.iter().chain(NEEDS) {
        writeln!(script, "if ({command}) >/dev/null 2>&1; then echo '{command}'; fi")?;
    }
    cluster.lab.with_disk(&host.name, move |root| belay_lab::disk::put(root, "etc/attempts", &script))?;
    let done = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
    let all: Vec<_> = ATTEMPTS.iter().chain(NEEDS).map(|command| (*command).to_owned()).collect();
    ensure!(done(&host.must("sh /etc/attempts")?) == all, "outside of the unit root cannot do all of it");

    // This runs another program in a copy of the installed unit, since a process cannot enter the restrictions of a
    // running unit.
    let unit = "sed --regexp-extended \
         --expression='/^(ExecReload|Restart|WatchdogSec|RuntimeDirectory|StateDirectory)/d' \
         --expression='s/^Type=.*/Type=oneshot/' \
         --expression='s,^ExecStart=.*,ExecStart=/bin/sh -c \"sh /etc/attempts >/run/attempts\",' \
         /usr/lib/systemd/system/belayd.service >/run/systemd/system/attempts.service";
    let started =
        host.run_within(&format!("{unit} && systemctl daemon-reload && systemctl start attempts"), PATIENCE)?;
    ensure!(started.ok(), "the unit with the attempts did not run: {}", started.stderr);
    let inside = done(&host.must("cat /run/attempts")?);
    ensure!(inside == NEEDS, "inside of the unit these succeeded: {inside:?}");
    Ok(())
}

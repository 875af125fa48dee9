//! Routine commands that an administrator runs without telling Belay.

use super::{PATIENCE, Site, VM, says};
use anyhow::Result;
use belay_lab::guest::SHARED;
use belay_lab::{expect, until};

/// Runs commands on the host of the VM. The guests must write again after each one.
fn run_each(site: &Site, commands: &[&str]) -> Result<()> {
    commands.iter().try_for_each(|command| {
        eprintln!("   {command}");
        site.hosts()?.0.must(command)?;
        site.works()
    })
}

pub(super) fn daemon_restarts(site: &Site) -> Result<()> {
    let commands = [
        "systemctl reload libvirtd && systemctl restart libvirtd && systemctl restart libvirtd",
        "systemctl reload virtlogd",
        "systemctl daemon-reexec",
        "systemctl restart systemd-journald",
        "systemctl restart systemd-logind",
        // logind does not reconnect, and libvirt 11.3 would wait 25 s for each of its answers.
        "systemctl restart dbus && systemctl restart systemd-logind",
        "corosync-cfgtool -R",
        "systemctl restart corosync",
        "systemctl restart belayd",
    ];
    run_each(site, &commands)
}

/// A firewall script drops all packets until it has loaded its rules.
pub(super) fn network_reload(site: &Site) -> Result<()> {
    let firewall = "iptables --policy INPUT DROP && iptables --flush && sleep 0.5 && iptables --policy INPUT ACCEPT";
    run_each(site, &[firewall, "systemctl restart systemd-networkd"])
}

pub(super) fn memory_snapshot(site: &Site) -> Result<()> {
    run_each(site, &[&format!("virsh snapshot-create-as {VM} before"), &format!("virsh snapshot-delete {VM} before")])
}

pub(super) fn suspend(site: &Site) -> Result<()> {
    let (host, witness) = site.hosts()?;
    host.must(&format!("virsh suspend {VM}"))?;
    says(witness, "belay status", "paused")?;
    host.must(&format!("virsh resume {VM}")).map(drop)
}

pub(super) fn dump(site: &Site) -> Result<()> {
    let dump = format!("virsh dump {VM} /var/tmp/{VM}.core");
    // The libvirt of Debian testing refuses `--live`.
    let live = format!("said=$({dump} --live 2>&1) || grep 'unsupported flags' <<<$said");
    run_each(site, &[&format!("{dump} --memory-only"), &live])
}

pub(super) fn hot_plug(site: &Site) -> Result<()> {
    let (image, (host, target)) = (format!("{SHARED}/{VM}.data"), site.hosts()?);
    let attach = format!("qemu-img create -f qcow2 {image} 8M && virsh attach-disk {VM} {image} vdb --subdriver qcow2");
    run_each(site, &[&attach, &format!("virsh blockresize {VM} vdb 16M && virsh blockresize {VM} vda 128M")])?;
    host.must(&format!("belay migrate vm:{VM} --to {}", target.name))?;
    says(target, &format!("virsh domblklist {VM}"), &image)
}

/// As in a reboot, the guest boots again in the same process. It then reads back what it wrote in all earlier scenes.
pub(super) fn reset(site: &Site) -> Result<()> {
    expect::boots(&[VM]);
    let boots = site.cluster.lab.boots(VM)?;
    site.hosts()?.0.must(&format!("virsh reset {VM}"))?;
    until("the guest boots", PATIENCE, || site.cluster.lab.writes_after(VM, boots).then_some(())).map(drop)
}

//! The hosts are upgraded from Debian 12 to 13 with apt, one by one as the manual says, while their guests run.

use super::{boot_after, is_back, migrates, running};
use crate::new_user::{PATIENCE, Session, form_cluster, never_twice};
use anyhow::{Result, ensure};
use belay_lab::suite::Suite;
use belay_lab::virt_install::Chipset;
use belay_lab::{Guest, Host, until};
use std::time::Duration;

const KINDS: [(Guest, Chipset); 3] = [
    (Guest::new("pc-bios"), Chipset::I440fx),
    (Guest::new("q35-bios"), Chipset::Q35),
    (Guest::linux("q35-uefi"), Chipset::Q35),
];

/// `tests/fresh/upgradable` has downloaded the packages. Debian 13's `fence-agents` would bring the libraries of all
/// clouds, which take many minutes to install.
const UPGRADE: &str = "DEBIAN_FRONTEND=noninteractive apt-get --yes --no-download --no-install-recommends --autoremove \
    -o Dpkg::Options::=--force-confold -o Dpkg::Options::=--force-unsafe-io full-upgrade fence-agents-ipmilan fence-agents-";
const UPGRADE_WITHIN: Duration = Duration::from_secs(3600);

/// `make distributions` makes its system.
pub(super) fn suite() -> Suite<Session> {
    Suite::new("distributions/debian_upgrade", || Session::begin("host-upgradable"))
        .ignored()
        .after_each(|user, _| names().into_iter().try_for_each(|vm| running(user, vm).map(drop)).and(never_twice(user)))
        .step("a cluster on Debian 12 protects VMs from virt-install", set_up)
        .step("the first host is upgraded", |user| upgrade(user, user.lab.host("node1")?))
        .step("the VMs are changed on Debian 13, and fail over to Debian 12", lose_upgraded_host)
        .step("the other hosts are upgraded", |user| user.lab.hosts()[1..].iter().try_for_each(|it| upgrade(user, it)))
}

fn names() -> [&'static str; 3] {
    KINDS.map(|(guest, _)| guest.name)
}

fn set_up(user: &Session) -> Result<()> {
    form_cluster(user)?;
    for ((guest, chipset), host) in KINDS.into_iter().zip(user.lab.hosts()) {
        user.lab.add_guest(guest, host.number + 2)?;
        host.must(&host.virt_install_command(guest, chipset)?)?;
        user.types(host, &format!("belay vm add {} --yes", guest.name), &[])?;
    }
    is_back(user, user.lab.host("node3")?)
}

fn upgrade(user: &Session, host: &Host) -> Result<()> {
    names().iter().for_each(|vm| user.watch.migrating(vm));
    user.types(host, &format!("belay maintenance {}", host.name), &[])?;
    let upgraded = host.run_within(UPGRADE, UPGRADE_WITHIN)?;
    ensure!(upgraded.ok(), "the upgrade has failed: {}{}", upgraded.stdout, upgraded.stderr);
    let before = host.leader()?;
    host.must("grep -x VERSION_CODENAME=trixie /etc/os-release && systemctl reboot")?;
    until("the host reboots", PATIENCE, || host.leader().ok().filter(|now| now.is_some() && *now != before))?;
    until("belayd answers", PATIENCE, || host.must("belay status | grep '3 of 3 members online'").ok())?;
    user.types(host, &format!("belay maintenance {} --off --wait 10m", host.name), &[])?;
    is_back(user, host)?;
    ensure!(user.lab.bmc(&host.name).iter().all(|call| call.request != "set power 0"), "{} was fenced", host.name);
    Ok(())
}

fn lose_upgraded_host(user: &Session) -> Result<()> {
    let host = user.lab.host("node1")?;
    for vm in names() {
        if running(user, vm)?.name != host.name {
            migrates(user, vm, &format!("belay migrate {vm} --to {}", host.name), host)?;
        }
        until("the VM is defined", PATIENCE, || host.must(&format!("virsh desc {vm} --config --title changed")).ok())?;
        until("Belay has the edit", PATIENCE, || host.must(&format!("belay vm show {vm} | grep '>changed<'")).ok())?;
    }
    user.types(host, "virsh snapshot-create-as q35-bios on-13 --disk-only", &[])?;
    until("the cluster knows the new image", PATIENCE, || host.must("belay events | grep -F q35-bios.on-13").ok())?;
    is_back(user, host)?;
    boot_after(user, &names(), || host.power_cut())?;
    for vm in names() {
        ensure!(running(user, vm)?.must(&format!("virsh desc {vm} --title"))?.trim() == "changed", "{vm} is unchanged");
    }
    let now = running(user, "q35-bios")?;
    until("libvirt has the snapshot", PATIENCE, || now.must("virsh snapshot-info q35-bios on-13").ok())?;
    host.power_on()?;
    is_back(user, host)
}

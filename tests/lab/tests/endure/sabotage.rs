//! Shows that each audit can fail, by really doing what it is meant to find.

use super::PATIENCE;
use super::audit::{self, Before, Excused};
use super::site::{ADDRESS, GUESTS, Site};
use anyhow::{Result, ensure};
use belay_lab::guest::SHARED;
use belay_lab::{expect, until};
use std::time::Duration;

/// Waits until an audit fails with this text.
fn finds(text: &str, mut audit: impl FnMut() -> Result<()>) -> Result<()> {
    until(text, PATIENCE, || audit().err().filter(|error| format!("{error:#}").contains(text))).map(drop)
}

pub(super) fn each_audit_fails(site: &Site) -> Result<()> {
    let (vm, lab) = (GUESTS[0], &site.cluster.lab);
    let host = site.cluster.host_of(vm)?;
    let other = &site.hosts()[(host.number + 1) % site.hosts().len()];
    let before = Before::take(site, &GUESTS)?;
    audit::all(site, &before, &Excused::default(), PATIENCE)?;

    let outdated = audit::status(host)?;
    host.must(&format!("belay migrate {vm} --to {}", other.name))?;
    finds("but the status says", || audit::status_is_true(site, &before, &outdated))?;
    let (host, other) = (other, host);

    host.must(&format!("virsh suspend {vm} && belay lock"))?;
    finds("does not write", || audit::guests_write(site, &before, Duration::from_secs(3)))?;
    finds("an alarm stands", || audit::no_alarm(host, &Excused::default()))?;
    host.must(&format!("virsh resume {vm} && belay unlock && virsh reset {vm}"))?;
    finds("web1 has booted", || audit::no_needless_boot(site, &before, &Excused::default()))?;

    host.must("touch /run/belay/leak{1..40} && echo >>/etc/cluster/cluster.conf")?;
    finds("files in /run/belay", || site.growth.borrow_mut().check(host))?;
    finds("different files", || audit::same_configuration(site))?;
    host.must("rm /run/belay/leak* && sed -i '$d' /etc/cluster/cluster.conf")?;

    host.must("systemd-run --unit=belay-sabotage echo 'panicked at a test' && systemctl restart belayd")?;
    finds("an internal error", || audit::no_internal_error(host))?;
    finds("has restarted", || audit::no_needless_boot(site, &before, &Excused::default()))?;

    let holders = lab.holders(belay_lab::shop::Thing::Address(ADDRESS))?;
    let second = [host, other].into_iter().find(|host| !holders.contains(&host.name)).unwrap();
    second.must(&format!("ip address add {ADDRESS}/32 dev lo && sleep 1; ip address flush dev lo to {ADDRESS}"))?;
    finds("had Address", || audit::data_is_safe(site))?;

    // The lab's storage has no locks between hosts. The guest overwrites unnoticed what is written between its check and
    // its own write, so this is repeated.
    let reset_counter = format!("qemu-io -c 'write -P 0 512 512' {SHARED}/{vm}.qcow2");
    finds("another writer", || other.must(&reset_counter).and_then(|_| audit::data_is_safe(site)))?;
    host.must(&format!("belay disable {vm} && {reset_counter} && belay enable {vm}"))?;
    finds("but its disk had acknowledged", || audit::data_is_safe(site))?;
    host.must(&format!("belay disable {vm}"))?;
    lab.forget_writes(vm)?;
    ensure!(lab.lost_writes()?.is_empty(), "the sabotage has harmed another guest");
    expect::begin()
}

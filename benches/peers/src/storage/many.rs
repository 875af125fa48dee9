//! What Belay adds to the time that libvirt and QEMU need to start the VMs of a lost host.

use super::writes::{RUNS, first_writes, series};
use crate::document::{self, Unit};
use crate::measurements::Manager;
use crate::site::{Fencing, HOSTS, Site};
use crate::{belay, machine};
use anyhow::{Context, Result};
use belay_lab::{Guest, Lab};
use std::time::{SystemTime, UNIX_EPOCH};

const VMS: usize = 20;

/// Returns the table.
pub(super) fn measure(build: &'static str) -> Result<String> {
    eprintln!("── {VMS} VMs, with Belay and with virsh alone");
    let (ours, alone) = (after_fencing(build)?, with_virsh()?);
    let [left, right] = [&ours, &alone].map(|times| document::range(times, &Unit::Seconds));
    Ok(format!(
        "| {RUNS} runs each | Belay, from the fencing | `virsh` alone | Belay ÷ `virsh` |\n|---|---|---|---|\n\
         | until the last of {VMS} guests writes | {left} | {right} | {:.2} |\n",
        document::median(&ours) / document::median(&alone)
    ))
}

fn after_fencing(build: &'static str) -> Result<Vec<f64>> {
    let site = Site::boot(Manager::Belay, build, VMS, Fencing::Bmc)?;
    belay::wait_for_checks(site.survivor())?;
    series(|| {
        site.restore_home()?;
        machine::wait_until_calm()?;
        first_writes(&site.lab, &site.vms, || site.home().power_cut())?;
        let end = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64();
        // The hosts share this machine's clock.
        let journal = "journalctl --unit=belayd --output=short-unix --lines=1 --quiet BELAY_EVENT=host-fenced";
        let line = site.survivor().must(journal)?;
        Ok(end - line.split(' ').next().unwrap_or_default().parse::<f64>().context("no fencing is in the journal")?)
    })
}

/// Two hosts without Belay, each of which starts half of the VMs at once.
fn with_virsh() -> Result<Vec<f64>> {
    let lab = Lab::boot(&HOSTS[1..])?;
    let vms: Vec<String> = (1..=VMS).map(|number| format!("vm{number}")).collect();
    for (number, vm) in vms.iter().enumerate() {
        lab.add_guest(Guest::new(vm.clone().leak()), number + 1)?;
    }
    let for_all = |command: &str| {
        let mut halves = lab.hosts().iter().zip(vms.chunks(VMS / 2));
        halves
            .try_for_each(|(host, vms)| host.must(&format!("for vm in {}; do {command} done", vms.join(" "))).map(drop))
    };
    // This also makes libvirt examine QEMU, which it does only once.
    for_all("virsh define /srv/vm/$vm.xml;")?;
    series(|| {
        machine::wait_until_calm()?;
        let times = first_writes(&lab, &vms, || for_all("virsh start $vm >/dev/null 2>&1 &"))?;
        for_all("virsh destroy $vm;")?;
        Ok(times.into_iter().fold(0.0, f64::max))
    })
}

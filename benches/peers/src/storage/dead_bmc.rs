//! A host loses power together with its BMC, so that only its watchdog can prove that it is down.

use super::writes::{first_writes, series};
use crate::document::{self, Unit};
use crate::measurements::Manager;
use crate::site::{Fencing, PATIENCE, Site};
use crate::{belay, machine};
use anyhow::Result;
use belay_lab::until;

/// Returns the range of the times.
pub(super) fn measure(build: &'static str) -> Result<String> {
    eprintln!("── a BMC that dies with its host");
    let site = Site::boot(Manager::Belay, build, 1, Fencing::Bmc)?;
    site.survivor().must("belay fence-device fallback watchdog --yes")?;
    // As with two links. With the one that these hosts have, each run would only take five minutes longer.
    site.survivor()
        .must("echo '<cluster><fence_daemon ride_out=\"0\"/></cluster>' | belay config apply /dev/stdin --yes")?;
    belay::wait_for_checks(site.survivor())?;
    let times = series(|| {
        site.home().silence_bmc(false)?;
        site.restore_home()?;
        until("all watchdogs are armed", PATIENCE, || {
            site.survivor().must("belay status --json").ok().filter(|status| !status.contains("BMC alone"))
        })?;
        machine::wait_until_calm()?;
        site.home().silence_bmc(true)?;
        Ok(first_writes(&site.lab, &site.vms, || site.home().power_cut())?[0])
    })?;
    Ok(document::range(&times, &Unit::Seconds))
}

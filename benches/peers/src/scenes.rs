//! What happens to each cluster, and what is measured. All times come from this machine's process table, not from the
//! managers.

use crate::measurements::{Manager, Measurements, What};
use crate::site::{PATIENCE, Site};
use crate::{belay, machine, pacemaker};
use anyhow::{Context, Result, ensure};
use belay_lab::{Host, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::time::{Duration, Instant};

/// How long the CPU time of idle VMs is measured: four of Pacemaker's polls.
const IDLE: Duration = Duration::from_secs(40);

/// Pacemaker polls each VM in this interval, so a death waits up to this long.
pub(crate) const POLL: Duration = Duration::from_secs(10);

/// The deaths of VMs in one cluster. Belay moves a VM on its third.
const DEATHS: usize = 2;

/// Plays all scenes. Each begins when all VMs run on the first host again.
pub(crate) fn play_all(site: &Site, measurements: &mut Measurements) -> Result<()> {
    let earlier = measurements.values(site.manager, site.vms.len(), What::KilledVm).len();
    let measured_cpu = !measurements.values(site.manager, site.vms.len(), What::Cpu).is_empty();
    let mut add = |what, value| measurements.add(site.manager, site.vms.len(), what, value);
    // It varies little, so once is enough.
    if !measured_cpu {
        add(What::Cpu, cpu(site)?)?;
    }
    for number in earlier..earlier + DEATHS {
        add(What::Busy, machine::wait_until_calm()?)?;
        add(What::KilledVm, killed_vm(site, number)?)?;
    }
    for (what, fail) in
        [(What::PowerCut, Host::power_cut as fn(&Host) -> Result<()>), (What::Hang, |host| host.freeze(true))]
    {
        add(What::Busy, machine::wait_until_calm()?)?;
        add(what, lost_host(site, fail)?)?;
        site.restore_home()?;
    }
    add(What::Busy, machine::wait_until_calm()?)?;
    reboot(site)?.into_iter().try_for_each(|(what, value)| add(what, value))
}

/// The only scene of a cluster without fence devices.
pub(crate) fn play_watchdog(site: &Site, measurements: &mut Measurements) -> Result<()> {
    if site.manager == Manager::Belay {
        belay::wait_until_armed(site.survivor())?;
    }
    measurements.add(site.manager, site.vms.len(), What::Busy, machine::wait_until_calm()?)?;
    measurements.add(site.manager, site.vms.len(), What::WatchdogOnly, lost_host(site, Host::power_cut)?)
}

/// The share of one core that the manager and libvirtd use on the host that runs the VMs.
fn cpu(site: &Site) -> Result<f64> {
    let manager = match site.manager {
        Manager::Belay => belay::SERVICE,
        Manager::Pacemaker => pacemaker::SERVICE,
    };
    if site.manager == Manager::Belay {
        belay::wait_for_checks(site.survivor())?;
    }
    let used = || Ok::<_, anyhow::Error>(site.home().cpu_time(manager)? + site.home().cpu_time("libvirtd")?);
    let (start, before) = (Instant::now(), used()?);
    std::thread::sleep(IDLE);
    Ok((used()? - before).as_secs_f64() / start.elapsed().as_secs_f64())
}

/// Kills a VM. `number` selects another moment between two polls each time.
fn killed_vm(site: &Site, number: usize) -> Result<f64> {
    // Steps of 0.38 intervals spread any number of moments evenly.
    let moment = (0.38 * f64::from(u32::try_from(number)?)).fract();
    std::thread::sleep(POLL.mul_f64(moment));
    let vm = &site.vms[0];
    let before = site.watch.running(vm).with_context(|| format!("{vm} does not run"))?;
    let start = Instant::now();
    kill(Pid::from_raw(before.pid), Signal::SIGKILL)?;
    let another = || site.watch.running(vm).filter(|copy| copy.pid != before.pid);
    let (after, _) = until("the VM has a new process", PATIENCE, another)?;
    site.wait_for_rest()?;
    Ok(seconds(after.first - start))
}

/// Makes the host of all VMs fail, and waits until all run elsewhere.
pub(crate) fn lost_host(site: &Site, fail: fn(&Host) -> Result<()>) -> Result<f64> {
    let start = Instant::now();
    fail(site.home())?;
    let mut last = start;
    for vm in &site.vms {
        let elsewhere = || site.watch.running(vm).filter(|copy| copy.host != site.home().name);
        let (copy, _) = until(&format!("{vm} runs elsewhere"), PATIENCE, elsewhere)?;
        last = last.max(copy.first);
    }
    Ok(seconds(last - start))
}

/// Reboots the host of all VMs, and waits until they have returned.
fn reboot(site: &Site) -> Result<[(What, f64); 4]> {
    let (kills, fenced) = (site.kills()?, site.lab.fenced());
    site.vms.iter().for_each(|vm| site.watch.migrating(vm));
    let (boot, start) = (boot_id(site.home())?, Instant::now());
    site.home().must("systemctl reboot")?;
    let away = |vm: &String| site.watch.running(vm).is_some_and(|copy| copy.host != site.home().name);
    let (_, left) = until("all VMs leave", PATIENCE, || site.vms.iter().all(away).then_some(()))?;
    until("the host boots again", PATIENCE, || boot_id(site.home()).ok().filter(|now| *now != boot))?;
    site.wait_for_rest()?;
    site.vms.iter().for_each(|vm| site.watch.migrated(vm));
    let absence = site.vms.iter().map(|vm| site.watch.absence(vm, start)).max().unwrap_or_default();
    let count = |number: usize| Ok::<_, anyhow::Error>(f64::from(u32::try_from(number)?));
    Ok([
        (What::RebootLeft, seconds(left)),
        (What::RebootAbsence, seconds(absence)),
        (What::RebootKilled, count(site.kills()? - kills)?),
        (What::RebootFenced, count(site.lab.fenced() - fenced)?),
    ])
}

fn boot_id(host: &Host) -> Result<String> {
    // A command in a host that is just ending can hang.
    let output = host.run_within("cat /proc/sys/kernel/random/boot_id", Duration::from_secs(2))?;
    ensure!(output.ok(), "{} has no boot id: {}", host.name, output.stderr);
    Ok(output.stdout)
}

fn seconds(time: Duration) -> f64 {
    time.as_secs_f64()
}

//! Plays one round, and works out which losses it excuses.

use super::PATIENCE;
use super::audit::{self, Before, Excused};
use super::fault::Fault;
use super::operation::Operation;
use super::round::{Moment, Overlap, Round};
use super::site::{GUESTS, Setup, Site};
use crate::twins;
use anyhow::{Context, Result};
use belay_lab::cluster::package_files;
use belay_lab::{Host, until};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Belay counts the failures of a service until it has run for this long.
const FAILURES_ARE_FORGOTTEN: Duration = Duration::from_secs(600);

pub(super) fn round(site: &Site, round: &Round) -> Result<()> {
    prepare(site, round).context("before the round")?;
    let vms = Vec::from_iter(GUESTS.into_iter().chain(round.operation.needs_new_vm().then_some(round.vm.as_str())));
    let (before, began) = (Before::take(site, &vms)?, Instant::now());
    let lasted = overlap(site, round)?;
    let mut excused = excuses(site, round, began, lasted);
    finish_own_work(site, round)?;
    excused.undecided_edit = edit_may_wait(site, round, &excused).then(|| round.vm.clone());
    audit::all(site, &before, &excused, PATIENCE)?;
    eprintln!("   passed after {:.0?}: {}", began.elapsed(), before.losses(site)?);
    if round.operation.needs_new_vm() {
        let vm = &round.vm;
        let remove = format!("belay disable {vm} && belay vm remove {vm} --yes");
        site.hosts()[0].must(&remove).context("after the round")?;
        site.hosts().iter().for_each(|host| {
            drop(host.run(&format!("virsh undefine {vm} --snapshots-metadata --checkpoints-metadata")))
        });
        site.hosts()[0].must(&format!("rm -rf /srv/vm/{vm}[.-]*"))?;
    }
    Ok(())
}

/// Brings the VM to the source.
fn prepare(site: &Site, Round { vm, source, operation, .. }: &Round) -> Result<()> {
    let (lab, host) = (&site.cluster.lab, &site.hosts()[*source]);
    if *operation == Operation::Upgrade {
        package_files("debug")?.iter().try_for_each(|package| lab.share(package))?;
    }
    if operation.needs_new_vm() {
        site.cluster.watch.migrating(vm);
        host.must(&twins::shell(vm, "create q35 && virsh start $VM && belay vm add $VM --yes && belay wait"))?;
    } else {
        host.must(&format!("belay migrate {vm} --to {}", host.name))?;
    }
    lab.wait_for_writes(vm, PATIENCE)
}

/// Runs the operation and its overlap, and heals the fault. Returns how long the fault has lasted.
fn overlap(site: &Site, round: &Round) -> Result<Duration> {
    let (mut commands, mut broken_at) = (Vec::new(), None);
    let mut begin = |commands: &mut Vec<_>| match &round.overlap {
        Overlap::Fault(fault, victim) => {
            broken_at = Some(Instant::now());
            fault.begin(site, &site.hosts()[*victim], &round.vm)
        }
        Overlap::Operation(second) => {
            commands.extend(start(site, round, second));
            Ok(())
        }
    };
    if let Moment::Before(time) = round.moment {
        begin(&mut commands)?;
        // A short outage is still in effect when the operation begins.
        thread::sleep(if let Overlap::Fault(fault, _) = round.overlap {
            time.min(fault.time().max(Duration::from_secs(1)) / 2)
        } else {
            time
        });
        commands.extend(start(site, round, &round.operation));
    } else {
        let has_come = moment(site, round);
        commands.extend(start(site, round, &round.operation));
        while !has_come() && !commands.iter().all(JoinHandle::is_finished) {
            thread::sleep(Duration::from_millis(5));
        }
        begin(&mut commands)?;
    }
    let mut lasted = Duration::ZERO;
    if let (Overlap::Fault(fault, victim), Some(at)) = (&round.overlap, broken_at) {
        wait(site, || at.elapsed() >= fault.time());
        fault.heal(site, &site.hosts()[*victim])?;
        lasted = at.elapsed();
    }
    wait(site, || commands.iter().all(JoinHandle::is_finished));
    commands.into_iter().try_for_each(|command| command.join().unwrap()).map(|()| lasted)
}

/// Types an operation, unless its host is off. The thread fails only if the command never ends (L4).
fn start(site: &Site, round: &Round, operation: &Operation) -> Option<JoinHandle<Result<()>>> {
    let (host, command) = operation.command(round);
    let (shell, operation) = (site.hosts()[host].shell().ok()?, format!("{operation:?}"));
    Some(thread::spawn(move || {
        let said = shell.run_within(&command, PATIENCE)?;
        let last =
            said.stderr.lines().chain(said.stdout.lines().rev()).find(|line| !line.is_empty()).unwrap_or_default();
        eprintln!("   {operation:.40} ended with {:?} after {:.1?}: {last:.160}", said.code, said.took);
        Ok(())
    }))
}

/// A function that says whether the round's moment has come since this call.
fn moment<'a>(site: &'a Site, round: &'a Round) -> impl Fn() -> bool + 'a {
    let (source, vm) = (&site.hosts()[round.source], &round.vm);
    let processes = || site.cluster.watch.history(vm).len();
    let power_offs = || site.cluster.lab.bmc(&source.name).iter().filter(|call| call.request == "set power 0").count();
    let (began, before, shell) = (Instant::now(), (processes(), power_offs()), source.shell().ok());
    move || match round.moment {
        Moment::Before(time) | Moment::After(time) => began.elapsed() >= time,
        Moment::NewProcess => processes() > before.0,
        Moment::PowerOff => power_offs() > before.1,
        // libvirt's status file is quicker to read than a pause is over.
        Moment::Paused => {
            let status = shell.as_ref().and_then(|shell| shell.read(&format!("/run/libvirt/qemu/{vm}.xml")).ok());
            status.is_some_and(|status| status.contains("<domstatus state='paused'"))
        }
    }
}

/// Waits, and meanwhile boots the hosts that reboot, which the lab does only when it looks at them.
fn wait(site: &Site, is_over: impl Fn() -> bool) {
    while !is_over() {
        site.hosts().iter().for_each(|host| drop(host.leader()));
        thread::sleep(Duration::from_millis(20));
    }
}

fn excuses(site: &Site, round: &Round, began: Instant, lasted: Duration) -> Excused {
    let mut excused = Excused { since: Some(began), older_hosts: round.is_mixed, ..Excused::default() };
    excused.failing_service = site.cable_was_out.get().is_some_and(|at| at.elapsed() < FAILURES_ARE_FORGOTTEN);
    let (source, vm) = (round.source, round.vm.clone());
    match round.operation {
        Operation::Fence => drop(excused.lost_hosts.insert(source)),
        Operation::Reboot => drop(excused.rebooted_hosts.insert(source)),
        Operation::Upgrade => drop(excused.daemons.insert(source)),
        _ => {}
    }
    if round.operations().any(Operation::boots_vm) {
        excused.guests.insert(vm.clone());
    }
    let Overlap::Fault(fault, victim) = round.overlap else { return excused };
    if fault.may_cost_host(lasted) {
        excused.lost_hosts.extend(fault.ends(victim));
        // Of two hosts that are cut off from each other, either may win the tie.
        if site.setup == Setup::Pair && matches!(fault, Fault::Cable(_) | Fault::CableAndSlowBmc(_)) {
            excused.lost_hosts.extend([0, 1]);
        }
    }
    // A lost host without VMs is fenced at once, so that its services recover.
    let is_cable = matches!(fault, Fault::Cable(_) | Fault::CableAndSlowBmc(_) | Fault::CableAndStorage(_));
    if is_cable || matches!(fault, Fault::Freeze(_) | Fault::BrokenPath(_) | Fault::LostPackets(_)) {
        excused.rebooted_hosts.extend(fault.ends(victim));
    }
    if excused.lost_hosts.contains(&round.target) && round.operation == Operation::VirshMigrate {
        excused.unreported_arrival = Some(vm.clone());
    }
    if fault.ends_daemon() {
        excused.daemons.extend(fault.ends(victim));
    }
    if fault == Fault::KillQemu {
        excused.guests.insert(vm);
    }
    // A host that reboots cannot wait for another one. Without a target or without quorum, it shuts its guests down.
    if round.operation == Operation::Reboot && !fault.time().is_zero() {
        excused.lost_hosts.insert(source);
    }
    excused
}

/// Whether an edit in libvirt may have been made on a host that the VM had left, or while `belayd` was not running. Belay
/// asks about those. It cannot know whether the first was meant for the running VM, nor which version the second began with.
fn edit_may_wait(site: &Site, round: &Round, excused: &Excused) -> bool {
    let source = &site.hosts()[round.source].name;
    let mut copies = site.cluster.watch.history(&round.vm).into_iter().filter(|copy| Some(copy.last) >= excused.since);
    let was_away = excused.daemons.contains(&round.source) || excused.lost_hosts.contains(&round.source);
    round.operations().any(Operation::edits_in_libvirt) && (was_away || copies.any(|copy| copy.host != *source))
}

/// The only commands that a round may need: those that finish the administrator's own operations, and the documented
/// answers to the outages and crashes that the test keeps causing.
fn finish_own_work(site: &Site, round: &Round) -> Result<()> {
    let succeeds = |hosts: &[Host], command: &str| {
        let mut said = None;
        let run =
            || hosts.iter().all(|host| said.insert(host.run(command)).as_ref().is_ok_and(|it| it.ok())).then_some(());
        until(command, PATIENCE, run).map(drop).with_context(|| format!("{said:?}"))
    };
    succeeds(site.hosts(), "belay status --json | grep -F '\"quorate\":true'").context("a host does not return")?;
    for operation in round.operations() {
        let hosts = match operation {
            Operation::Libvirt(_) => site.hosts(),
            Operation::Upgrade => &site.hosts()[round.source..=round.source],
            _ => &site.hosts()[..1],
        };
        operation.ending(round).map_or(Ok(()), |command| succeeds(hosts, &command))?;
    }
    match round.overlap {
        Overlap::Fault(Fault::KillQemu, _) => drop(site.hosts()[0].run(&format!("belay vm clear-alarm {}", round.vm))),
        Overlap::Fault(..) => {
            site.hosts().iter().for_each(|host| drop(host.run(&format!("belay node trust {}", host.name))))
        }
        Overlap::Operation(_) => {}
    }
    Ok(())
}

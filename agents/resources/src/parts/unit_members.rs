//! Finds the *members* of a socket, timer, path or target unit: the units that run its programs.
//!
//! These four types have no processes of their own, and systemd reports them as stopped without waiting for their
//! members. So the agent has to stop and check the members itself.

use crate::host::program::Runner;
use crate::host::systemd::Unit;
use crate::step::StepResult;
use std::collections::BTreeSet;

fn has_type(name: &str, types: &[&str]) -> bool {
    name.rsplit_once('.').is_some_and(|(_, kind)| types.contains(&kind))
}

/// The members of `top`, transitively: the units that it triggers, that are part of it, or that only it and its other
/// members want.
pub(super) fn of(top: &Unit, runner: &Runner) -> StepResult<Vec<Unit>> {
    let (mut inside, mut members) = (BTreeSet::from([top.get("Id").to_owned()]), Vec::new());
    let mut open = candidates(top, runner)?;
    let users = |unit: &Unit| unit.related(&["WantedBy", "RequiredBy", "TriggeredBy"]);
    while let Some(at) =
        open.iter().position(|(unit, is_own)| *is_own || users(unit).iter().all(|it| inside.contains(it)))
    {
        let (member, _) = open.swap_remove(at);
        let can_stop = member.get("LoadState") == "loaded" && member.get("RefuseManualStop") != "yes";
        if can_stop && inside.insert(member.get("Id").to_owned()) {
            open.extend(candidates(&member, runner)?);
            members.push(member);
        }
    }
    Ok(members)
}

/// The units that a unit starts or stops directly, each with whether it is a member even if other units want it too.
fn candidates(unit: &Unit, runner: &Runner) -> StepResult<Vec<(Unit, bool)>> {
    let (own, wanted) = match has_type(unit.get("Id"), &["target"]) {
        true => (unit.related(&["ConsistsOf", "BoundBy"]), unit.related(&["Wants", "Requires"])),
        false => (unit.related(&["Triggers"]), Vec::new()),
    };
    // Mounts, and targets such as network-online.target, belong to the host.
    let wanted = wanted.iter().filter(|it| has_type(it, &["service", "socket", "timer", "path"]) && !own.contains(it));
    own.iter().chain(wanted).map(|name| Ok((Unit::read(name, runner)?, own.contains(name)))).collect()
}

/// Finds a failed daemon among the units that a target wants. One that has exited successfully is ignored, because it
/// may simply have finished its job.
pub(super) fn failed(top: &Unit, runner: &Runner) -> StepResult<Option<Unit>> {
    if !has_type(top.get("Id"), &["target"]) {
        return Ok(None);
    }
    let wanted = top.related(&["Wants", "Requires"]);
    let is_daemon =
        |member: &Unit| wanted.iter().any(|name| name == member.get("Id")) && member.get("Type") != "oneshot";
    Ok(of(top, runner)?
        .into_iter()
        .find(|member| is_daemon(member) && member.get("ActiveState") == "failed" && !member.has_job()))
}

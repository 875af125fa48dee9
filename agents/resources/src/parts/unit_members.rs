//! The units that run the programs of a socket, timer, path or target. These four have no processes, and systemd stops them
//! without waiting for their programs.

use crate::Outcome;
use crate::host::program::Runner;
use crate::host::systemd::Unit;
use std::collections::BTreeSet;

fn has_type(name: &str, types: &[&str]) -> bool {
    name.rsplit_once('.').is_some_and(|(_, kind)| types.contains(&kind))
}

/// What a unit triggers, what is part of it, and what only it wants.
pub(super) fn of(top: &Unit, runner: &Runner) -> Outcome<Vec<Unit>> {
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

/// The units that a unit starts or stops, and whether each is its own even if others want it.
fn candidates(unit: &Unit, runner: &Runner) -> Outcome<Vec<(Unit, bool)>> {
    let (own, wanted) = match has_type(unit.get("Id"), &["target"]) {
        true => (unit.related(&["ConsistsOf", "BoundBy"]), unit.related(&["Wants", "Requires"])),
        false => (unit.related(&["Triggers"]), Vec::new()),
    };
    // Mounts, and targets such as network-online.target, belong to the host.
    let wanted = wanted.iter().filter(|it| has_type(it, &["service", "socket", "timer", "path"]) && !own.contains(it));
    own.iter().chain(wanted).map(|name| Ok((Unit::read(name, runner)?, own.contains(name)))).collect()
}

/// A daemon that a target wants, and that has failed. One that has ended well may have done its job.
pub(super) fn failed(top: &Unit, runner: &Runner) -> Outcome<Option<Unit>> {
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

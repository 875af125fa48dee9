//! Explains a service: the events that led to its state, and which hosts may run it.

use super::chain::steps;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::call;
use crate::shared::names::members_by_id;
use crate::shared::tables::{predicate, state_since};
use crate::shared::times::rough;
use belay_proto::ServiceName;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::control::{ServiceStatus, Status, WhyParameters, WhyReply};
use belay_proto::serving::Serving;
use belay_proto::text::word;
use std::fmt::Write;
use std::path::Path;

pub(super) fn explain(
    socket: &Path,
    status: &Status,
    service: ServiceName,
    console: &mut Console,
) -> Result<(), Failure> {
    let reply = call(socket, &WhyParameters { service })?;
    console.print_result(&reply, |reply, console| chain(reply, status, console))
}

pub(crate) fn chain(reply: &WhyReply, status: &Status, console: &Console) -> String {
    let service = &reply.service;
    let names = members_by_id(status);
    let mut out = format!("{} is {}", service.name, predicate(service));
    if let Some(owner) = service.owner {
        let _ = write!(out, " on {}", names.get(&owner).copied().unwrap_or("an unknown member"));
    }
    if service.guarded.is_some() {
        out.push_str(", frozen by a guard");
    } else if service.frozen {
        out.push_str(", frozen");
    }
    if let Some(since) = state_since(service, status) {
        let _ = write!(out, ", for {} now", rough((console.now)().since(since)));
    }
    out.push('\n');
    if let Some(guarded) = &service.guarded {
        let _ = writeln!(out, "Belay froze it because a decision would have violated a safety rule: {guarded}");
        let _ = writeln!(
            out,
            "Check on which hosts it is running, and then run: belay unfreeze {}",
            word(service.name.as_str())
        );
    }
    for copy in &service.copies {
        let place = names.get(&copy.node).copied().unwrap_or("an unknown member");
        let _ = writeln!(out, "A copy is running on {place}: it {}", copy.fate.describe());
    }
    if let Some(waiting) = &service.waiting {
        let begin = match service {
            ServiceStatus { paused: true, .. } => "It is paused",
            ServiceStatus { partial: true, .. } => "Some resources are stopped",
            _ if matches!(service.serving(), Serving::GuestHangs | Serving::QemuHangs) => "It is unresponsive",
            _ => "It is waiting",
        };
        let _ = writeln!(out, "{begin}: {waiting}");
    }
    let blocks_service = |alarm: &&Alarm| {
        use AlarmKind::*;
        matches!(alarm.kind(), Some(HypervisorSilent | StorageHangs | HostNotFenced | NoFenceMethod))
    };
    for alarm in
        status.alarm_details.iter().filter(blocks_service).filter(|alarm| alarm.services.contains(&service.name))
    {
        let _ = writeln!(out, "Blocked by a host problem: {}", alarm.text);
    }
    out.push_str(&crashes_and_hangs(reply, status, console));
    out.push_str(&steps(&reply.chain, console));
    out.push_str(&places(reply, status));
    out
}

/// Summarises repeated crashes and the screenshot of the last hang, because the chain of events shows only the most
/// recent failure.
fn crashes_and_hangs(reply: &WhyReply, status: &Status, console: &Console) -> String {
    let (mut out, ago) = (String::new(), |time| rough((console.now)().since(time)));
    if let Some(crashes) = reply.service.crashes.filter(|crashes| crashes.total > 1) {
        let _ = write!(out, "It has crashed {} times", crashes.total);
        if u64::from(crashes.in_a_row) == crashes.total {
            let _ = write!(out, " within {}", rough(crashes.last.since(crashes.first)));
        } else if crashes.in_a_row > 1 {
            let _ = write!(out, ", {} of them within {}", crashes.in_a_row, rough(crashes.last.since(crashes.first)));
        }
        let _ = writeln!(out, ", the last time {} ago", ago(crashes.last));
    }
    if let Some(picture) = &reply.screenshot {
        let host = members_by_id(status).get(&picture.node).copied().unwrap_or("an unknown member");
        let _ = writeln!(out, "Its screen when it hung, {} ago: {} on {host}", ago(picture.time), word(&picture.file));
    }
    out
}

/// Lists the hosts, with the reason if one may not run the service.
fn places(reply: &WhyReply, status: &Status) -> String {
    let names = members_by_id(status);
    let name = |node| names.get(&node).copied().unwrap_or("an unknown member");
    let width = reply.hosts.iter().map(|host| name(host.node).chars().count()).max().unwrap_or(0);
    let mut out = String::new();
    for (index, host) in reply.hosts.iter().enumerate() {
        let verdict = match host.obstacle.as_str() {
            _ if reply.service.owner == Some(host.node) => match reply.service.serving() {
                Serving::Yes => "it runs here".to_owned(),
                _ => format!("it is {} here", predicate(&reply.service)),
            },
            "" => match (&host.lacks, &host.cpu_mismatch) {
                (Some(lacks), _) => format!("only as a last resort: {lacks}"),
                (None, Some(mismatch)) => format!("it could restart here, but not migrate: {mismatch}"),
                (None, None) if host.preferred => "it could run here, and its failover domain prefers that".to_owned(),
                (None, None) => "it could run here".to_owned(),
            },
            obstacle => format!("no: {obstacle}"),
        };
        let heading = if index == 0 { "\nWhere it can run\n" } else { "" };
        let _ = writeln!(out, "{heading}  {:width$}  {verdict}", name(host.node));
    }
    out
}

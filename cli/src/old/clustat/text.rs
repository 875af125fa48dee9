//! The text reports of `clustat`. Scripts cut them by column, so the layout must not change.

use crate::shared::names::members_by_id;
use crate::shared::times::ctime;
use belay_proto::control::{MemberState, MemberStatus, QuorumDevice, ServiceStatus, Status};
use belay_proto::{NodeId, ServiceState, Timestamp};
use jiff::tz::TimeZone;
use std::collections::BTreeMap;

/// The widest column for names.
const NAME_WIDTH_MAX: usize = 64;

/// The width of the state's column.
const STATE_WIDTH: usize = 14;

type Names<'a> = BTreeMap<NodeId, &'a str>;

/// The full report.
pub(super) fn everything(status: &Status, long: bool, width: usize, now: Timestamp, zone: &TimeZone) -> String {
    let quorum = if status.quorate { "Quorate" } else { "Inquorate" };
    let mut out = format!("Cluster Status for {} @ {}\nMember Status: {quorum}\n", status.cluster, ctime(now, zone));
    if status.locked {
        out.push_str("Resource groups locked\n");
    }
    out.push('\n');
    out += &member_header(width);
    out.extend(shown(&status.members).map(|member| member_row(member, width, true)));
    if let Some(QuorumDevice { host, votes }) = &status.quorum_device {
        let state = if *votes { "Online" } else { "Offline" };
        out += &format!(" {} {:>4} {state}, Quorum Disk\n", cell(host, member_width(width)), 0);
    }
    out.push('\n');
    if status.services.is_empty() {
        return out;
    }
    let names = members_by_id(status);
    if long {
        out.push_str("Service Information\n------- -----------\n\n");
        out.extend(status.services.iter().map(|service| record(service, &names, zone)));
    } else {
        out += &service_header(width);
        out.extend(status.services.iter().map(|service| service_row(service, &names, width)));
    }
    out
}

/// The members to list. Leaves out offline members that are not configured.
pub(super) fn shown(members: &[MemberStatus]) -> impl Iterator<Item = &MemberStatus> {
    members.iter().filter(|member| member.configured || member.online)
}

/// Whether only corosync has reported this member, because `belayd` does not run on this host.
pub(super) fn known_to_corosync_only(member: &MemberStatus) -> bool {
    member.online && member.state == MemberState::Unknown
}

pub(super) fn member_header(width: usize) -> String {
    let name = member_width(width);
    let lines = [("Member Name", "ID", "Status"), ("------ ----", "----", "------")];
    lines.map(|(first, second, third)| format!(" {}{second:4} {third}\n", cell(first, name))).concat()
}

pub(super) fn member_row(member: &MemberStatus, width: usize, with_services: bool) -> String {
    let words = [
        (true, if member.online { "Online" } else { "Offline" }),
        (member.local, ", Local"),
        (!member.configured, ", Estranged"),
        (with_services && member.online && !known_to_corosync_only(member), ", rgmanager"),
    ];
    let words: String = words.into_iter().filter_map(|(applies, word)| applies.then_some(word)).collect();
    format!(" {} {:>4} {words}\n", cell(&member.name, member_width(width)), member.id.0)
}

pub(super) fn service_header(width: usize) -> String {
    service_line("Service Name", "Owner (Last)", "State", width)
        + &service_line("------- ----", "----- ------", "-----", width)
}

fn service_line(name: &str, owner: &str, state: &str, width: usize) -> String {
    let column = service_width(width);
    format!(" {} {} {}\n", cell(name, column), cell(owner, column), cell(state, STATE_WIDTH))
}

pub(super) fn service_row(service: &ServiceStatus, names: &Names<'_>, width: usize) -> String {
    let owner = if shows_last_owner(service.state) {
        format!("({:.1$})", node_name(service.last_owner, names), service_width(width).saturating_sub(2))
    } else {
        node_name(service.owner, names).to_owned()
    };
    let letters = flag_letters(service);
    let state = if letters.is_empty() {
        service.state.word().to_owned()
    } else {
        format!("{}[{letters}]", cell(service.state.word(), STATE_WIDTH - 2 - letters.len()))
    };
    service_line(&service.name.shown(), &owner, &state, width)
}

pub(super) fn record(service: &ServiceStatus, names: &Names<'_>, zone: &TimeZone) -> String {
    let (number, words) = flags(service, ", ");
    let words = if words.is_empty() { "none" } else { &words };
    let mut out = format!("Service Name      : {}\n", service.name.shown());
    out += &format!("  Current State   : {} ({})\n", service.state, service.state.number());
    out += &format!("  Flags           : {words} ({number})\n");
    out += &format!("  Owner           : {}\n", node_name(service.owner, names));
    out += &format!("  Last Owner      : {}\n", node_name(service.last_owner, names));
    out + &format!("  Last Transition : {}\n\n", ctime(service.transition.unwrap_or_default(), zone))
}

fn shows_last_owner(state: ServiceState) -> bool {
    use ServiceState::{Disabled, Failed, Recoverable, Stopped};
    matches!(state, Stopped | Disabled | Recoverable | Failed)
}

/// Whether the service is unavailable although its state says "started", for another reason than a pause.
fn has_fault(service: &ServiceStatus) -> bool {
    service.serving().is_fault() && !service.paused
}

fn flag_letters(service: &ServiceStatus) -> String {
    let letters = [(service.frozen, 'Z'), (service.partial, 'P'), (service.paused, 'S'), (has_fault(service), 'F')];
    letters.iter().filter(|(set, _)| *set).map(|(_, letter)| letter).collect()
}

/// A member's name, with the original's texts for none and for an unknown one.
pub(super) fn node_name<'a>(node: Option<NodeId>, names: &Names<'a>) -> &'a str {
    match node {
        None | Some(NodeId(0)) => "none",
        Some(id) => names.get(&id).copied().unwrap_or("unknown"),
    }
}

fn member_width(width: usize) -> usize {
    (width / 2).min(NAME_WIDTH_MAX)
}

fn service_width(width: usize) -> usize {
    (width.saturating_sub(20) / 2).min(NAME_WIDTH_MAX)
}

/// The text padded with spaces, or cut, to a width.
fn cell(text: &str, width: usize) -> String {
    format!("{text:width$.width$}")
}

/// A service's flags as a number and as words.
pub(super) fn flags(service: &ServiceStatus, separator: &str) -> (u8, String) {
    let all = [
        (service.frozen, 1, "frozen"),
        (service.partial, 2, "partial"),
        (service.paused, 4, "suspended"),
        (has_fault(service), 8, "faulty"),
    ];
    let set = all.into_iter().filter(|(set, ..)| *set);
    let number = set.clone().map(|(_, bit, _)| bit).sum();
    (number, set.map(|(.., word)| word).collect::<Vec<_>>().join(separator))
}

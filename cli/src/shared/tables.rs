//! Formats the tables of members and services, and chooses the word and the colour for each state.

use super::console::Console;
use super::names::members_by_id;
use super::times::rough;
use belay_proto::alarm::Alarm;
use belay_proto::control::{CopyFate, MemberState, MemberStatus, ServiceStatus, Status};
use belay_proto::history::Severity;
use belay_proto::kinds::Kinds;
use belay_proto::migration::amount;
use belay_proto::serving::Serving;
use belay_proto::{NodeId, NodeMode, ServiceName, ServiceState, Timestamp};
use std::collections::BTreeMap;
use std::fmt::Write;

/// The maximum width of a column. A longer name misaligns only its own row.
const COLUMN_MAX: usize = 32;
/// The most names that a brief table lists under one reason.
const NAMES_MAX: usize = 20;

/// The colours of a terminal.
#[derive(Clone, Copy)]
pub(crate) enum Colour {
    Good,
    Attention,
    Bad,
    Plain,
}

pub(crate) fn paint(text: &str, paint: Colour, colour: bool) -> String {
    let code = match paint {
        Colour::Good => 32,
        Colour::Attention => 33,
        Colour::Bad => 31,
        Colour::Plain => 0,
    };
    if colour && code != 0 { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
}

pub(crate) fn event_paint(severity: Severity) -> Colour {
    match severity {
        Severity::Critical | Severity::Error => Colour::Bad,
        Severity::Warning => Colour::Attention,
        Severity::Notice | Severity::Info => Colour::Plain,
    }
}

/// The colour of an alarm.
pub(crate) fn alarm_paint(alarm: &Alarm) -> Colour {
    if alarm.critical { Colour::Bad } else { Colour::Attention }
}

/// `3 of 5 VMs running`: how many are available to their users, out of those that should be running.
pub(crate) fn running(status: &Status) -> String {
    let wanted = Kinds::of(status.services.iter().filter(|it| it.serving() != Serving::NotWanted).map(|it| &it.name));
    let unknown = status.count_serving(Serving::Unknown);
    let unknown = if unknown > 0 { format!(", {unknown} unknown") } else { String::new() };
    format!("{} of {} {} running{unknown}", status.count_serving(Serving::Yes), wanted.total(), wanted.word())
}

/// The table of the members.
pub(crate) fn members(status: &Status, console: &Console) -> String {
    let colour = console.colour;
    let mut out = String::new();
    let widest = widest(status.members.iter().map(|member| member.name.as_str()));
    // A program that reads the table expects one line for each host.
    let shared = if console.terminal { shared_gaps(status) } else { SharedGaps::new() };
    for member in &status.members {
        let (word, color) = state_word(member);
        let word = paint(&format!("{word:8}"), color, colour);
        let mut notes = Vec::from_iter(member.local.then_some("this host"));
        notes.extend((!member.configured).then_some("not in cluster.conf"));
        notes.extend(member_notes(member));
        let unprotected = unprotected_note(member, &shared).map(|text| paint(&text, Colour::Attention, colour));
        notes.extend(unprotected.as_deref());
        let row = format!("  {:>3}  {:widest$}  {word}  {}", member.id.0, member.name, notes.join("; "));
        let _ = writeln!(out, "{}", console.wrap(row.trim_end(), widest + 19));
    }
    for line in shared_gap_lines(status, &shared) {
        let _ = writeln!(out, "{}", console.wrap(&paint(&format!("  {line}"), Colour::Attention, colour), 4));
    }
    out
}

/// The reasons for which several hosts are unprotected, each with those hosts.
pub(crate) type SharedGaps<'a> = BTreeMap<String, Vec<&'a str>>;

pub(crate) fn shared_gaps(status: &Status) -> SharedGaps<'_> {
    let mut gaps = SharedGaps::new();
    for host in &status.members {
        let Some(reason) = &host.unprotected else { continue };
        // A reason may end with a command that names the host.
        let general = reason.strip_suffix(&format!(" {}", host.name)).map(|start| format!("{start} HOST"));
        gaps.entry(general.unwrap_or_else(|| reason.clone())).or_default().push(&host.name);
    }
    gaps.retain(|_, hosts| hosts.len() > 1);
    gaps
}

/// The note in the row of an unprotected host. It has the reason unless other hosts share that.
pub(crate) fn unprotected_note(host: &MemberStatus, shared: &SharedGaps<'_>) -> Option<String> {
    let is_shared = shared.values().flatten().any(|name| *name == host.name);
    host.unprotected
        .as_ref()
        .map(|why| if is_shared { "UNPROTECTED".to_owned() } else { format!("UNPROTECTED: {why}") })
}

pub(crate) fn shared_gap_lines(status: &Status, shared: &SharedGaps<'_>) -> Vec<String> {
    let line = |(reason, hosts): (&String, &Vec<&str>)| {
        let hosts = if hosts.len() == status.members.len() { "all hosts".to_owned() } else { hosts.join(", ") };
        format!("For {hosts}: {reason}")
    };
    shared.iter().map(line).collect()
}

/// A measured share as a table cell.
pub(crate) fn percent(percent: Option<u64>) -> String {
    percent.map_or_else(|| "-".to_owned(), |percent| format!("{percent} %"))
}

/// An amount of memory as a table cell.
pub(crate) fn mib(mib: Option<u64>) -> String {
    mib.map_or_else(|| "-".to_owned(), |mib| amount(mib.saturating_mul(1 << 20)))
}

/// The notes in a member's row. The detail normally starts with the mode, such as maintenance. If it is about something
/// more urgent instead, the mode is added as a separate note.
pub(crate) fn member_notes(member: &MemberStatus) -> impl Iterator<Item = &str> {
    let lacks_mode = member.mode != NodeMode::Active && !member.detail.starts_with(member.mode.word());
    let detail = Some(member.detail.as_str()).filter(|detail| !detail.is_empty());
    lacks_mode.then_some(member.mode.word()).into_iter().chain(detail)
}

pub(crate) fn state_word(member: &MemberStatus) -> (&'static str, Colour) {
    match member.state {
        // Without quorum the replicated state cannot change, so `member.state` may be stale. Only `online` is current.
        _ if member.online => ("online", Colour::Good),
        MemberState::Online => ("absent", Colour::Attention),
        MemberState::Unknown => ("unknown", Colour::Attention),
        MemberState::Lost => ("LOST", Colour::Bad),
        MemberState::Down => ("down", Colour::Attention),
        MemberState::Left => ("left", Colour::Attention),
    }
}

/// How soon an administrator should look at a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    Problem,
    NotRunning,
    /// It is running, but it is frozen, partly stopped, or has been restarted.
    Noted,
    Healthy,
    /// An administrator has switched it off.
    Disabled,
}

pub(crate) fn urgency(service: &ServiceStatus) -> Urgency {
    let problem = service.state == ServiceState::Failed || service.guarded.is_some() || !service.copies.is_empty();
    if problem || service.waiting.is_some() || service.serving().is_fault() {
        Urgency::Problem
    } else if service.state == ServiceState::Disabled {
        Urgency::Disabled
    } else if service.state != ServiceState::Started || service.serving() != Serving::Yes {
        Urgency::NotRunning
    } else if service.frozen || service.partial || service.restarts > 0 {
        Urgency::Noted
    } else {
        Urgency::Healthy
    }
}

/// The table of these services, with problems first.
///
/// If several services wait for the same reason, it is printed once above the table, with their names. With `brief`,
/// those services get no rows of their own, long lists of names are truncated, and disabled services come last.
pub(crate) fn services(shown: &[&ServiceStatus], status: &Status, brief: bool, console: &Console) -> String {
    services_with(shown, status, brief, None, console)
}

/// Supplies extra columns: their cells for `Some(service)`, and their headings for `None`.
pub(crate) type Columns<'a> = &'a dyn Fn(Option<&ServiceName>) -> String;

/// Like `services`, with optional extra columns. Only a table with extra columns gets a row of headings.
pub(crate) fn services_with(
    shown: &[&ServiceStatus],
    status: &Status,
    brief: bool,
    more: Option<Columns<'_>>,
    console: &Console,
) -> String {
    let names = members_by_id(status);
    let mut shown = shown.to_vec();
    // Programs may rely on the order that the released lists have.
    shown.sort_by_key(|service| match urgency(service) {
        Urgency::Disabled if !brief => Urgency::NotRunning,
        other => other,
    });
    let mut waiting: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for service in &shown {
        if let Some(reason) = &service.waiting
            && !runs_with_trouble(service)
        {
            waiting.entry(reason).or_default().push(service.name.as_str());
        }
    }
    waiting.retain(|_, services| services.len() > 1);
    let mut out = String::new();
    for (reason, services) in &waiting {
        let text =
            paint(&format!("  {} services are waiting: {reason}", services.len()), Colour::Attention, console.colour);
        let names = match services.split_at_checked(NAMES_MAX) {
            Some((first, rest)) if brief && !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
            _ => services.join(", "),
        };
        let _ = writeln!(out, "{}", console.wrap(&format!("{text}\n    {names}"), 4));
    }
    let shares_reason =
        |service: &ServiceStatus| service.waiting.as_ref().is_some_and(|reason| waiting.contains_key(reason.as_str()));
    shown.retain(|service| !brief || !shares_reason(service));
    let widest_name = widest(shown.iter().map(|service| service.name.as_str()));
    let widest_member = widest(status.members.iter().map(|member| member.name.as_str()).chain(more.and(Some("HOST"))));
    if let Some(more) = more {
        let row = format!("  {:widest_name$}  STATE        {:widest_member$}   SINCE  {}", "NAME", "HOST", more(None));
        let _ = writeln!(out, "{}", row.trim_end());
    }
    for service in shown {
        let word = paint(&format!("{:11}", service_word(service)), service_paint(service), console.colour);
        let owner = service.owner.map_or("-", |owner| names.get(&owner).copied().unwrap_or("unknown"));
        let since = age(service, status, status.time);
        let mut notes = service_notes(service, &names);
        match &service.waiting {
            Some(reason) if runs_with_trouble(service) => notes.push(reason.clone()),
            Some(_) if shares_reason(service) => notes.push("waits".to_owned()),
            Some(reason) => notes.push(format!("waits: {reason}")),
            None => {}
        }
        let (name, more) = (service.name.as_str(), more.map(|more| more(Some(&service.name))).unwrap_or_default());
        let row =
            format!("  {name:widest_name$}  {word}  {owner:widest_member$}  {since:>6}  {more}{}", notes.join("; "));
        let _ = writeln!(out, "{}", console.wrap(row.trim_end(), widest_name + widest_member + 25));
    }
    out
}

/// The table of running VMs that Belay does not manage, or an empty string if there are none. With `brief`, a long
/// table is truncated.
pub(crate) fn unmanaged_vms(status: &Status, brief: bool) -> String {
    let all: Vec<_> =
        status.members.iter().flat_map(|host| host.unmanaged_vms.iter().map(move |vm| (host, vm))).collect();
    if all.is_empty() {
        return String::new();
    }
    let (names, hosts) =
        (widest(all.iter().map(|(_, vm)| vm.name.as_str())), widest(all.iter().map(|(host, _)| host.name.as_str())));
    let mut out = "\nNot protected (protect one with: belay vm add NAME)\n".to_owned();
    let shown = if brief { NAMES_MAX } else { all.len() };
    for (host, vm) in all.iter().take(shown) {
        let size = vm.size.map(|it| format!("{}, {} vCPU", amount(it.memory_mib.saturating_mul(1 << 20)), it.vcpus));
        let old = if host.online { "" } else { "; as last reported" };
        let _ = writeln!(
            out,
            "  {:names$}  {:hosts$}  {}{old}",
            vm.name,
            host.name,
            size.as_deref().unwrap_or("size unknown")
        );
    }
    if all.len() > shown {
        let _ = writeln!(out, "  and {} more; list them with: belay vm list", all.len() - shown);
    }
    out
}

/// Whether the service's `waiting` text describes a fault of a running service, rather than the reason why it cannot
/// start.
pub(crate) fn runs_with_trouble(service: &ServiceStatus) -> bool {
    service.partial || service.serving().is_fault() && service.serving() != Serving::HostLost
}

/// The state of a service in one word. It is `started` only if the service is really available to its users.
pub(crate) fn service_word(service: &ServiceStatus) -> &'static str {
    match (service.serving(), service.state) {
        (Serving::Down, ServiceState::Started) => "down",
        (serving, state) => serving.word().unwrap_or(state.word()),
    }
}

/// When the state that [`service_word`] shows began. Returns `None` if the status does not record that.
pub(crate) fn state_since(service: &ServiceStatus, status: &Status) -> Option<Timestamp> {
    match service.serving() {
        Serving::HostLost => status.members.iter().find(|host| Some(host.id) == service.owner)?.since,
        Serving::GuestHangs | Serving::QemuHangs | Serving::NoNetwork | Serving::StorageHangs => None,
        _ => service.transition,
    }
}

/// How long the state that [`service_word`] shows has lasted, formatted as a table cell.
pub(crate) fn age(service: &ServiceStatus, status: &Status, now: Timestamp) -> String {
    let unknown = if service.transition.is_some() { "-" } else { "never" };
    state_since(service, status).map_or_else(|| unknown.to_owned(), |at| rough(now.since(at)))
}

/// The state of a service as a phrase that completes "it is".
pub(crate) fn predicate(service: &ServiceStatus) -> &'static str {
    match service.serving() {
        Serving::HostLost => "probably down",
        Serving::StorageHangs => "without its storage",
        Serving::NoNetwork => "without its network",
        Serving::QemuHangs => "in an unresponsive QEMU",
        Serving::Unknown => "in an unknown state",
        _ => service_word(service),
    }
}

pub(crate) fn service_paint(service: &ServiceStatus) -> Colour {
    match service.state {
        _ if service.serving().is_fault() => Colour::Bad,
        _ if service.serving() == Serving::Yes => Colour::Good,
        ServiceState::Failed => Colour::Bad,
        ServiceState::Disabled => Colour::Plain,
        _ => Colour::Attention,
    }
}

pub(crate) fn service_notes(service: &ServiceStatus, names: &BTreeMap<NodeId, &str>) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(migration) = service.migration {
        let transfer = migration.transfer.map(|it| format!(": {it}")).unwrap_or_default();
        notes.push(format!("to {}{transfer}", names.get(&migration.to).copied().unwrap_or("an unknown member")));
    }
    if let Some(guarded) = &service.guarded {
        notes.push(format!("frozen by a guard: {guarded}"));
    } else if service.frozen {
        notes.push("frozen".to_owned());
    } else if service.state == ServiceState::Stopped && service.serving() == Serving::NotWanted {
        notes.push("until a host joins or leaves".to_owned());
    }
    if service.partial {
        notes.push("some resources are stopped".to_owned());
    }
    if service.restarts > 0 {
        notes.push(format!("restarts: {}", service.restarts));
    }
    if let (None, Some(last)) = (service.owner, service.ran_on.or(service.last_owner)) {
        // An owner without `ran_on` has only tried to start the service.
        let tried = if service.ran_on.is_none() { "tried " } else { "" };
        notes.push(format!("last {tried}on {}", names.get(&last).copied().unwrap_or("an unknown member")));
    }
    for copy in &service.copies {
        let place = names.get(&copy.node).copied().unwrap_or("an unknown member");
        notes.push(match (service.state, &*service.copies) {
            (ServiceState::Disabled, [_]) if copy.fate == CopyFate::LeftAlone => {
                format!("RUNS on {place}, unprotected")
            }
            _ => format!("A COPY on {place} {}", copy.fate.describe()),
        });
    }
    notes
}

pub(crate) fn widest<'a>(texts: impl Iterator<Item = &'a str>) -> usize {
    texts.map(|text| text.chars().count()).max().unwrap_or(0).min(COLUMN_MAX)
}

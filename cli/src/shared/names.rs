//! Finds members and services by the names that users type.

use belay_config::model::host_named;
use belay_config::nearest;
use belay_proto::control::{MemberStatus, ServiceStatus, Status};
use belay_proto::value::visible;
use belay_proto::{NodeId, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

/// The members' names by id. Reports build this map once, to avoid a linear search for each service.
pub(crate) fn members_by_id(status: &Status) -> BTreeMap<NodeId, &str> {
    status.members.iter().map(|member| (member.id, member.name.as_str())).collect()
}

/// The members' names by id, without their DNS domains unless that would make two of them equal.
pub(crate) fn short_names(status: &Status) -> BTreeMap<NodeId, &str> {
    let names = members_by_id(status);
    let short: BTreeMap<_, _> = names.iter().map(|(id, name)| (*id, name.split('.').next().unwrap_or(name))).collect();
    if BTreeSet::from_iter(short.values()).len() < names.len() { names } else { short }
}

/// The result of the longest-prefix match that `clusvcadm -m` falls back to if no member has the exact name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closest<'a> {
    /// The only member that shares the longest prefix with the name.
    One(&'a MemberStatus),
    /// No member shares a prefix with the name.
    None,
    /// Several members share the longest prefix.
    Several,
}

/// The member of exactly this name, ignoring case.
pub(crate) fn member<'a>(status: &'a Status, name: &str) -> Option<&'a MemberStatus> {
    status.members.iter().find(|member| member.name.eq_ignore_ascii_case(name))
}

/// The member that shares the longest prefix with this name.
pub(crate) fn closest<'a>(status: &'a Status, name: &str) -> Closest<'a> {
    let common = |member: &MemberStatus| {
        let same = |(a, b): &(char, char)| a.eq_ignore_ascii_case(b);
        member.name.chars().zip(name.chars()).take_while(same).count()
    };
    let best = status.members.iter().map(common).max().unwrap_or(0);
    let mut candidates = status.members.iter().filter(|member| common(member) == best);
    match (best, candidates.next(), candidates.next()) {
        (0, ..) | (_, None, _) => Closest::None,
        (_, Some(only), None) => Closest::One(only),
        (_, Some(_), Some(_)) => Closest::Several,
    }
}

/// The known name for a "did you mean" hint. Returns `None` if no name is similar, or if several are.
fn meant<'a>(written: &str, known: impl Iterator<Item = &'a str> + Clone) -> Option<&'a str> {
    let near = nearest(written, known.clone())?;
    nearest(written, known.filter(|name| *name != near)).is_none().then_some(near)
}

/// Whether a name that does not exist is closer to a host's name than to any service's.
pub(crate) fn resembles_member(status: &Status, written: &str) -> bool {
    let hosts = status.members.iter().map(|member| member.name.as_str());
    let shorts = hosts.clone().filter_map(|name| name.split('.').next());
    let services = status.services.iter().map(|service| service.name.name());
    nearest(written, services.chain(hosts).chain(shorts)).is_some_and(|near| find_member(status, near).is_ok())
}

/// Finds a member by its number, or by its name with or without a DNS domain.
///
/// # Errors
/// If there is none. The message lists the members.
pub(crate) fn find_member<'a>(status: &'a Status, name: &str) -> Result<&'a MemberStatus, String> {
    let all = || status.members.iter();
    member(status, name)
        .or_else(|| all().find(|member| name.parse() == Ok(member.id.0)))
        .or_else(|| host_named(all(), |member| &member.name, name))
        .ok_or_else(|| {
            let names: Vec<&str> = all().map(|member| member.name.as_str()).collect();
            let shorts = names.iter().filter_map(|name| name.split('.').next());
            let near = meant(name, names.iter().copied().chain(shorts));
            let name = visible(name);
            match near {
                Some(near) => format!("there is no member {name}; did you mean {near}?"),
                None => format!("there is no member {name}; the members are: {}", names.join(", ")),
            }
        })
}

/// The service with this name. This is a linear search, because a daemon of another version may not sort the list.
pub(crate) fn service<'a>(status: &'a Status, name: &ServiceName) -> Option<&'a ServiceStatus> {
    status.services.iter().find(|service| service.name == *name)
}

/// Finds a service by its bare name, whatever its kind: `web1` or `service:web1` finds `vm:web1`. Returns `None` unless
/// exactly one service matches.
pub(crate) fn same_name_of_other_kind<'a>(status: &'a Status, text: &str) -> Option<&'a ServiceName> {
    let bare = text.strip_prefix("service:").unwrap_or(text);
    let is_named = |name: &&ServiceName| name.name() == bare || is_plain_name(name, bare);
    let mut named = status.services.iter().map(|service| &service.name).filter(is_named);
    let first = named.next();
    if named.next().is_none() { first } else { None }
}

fn is_plain_name(name: &ServiceName, bare: &str) -> bool {
    name.plain().split_once(':').is_some_and(|(_, plain)| plain == bare)
}

/// Resolves a name as the Cluster Suite's commands display it, or in its plain form (see `ServiceName::plain`).
///
/// If no service matches, `text` is parsed as a name, and a bare name means `service:name`. Returns `None` if that is
/// not a valid name either.
pub(crate) fn shown_as(status: &Status, text: &str) -> Option<ServiceName> {
    let shown = |name: &&ServiceName| name.shown() == text || name.plain() == text;
    let found = status.services.iter().map(|service| &service.name).find(shown);
    found.cloned().or_else(|| text.parse().ok())
}

/// Finds a service by its full name (`vm:web1`), or by its bare name (`web1`) if that is unambiguous. Either may be in
/// the plain form (see `ServiceName::plain`).
///
/// # Errors
/// If there is no such service, or if both a VM and a resource group have this bare name. The message says what to type
/// instead.
pub(crate) fn find_service(status: &Status, text: &str) -> Result<ServiceName, String> {
    let exact = text.parse::<ServiceName>().map_err(|error| error.to_string())?;
    if service(status, &exact).is_some() {
        let vm = ServiceName::vm(text).ok().filter(|vm| !text.contains(':') && service(status, vm).is_some());
        return vm.map_or(Ok(exact.clone()), |vm| Err(format!("{text} can be {vm} or {exact}: write the whole name")));
    }
    if let Some(shown) = shown_as(status, text).filter(|shown| *shown != exact) {
        return Ok(shown);
    }
    match same_name_of_other_kind(status, text) {
        Some(name) if !text.contains(':') => Ok(name.clone()),
        Some(name) => Err(format!("service {exact} does not exist; did you mean {name}?")),
        None if status.members.iter().flat_map(|host| &host.unmanaged_vms).any(|vm| vm.name == exact.name()) => {
            let (name, add) = (visible(text), belay_proto::text::command(&["belay", "vm", "add", exact.name()]));
            Err(format!("Belay does not manage {name}; protect it with: {add}"))
        }
        None => {
            let names = status.services.iter().flat_map(|service| [service.name.as_str(), service.name.name()]);
            let (near, text) = (meant(text, names).map(visible), visible(text));
            Err(match near {
                Some(near) => format!("service {text} does not exist; did you mean {near}?"),
                None => format!("service {text} does not exist; list the services with: belay status"),
            })
        }
    }
}

/// The name of a member, or its number if the status lacks it.
pub(crate) fn member_name(status: &Status, id: NodeId) -> String {
    let found = status.members.iter().find(|member| member.id == id);
    found.map_or_else(|| format!("node {id}"), |member| member.name.clone())
}

/// The name that the kernel has for this host.
pub(crate) fn host_name() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}

/// Lists the first `shown` names, followed by "and N more" for the rest.
pub(crate) fn at_most(shown: usize, names: &[String]) -> String {
    match names.split_at_checked(shown) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

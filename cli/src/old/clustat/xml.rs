//! The XML report of `clustat -x`. Unlike the original, it escapes values.

use super::text::{flags, known_to_corosync_only, node_name, shown};
use crate::old::shared::ring::cluster_id;
use crate::shared::names::members_by_id;
use crate::shared::times::ctime;
use crate::shared::warning;
use belay_proto::NodeId;
use belay_proto::control::{MemberStatus, QuorumDevice, ServiceStatus, Status};
use jiff::tz::TimeZone;
use std::collections::BTreeMap;
use std::fmt::Write;

/// Scripts check this version of the format.
const HEAD: &str = "<?xml version=\"1.0\"?>\n<clustat version=\"4.1.1\">\n";
const TAIL: &str = "</clustat>\n";

/// The whole document.
pub(super) fn everything(status: &Status, zone: &TimeZone) -> String {
    let mut out = String::from(HEAD);
    let name = escape(&status.cluster);
    let id = cluster_id(&status.cluster);
    let _ = writeln!(out, "  <cluster name=\"{name}\" id=\"{id}\" generation=\"{}\"/>", status.term);
    let group_member = u8::from(!status.members.iter().any(known_to_corosync_only));
    out.push_str(&if status.quorate {
        format!("  <quorum quorate=\"1\" groupmember=\"{group_member}\"/>\n")
    } else {
        // The original has this line break.
        "  <quorum quorate=\"0\"\n groupmember=\"0\"/>\n".to_owned()
    });
    if status.members.is_empty() {
        out.push_str("  <nodes/>\n");
    } else {
        out += &nodes(&status.members, status.quorum_device.as_ref(), true);
    }
    if let Some(age) = warning::age(status) {
        let _ = writeln!(out, "  <stale age_ms=\"{}\"/>", age.0);
    }
    if status.locked {
        out.push_str("  <lock locked=\"1\"/>\n");
    }
    if !status.services.is_empty() {
        out += &groups(&status.services, &members_by_id(status), zone);
    }
    out + TAIL
}

/// One member. `rgmanager` is always 0.
pub(super) fn member(member: &MemberStatus) -> String {
    format!("{HEAD}{}{TAIL}", nodes(std::slice::from_ref(member), None, false))
}

/// One service.
pub(super) fn service(status: &Status, service: &ServiceStatus, zone: &TimeZone) -> String {
    format!("{HEAD}{}{TAIL}", groups(std::slice::from_ref(service), &members_by_id(status), zone))
}

/// A service that does not exist.
pub(super) fn no_service() -> String {
    format!("{HEAD}  <groups>\n  </groups>\n{TAIL}")
}

fn nodes(members: &[MemberStatus], device: Option<&QuorumDevice>, with_services: bool) -> String {
    let mut out = String::from("  <nodes>\n");
    for member in shown(members) {
        let manager = with_services && member.online && !known_to_corosync_only(member);
        let flags = [member.online, member.local, !member.configured, manager, false];
        node(&mut out, &member.name, flags, member.id);
    }
    if let Some(device) = device {
        node(&mut out, &device.host, [device.votes, false, false, false, true], NodeId(0));
    }
    out + "  </nodes>\n"
}

fn node(out: &mut String, name: &str, flags: [bool; 5], id: NodeId) {
    let [online, local, estranged, manager, disk] = flags.map(u8::from);
    let _ = writeln!(
        out,
        "    <node name=\"{}\" state=\"{online}\" local=\"{local}\" estranged=\"{estranged}\" rgmanager=\"{manager}\" \
         rgmanager_master=\"0\" qdisk=\"{disk}\" nodeid=\"{:#010x}\"/>",
        escape(name),
        id.0,
    );
}

fn groups(services: &[ServiceStatus], names: &BTreeMap<NodeId, &str>, zone: &TimeZone) -> String {
    let mut out = String::from("  <groups>\n");
    for service in services {
        let (number, words) = flags(service, " ");
        let transition = service.transition.unwrap_or_default();
        let _ = writeln!(
            out,
            "    <group name=\"{}\" state=\"{}\" state_str=\"{}\" flags=\"{number}\" flags_str=\"{words}\" \
             owner=\"{}\" last_owner=\"{}\" restarts=\"{}\" last_transition=\"{}\" last_transition_str=\"{}\"/>",
            escape(&service.name.shown()),
            service.state.number(),
            service.state.word(),
            escape(node_name(service.owner, names)),
            escape(node_name(service.last_owner, names)),
            service.restarts,
            transition.seconds(),
            ctime(transition, zone),
        );
    }
    out + "  </groups>\n"
}

fn escape(text: &str) -> String {
    // XML does not allow control characters, even escaped.
    let entities = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&apos;")];
    entities.iter().fold(text.replace(char::is_control, "?"), |text, (sign, entity)| text.replace(*sign, entity))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_has_the_number_cman_gave_it() {
        assert_eq!(cluster_id("alpha"), 3169);
    }

    #[test]
    fn values_are_escaped() {
        assert_eq!(escape("a\"b<c>&'\u{1}é"), "a&quot;b&lt;c&gt;&amp;&apos;?é");
    }
}

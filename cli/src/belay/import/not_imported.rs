//! Reports the cluster properties, node attributes and other features of Pacemaker that are not imported.

use super::cib::{Cib, Element, has_rule, id, switch};
use super::losses::Losses;

/// Properties that need no report, because they are imported, or are bookkeeping of Pacemaker and its tools.
const KNOWN: &str = "cluster-infrastructure cluster-name dc-version fencing-action have-watchdog last-lrm-refresh stonith-action \
                     symmetric-cluster stop-all-resources is-managed-default";

/// Boolean settings that need no report if they have this value, because Belay behaves the same way.
const SAME: [(&str, bool); 5] = [
    ("fencing-enabled", true),
    ("maintenance", false),
    ("maintenance-mode", false),
    ("standby", false),
    ("stonith-enabled", true),
];

pub(super) fn report<'a>(cib: Cib<'a>, losses: &mut Losses<'a>) {
    let hosts = cib
        .all("node")
        .map(|node| (node.attribute("uname").unwrap_or_default(), cib.settings(node, "instance_attributes")));
    for (owner, settings) in [("the cluster", cib.properties())].into_iter().chain(hosts) {
        let is_same = |name: &str| SAME.iter().any(|(same, on)| *same == name && switch(&settings, name) == Some(*on));
        let others = settings.keys().filter(|name| !is_same(name) && KNOWN.split(' ').all(|known| known != **name));
        losses.notes.extend(others.map(|name| format!("{owner}: {name}: {}", consequence(name))));
    }
    let mut name = |kind, counts: fn(Element<'_>) -> bool, why| {
        losses.notes.extend(cib.all(kind).filter(|it| counts(*it)).map(|it| format!("{}: {why}", id(it))));
    };
    for kind in ["instance_attributes", "meta_attributes", "cluster_property_set"] {
        name(kind, has_rule, "Belay has no settings that depend on a rule");
    }
    name(
        "utilization",
        |it| it.first_element_child().is_some(),
        "Belay counts only memory and CPUs, and finds them itself",
    );
    name("alert", |_| true, "write <notifications> instead of an alert");
    name("acl_role", |_| true, "Belay has no roles for users");
    for ticket in cib.all("rsc_ticket") {
        for (resource, _) in cib.subjects(ticket) {
            let why = format!("{}: Belay has no tickets, so {} could run at two sites", id(ticket), id(resource));
            cib.members(resource).iter().for_each(|member| losses.disable_autostart(*member, why.clone()));
        }
    }
}

fn consequence(setting: &str) -> &'static str {
    match setting {
        "fencing-enabled" | "stonith-enabled" => {
            "Belay recovers the VMs and services of a lost host only after fencing"
        }
        "maintenance" | "maintenance-mode" => "Belay starts and recovers VMs and services all the same",
        "standby" => "Belay uses this host until you run belay standby",
        "no-quorum-policy" => {
            "without quorum, Belay starts nothing and stops nothing, but a host with an armed watchdog may reset itself"
        }
        "default-resource-stickiness" => "VMs and services return to a better host, unless you write nofailback",
        _ => "Belay works without this setting",
    }
}

//! Names the settings of the whole cluster and of its hosts that the new file does not have.

use super::cib::{Cib, has_rule, id, switch};

/// The properties that are taken over, or that Pacemaker and its tools write for themselves.
const KNOWN: &str = "cluster-infrastructure cluster-name dc-version fencing-action have-watchdog last-lrm-refresh stonith-action \
                     symmetric-cluster";

/// Switches, each with the value that Belay behaves like.
const SAME: [(&str, bool); 5] = [
    ("fencing-enabled", true),
    ("maintenance", false),
    ("maintenance-mode", false),
    ("standby", false),
    ("stonith-enabled", true),
];

pub(super) fn of(cib: Cib<'_>) -> Vec<String> {
    let hosts = cib
        .all("node")
        .map(|node| (node.attribute("uname").unwrap_or_default(), cib.settings(node, "instance_attributes")));
    let defaults = cib.all("op_defaults").map(|defaults| {
        let mut settings = cib.settings(defaults, "meta_attributes");
        settings.remove("timeout");
        ("op_defaults", settings)
    });
    let mut found = Vec::new();
    for (owner, settings) in [("the cluster", cib.properties())].into_iter().chain(hosts).chain(defaults) {
        let is_same = |name: &str| SAME.iter().any(|(same, on)| *same == name && switch(&settings, name) == Some(*on));
        let others = settings.keys().filter(|name| !is_same(name) && KNOWN.split(' ').all(|known| known != **name));
        found.extend(others.map(|name| format!("{owner}: {name} has no equivalent")));
    }
    for element in cib.0.descendants() {
        let why = match element.tag_name().name() {
            "instance_attributes" | "meta_attributes" | "cluster_property_set" if has_rule(element) => {
                "Belay has no settings that depend on a rule"
            }
            "utilization" if element.first_element_child().is_some() => {
                "Belay counts only memory and CPUs, and finds them itself"
            }
            "alert" => "write <notifications> instead of an alert",
            "rsc_ticket" | "acl_role" => "Belay has no tickets, and no roles",
            _ => continue,
        };
        found.push(format!("{}: {why}", id(element)));
    }
    found
}

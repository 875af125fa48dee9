//! Checks fence devices for risky settings, and compares their attributes with the metadata of their agents.
//!
//! An agent ignores a parameter that it does not know. With a mistyped `lanplus`, the error would show only when a host
//! has to be fenced.

use super::findings::{Findings, quoted};
use super::xml::{self, Xml};
use crate::limits::parse_xml;
use crate::model::{Cluster, FenceEffect, Node, ReservationKey, UnprovenFencing};
use crate::reading::Reading;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// What a host knows of a fence agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FenceAgent {
    /// It is not installed there.
    Missing,
    /// The names of its parameters.
    Knows(BTreeSet<String>),
}

impl FenceAgent {
    /// Reads the output of an agent's action `metadata`. `None` if it names no parameters.
    #[must_use]
    pub fn of_metadata(text: &str) -> Option<Self> {
        parameters_of_metadata(text).map(Self::Knows)
    }
}

/// The names of the parameters in the metadata of a fence agent or an OCF agent. `None` if it names none.
#[must_use]
pub fn parameters_of_metadata(text: &str) -> Option<BTreeSet<String>> {
    // The metadata of OCF agents begins with a DOCTYPE, which the parser rejects, so skip it.
    let document = parse_xml(&text[text.find("<resource-agent").unwrap_or(0)..]).ok()?;
    let parameters = document.descendants().filter(|node| xml::is(*node, "parameter"));
    let names: BTreeSet<String> = parameters.filter_map(|node| node.attribute("name")).map(str::to_owned).collect();
    (!names.is_empty()).then_some(names)
}

/// The attributes of `fencedevice` and `device` that are not for the agent, or that every agent accepts.
const ALWAYS_ACCEPTED: [&str; 8] = [
    "name",
    "agent",
    "nodename",
    "option",
    "verbose",
    "verbose-level",
    "verbose_level",
    crate::fence_call::FINGERPRINT,
];

/// An existing device is left alone, because its keys are registered, and its storage may not support `aptpl`.
fn refuse_unsafe_new_devices(root: Xml<'_>, cluster: &Cluster, before: &Cluster, findings: &mut Findings<'_>) {
    for device in cluster.fence_devices.values() {
        let methods = cluster.nodes.values().flat_map(|node| &node.methods).flat_map(|method| &method.devices);
        let uses = methods.chain(cluster.nodes.values().flat_map(|node| &node.unfence));
        let missing = device.missing_safe_settings(&Vec::from_iter(uses.filter(|it| it.fence_device == device.name)));
        if missing.is_empty() || before.fence_devices.get(&device.name).is_some_and(|old| old.agent == device.agent) {
            continue;
        }
        let is_it = |it: &Xml<'_>| xml::is(*it, "fencedevice") && it.attribute("name") == Some(&device.name);
        let settings = Vec::from_iter(missing.iter().map(|(name, value)| format!("{name}=\"{value}\""))).join(" ");
        findings
            .error(
                xml::tag(root.descendants().find(is_it).unwrap_or(root)),
                format!("this new device could report \"already off\" for a host that still writes; add {settings}"),
            )
            .help("for storage that cannot keep a reservation when it restarts, write aptpl=\"\"");
    }
}

impl Reading {
    /// Adds errors for fence devices that would not prove a host down, and warnings for risky ones.
    ///
    /// `text` is the text that was read. Flaws that the previous configuration `before` already had are not errors.
    pub fn check_fencing(&mut self, text: &str, before: Option<&Cluster>) {
        let (Ok(document), Some(cluster)) = (parse_xml(text), &self.cluster) else { return };
        let mut findings = Findings::new(&self.source);
        let root = document.root_element();
        let hosts: Vec<Xml<'_>> = root.descendants().filter(|host| xml::is(*host, "clusternode")).collect();
        let place = |node: &Node, device: &str| {
            let host = hosts.iter().find(|host| host.attribute("name") == Some(&node.name)).unwrap_or(&root);
            let used =
                host.descendants().find(|used| xml::is(*used, "device") && used.attribute("name") == Some(device));
            xml::tag(used.unwrap_or(*host))
        };
        for flaw in cluster.new_fence_flaws(before) {
            findings.error(place(flaw.node, &flaw.used.fence_device), flaw.to_string());
        }
        if let Some(why) = before.and_then(|before| cluster.shifts_keys(before)) {
            findings.error(xml::tag(root), why);
        }
        if let Some(before) = before {
            refuse_unsafe_new_devices(root, cluster, before, &mut findings);
        }
        for node in cluster.nodes.values() {
            let mut power_first = false;
            for used in node.methods.iter().flat_map(|method| &method.devices) {
                let Some(device) = cluster.fence_devices.get(&used.fence_device) else { continue };
                power_first |=
                    device.effect() == FenceEffect::Power && device.parameter(used, "action") != Some("diag");
                let (risk, help) = match device.effect() {
                    FenceEffect::Dumps if power_first => (
                        "the power is cut before fence_kdump waits for a crash dump",
                        "make fence_kdump the first method",
                    ),
                    FenceEffect::Dumps if cluster.uses_watchdog(node.id) => {
                        ("the watchdog resets a host while it writes its crash dump", "write watchdog=\"auto\"")
                    }
                    _ if cluster.reservation_key(node, used) == Some(ReservationKey::OfPosition) => (
                        "fence_scsi takes the keys from the order of the hosts, so only the last host can be removed",
                        "write key_value=\"hash\" aptpl=\"1\" in the <fencedevice>",
                    ),
                    _ if device.parameter(used, "missing_as_off").is_some() => (
                        "with missing_as_off, a host is treated as off if its port is mistyped or it has moved",
                        "remove it, unless the port is the bay of a blade",
                    ),
                    _ => continue,
                };
                findings.once(place(node, &device.name), risk.to_owned()).help(help);
            }
            for method in &node.methods {
                if let Some(device) = cluster.unproven_device(method) {
                    let effect = match cluster.fence_daemon.unproven_fencing {
                        None | Some(UnprovenFencing::Refuse) => "so Belay does not accept that as proof",
                        Some(_) => "and its VMs may then run twice (split brain)",
                    };
                    findings
                        .once(
                            place(node, &device.name),
                            format!("this agent reports success even if the host keeps running, {effect}"),
                        )
                        .help("use a device that cuts the power, or the host's watchdog");
                }
            }
        }
        if findings.any_error() {
            self.cluster = None;
        }
        self.diagnostics.extend(findings.finish(text));
        self.diagnostics.sort_by_key(|finding| finding.span.start);
    }

    /// Adds a warning for each agent that is not installed, and for each parameter that its agent does not know. `text`
    /// is the text that was read. Agents that are not in `agents` are not checked.
    pub fn compare_with_agents(&mut self, text: &str, agents: &BTreeMap<String, FenceAgent>) {
        let Ok(document) = parse_xml(text) else { return };
        let mut findings = Findings::new(&self.source);
        let elements = |name: &'static str| document.descendants().filter(move |node| xml::is(*node, name));
        let mut unknown = Vec::new();
        let mut of_device: BTreeMap<&str, &str> = BTreeMap::new();
        for device in elements("fencedevice") {
            let Some(name) = device.attribute("agent") else { continue };
            of_device.extend(device.attribute("name").map(|device| (device, name)));
            if agents.get(name) == Some(&FenceAgent::Missing) {
                let at = device.attributes().find(|attribute| attribute.name() == "agent");
                let at = at.map_or_else(|| xml::tag(device), |attribute| attribute.range());
                findings
                    .once(at, format!("fence agent {name} is not installed on this host"))
                    .help("install it on all hosts (package fence-agents), or correct its name");
            }
            unknown.extend(warn_of_unknown_parameters(device, name, agents, &mut findings));
        }
        for device in elements("device") {
            if let Some(name) = device.attribute("name").and_then(|device| of_device.get(device)) {
                unknown.extend(warn_of_unknown_parameters(device, name, agents, &mut findings));
            }
        }
        self.diagnostics.extend(findings.finish(text));
        self.source.hide(unknown);
        self.diagnostics.sort_by_key(|finding| finding.span.start);
    }
}

/// Warns of each parameter that the agent does not know. Returns the positions of their values, which must be masked,
/// because each may be a password under a mistyped name.
fn warn_of_unknown_parameters(
    device: Xml<'_>,
    name: &str,
    agents: &BTreeMap<String, FenceAgent>,
    findings: &mut Findings<'_>,
) -> Vec<Range<usize>> {
    let mut unknown = Vec::new();
    let Some(FenceAgent::Knows(known)) = agents.get(name) else { return unknown };
    for attribute in device.attributes().filter(|attribute| attribute.namespace().is_none()) {
        let parameter = attribute.name();
        // Agents accept a dash for an underscore.
        if ALWAYS_ACCEPTED.contains(&parameter)
            || known.contains(parameter)
            || known.contains(&parameter.replace('-', "_"))
        {
            continue;
        }
        unknown.push(attribute.range_value());
        let near = findings.near(parameter, known.iter().map(String::as_str)).map(str::to_owned);
        let message = format!("{name} ignores {}, which it does not know", quoted(parameter));
        let mut finding = findings.once(attribute.range(), message);
        // Only a near miss is treated as a typo. Any other name may be meant for a newer agent on the other hosts.
        if near.is_some() {
            finding.mark_unknown(name, parameter);
        }
        finding.help(near.map_or_else(
            || format!("see its parameters with: man {name}"),
            |near| format!("did you mean {}?", quoted(&near)),
        ));
    }
    unknown
}

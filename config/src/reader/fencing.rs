//! Reads fence devices and the fence methods of hosts.
//!
//! If a method succeeded without stopping the host, its VMs would run twice. So a method with only harmless actions,
//! such as an `action="status"` left over from a test, is an error. A method with an unusable device is dropped as a
//! whole: if only one of two power supplies were switched off, the host would stay on.

use super::findings::{Findings, quoted};
use super::schema;
use super::setting::Value;
use super::values::Values;
use super::xml::{self, Xml};
use crate::model::{Device, FenceDevice, KnownAgent, Method};
use belay_proto::value;
use std::collections::{BTreeMap, BTreeSet};

/// Actions that do not stop a node.
const HARMLESS: [&str; 9] =
    ["on", "enable", "status", "monitor", "list", "list-status", "metadata", "validate-all", "manpage"];

/// The parameters for which the agents of the package fence-agents accept only a whole number of seconds.
const SECONDS: [&str; 5] = ["delay", "login_timeout", "power_timeout", "power_wait", "shell_timeout"];

/// `fencedevices/fencedevice` by name.
pub(super) fn devices(lists: &[Xml<'_>], findings: &mut Findings<'_>) -> BTreeMap<String, FenceDevice> {
    let mut devices: BTreeMap<String, FenceDevice> = BTreeMap::new();
    let mut lines: BTreeMap<String, usize> = BTreeMap::new();
    for element in schema::listed(lists, "fencedevice", findings) {
        let mut values = Values::of(element, findings);
        let Some(name) = values.required_name("name") else {
            continue;
        };
        let agent = agent(&mut values, element, name.value);
        let arguments = arguments(element, &["name", "agent"], findings);
        if let Some(line) = lines.get(name.value) {
            findings
                .error(name.at, format!("fence device {} exists already", quoted(name.value)))
                .help(format!("the other one is in line {line}; a device's name says which one a method uses"));
            continue;
        }
        lines.insert(name.value.to_owned(), findings.line(element.range().start));
        let device = FenceDevice { name: name.value.to_owned(), agent, arguments };
        devices.insert(device.name.clone(), device);
    }
    devices
}

/// `fencedevice/@agent`; empty if the device cannot fence.
fn agent(values: &mut Values<'_, '_, '_>, element: Xml<'_>, device: &str) -> String {
    let Some(agent) = values.text("agent") else {
        values
            .warning(xml::tag(element), format!("fence device {} has no agent and cannot fence", quoted(device)))
            .help("write agent=\"fence_ipmilan\", or whichever program talks to this device");
        return String::new();
    };
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.' | '+');
    let starts_well = agent.value.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_');
    if !starts_well || !agent.value.chars().all(plain) {
        values
            .error(agent.at, format!("{} is not a fence agent's name", quoted(agent.value)))
            .help("write the program's name alone, without a directory or options; it is found through PATH");
    } else if let Some(instead) = KnownAgent::named(agent.value).gone {
        values
            .warning(agent.at, format!("{} does not exist any more, so {} cannot fence", agent.value, quoted(device)))
            .help(instead);
        return String::new();
    }
    agent.value.to_owned()
}

/// The attributes for the agent, in document order, without those in `without`.
pub(super) fn arguments(element: Xml<'_>, without: &[&str], findings: &mut Findings<'_>) -> Vec<(String, String)> {
    let mut arguments = Vec::new();
    for attribute in element.attributes() {
        let (name, value) = (attribute.name(), attribute.value());
        if attribute.namespace().is_some() {
            findings.warning(attribute.range(), "an attribute with a prefix is not passed to the fence agent");
        } else if value.contains(['\n', '\r']) {
            findings
                .error(attribute.range(), format!("the value of {} contains a line break", quoted(name)))
                .help("fence agents read one key=value per line, so the rest would be read as another key");
        } else if matches!(name.replace('-', "_").as_str(), "verbose" | "verbose_level") {
            // These are dropped, because an agent's debug output contains passwords, keys and password hashes in forms
            // that Belay cannot recognise and mask.
            if !matches!(value.trim(), "" | "0") {
                findings
                    .warning(attribute.range(), format!("{name} is not passed to the fence agent"))
                    .help("debug output holds passwords; to see it, run the agent by hand with --verbose");
            }
        } else if !without.contains(&name) {
            if let Some(advice) = advice_if_unparsable(name, value) {
                findings
                    .warning(attribute.range(), format!("the fence agent may not read {name}={}", quoted(value)))
                    .help(advice);
            }
            arguments.push((name.to_owned(), value.to_owned()));
        }
    }
    arguments
}

/// Advice for a value that the agent probably cannot parse, which would otherwise show only when a host must be fenced.
/// It is only a warning, because agents differ.
fn advice_if_unparsable(name: &str, written: &str) -> Option<String> {
    let text = written.trim().trim_matches('"');
    match name.replace('-', "_").as_str() {
        _ if text.is_empty() => None,
        "ip" | "ipaddr" => value::host(text.trim_matches(['[', ']'])).err().map(|cause| cause.to_string()),
        name if SECONDS.contains(&name) && text.parse::<u64>().is_err() => {
            Some("write whole seconds, without a unit".to_owned())
        }
        // Belay accepts `y` and `n` for its own booleans, but fence agents ignore them.
        "lanplus" | "ssl" | "ssl_insecure" | "ssl_secure" | "secure" | "ssh"
            if matches!(text, "y" | "n" | "Y" | "N") =>
        {
            Some("write 1 or 0".to_owned())
        }
        _ => None,
    }
}

/// `clusternode/fence/method` in document order, without those that cannot fence.
pub(super) fn methods(
    node: Xml<'_>,
    name: &str,
    devices: &BTreeMap<String, FenceDevice>,
    findings: &mut Findings<'_>,
) -> Vec<Method> {
    let fences = schema::joined(node, "fence", findings);
    let mut names = BTreeSet::new();
    let mut methods = Vec::new();
    let elements = schema::listed(&fences, "method", findings);
    for (index, element) in elements.iter().enumerate() {
        let values = Values::of(*element, findings);
        let given: Option<Value<'_>> = values.find("name");
        let method_name = given.as_ref().map_or_else(|| (index + 1).to_string(), |name| name.value.to_owned());
        if given.is_none() {
            findings
                .warning(xml::tag(*element), format!("a fence method of {} has no name", quoted(name)))
                .help(format!("it is called '{method_name}' in messages"));
        } else if !names.insert(method_name.clone()) {
            let at = given.map_or_else(|| xml::tag(*element), |name| name.at);
            findings.warning(at, format!("{} has two fence methods named {}", quoted(name), quoted(&method_name)));
        }
        let used = method_devices(*element, devices, findings);
        methods.extend(used.map(|devices| Method { name: method_name, devices }));
    }
    if methods.is_empty() {
        let what = if elements.is_empty() { "fence method" } else { "fence method that can be used" };
        findings.warning(xml::tag(node), format!("{} has no {what}", quoted(name))).help(
            "if this host is lost, its VMs fail over only after its watchdog has reset it. Without an armed watchdog, \
             as with watchdog=\"never\" or two_node, they wait until the host is back or you run belay ack-fence",
        );
    }
    methods
}

/// `method/device` in document order; none if the method cannot fence.
fn method_devices(
    method: Xml<'_>,
    known: &BTreeMap<String, FenceDevice>,
    findings: &mut Findings<'_>,
) -> Option<Vec<Device>> {
    let mut devices = Vec::new();
    let mut switches_off = false;
    let elements = schema::listed(&[method], "device", findings);
    for element in &elements {
        let element = *element;
        let arguments = arguments(element, &["name"], findings);
        let Some(name) = Values::of(element, findings).required_name("name") else {
            return Some(devices);
        };
        let device = named(&name, known, "this method is left out", findings)?;
        if device.agent.is_empty() {
            findings
                .once(name.at, format!("{} cannot fence: this method is left out", quoted(name.value)))
                .help("see the warning about its <fencedevice>");
            return None;
        }
        switches_off |=
            !action(&arguments, &device.arguments).is_some_and(|action| HARMLESS.contains(&action.as_str()));
        devices.push(Device { fence_device: name.value.to_owned(), arguments });
    }
    if elements.is_empty() {
        findings
            .warning(xml::tag(method), "this fence method has no device: it is left out")
            .help("write <device name=\"…\"/> with the name of a <fencedevice>");
        return None;
    }
    if !switches_off {
        findings.error(xml::tag(method), "this fence method never switches the node off").help(
            "none of its devices has an action such as off or reboot, so the host's VMs would start elsewhere while \
             they are still running",
        );
    }
    Some(devices)
}

/// Looks up the fence device that a `device` refers to. If it does not exist, adds a warning that ends with
/// `consequence`.
pub(super) fn named<'k>(
    name: &Value<'_>,
    known: &'k BTreeMap<String, FenceDevice>,
    consequence: &str,
    findings: &mut Findings<'_>,
) -> Option<&'k FenceDevice> {
    known.get(name.value).or_else(|| {
        let names = known.keys().map(String::as_str);
        let help = findings.meant(name.value, names, "describe it with a <fencedevice> in <fencedevices>");
        let message = format!("there is no fence device {}: {consequence}", quoted(name.value));
        findings.mistake(name.at.clone(), message).help(help);
        None
    })
}

/// The action that the agent will carry out. It uses the last value that it is given, and the arguments of the
/// `fencedevice` come after those of the `device`.
pub(super) fn action(here: &[(String, String)], device: &[(String, String)]) -> Option<String> {
    let all = here.iter().chain(device);
    all.filter(|(key, _)| key == "action" || key == "option")
        .map(|(_, value)| value.trim().to_ascii_lowercase())
        .next_back()
}

/// Reports devices that no method uses: the author may have forgotten a method.
pub(super) fn report_unused_devices(lists: &[Xml<'_>], nodes: &[Xml<'_>], findings: &mut Findings<'_>) {
    let devices = nodes.iter().flat_map(Xml::descendants).filter(|element| xml::is(*element, "device"));
    let used: BTreeSet<&str> = devices.filter_map(|device| device.attribute("name")).collect();
    for element in lists.iter().flat_map(|list| xml::children(*list, "fencedevice")) {
        if let Some(name) = Values::of(element, findings).find("name").filter(|name| !used.contains(name.value)) {
            findings.info(xml::tag(element), format!("no fence method uses fence device {}", quoted(name.value)));
        }
    }
}

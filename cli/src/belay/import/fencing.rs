//! Converts Pacemaker's STONITH resources and fencing levels into fence devices and methods.

use super::cib::{Cib, Element, Settings, id};
use super::element::element;
use super::losses::Losses;
use belay_config::model::KnownAgent;
use belay_proto::value::visible;
use std::collections::BTreeMap;

/// The hosts that a device can fence, in lower case, with their ports.
type Hosts = BTreeMap<String, Option<String>>;

/// The `fencedevice` elements, and for each device its hosts.
pub(super) fn devices<'a>(
    cib: Cib<'a>,
    nodes: &[&str],
    losses: &mut Losses<'a>,
) -> (Vec<String>, BTreeMap<&'a str, Hosts>) {
    let (mut elements, mut devices) = (Vec::new(), BTreeMap::new());
    for resource in cib.all("primitive").filter(|resource| cib.is_stonith(*resource)) {
        let (name, agent) = (id(resource), cib.agent(resource));
        if !agent.starts_with("fence_") || KnownAgent::named(agent).replaced_by_watchdog {
            let instead = if agent.ends_with("sbd") {
                ". A watchdog and a witness replace sbd; see: belay witness init --help"
            } else {
                ""
            };
            losses
                .resources
                .push(format!("{name}: Belay needs a fence agent or the host's watchdog, and not {agent}{instead}"));
            continue;
        }
        if cib.meta_attributes(resource).get("provides") == Some(&"unfencing") {
            losses
                .steps
                .push(format!("{name}: write <unfence> for its hosts, or a fenced host stays without its storage"));
        }
        if cib.is_stopped(resource) {
            losses.note(format!("{name}: target-role: it is disabled in Pacemaker, and Belay would use it"));
        }
        let mut parameters = cib.parameters(resource);
        // `dynamic` tells Pacemaker to pass each host's port, so it is not a real value.
        parameters.retain(|key, value| !(matches!(*key, "port" | "plug") && *value == "dynamic"));
        let hosts =
            hosts(&mut parameters, |entry| losses.note(format!("{name}: '{entry}' in pcmk_host_map is not host:port")));
        let unknown = hosts.keys().filter(|host| !nodes.iter().any(|node| node.eq_ignore_ascii_case(host)));
        losses.notes.extend(unknown.map(|host| format!("{name}: '{}' is not a host of the cluster", visible(host))));
        let hidden = parameters.iter().filter(|(_, value)| **value == "lrm://");
        losses.steps.extend(
            hidden.map(|(key, _)| {
                format!("{name}: {key}: replace lrm:// with the output of: cibsecret get {name} {key}")
            }),
        );
        if hosts.is_empty() {
            losses.steps.push(format!("{name} does not say which hosts it can fence: write it into their <fence>"));
        }
        devices.insert(name, hosts);
        let properties = cib.properties();
        let usual = properties.get("fencing-action").or(properties.get("stonith-action")).copied();
        if [parameters.remove("pcmk_reboot_action"), usual]
            .iter()
            .any(|action| matches!(action, Some("off" | "poweroff")))
        {
            parameters.insert("action", "off");
        }
        let (own, passed): (Vec<_>, Vec<_>) = parameters.into_iter().partition(|(key, _)| key.starts_with("pcmk_"));
        losses.notes.extend(own.iter().map(|(key, _)| {
            if key.contains("delay") || key.ends_with("timeout") {
                format!("{name}: {key}: Belay has delays and timeouts of its own")
            } else {
                format!("{name}: {key}: Belay calls the agent without it")
            }
        }));
        elements.push(element("fencedevice", &[vec![("name", name), ("agent", agent)], passed].concat(), &[]));
    }
    let unclear = cib.all("fencing-level").filter(|level| level.attribute("target").is_none());
    losses.steps.extend(unclear.map(|level| format!("{}: write the fence methods of its hosts by hand", id(level))));
    (elements, devices)
}

/// Removes `pcmk_host_list` and `pcmk_host_map` from the parameters, and returns the hosts that they name. `malformed`
/// is called for each invalid entry, which Pacemaker ignores too.
fn hosts(parameters: &mut Settings<'_>, mut malformed: impl FnMut(&str)) -> Hosts {
    let blank = |c: char| c == ';' || c.is_whitespace();
    let list = parameters.remove("pcmk_host_list").unwrap_or_default();
    let list: Vec<&str> = list.split(|c| c == ',' || blank(c)).filter(|host| !host.is_empty()).collect();
    // Without a host map, Pacemaker passes the host's name as the port. Only a shared device needs that, and not one
    // that belongs to a single host, such as a BMC.
    let shared = list.len() > 1 && !parameters.contains_key("port") && !parameters.contains_key("plug");
    let mut hosts: Hosts =
        list.iter().map(|host| (host.to_ascii_lowercase(), shared.then(|| (*host).to_owned()))).collect();
    // A space that is escaped with a backslash belongs to the port, and does not end the entry.
    let mut before = ' ';
    let ends_entry = |c: char| std::mem::replace(&mut before, c) != '\\' && blank(c);
    for entry in
        parameters.remove("pcmk_host_map").unwrap_or_default().split(ends_entry).filter(|entry| !entry.is_empty())
    {
        match entry.split_once([':', '=']).filter(|(host, port)| !host.is_empty() && !port.is_empty()) {
            Some((host, port)) => drop(hosts.insert(host.to_ascii_lowercase(), Some(port.replace('\\', "")))),
            None => malformed(entry),
        }
    }
    hosts
}

/// The `method` elements of a host: one for each of its fencing levels. Without levels, each device that can fence the
/// host becomes a method of its own.
pub(super) fn methods(cib: Cib<'_>, devices: &BTreeMap<&str, Hosts>, host: &str) -> Vec<String> {
    let host = host.to_ascii_lowercase();
    let is_for_host = |level: &Element<'_>| level.attribute("target").map(|target| target.eq_ignore_ascii_case(&host));
    let method = |name: &str, uses: &[&str]| {
        let uses = uses.iter().map(|device| {
            let port = devices.get(device).and_then(|hosts| hosts.get(&host)?.as_deref()).map(|port| ("port", port));
            element("device", &[("name", *device)].into_iter().chain(port).collect::<Vec<_>>(), &[])
        });
        element("method", &[("name", name)], &uses.collect::<Vec<_>>())
    };
    let mut levels: Vec<Element<'_>> = cib.all("fencing-level").collect();
    if levels.iter().all(|level| is_for_host(level) == Some(false)) {
        let able = devices.iter().filter(|(_, hosts)| hosts.contains_key(&host));
        return able.map(|(device, _)| method(device, &[device])).collect();
    }
    levels.retain(|level| is_for_host(level) == Some(true));
    levels.sort_by_key(|level| level.attribute("index").and_then(|index| index.parse::<u32>().ok()));
    let level = |level: &Element<'_>| {
        let uses = level.attribute("devices").unwrap_or_default().split(',').map(str::trim);
        method(level.attribute("index").unwrap_or_default(), &uses.collect::<Vec<_>>())
    };
    levels.iter().map(level).collect()
}

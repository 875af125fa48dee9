//! Pacemaker's operations become `<action>` elements.

use super::cib::{Cib, Element, id, span};
use super::element::element;
use belay_proto::Span;

/// The time limits of a VM.
pub(super) fn of_vm<'a>(cib: Cib<'a>, vm: Element<'a>, left_out: &mut Vec<String>) -> Vec<String> {
    let operations = Operations::of(cib, vm, left_out);
    let limits = [("start", "start"), ("stop", "stop"), ("migrate_to", "migrate")];
    limits.into_iter().filter_map(|names| operations.limit(names, left_out)).collect()
}

/// The time limits and checks of a resource in a service.
pub(super) fn of_resource<'a>(cib: Cib<'a>, resource: Element<'a>, left_out: &mut Vec<String>) -> Vec<String> {
    let operations = Operations::of(cib, resource, left_out);
    let limits = match cib.agent(resource) {
        "drbd" => [("promote", "start"), ("demote", "stop")],
        _ => [("start", "start"), ("stop", "stop")],
    };
    let mut actions: Vec<String> = limits.into_iter().filter_map(|names| operations.limit(names, left_out)).collect();
    let mut depths = Vec::new();
    for monitor in operations.all.iter().rev().filter(|operation| operation.attribute("name") == Some("monitor")) {
        if matches!(monitor.attribute("role"), Some("Unpromoted" | "Slave" | "Stopped")) {
            continue;
        }
        let interval = monitor.attribute("interval").and_then(|text| time(resource, "an interval", text, left_out));
        // Without an interval it is the probe before the start.
        let Some(interval) = interval.filter(|interval| interval.0 > 0).map(|it| it.to_string()) else { continue };
        let depth = cib.settings(*monitor, "instance_attributes").remove("OCF_CHECK_LEVEL").unwrap_or("0");
        if depths.contains(&depth) {
            left_out.push(format!("{}: {}: Belay has one check of each depth", id(resource), id(*monitor)));
            continue;
        }
        depths.push(depth);
        let timeout = operations.timeout("monitor", Some(*monitor), left_out);
        let attributes = [("name", "status"), ("depth", depth), ("interval", &interval)].into_iter();
        let attributes: Vec<_> = attributes.chain(timeout.as_deref().map(|timeout| ("timeout", timeout))).collect();
        actions.push(element("action", &attributes, &[]));
    }
    actions
}

struct Operations<'a> {
    cib: Cib<'a>,
    resource: Element<'a>,
    /// The resource's own operations follow those of its template.
    all: Vec<Element<'a>>,
}

impl<'a> Operations<'a> {
    fn of(cib: Cib<'a>, resource: Element<'a>, left_out: &mut Vec<String>) -> Self {
        let lists = cib.with_template(resource).flat_map(|element| element.children());
        let lists = lists.filter(|list| list.has_tag_name("operations")).map(|list| cib.resolved(list));
        let all: Vec<_> = lists.flat_map(|list| list.children()).filter(|op| op.has_tag_name("op")).collect();
        for operation in &all {
            for name in ["on-fail", "enabled"].into_iter().filter(|name| operation.has_attribute(*name)) {
                left_out.push(format!("{}: {name} of {} has no equivalent", id(resource), id(*operation)));
            }
        }
        Self { cib, resource, all }
    }

    /// The action with the time limit of an operation.
    fn limit(&self, (name, action): (&str, &str), left_out: &mut Vec<String>) -> Option<String> {
        let own = self.all.iter().rfind(|operation| operation.attribute("name") == Some(name));
        let timeout = self.timeout(name, own.copied(), left_out)?;
        Some(element("action", &[("name", action), ("timeout", &timeout)], &[]))
    }

    fn timeout(&self, name: &str, own: Option<Element<'a>>, left_out: &mut Vec<String>) -> Option<String> {
        let set_in = |element| self.cib.settings(element, "meta_attributes").remove("timeout");
        let default = || self.cib.0.children().filter(|child| child.has_tag_name("op_defaults")).find_map(set_in);
        let text = own.and_then(|own| own.attribute("timeout").or(set_in(own))).or_else(default)?;
        time(self.resource, &format!("the timeout of {name}"), text, left_out).map(|span| span.to_string())
    }
}

/// Reads a time, and names one that is invalid.
pub(super) fn time(resource: Element<'_>, what: &str, text: &str, left_out: &mut Vec<String>) -> Option<Span> {
    let time = span(text);
    if time.is_none() {
        left_out.push(format!("{}: {what}: '{text}' is not a length of time", id(resource)));
    }
    time
}

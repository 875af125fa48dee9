//! Reads `depend` and `depend_mode`, and finds VMs that wait for each other.
//!
//! This runs after all VMs are known. As in RHCS, a service that the file does not have counts as running. A circle is
//! an error, because none of its VMs could ever start.

use super::attribute::Model;
use super::findings::{Findings, quoted};
use super::names::Names;
use super::values::Values;
use super::vms::Elements;
use super::xml::{self, Xml};
use crate::model::Service;
use belay_proto::ServiceName;
use std::collections::{BTreeMap, BTreeSet};

/// The most VMs that a message names.
const MOST_NAMED: usize = 40;

/// `vm/@depend` and `vm/@depend_mode`.
pub(super) fn read(vms: &mut BTreeMap<ServiceName, Service>, elements: &Elements<'_>, findings: &mut Findings<'_>) {
    let names = Names::of(elements);
    for (name, element) in elements {
        let mut values = Values::of(*element, findings);
        let depend = depend(name, &mut values, &names);
        if let (Some(mode), None) = (values.text("depend_mode"), values.text("depend")) {
            values.info(mode.at, "depend_mode has no effect without depend");
        }
        if let Some(vm) = vms.get_mut(name) {
            vm.policy.depend = depend;
            vm.policy.read("depend_mode", &mut values);
        }
    }
    circles(vms, elements, findings);
}

/// The VM that `@depend` names, if it exists.
fn depend(name: &ServiceName, values: &mut Values<'_, '_, '_>, names: &Names<'_, Xml<'_>>) -> Option<ServiceName> {
    let value = values.text("depend")?;
    let wanted = value.value.trim();
    let known = names.find(wanted, values.findings);
    if known.as_ref() == Some(name) {
        values
            .error(value.at, format!("{name} depends on itself: it could never start"))
            .help("name the VM that has to run first, or leave depend out");
        return None;
    }
    if known.is_none() {
        let bare = ServiceName::vm(wanted).ok().filter(|vm| names.known.contains_key(vm));
        let near = values.findings.near(wanted, names.known.keys().map(ServiceName::as_str)).map(str::to_owned);
        let help = match bare.map(String::from).or(near) {
            Some(meant) => format!("did you mean '{meant}'?"),
            None if wanted.split_whitespace().nth(1).is_some() || wanted.contains(',') => {
                "a VM can depend on one other; let that one depend on the next".to_owned()
            }
            None => "write vm: and the name of a VM of this file".to_owned(),
        };
        values
            .warning(value.at, format!("there is no {} here: {name} does not wait for it", quoted(wanted)))
            .help(help);
    }
    known
}

/// Reports each circle once, at its first VM in the file.
fn circles(vms: &BTreeMap<ServiceName, Service>, elements: &Elements<'_>, findings: &mut Findings<'_>) {
    let next = |name: &ServiceName| vms.get(name).and_then(|vm| vm.policy.depend.as_ref());
    let mut seen: BTreeSet<&ServiceName> = BTreeSet::new();
    for start in vms.keys() {
        // Each VM waits for at most one other. So a walk ends, or reaches an earlier walk or itself.
        let mut walk: Vec<&ServiceName> = Vec::new();
        let mut at = Some(start);
        while let Some(name) = at.filter(|name| seen.insert(name)) {
            walk.push(name);
            at = next(name);
        }
        let Some(entered) = at.and_then(|name| walk.iter().position(|walked| *walked == name)) else {
            continue;
        };
        report(&walk[entered..], elements, findings);
    }
}

fn report(circle: &[&ServiceName], elements: &Elements<'_>, findings: &mut Findings<'_>) {
    let place = |name: &ServiceName| elements.get(name).map_or(0, |element| element.range().start);
    let first = (0..circle.len()).min_by_key(|index| place(circle[*index])).unwrap_or(0);
    let around = circle.iter().cycle().skip(first).take(circle.len());
    let mut names: Vec<&str> = around.take(MOST_NAMED).map(|name| name.as_str()).collect();
    if circle.len() > MOST_NAMED {
        names.push("…");
    }
    names.push(circle[first].as_str());
    let Some(element) = elements.get(circle[first]) else { return };
    let at = xml::place(*element, "depend");
    findings
        .error(at, format!("these VMs wait for each other and could never start: {}", names.join(" -> ")))
        .help("take depend out of one of them");
}

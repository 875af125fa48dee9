//! Reads `rm/placement`: limits, and rules for VMs on the same or on different hosts.
//!
//! [`super::contradictions`] compares the rules with each other.

use super::fields::Model;
use super::findings::{Findings, quoted};
use super::names::Names;
use super::setting::Value;
use super::values::Values;
use super::vms::Elements;
use super::xml::{self, Xml};
use super::{health, schema};
use crate::model::{Affinity, Placement};
use belay_proto::ServiceName;
use std::collections::{BTreeMap, BTreeSet};

/// Limits the time to compare all rules, here and in each decision of the engine.
const MOST_RULES: usize = 1000;

/// `rm/placement`, and the position of each rule.
pub(super) fn read<'a>(rm: &[Xml<'a>], vms: &Elements<'_>, findings: &mut Findings<'_>) -> (Placement, Vec<Xml<'a>>) {
    let mut placement = Placement::default();
    let mut places = Vec::new();
    let Some(element) = schema::single(rm, "placement", findings) else {
        return (placement, places);
    };
    let mut values = Values::of(element, findings);
    placement.read_all(&mut values);
    placement.shutdown_timeout_is_fixed = values.text("shutdown_timeout").is_some();
    placement.gateways = health::gateways(&mut values);
    let mut lines: BTreeMap<String, usize> = BTreeMap::new();
    let names = Names::of(vms);
    for element in rules(element) {
        schema::check(element, findings);
        let Some(rule) = rule(element, &names, findings) else {
            continue;
        };
        let line = findings.line(element.range().start);
        if let Some(other) = lines.insert(rule.name.clone(), line) {
            let at = xml::place(element, "name");
            findings
                .error(at, format!("rule {} exists already", quoted(&rule.name)))
                .help(format!("the other one is in line {other}; messages tell rules apart by their names"));
        } else if placement.affinities.len() >= MOST_RULES {
            findings
                .error(xml::tag(element), format!("there are more than {MOST_RULES} rules"))
                .help("one rule can name many VMs: merge rules that have the same effect");
            break;
        } else if rule.vms.len() >= 2 {
            placement.affinities.push(rule);
            places.push(element);
        }
    }
    (placement, places)
}

/// `affinity` and `anti-affinity` in document order.
fn rules<'a>(placement: Xml<'a>) -> impl Iterator<Item = Xml<'a>> {
    placement.children().filter(|child| xml::is(*child, "affinity") || xml::is(*child, "anti-affinity"))
}

/// A rule; none without a name or a list. Warns of a rule with fewer than two VMs.
fn rule(element: Xml<'_>, names: &Names<'_, Xml<'_>>, findings: &mut Findings<'_>) -> Option<Affinity> {
    let mut values = Values::of(element, findings);
    let name = values.required_name("name").map(|name| name.value.to_owned());
    let mut rule = Affinity::default();
    rule.read_all(&mut values);
    let kind = element.tag_name().name();
    let Some(list) = values.text("vms") else {
        let at = xml::place(element, "vms");
        values
            .error(at, format!("<{kind}> names no VMs"))
            .help("write vms=\"web1 web2\" with the names of two or more VMs");
        return None;
    };
    let vms = listed(&list, &name, names, findings);
    if vms.len() < 2 {
        let named = name.as_deref().map_or_else(|| "this rule".to_owned(), |name| format!("rule {}", quoted(name)));
        let left = if vms.is_empty() { "no VM" } else { "one VM only" };
        findings
            .warning(list.at, format!("{named} applies to {left}: it has no effect"))
            .help("a rule needs the names of two or more VMs, with spaces or commas between them");
    }
    Some(Affinity { name: name?, together: kind == "affinity", vms, ..rule })
}

/// The VMs in a list with spaces or commas between them, with or without `vm:`.
fn listed(
    Value { value: list, at, .. }: &Value<'_>,
    rule: &Option<String>,
    names: &Names<'_, Xml<'_>>,
    findings: &mut Findings<'_>,
) -> BTreeSet<ServiceName> {
    let rule = quoted(rule.as_deref().unwrap_or("?"));
    let mut vms = BTreeSet::new();
    for word in list.split(|c: char| c == ',' || c.is_whitespace()).filter(|word| !word.is_empty()) {
        let bare = word.strip_prefix("vm:").unwrap_or(word);
        match names.find(&format!("{}:{bare}", ServiceName::VM), findings) {
            Some(vm) => {
                if !vms.insert(vm) {
                    findings.info(at.clone(), format!("rule {rule} names {} twice", quoted(word)));
                }
            }
            None => {
                let near = findings.near(bare, names.known.keys().map(ServiceName::name));
                let near =
                    near.and_then(|near| Some(ServiceName::vm(near).ok()?.plain().split_once(':')?.1.to_owned()));
                findings
                    .warning(
                        at.clone(),
                        format!("rule {rule} names {}, which is not a VM; it is left out", quoted(word)),
                    )
                    .help(near.map_or_else(
                        || "write the names of VMs of this file, with spaces or commas between them".to_owned(),
                        |near| format!("did you mean '{near}'?"),
                    ));
            }
        }
    }
    vms
}

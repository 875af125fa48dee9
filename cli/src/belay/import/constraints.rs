//! Pacemaker's constraints: locations become failover domains, colocations affinity rules, and orders `depend`.

use super::cib::{Cib, INFINITY, Vm, id, score, switch};
use super::element::element;
use belay_config::edit::listed;
use belay_proto::value;

/// A failover domain without its name: its settings and hosts. None if all hosts are equal.
pub(super) fn domain(cib: Cib<'_>, vm: &Vm<'_>, hosts: &[&str]) -> Option<(Vec<&'static str>, Vec<String>)> {
    let opt_in = switch(&cib.properties(), "symmetric-cluster") == Some(false);
    let score_on = |host: &str| {
        let locations =
            cib.all("rsc_location").filter(|l| l.attribute("node") == Some(host) && vm.has(l.attribute("rsc")));
        let scores: Vec<i64> = locations.filter_map(|location| location.attribute("score")).map(score).collect();
        let never = scores.contains(&-INFINITY) || scores.is_empty() && opt_in;
        if never { -INFINITY } else { scores.iter().sum() }
    };
    let mut scores: Vec<(i64, &str)> = hosts.iter().map(|host| (score_on(host), *host)).collect();
    scores.retain(|(score, _)| *score > -INFINITY);
    scores.sort_by_key(|(score, _)| -score);
    let [best, worst] = [scores.first(), scores.last()].map(|host| host.map_or(0, |(score, _)| *score));
    let difference = best - worst;
    let stays = vm.policy.get("resource-stickiness").map_or(0, |text| score(text)) >= difference;
    let switches = [
        ("ordered", difference > 0),
        ("restricted", scores.len() < hosts.len()),
        ("nofailback", difference > 0 && stays),
    ];
    let switches: Vec<&str> = switches.iter().filter(|(_, on)| *on).map(|(name, _)| *name).collect();
    let member = |(score, host): &(i64, &str)| {
        let priority = (1 + scores.iter().filter(|(other, _)| other > score).count()).to_string();
        let priority = (difference > 0).then_some(("priority", priority.as_str()));
        element("failoverdomainnode", &[("name", *host)].into_iter().chain(priority).collect::<Vec<_>>(), &[])
    };
    let members = scores.iter().map(member).collect();
    (!switches.is_empty()).then_some((switches, members))
}

/// The affinity rules. A group keeps its VMs together.
pub(super) fn rules(cib: Cib<'_>, vms: &[Vm<'_>], left_out: &mut Vec<String>) -> Vec<String> {
    let groups = cib.all("group").map(|group| (group.attribute("id"), members(vms, group.attribute("id")), INFINITY));
    let mut rules: Vec<_> = groups.filter(|(_, members, _)| members.len() > 1).collect();
    for colocation in cib.all("rsc_colocation") {
        let [one, other] = ["rsc", "with-rsc"].map(|name| members(vms, colocation.attribute(name)));
        let score = colocation.attribute("score").map_or(0, score);
        // An anti-affinity rule would also keep the VMs of one group apart.
        if one.is_empty() || other.is_empty() || score < 0 && one.len() + other.len() > 2 {
            left_out.push(format!("{}: only a colocation of two VMs has an equivalent", id(colocation)));
        } else if colocation.attribute("node-attribute").is_some_and(|name| name != "#uname") {
            left_out.push(format!("{}: Belay compares hosts, and not their attributes", id(colocation)));
        } else if score != 0 {
            rules.push((colocation.attribute("id"), [one, other].concat(), score));
        }
    }
    let rule = |(id, vms, score): (Option<&str>, Vec<&str>, i64)| {
        let vms = vms.into_iter().map(listed).collect::<Vec<_>>().join(" ");
        let mut attributes = vec![("name", id.unwrap_or_default()), ("vms", &vms)];
        attributes.extend((score.abs() >= INFINITY).then_some(("required", "1")));
        element(if score > 0 { "affinity" } else { "anti-affinity" }, &attributes, &[])
    };
    rules.into_iter().map(rule).collect()
}

/// The VMs that start after another one, each with that one. A group starts its VMs in order.
pub(super) fn depends<'a>(cib: Cib<'_>, vms: &'a [Vm<'_>], left_out: &mut Vec<String>) -> Vec<(&'a str, &'a str)> {
    let groups = cib.all("group").map(|group| members(vms, group.attribute("id")));
    let mut depends: Vec<_> = groups.flat_map(|vms| vms.windows(2).map(|w| (w[1], w[0])).collect::<Vec<_>>()).collect();
    for order in cib.all("rsc_order") {
        let is = |name, usual| order.attribute(name).is_none_or(|value| value == usual);
        // Before there was `kind`, a score of 0 made an order optional.
        let optional = !order.has_attribute("kind") && order.attribute("score").map(score) == Some(0);
        let usual = !optional && is("kind", "Mandatory") && is("first-action", "start") && is("then-action", "start");
        let [first, then] = ["first", "then"].map(|name| members(vms, order.attribute(name)));
        match (first.last(), then.first()) {
            (Some(first), Some(then)) if usual && depends.iter().all(|(vm, _)| vm != then) => {
                depends.push((then, first));
                if order.attribute("symmetrical").is_some_and(|text| value::switch(text).is_ok_and(|on| !on.value)) {
                    let advice = "to keep it running, write depend_mode=\"soft\"";
                    left_out.push(format!("{}: symmetrical: {then} stops when {first} stops; {advice}", id(order)));
                }
            }
            _ => left_out.push(format!("{}: a VM can only wait for the start of one other VM", id(order))),
        }
    }
    depends
}

/// The names of the VMs of a resource or group.
fn members<'a>(vms: &'a [Vm<'_>], id: Option<&str>) -> Vec<&'a str> {
    vms.iter().filter(|vm| vm.has(id)).map(|vm| vm.name.as_str()).collect()
}

//! Pacemaker's constraints: locations become failover domains, colocations affinity rules, and orders `depend`.

use super::cib::{Cib, Element, INFINITY, Managed, id, score, switch};
use super::element::element;
use belay_config::edit::listed;
use belay_proto::value;
use std::ptr;

/// A failover domain without its name: its settings and hosts. None if all hosts are equal.
pub(super) fn domain<'a>(cib: Cib<'a>, of: &Managed<'a>, hosts: &[&str]) -> Option<(Vec<&'static str>, Vec<String>)> {
    let opt_in = switch(&cib.properties(), "symmetric-cluster") == Some(false);
    let score_on = |host: &str| {
        let locations =
            cib.all("rsc_location").filter(|l| l.attribute("node") == Some(host) && of.has(l.attribute("rsc")));
        let scores: Vec<i64> = locations.filter_map(|location| location.attribute("score")).map(score).collect();
        let never = scores.contains(&-INFINITY) || scores.is_empty() && opt_in;
        if never { -INFINITY } else { scores.iter().sum() }
    };
    let mut scores: Vec<(i64, &str)> = hosts.iter().map(|host| (score_on(host), *host)).collect();
    // Pacemaker runs nothing on a host whose sum is negative.
    scores.retain(|(score, _)| *score >= 0);
    scores.sort_by_key(|(score, _)| -score);
    let [best, worst] = [scores.first(), scores.last()].map(|host| host.map_or(0, |(score, _)| *score));
    let difference = best - worst;
    let stickiness = of.resources.iter().filter_map(|resource| cib.policy(*resource).remove("resource-stickiness"));
    let stays = stickiness.map(score).sum::<i64>() >= difference;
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
pub(super) fn rules<'a>(cib: Cib<'_>, all: &'a [Managed<'a>], left_out: &mut Vec<String>) -> Vec<String> {
    let vms = |id| Vec::from_iter(members(all, id).into_iter().filter(|one| one.is_vm).map(|vm| vm.name.as_str()));
    let groups = cib.all("group").map(|group| (group.attribute("id"), vms(group.attribute("id")), INFINITY));
    let mut rules: Vec<_> = groups.filter(|(_, members, _)| members.len() > 1).collect();
    let or =
        if all.iter().all(|one| one.is_vm) { "" } else { ", or a mandatory one of two resources that come along," };
    for colocation in cib.all("rsc_colocation").filter(|it| !is_within_a_service(all, *it, ["rsc", "with-rsc"])) {
        let [one, other] = ["rsc", "with-rsc"].map(|name| vms(colocation.attribute(name)));
        let score = colocation.attribute("score").map_or(0, score);
        // An anti-affinity rule would also keep the VMs of one group apart.
        if one.is_empty() || other.is_empty() || score < 0 && one.len() + other.len() > 2 {
            left_out.push(format!("{}: only a colocation of two VMs{or} has an equivalent", id(colocation)));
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

/// That a VM or service starts after another one.
pub(super) struct Depend<'a> {
    pub(super) then: &'a Managed<'a>,
    pub(super) first: &'a Managed<'a>,
    pub(super) is_soft: bool,
}

/// All that start after another one. A group starts its VMs in order.
pub(super) fn depends<'a>(cib: Cib<'_>, all: &'a [Managed<'a>], left_out: &mut Vec<String>) -> Vec<Depend<'a>> {
    let mut depends = Vec::new();
    for vms in cib.all("group").map(|group| members(all, group.attribute("id"))) {
        depends.extend(vms.windows(2).map(|pair| Depend { then: pair[1], first: pair[0], is_soft: false }));
    }
    for order in cib.all("rsc_order").filter(|order| !is_within_a_service(all, *order, ["first", "then"])) {
        let is = |name, usual| order.attribute(name).is_none_or(|value| value == usual);
        // Before there was `kind`, a score of 0 made an order optional.
        let optional = !order.has_attribute("kind") && order.attribute("score").map(score) == Some(0);
        let usual = !optional && is("kind", "Mandatory") && is("first-action", "start") && is("then-action", "start");
        let [first, then] = ["first", "then"].map(|name| members(all, order.attribute(name)));
        let one_way = order.attribute("symmetrical").is_some_and(|text| value::switch(text).is_ok_and(|on| !on.value));
        let known = then.first().and_then(|then| depends.iter().find(|known| ptr::eq(known.then, *then)));
        match (first.last(), then.first(), known) {
            (Some(first), Some(then), None) if usual => {
                // A VM that waits for lost storage goes on later. A stop would only lose its state.
                let is_soft = if then.is_vm { !first.is_vm } else { one_way };
                depends.push(Depend { then, first, is_soft });
                if one_way && !is_soft {
                    let (then, first, advice) = (&then.name, &first.name, "write depend_mode=\"soft\"");
                    let text = format!("symmetrical: {then} stops when {first} stops; to keep it running, {advice}");
                    left_out.push(format!("{}: {text}", id(order)));
                }
            }
            // Two orders can name two resources of one service.
            (Some(first), _, Some(known)) if usual && ptr::eq(known.first, *first) => {}
            _ if all.iter().all(|one| one.is_vm) => {
                left_out.push(format!("{}: a VM can only wait for the start of one other VM", id(order)));
            }
            _ => left_out.push(format!("{}: a VM or service can only wait for the start of one other", id(order))),
        }
    }
    depends
}

/// Whether both sides of a constraint are in one service, whose tree then expresses it.
fn is_within_a_service(all: &[Managed<'_>], constraint: Element<'_>, sides: [&str; 2]) -> bool {
    all.iter().any(|one| !one.is_vm && sides.iter().all(|side| one.has(constraint.attribute(*side))))
}

/// The VMs or the service of a resource or group.
fn members<'a>(all: &'a [Managed<'a>], id: Option<&str>) -> Vec<&'a Managed<'a>> {
    all.iter().filter(|one| one.has(id)).collect()
}

//! Finds the resources that run together on one host, and so become one service.
//!
//! Belay has no affinity rules for services. So a service has a group or a primitive, and all that must run with it.

use super::cib::{Cib, Element, INFINITY, Managed, has, id, score, switch};
use super::resources::obstacle;

/// The services. `left_out` gets each resource that is no VM and comes into none.
pub(super) fn services<'a>(cib: Cib<'a>, left_out: &mut Vec<String>) -> Vec<Managed<'a>> {
    let units: Vec<Element<'a>> = cib.all("resources").flat_map(|all| all.children()).collect();
    let units = units.into_iter().filter(|unit| !unit.has_tag_name("template") && !primitives(cib, *unit).is_empty());
    let mut sets: Vec<Vec<Element<'a>>> = units.map(|unit| vec![unit]).collect();
    for colocation in cib.all("rsc_colocation") {
        let set_of = |side| sets.iter().position(|set| set.iter().any(|unit| binds(cib, colocation, side, *unit)));
        if let (Some(one), Some(other)) = (set_of("rsc"), set_of("with-rsc"))
            && one != other
        {
            let later = sets.remove(one.max(other));
            sets.get_mut(one.min(other)).into_iter().for_each(|set| set.extend(&later));
        }
    }
    sets.into_iter().filter_map(|set| service(cib, in_order(cib, set), left_out)).collect()
}

/// The resources of a group, clone or bundle, without fence devices. A primitive has itself.
fn primitives<'a>(cib: Cib<'a>, unit: Element<'a>) -> Vec<Element<'a>> {
    unit.descendants().filter(|element| element.has_tag_name("primitive") && !cib.fences(*element)).collect()
}

fn runs_once(unit: Element<'_>) -> bool {
    unit.has_tag_name("primitive") || unit.has_tag_name("group")
}

/// Whether it is a clone of DRBD with one primary.
fn is_drbd<'a>(cib: Cib<'a>, unit: Element<'a>) -> bool {
    let meta = cib.settings(unit, "meta_attributes");
    let promotable = unit.has_tag_name("master") || switch(&meta, "promotable") == Some(true);
    let primaries = meta.get("promoted-max").or(meta.get("master-max")).map_or(1, |count| score(count));
    promotable && primaries == 1 && primitives(cib, unit).iter().all(|resource| cib.agent(*resource) == "drbd")
}

/// Whether this side of a colocation is the unit, and must be on the same host as the other side.
fn binds<'a>(cib: Cib<'a>, colocation: Element<'a>, side: &str, unit: Element<'a>) -> bool {
    let role = colocation.attribute(format!("{side}-role").as_str());
    contains(unit, colocation.attribute(side))
        && colocation.attribute("score").map(score) == Some(INFINITY)
        && colocation.attribute("node-attribute").is_none_or(|name| name == "#uname")
        && (runs_once(unit) || matches!(role, Some("Promoted" | "Master")) && is_drbd(cib, unit))
}

fn contains(unit: Element<'_>, id: Option<&str>) -> bool {
    unit.descendants().any(|element| element.has_tag_name("primitive") && has(element, id))
}

/// DRBD comes first. Then orders decide, then colocations, and then the document.
fn in_order<'a>(cib: Cib<'a>, mut units: Vec<Element<'a>>) -> Vec<Element<'a>> {
    let waits = |unit: Element<'a>, rest: &[Element<'a>], (kind, first, then): (&str, &str, &str)| {
        let mut own = cib.all(kind).filter(|constraint| contains(unit, constraint.attribute(then)));
        own.any(|constraint| rest.iter().any(|other| *other != unit && contains(*other, constraint.attribute(first))))
    };
    let mut ordered = Vec::new();
    while units.len() > 1 {
        let rank = |(_, unit): &(usize, &Element<'a>)| {
            let constraints = [("rsc_order", "first", "then"), ("rsc_colocation", "with-rsc", "rsc")];
            (runs_once(**unit), constraints.map(|constraint| waits(**unit, &units, constraint)), unit.range().start)
        };
        let next = units.iter().enumerate().min_by_key(rank).map_or(0, |(at, _)| at);
        ordered.push(units.remove(next));
    }
    [ordered, units].concat()
}

fn service<'a>(cib: Cib<'a>, units: Vec<Element<'a>>, left_out: &mut Vec<String>) -> Option<Managed<'a>> {
    let all = units.iter().flat_map(|unit| primitives(cib, *unit));
    let (vms, mut resources): (Vec<_>, Vec<_>) = all.partition(|resource| cib.is_vm(*resource));
    let named_after = units.iter().find(|unit| unit.has_tag_name("group")).or(units.iter().rfind(|u| runs_once(**u)));
    let for_all = match (vms.first(), named_after) {
        // Belay would move the service without the VM, and take a file system away from under it.
        (Some(vm), _) => Some(format!(" must run on the host of the VM {}, and Belay cannot ensure that", id(*vm))),
        (None, None) => {
            Some(" is in a clone or bundle, and Belay runs a resource only once; let systemd start it".to_owned())
        }
        (None, Some(_)) => None,
    };
    let count = resources.len();
    resources.retain(|resource| {
        let why = for_all.clone().or_else(|| obstacle(cib, *resource).map(|why| format!(": {why}")));
        left_out.extend(why.as_ref().map(|why| format!("{}{why}", id(*resource))));
        why.is_none()
    });
    if resources.is_empty() {
        return None;
    }
    let name = id(*named_after?).to_owned();
    let is_whole = resources.len() == count;
    if !is_whole {
        left_out.push(format!("the start of service:{name}: it lacks a resource, and so has autostart=\"0\""));
    }
    Some(Managed { name, is_vm: false, is_whole, resources })
}

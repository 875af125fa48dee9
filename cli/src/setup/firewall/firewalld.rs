//! Belay's rich rules in firewalld.
//!
//! Each rule goes into the zone that already handles its source. Binding the source to another zone would close all
//! ports that the first zone has open. Rules are added to the runtime and to the permanent configuration separately,
//! because a reload would drop the runtime rules of other programs. For the same reason they name ports and not Belay's
//! service, which the runtime configuration knows only after a reload.

use super::ports::Opening;
use super::rules::{Difference, Rule, run};
use crate::shared::network::Network;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const PROGRAM: &str = "firewall-cmd";

/// How each of Belay's rules begins. Rich rules have no comments, so the priority is the mark. A positive one comes
/// after the zone's ordinary rules, and so overrides none with which an administrator rejects packets.
const MARK: &str = "rule priority=\"5405\" ";

#[derive(Debug, Default)]
struct Zone {
    name: String,
    interfaces: Vec<String>,
    sources: Vec<String>,
    own_rules: Vec<String>,
}

pub(super) fn difference(openings: &BTreeSet<Opening>) -> Result<Difference, String> {
    let runtime = zones(&run(PROGRAM, &["--list-all-zones"])?);
    let permanent = zones(&run(PROGRAM, &["--permanent", "--list-all-zones"])?);
    let default = run(PROGRAM, &["--get-default-zone"])?;
    let mut used = BTreeMap::new();
    for source in BTreeSet::from_iter(openings.iter().map(|(source, _)| *source)) {
        used.insert(source, zones_of(source, interface_towards(source).as_deref(), &runtime, default.trim()));
    }
    let (mut present, mut wanted) = (BTreeSet::new(), BTreeSet::new());
    for (option, zones) in [(None, &runtime), (Some("--permanent"), &permanent)] {
        for zone in zones {
            let place = Vec::from_iter(option.map(str::to_owned).into_iter().chain([format!("--zone={}", zone.name)]));
            let rule = |text| Rule { place: place.clone(), text };
            present.extend(zone.own_rules.iter().cloned().map(rule));
            let is_here = |(source, _): &&Opening| used.get(source).is_some_and(|names| names.contains(&zone.name));
            wanted.extend(openings.iter().filter(is_here).map(rich_rule).map(rule));
        }
    }
    Ok(changes(&present, &wanted))
}

/// A rule that is still wanted stays in its zone. While a link is down, the route to its source points to another
/// interface, and without the rule the ports would be closed when the link returns.
fn changes(present: &BTreeSet<Rule>, wanted: &BTreeSet<Rule>) -> Difference {
    let (mut found, texts) =
        (Difference::between(present, wanted), BTreeSet::from_iter(wanted.iter().map(|it| &it.text)));
    found.surplus.retain(|rule| !texts.contains(&rule.text));
    found
}

pub(super) fn change(difference: &Difference) -> Result<(), String> {
    for (option, rules) in [("--add-rich-rule", &difference.missing), ("--remove-rich-rule", &difference.surplus)] {
        for of_zone in rules.chunk_by(|one, other| one.place == other.place) {
            let place = of_zone.iter().take(1).flat_map(|rule| rule.place.clone());
            run(PROGRAM, &Vec::from_iter(place.chain(of_zone.iter().map(|rule| format!("{option}={}", rule.text)))))?;
        }
    }
    Ok(())
}

/// The rule exactly as firewalld lists it.
fn rich_rule((source, ports): &Opening) -> String {
    let (family, range) = (if source.address().is_ipv4() { "ipv4" } else { "ipv6" }, ports.text('-'));
    format!(
        r#"{MARK}family="{family}" source address="{source}" port port="{range}" protocol="{}" accept"#,
        ports.protocol
    )
}

/// Reads the output of `--list-all-zones`.
fn zones(listing: &str) -> Vec<Zone> {
    let mut zones: Vec<Zone> = Vec::new();
    for line in listing.lines() {
        let mut words = line.split_whitespace().map(str::to_owned);
        match (words.next(), zones.last_mut()) {
            (Some(name), _) if line.starts_with(&name) => zones.push(Zone { name, ..Zone::default() }),
            (Some(key), Some(zone)) if key == "interfaces:" => zone.interfaces.extend(words),
            (Some(key), Some(zone)) if key == "sources:" => zone.sources.extend(words),
            (_, Some(zone)) if line.trim().starts_with(MARK) => zone.own_rules.push(line.trim().to_owned()),
            _ => {}
        }
    }
    zones
}

/// The zones that may handle packets from this source: that of the interface, and those that have claimed the source.
///
/// A zone that selects by IP set or MAC address may have claimed it too. It gets the rule in any case, which opens
/// nothing to other sources, because the rule names its own. The network of an invitation may contain addresses that an
/// administrator has put into `drop` or `block`, and those stay shut out.
fn zones_of(source: Network, interface: Option<&str>, zones: &[Zone], default: &str) -> BTreeSet<String> {
    let matches = |name: &String| {
        interface.is_some_and(|it| name.strip_suffix(['+', '*']).map_or(name == it, |start| it.starts_with(start)))
    };
    let of_interface = zones.iter().find(|zone| zone.interfaces.iter().any(matches)).map_or(default, |zone| &zone.name);
    let may_claim = |claim: &String| claim.parse().ok().is_none_or(|network| source.overlaps(network));
    let stays_closed =
        |zone: &Zone| source != Network::single(source.address()) && matches!(&*zone.name, "drop" | "block");
    let claiming = zones.iter().filter(|zone| !stays_closed(zone) && zone.sources.iter().any(may_claim));
    claiming.map(|zone| zone.name.clone()).chain([of_interface.to_owned()]).collect()
}

/// The interface through which this host reaches the source, or `None` if it has no route there.
fn interface_towards(source: Network) -> Option<String> {
    let routes = run("ip", &["-json", "route", "get", &source.address().to_string()]).ok()?;
    Some(serde_json::from_str::<Value>(&routes).ok()?[0]["dev"].as_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_stays_in_its_zone_while_the_route_to_its_source_points_elsewhere() {
        let rule = |zone: &str, text: &str| Rule { place: vec![zone.to_owned()], text: text.to_owned() };
        let found =
            changes(&[rule("work", "member"), rule("work", "former")].into(), &[rule("public", "member")].into());
        assert_eq!((found.missing, found.surplus), (vec![rule("public", "member")], vec![rule("work", "former")]));
    }

    #[test]
    fn a_rule_goes_into_the_zones_that_already_handle_its_source() {
        let zones = zones(
            "drop\n  sources: 192.0.2.66\n\ninternal (active)\n  interfaces: \n  sources: 192.0.2.0/28\n\npublic (default, active)\n  interfaces: eno1\n  \
             sources: \n  rich rules: \n\trule family=\"ipv4\" source address=\"192.0.2.9\" accept\n\t\
             rule priority=\"5405\" family=\"ipv4\"\n\nwork (active)\n  interfaces: br0 bond+\n  sources: \n",
        );
        assert_eq!(Vec::from_iter(zones.iter().map(|zone| zone.own_rules.len())), [0, 0, 1, 0]);
        for (source, interface, expected) in [
            ("192.0.2.99", Some("br0"), "work"),
            ("192.0.2.99", Some("bond1"), "work"),
            ("192.0.2.99", Some("eno2"), "public"),
            ("192.0.2.99", None, "public"),
            ("192.0.2.2", Some("br0"), "internal work"),
            ("192.0.2.0/24", Some("br0"), "internal work"),
        ] {
            assert_eq!(
                Vec::from_iter(zones_of(source.parse().unwrap(), interface, &zones, "public")).join(" "),
                expected
            );
        }
    }
}

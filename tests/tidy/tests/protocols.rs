//! The compiler demands that each part of a type is in its `since!` list. These tests demand that no part joins or
//! leaves a protocol that is released, and that each release opens one protocol at most.

#![allow(clippy::unwrap_used)] // The tests' own functions stop a test that cannot go on.

use belay_tidy::{files, refuse, root};
use std::collections::{BTreeMap, BTreeSet};

const CONSTANTS: &str = "proto/src/protocol.rs";
const RELEASED: &str = "tests/data/protocols.txt";

/// Names and punctuation.
fn words(list: &str) -> Vec<String> {
    let mut list = list.replace([',', ';', '[', ']'], " ");
    for bracket in ["{", "}", "("] {
        list = list.replace(bracket, &format!(" {bracket} "));
    }
    list.split_whitespace().filter(|word| *word != "(" && !word.ends_with(')')).map(str::to_owned).collect()
}

/// One line for each type and protocol: `FIRST Seen: Gone Gone.why Running`.
fn lines(list: &str) -> Vec<String> {
    let mut parts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    // The last name and protocol outside of a type, in it, and in its variant.
    let (mut depth, mut names, mut protocols) = (0, [""; 3], [""; 3]);
    let words = words(list);
    for word in &words {
        match (word.as_str(), word.strip_suffix(':')) {
            ("{", _) => {
                depth += 1;
                protocols[depth] = protocols[depth - 1];
            }
            ("}", _) => depth -= 1,
            (_, Some(protocol)) => protocols[depth] = protocol,
            (name, None) => {
                names[depth] = name;
                if depth > 0 && protocols[depth] != "skipped" {
                    parts
                        .entry(format!("{} {}", protocols[depth], names[0]))
                        .or_default()
                        .insert(names[1..=depth].join("."));
                }
            }
        }
    }
    parts.into_iter().map(|(name, parts)| format!("{name}: {}", Vec::from_iter(parts).join(" "))).collect()
}

/// The names of the protocols up to that of the last release, and of the later ones.
fn released_and_open() -> (Vec<String>, Vec<String>) {
    let code = std::fs::read_to_string(root().join(CONSTANTS)).unwrap();
    let constants = || code.lines().filter_map(|line| line.trim().strip_prefix("pub const "));
    let numbered = constants().filter_map(|line| line.strip_suffix(");")?.split_once(": Self = Self("));
    let numbers: BTreeMap<&str, u16> = numbered.map(|(name, number)| (name, number.parse().unwrap())).collect();
    let last = constants().find_map(|line| line.strip_prefix("RELEASES")?.strip_suffix("];")?.rsplit("::").next());
    let last = numbers[last.unwrap()];
    numbers.keys().map(|name| (*name).to_owned()).partition(|name| numbers[name.as_str()] <= last)
}

#[test]
fn one_protocol_at_most_is_not_released() {
    let (_, open) = released_and_open();
    assert!(open.len() <= 1, "all changes until the next release share one protocol, but {CONSTANTS} has {open:?}");
}

#[test]
fn released_protocols_keep_their_parts() {
    let mut all = BTreeSet::new();
    for file in files().iter().filter(|file| file.is(".rs") && !file.is_test()) {
        let lists = file.text.split("::since! {\n    ").skip(1);
        all.extend(lists.filter_map(|rest| rest.split("\n}").next()).flat_map(lines));
    }
    let (protocols, _) = released_and_open();
    all.retain(|line| protocols.iter().any(|name| line.split(' ').next() == Some(name)));
    let present = format!("{}/protocols.txt", env!("CARGO_TARGET_TMPDIR"));
    std::fs::write(&present, Vec::from_iter(all.clone()).join("\n") + "\n").unwrap();

    let released: BTreeSet<String> =
        std::fs::read_to_string(root().join(RELEASED)).unwrap().lines().map(str::to_owned).collect();
    assert!(!released.is_empty());
    let (was, is) = (released.difference(&all), all.difference(&released));
    let broken: Vec<String> =
        was.map(|line| format!("released: {line}")).chain(is.map(|line| format!("now: {line}"))).collect();
    refuse(&format!("a new part needs the protocol that is not released; {present} differs from {RELEASED}"), &broken);
}

#[test]
fn code_asks_for_a_rule_and_compares_no_protocols() {
    let is_protocol = |word: &str| ["rotocol", "since()", ".newest"].iter().any(|part| word.contains(part));
    let is_product = |path: &str| path.contains("/src/") && !path.starts_with("tests/") && path != CONSTANTS;
    let mut broken = Vec::new();
    for file in files().iter().filter(|file| file.is(".rs") && !file.is_test() && is_product(&file.path)) {
        let code = file.text.split("#[cfg(test)]\nmod tests").next().unwrap();
        for (number, line) in (1..).zip(code.lines()).filter(|(_, line)| !line.trim().starts_with("//")) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let compares = |it: &[&str]| ["<", "<=", ">", ">="].contains(&it[1]) && it.iter().copied().any(is_protocol);
            if words.windows(3).any(compares)
                || line.contains("includes(Protocol::")
                || line.contains("knows(Protocol::")
            {
                broken.push(format!("{}:{number}: {}", file.path, line.trim()));
            }
        }
    }
    refuse("ask Protocol::has for a rule of proto/src/feature_gates.rs, or Protocol::carries for a value", &broken);
}

#[test]
fn only_code_that_applies_entries_knows_the_rules_of_old_stores() {
    let homes = ["proto/src/", "config/src/reader/", "engine/src/state/", "engine/src/plan/", "engine/src/overview/"];
    let is_elsewhere = |path: &str| path.contains("/src/") && !homes.iter().any(|home| path.starts_with(home));
    let strays = files().into_iter().filter(|file| is_elsewhere(&file.path) && file.text.contains("ReplayRule"));
    refuse("every running cluster has all replay rules", &Vec::from_iter(strays.map(|file| file.path.clone())));
}

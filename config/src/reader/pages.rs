//! Writes `docs/settings.md` from the reader's tables, and tries the defaults that `docs/cluster-conf.md` gives.

use super::relax_ng::values;
use super::tables::{ELEMENTS, Rule};
use std::fmt::Write;

/// An element that only the simulator's build knows.
const ONLY_IN_TESTS: &str = "process";

/// A cluster with each element that has defaults. `@NAME@` stands for more attributes of the element.
const CONF: &str = "<cluster name='c' config_version='1'><cman @cman@/><totem @totem@/><fence_daemon @fence_daemon@/>
    <clusternodes><clusternode name='n1' nodeid='1' @clusternode@/></clusternodes>
    <rm @rm@>
      <failoverdomains>
        <failoverdomain name='d' @failoverdomain@><failoverdomainnode name='n1'/></failoverdomain>
      </failoverdomains>
      <placement @placement@>
        <affinity name='together' vms='a b' @affinity@/><anti-affinity name='apart' vms='a c' @anti-affinity@/>
      </placement>
      <vm name='a' depend='vm:b' @vm@/><vm name='b'/><vm name='c'/>
    </rm></cluster>";

/// The headings above the tables with a column for defaults, and their elements.
const TABLES: [(&str, &str); 3] = [("## Placement", "placement"), ("## Who may write", "rm"), ("## `vm`", "vm")];

fn rules() -> impl Iterator<Item = &'static Rule> {
    ELEMENTS.iter().filter(|rule| rule.name != ONLY_IN_TESTS)
}

fn row_of(rule: &Rule) -> String {
    let named = |name: &str| if rule.required.contains(&name) { format!("**`{name}`**") } else { format!("`{name}`") };
    let attribute = |name: &&str| match values(rule.name, name) {
        // The schema counts it as a switch, but its number is a priority.
        _ if *name == "exclusive" => format!("{} (switch or number)", named(name)),
        Some(kind @ ("switch" | "number" | "duration" | "memory")) => format!("{} ({kind})", named(name)),
        _ => named(name),
    };
    let others = rule.any_attribute.then(|| "all parameters of the fence agent".to_owned());
    let attributes: Vec<String> = rule.read.iter().map(attribute).chain(others).collect();
    let children: Vec<String> = rule.children.iter().filter(|name| **name != ONLY_IN_TESTS).map(|n| named(n)).collect();
    format!("| `{}` | {} | {} |\n", rule.name, attributes.join(", "), children.join(", "))
}

/// One row for all names with the same replacement.
fn unused_rows_of(rule: &Rule) -> String {
    let attributes = rule.unused.iter().map(|(name, instead)| (format!("`{name}`"), *instead));
    let children = rule.unused_children().map(|(name, instead)| (format!("`<{name}>`"), instead));
    let mut groups: Vec<(&str, Vec<String>)> = Vec::new();
    for (name, instead) in attributes.chain(children) {
        match groups.iter_mut().find(|(known, _)| *known == instead) {
            Some((_, names)) => names.push(name),
            None => groups.push((instead, vec![name])),
        }
    }
    groups.iter().fold(String::new(), |mut rows, (instead, names)| {
        let _ = writeln!(rows, "| `{}` | {} | {} |", rule.name, names.join(", "), instead.replace('<', "&lt;"));
        rows
    })
}

#[test]
fn the_generated_page_of_settings_has_the_names_that_the_reader_knows() {
    let (used, unused): (String, String) = rules().map(|rule| (row_of(rule), unused_rows_of(rule))).unzip();
    let page = format!(
        "# All names of `cluster.conf`\n\n\
         [cluster.conf](cluster-conf.md) explains the settings and their [values](cluster-conf.md#values). Required names are bold.\n\n\
         | element | attributes | elements in it |\n|---|---|---|\n{used}\n\
         ## Settings of the Cluster Suite that Belay ignores\n\n\
         A file with these works. `belay check` names each of them once.\n\n\
         | in | ignored | why, or what to use |\n|---|---|---|\n{unused}"
    );
    belay_tidy::generated_page("docs/settings.md", &page);
}

/// A default as the page writes it: `30 s` or a word in backticks. None for a description, such as "none".
fn value_of(text: &str) -> Option<String> {
    let word = text.strip_prefix('`').and_then(|text| text.strip_suffix('`')).filter(|word| !word.contains('`'));
    let number = text.starts_with(|first: char| first.is_ascii_digit()) && text.split(' ').count() <= 2;
    word.map(str::to_owned).or_else(|| number.then(|| text.replace(' ', "")))
}

/// The element, attribute and default of each row ``| `attribute` | default |`` and each `` `attribute` (default)`` in the row
/// of an element.
fn documented_defaults(page: &str) -> Vec<(&str, &str, String)> {
    let (mut table, mut found) = (None, Vec::new());
    for line in page.lines() {
        if line.starts_with("## ") {
            table = TABLES.iter().find(|(heading, _)| line.starts_with(heading)).map(|(_, element)| *element);
        }
        let Some((first, rest)) = line.strip_prefix("| `").and_then(|row| row.split_once(" | ")) else { continue };
        let name = first.trim_end_matches(['`', '+']);
        if rules().any(|rule| rule.name == name) {
            let parts: Vec<&str> = rest.split(" (").collect();
            found.extend(parts.iter().zip(parts.iter().skip(1)).filter_map(|(before, after)| {
                let attribute = before.trim_end_matches('+').strip_suffix('`')?.rsplit('`').next()?;
                Some((name, attribute, value_of(after.split(')').next()?)?))
            }));
        } else if let Some((element, value)) = table.zip(rest.split(" |").next().and_then(value_of)) {
            found.push((element, name, value));
        }
    }
    found
}

#[test]
fn a_documented_default_changes_nothing() {
    let read = |element: &str, setting: &str| {
        let fill = |(at, part)| match (at % 2 == 0, part == element) {
            (true, _) => part,
            (false, true) => setting,
            (false, false) => "",
        };
        let text: String = CONF.split('@').enumerate().map(fill).collect();
        super::read("cluster.conf", &text).cluster
    };
    let plain = read("", "");
    assert!(plain.is_some());
    let defaults = documented_defaults(include_str!("../../../docs/cluster-conf.md"));
    assert!(defaults.len() > 25, "this test does not understand the page any more: {defaults:?}");
    let wrong = defaults.iter().filter(|(element, attribute, value)| {
        let known = rules().any(|rule| rule.name == *element && rule.read.contains(attribute));
        !known || !CONF.contains(&format!("@{element}@")) || read(element, &format!("{attribute}='{value}'")) != plain
    });
    let wrong: Vec<_> = wrong.collect();
    assert!(wrong.is_empty(), "docs/cluster-conf.md gives defaults that the reader does not have: {wrong:?}");
}

//! Writes the names that the reader knows as a RelaxNG schema, for editors and `xmllint`.
//!
//! A file is valid if the reader accepts it without a warning about a name. References and numbers out of range are left
//! to the reader. Elements that only RHCS used may contain anything.

use super::tables::{ELEMENTS, Rule};
use std::fmt::Write;

/// An element that only the simulator's build knows.
const ONLY_IN_TESTS: &str = "process";

/// The values that the reader accepts: a pattern, and words in upper or lower case. An empty value means the default.
const VALUES: [(&str, &str, &[&str]); 11] = [
    ("switch", r"[+\-]?[0-9]+", &["yes", "no", "on", "off", "true", "false"]),
    ("number", r"[+\-]?[0-9]+", &[]),
    ("duration", r"-.*|([0-9]+[smhdwy])*[0-9]*", &[]),
    ("memory", r"[0-9]+\s*([MmGgTt]([Ii][Bb])?)?", &[]),
    ("program", r"[A-Za-z0-9_][A-Za-z0-9_.+\-]*", &[]),
    ("mapping", "[^:,]+:[^,]+(,[^:,]+:[^,]+)*", &[]),
    ("on_shutdown", "", &["migrate", "stop", "return"]),
    ("guest_shutdown", "", &["recover", "stop"]),
    ("definition_writers", "", &["root", "any"]),
    ("watchdog", "", &["auto", "always", "never"]),
    ("profile", "", &["fast", "normal", "patient"]),
];

/// The kind of an attribute's values: `name`, `host`, or one of [`VALUES`]. None if the reader accepts any text.
pub(super) fn values(element: &str, attribute: &str) -> Option<&'static str> {
    Some(match attribute {
        "name" if matches!(element, "clusternode" | "altname") => "host",
        "address" | "host" => "host",
        "name" if element == "vm" => return None,
        "name" | "vms" if element != "method" => "name",
        "agent" => "program",
        "priority" if element == "failoverdomainnode" => return None,
        "config_version" | "nodeid" | "token" | "votes" | "expected_votes" | "cpus" | "vcpus" | "cpu_ratio"
        | "max_starts" | "max_migrations" | "max_restarts" | "priority" => "number",
        "two_node" | "secauth" | "clean_start" | "disabled" | "ordered" | "restricted" | "nofailback"
        | "overcommit" | "required" | "autostart" | "exclusive" | "tunnelled" | "no_kill" | "define" => "switch",
        "post_join_delay"
        | "post_fail_delay"
        | "daemon_grace"
        | "watchdog_timeout"
        | "survivor_delay"
        | "storage_timeout"
        | "shutdown_timeout"
        | "return_timeout"
        | "restart_expire_time"
        | "timeout" => "duration",
        "memory" => "memory",
        "on_shutdown" => "on_shutdown",
        "guest_shutdown" => "guest_shutdown",
        "definition_writers" => "definition_writers",
        "watchdog" => "watchdog",
        "profile" => "profile",
        "migration_mapping" => "mapping",
        _ => return None,
    })
}

/// The schema. `packaging/cluster.rng` is a copy of it.
#[must_use]
pub fn relax_ng() -> String {
    let mut text = String::from(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <!-- The schema of cluster.conf, made by config/examples/schema.rs from the tables of Belay's reader. -->\n\
         <grammar xmlns=\"http://relaxng.org/ns/structure/1.0\"\n         \
         datatypeLibrary=\"http://www.w3.org/2001/XMLSchema-datatypes\">\n  \
         <start><ref name=\"cluster\"/></start>\n",
    );
    for rule in ELEMENTS.iter().filter(|rule| rule.name != ONLY_IN_TESTS) {
        let _ = write!(text, "  <define name=\"{0}\">\n    <element name=\"{0}\">\n", rule.name);
        attributes(rule, &mut text);
        children(rule, &mut text);
        text.push_str("    </element>\n  </define>\n");
    }
    for (name, pattern, words) in VALUES {
        let words = words.iter().map(|word| any_case(word));
        let all: Vec<String> =
            Some(pattern.to_owned()).filter(|pattern| !pattern.is_empty()).into_iter().chain(words).collect();
        define(name, &format!(r"\s*({})?\s*", all.join("|")), &mut text);
    }
    define("name", r"\s*\S.*", &mut text);
    define("host", r"[A-Za-z0-9_.:%\-]+", &mut text);
    text.push_str(
        "  <define name=\"anything\">\n    \
         <zeroOrMore>\n      \
         <choice><attribute><anyName/></attribute><text/><element><anyName/><ref name=\"anything\"/></element></choice>\n    \
         </zeroOrMore>\n  \
         </define>\n\
         </grammar>\n",
    );
    text
}

/// Adds a kind of values.
fn define(name: &str, pattern: &str, text: &mut String) {
    let data = format!("<data type=\"string\"><param name=\"pattern\">{pattern}</param></data>");
    let _ = writeln!(text, "  <define name=\"value-{name}\">{data}</define>");
}

/// The pattern of a word in upper and lower case.
fn any_case(word: &str) -> String {
    word.chars().map(|letter| format!("[{}{letter}]", letter.to_ascii_uppercase())).collect()
}

fn attributes(rule: &Rule, text: &mut String) {
    let attribute = |name: &str| match values(rule.name, name) {
        Some(values) => format!("<attribute name=\"{name}\"><ref name=\"value-{values}\"/></attribute>"),
        None => format!("<attribute name=\"{name}\"/>"),
    };
    for name in rule.read {
        let one = attribute(name);
        let _ = match *name {
            // A reference has no name of its own.
            "name" if rule.read.contains(&"ref") => {
                let reference = attribute("ref");
                let both = format!("<group>{one}<optional>{reference}</optional></group>");
                writeln!(text, "      <choice>{both}{reference}</choice>")
            }
            "ref" => Ok(()),
            name if rule.required.contains(&name) => writeln!(text, "      {one}"),
            _ => writeln!(text, "      <optional>{one}</optional>"),
        };
    }
    if rule.any_attribute {
        let except: String = rule.read.iter().map(|name| format!("<name>{name}</name>")).collect();
        let any = format!("<attribute><anyName><except>{except}</except></anyName></attribute>");
        let _ = writeln!(text, "      <zeroOrMore>{any}</zeroOrMore>");
    }
    for name in rule.quiet.iter().chain(rule.unused.iter().map(|(name, _)| name)) {
        let _ = writeln!(text, "      <optional><attribute name=\"{name}\"/></optional>");
    }
}

fn children(rule: &Rule, text: &mut String) {
    let (required, others): (Vec<&str>, Vec<&str>) =
        rule.children.iter().filter(|child| **child != ONLY_IN_TESTS).partition(|child| rule.required.contains(*child));
    let mut choices: String = others.iter().map(|name| format!("          <ref name=\"{name}\"/>\n")).collect();
    let unused: String = rule.unused_children().map(|(name, _)| format!("<name>{name}</name>")).collect();
    if !unused.is_empty() {
        let _ = writeln!(choices, "          <element><choice>{unused}</choice><ref name=\"anything\"/></element>");
    }
    if required.is_empty() && choices.is_empty() {
        text.push_str("      <empty/>\n");
        return;
    }
    // The order is free.
    text.push_str("      <interleave>\n");
    for name in required {
        let _ = writeln!(text, "        <oneOrMore><ref name=\"{name}\"/></oneOrMore>");
    }
    if !choices.is_empty() {
        let _ = write!(text, "        <zeroOrMore><choice>\n{choices}        </choice></zeroOrMore>\n");
    }
    text.push_str("      </interleave>\n");
}

//! Each setting of `cluster.conf` that the manual names exists.
//!
//! The settings are taken from their generated page, which another test compares with the reader of `cluster.conf`.

#![allow(clippy::unwrap_used)]

use belay_tidy::names::{code_blocks, foreign, inline_code, options, pages};
use belay_tidy::{refuse, root};
use std::collections::{BTreeMap, BTreeSet};

const SETTINGS: &str = "docs/reference/settings.md";

/// The attributes of each element. `RESOURCE` has those that all resources share.
struct Settings(BTreeMap<String, BTreeSet<String>>);

impl Settings {
    fn read() -> Self {
        let page = std::fs::read_to_string(root().join(SETTINGS)).unwrap();
        let first_code = |line: &str| line.split('`').nth(1).unwrap().to_owned();
        let sections = page.split("\n## ").filter(|section| section.starts_with('`'));
        let attributes = |section: &str| section.lines().filter(|row| row.starts_with("| `")).map(first_code).collect();
        Self(sections.map(|section| (first_code(section), attributes(section))).collect())
    }

    /// The names in a page that look like settings, but are neither Belay's nor known to be another program's.
    fn unknown(&self, page: &str) -> Vec<String> {
        let spans = inline_code(page);
        let commands = code_blocks(page).flat_map(str::lines).filter(|line| line.starts_with("belay "));
        let names = spans.iter().map(String::as_str).chain(commands).flat_map(setting_names);
        let is_known = |name: &&str| self.0.contains_key(*name) || self.0.values().any(|all| all.contains(*name));
        let mut unknown: Vec<String> = names.filter(|name| !is_known(name)).map(str::to_owned).collect();
        let xml = code_blocks(page).filter(|block| block.starts_with("xml"));
        let xml = spans.iter().map(String::as_str).filter(|span| span.starts_with('<')).chain(xml);
        unknown.extend(xml.flat_map(|xml| xml.split('<').skip(1)).flat_map(|tag| self.unknown_in_tag(tag)));
        let foreign = foreign();
        unknown.retain(|name| !foreign.contains(name.as_str()));
        unknown
    }

    /// Checks the text after a `<`. An unknown element is returned as `<NAME>`, and an attribute as `ELEMENT.NAME`.
    fn unknown_in_tag(&self, tag: &str) -> Vec<String> {
        let element = tag.split([' ', '/', '>']).next().unwrap();
        if element.is_empty() || element.starts_with('?') {
            return Vec::new();
        }
        let Some(own) = self.0.get(element) else { return vec![format!("<{element}>")] };
        if ["device", "fencedevice"].contains(&element) {
            // The fence agent gets all other attributes.
            return Vec::new();
        }
        let names = tag.split_whitespace().filter_map(|word| Some(word.split_once("=\"")?.0));
        let names = names.map(|name| name.trim_end_matches("_from_file"));
        let unknown = names.filter(|name| !own.contains(*name) && !self.0["RESOURCE"].contains(*name));
        unknown.map(|name| format!("{element}.{name}")).collect()
    }
}

/// The settings in a piece of code: a single word with an underscore, or each `NAME=VALUE` that stands alone or in a
/// command of Belay.
fn setting_names(code: &str) -> Vec<&str> {
    let is_name = |word: &&str| {
        let has_form =
            word.chars().all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '_');
        // These prefixes belong to fence agents, and to metrics and Ansible's variables.
        has_form && !word.is_empty() && !word.starts_with("fence_") && !word.starts_with("belay_")
    };
    if code.contains('_') && is_name(&code) {
        return vec![code];
    }
    let is_for_fence_agent = code.starts_with("belay fence-device ") || code.contains("--fence-setting");
    let begins_with_setting = code.split_once('=').is_some_and(|(name, _)| is_name(&name));
    if begins_with_setting || code.starts_with("belay ") && !is_for_fence_agent {
        code.split(' ').filter_map(|word| Some(word.split_once('=')?.0)).filter(is_name).collect()
    } else {
        Vec::new()
    }
}

#[test]
fn each_setting_that_a_page_names_exists() {
    let settings = Settings::read();
    let mut broken = Vec::new();
    for page in pages().iter().filter(|page| page.path != SETTINGS) {
        // The fields of the JSON output have a test of their own.
        let text = page.text.split("\n## JSON\n").next().unwrap();
        broken.extend(settings.unknown(text).into_iter().map(|name| format!("{}: {name}", page.path)));
    }
    refuse("a page names only settings that exist, or that tests/tidy/foreign-names.txt lists", &broken);
}

#[test]
fn each_way_to_name_a_setting_or_an_option_is_found() {
    let page = "`stop_timeout`, `max_restarts=3 restart=1h`, `<rm ride_out=\"5m\">`, `<vms>`, `--off\n--waits=1`\n\
                ```text\nbelay vm set web1 prio=1\n# belayd --tests\n```\n```xml\n<vm name=\"a\" sizes=\"1\"/>\n```";
    assert_eq!(Settings::read().unknown(page), ["stop_timeout", "restart", "prio", "rm.ride_out", "<vms>", "vm.sizes"]);
    assert_eq!(options(page), ["--off", "--waits", "--tests"]);
}

#[test]
fn the_manual_uses_each_foreign_name() {
    let pages = pages();
    let is_used = |name: &&str| pages.iter().any(|page| page.text.contains(name.trim_end_matches('>')));
    let unused: Vec<String> = foreign().into_iter().filter(|name| !is_used(name)).map(str::to_owned).collect();
    refuse("tests/tidy/foreign-names.txt lists only names that a page has", &unused);
}

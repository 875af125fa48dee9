//! Keeps the signatures of the public functions that `belay-proto` and `belay-config` had in the last release.
//!
//! The client in `tests/release/client.rs` calls only some of them. This test reads the source instead, and so covers all.

#![allow(clippy::unwrap_used)] // The tests' own functions stop a test that cannot go on.

use belay_tidy::{File, code, files, refuse, root};
use std::collections::BTreeSet;

const RECORDED: &str = "tests/release/functions.txt";

#[test]
fn each_released_function_keeps_its_signature() {
    let is_library =
        |file: &&File| ["proto/src/", "config/src/"].iter().any(|it| file.path.starts_with(it)) && file.is(".rs");
    let present: BTreeSet<String> = files().iter().filter(is_library).flat_map(signatures).collect();
    let all = present.iter().fold(String::new(), |all, line| all + line + "\n");
    std::fs::write(concat!(env!("CARGO_TARGET_TMPDIR"), "/functions.txt"), all).unwrap();
    let recorded = std::fs::read_to_string(root().join(RECORDED)).unwrap();
    let gone = Vec::from_iter(recorded.lines().filter(|line| !present.contains(*line)).map(str::to_owned));
    refuse("keep a released function, or remove it from the list and give the upgrade step in the changelog", &gone);
}

#[test]
fn a_signature_has_its_type_and_no_names_of_parameters_or_modules() {
    let text = "impl<'a> a::A<'a> {\n    pub const fn f(\n        mut self,\n        b: b::B,\n    ) -> u8 {\n    }\n}\n\
                pub(crate) fn g() {}\npub fn h<T>(mut t: T)\nwhere\n    T: C,\n{\n}";
    let file = File { path: "proto/src/a.rs".to_owned(), text: text.to_owned() };
    assert_eq!(signatures(&file), ["proto A::f(self, B) -> u8", "proto h<T>(T)"]);
}

/// The public functions of a formatted file. The lint `unreachable_pub` makes sure that clients can reach each of them.
fn signatures(file: &File) -> Vec<String> {
    let library = file.path.split('/').next().unwrap();
    let (mut found, mut owner, mut lines) = (Vec::new(), String::new(), code(file).into_iter().map(|(_, line)| line));
    while let Some(line) = lines.next() {
        let trimmed = line.trim_start();
        // The macro `table!` declares a method right after its enum.
        if line.starts_with("impl") || trimmed.starts_with("pub enum ") {
            let name = trimmed.trim_end_matches([' ', '{']).rsplit([' ', ':']).next().unwrap();
            owner = format!("{}::", name.split('<').next().unwrap());
        } else if line == "}" {
            owner.clear();
        } else if let Some(start) = ["pub fn ", "pub const fn "].iter().find_map(|prefix| trimmed.strip_prefix(prefix))
        {
            let mut text = start.to_owned();
            while !text.contains('{') && !text.ends_with(';') && !text.ends_with(" where") {
                text = format!("{text} {}", lines.next().unwrap().trim());
            }
            let text = text.split('{').next().unwrap().trim_end_matches([' ', ';']).trim_end_matches(" where");
            found.push(format!("{library} {owner}{}", without_names(&text.replace("( ", "(").replace(", )", ")"))));
        }
    }
    found
}

/// Removes each word in lower case before a colon, which names a parameter or a module.
fn without_names(signature: &str) -> String {
    let mut kept = String::new();
    let mut rest = signature;
    while let Some((before, after)) = rest.split_once(':') {
        let stem = before.trim_end_matches(|c: char| c.is_alphanumeric() || c == '_');
        let after = after.trim_start_matches([':', ' ']);
        let is_name = before[stem.len()..].starts_with(|c: char| c.is_lowercase() || c == '_');
        kept += if is_name { stem } else { &rest[..rest.len() - after.len()] };
        rest = after;
    }
    (kept + rest).replace("(mut ", "(").replace(", mut ", ", ")
}

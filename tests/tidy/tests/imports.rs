//! Rules about the imports between the files of a crate. Some folders have no circles. In `cli/src`, commands also
//! stand beside each other, and shared code below them.

use belay_tidy::{File, code, files, refuse};
use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::vec::IntoIter;

/// The root of the commands' crate.
const CLI: &str = "cli/src/lib.rs";

/// The root of a crate, and the folder beside it that has no circles; empty for the whole crate.
const WITHOUT_CIRCLES: [(&str, &str); 5] = [
    (CLI, ""),
    ("agents/libvirt/src/main.rs", ""),
    ("agents/resources/src/main.rs", ""),
    ("daemon/src/lib.rs", ""),
    ("config/src/lib.rs", "reader/"),
];

/// The files that each file imports. The paths begin in the folder of the crate's root.
type Imports = BTreeMap<String, BTreeSet<String>>;

type Tokens = Peekable<IntoIter<String>>;

#[test]
fn a_command_imports_only_its_own_files_and_shared_code() {
    refuse(
        "commands import no commands, and shared code imports none (ARCHITECTURE.md)",
        &upward(&imports(CLI, &files())),
    );
}

#[test]
fn no_files_import_each_other_in_a_circle() {
    let (files, mut broken) = (files(), Vec::new());
    for (root, folder) in WITHOUT_CIRCLES {
        let imports = imports(root, &files);
        assert!(imports.keys().any(|path| path.starts_with(folder)), "there is no {folder} beside {root}");
        for all in circles(&imports) {
            if all.iter().any(|path| path.starts_with(folder)) {
                broken.push(format!("{} files of {root}: {}", all.len(), all.join(" ")));
            }
        }
    }
    refuse("move what both sides need into a file below them", &broken);
}

#[test]
fn the_layers_of_the_engine_import_only_downwards() {
    // `state` and `overview` are one layer: the overview reads the records, and their transitions ask the overview.
    let layers: [&[&str]; 7] = [
        &["abilities", "mutant", "reason"],
        &["life", "placement"],
        &["state", "overview"],
        &["plan"],
        &["work", "show"],
        &["apply"],
        &["node", "what_if"],
    ];
    let layer = |path: &str| {
        let top = *module(path).first()?;
        Some(layers.iter().position(|layer| layer.contains(&top)).unwrap_or_else(|| panic!("give {top} a layer")))
    };
    let imports = imports("engine/src/lib.rs", &files());
    let pairs = imports.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to)));
    let upward = pairs.filter(|(from, to)| layer(from).is_some() && layer(from) < layer(to));
    let broken: Vec<String> = upward.map(|(from, to)| format!("{from} imports {to}")).collect();
    refuse("a module of the engine imports only its own layer and those below it (ARCHITECTURE.md)", &broken);
}

#[test]
fn each_way_to_write_an_import_is_found() {
    let found = |text: &str| {
        let others =
            ["lib.rs", "belay/mod.rs", "belay/why/mod.rs", "belay/why/host.rs", "belay/vm/add.rs", "old/mod.rs"];
        let file = |path: &str, text: &str| File { path: format!("cli/src/{path}"), text: text.to_owned() };
        let mut files = Vec::from(others.map(|path| file(path, "")));
        files.push(file("belay/vm/mod.rs", text));
        Vec::from_iter(imports(CLI, &files).remove("belay/vm/mod.rs").unwrap()).join(" ")
    };
    for (text, expected) in [
        ("use crate::{old, belay::{why::{self as w, host::{a, b}}}};", "belay/why/host.rs belay/why/mod.rs old/mod.rs"),
        ("use super::why as w; fn f() { w::host::a() }", "belay/why/host.rs belay/why/mod.rs"),
        ("fn f() { super::super::old::run(crate::NAME) }", "lib.rs old/mod.rs"),
        ("pub(in crate::belay) fn f() { for a in add::ALL {} }", "belay/vm/add.rs"),
        ("use super::*;", "belay/mod.rs"),
        ("fn f() { self::add::run() }", "belay/vm/add.rs"),
        ("fn f() { add::run::<u8>('\"', super::A, \"\") }", "belay/mod.rs belay/vm/add.rs"),
        ("mod add; pub(super) fn f(add: u8) { g(\"\\\" crate::A\", r#\"\" crate::A\"#) } // crate::A", ""),
    ] {
        assert_eq!(found(text), expected, "{text}");
    }
}

#[test]
fn a_circle_through_the_root_of_a_program_is_found_beside_a_library() {
    let sources = [("lib.rs", ""), ("main.rs", "fn main() { work::run() }"), ("work.rs", "use crate::lock;")];
    let files = sources.map(|(path, text)| File { path: format!("src/{path}"), text: text.to_owned() });
    assert_eq!(Vec::from_iter(circles(&imports("src/main.rs", &files))), [["main.rs", "work.rs"]]);
}

#[test]
fn each_kind_of_forbidden_import_is_found() {
    let one = |from: &str, to: &str| (from.to_owned(), BTreeSet::from([to.to_owned()]));
    for (from, to) in [
        ("belay/why/mod.rs", "belay/status.rs"),
        ("belay/status.rs", "belay/mod.rs"),
        ("belay/status.rs", "old/shared/ring.rs"),
        ("belay/mod.rs", "old/clustat/mod.rs"),
        ("old/clulog.rs", "belay/status.rs"),
        ("old/shared/ring.rs", "old/clulog.rs"),
        ("shared/names.rs", "belay/status.rs"),
        ("shared/names.rs", "lib.rs"),
        ("shared/names.rs", "setup/host.rs"),
        ("setup/host.rs", "belay/init.rs"),
    ] {
        assert_eq!(upward(&Imports::from([one(from, to)])).len(), 1, "{from} imports {to}");
    }
    let imports = Imports::from([one("a", "b"), one("b", "c"), one("c", "a"), one("d", "a")]);
    assert_eq!(circles(&imports), BTreeSet::from([vec!["a".to_owned(), "b".to_owned(), "c".to_owned()]]));
}

/// The imports that do not point downwards.
fn upward(imports: &Imports) -> Vec<String> {
    let may_import = |from: &str, to: &str| match (&module(from)[..], &module(to)[..]) {
        (_, ["shared", ..]) | (["old", ..], ["old", "shared", ..]) => true,
        (["belay" | "old" | "setup", ..], ["setup", ..]) => true,
        // The list of a group calls its commands.
        ([list @ ("belay" | "old")], [group, _, ..]) => list == group,
        (from @ ["belay" | "old" | "setup" | "shared", ..], to) => to.len() > 1 && from.get(..2) == to.get(..2),
        // The program, the documents and the fuzz targets are above all commands.
        _ => true,
    };
    let pairs = imports.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to)));
    pairs.filter(|(from, to)| !may_import(from, to)).map(|(from, to)| format!("{from} imports {to}")).collect()
}

/// The sets of files in which each file reaches all others.
fn circles(imports: &Imports) -> BTreeSet<Vec<String>> {
    let reached = |from: &String| {
        let (mut reached, mut next) = (BTreeSet::new(), vec![from]);
        while let Some(file) = next.pop() {
            next.extend(imports.get(file).into_iter().flatten().filter(|to| reached.insert((*to).clone())));
        }
        reached
    };
    let reach: Imports = imports.keys().map(|file| (file.clone(), reached(file))).collect();
    let circle = |(file, all): (&String, &BTreeSet<String>)| -> Vec<String> {
        all.iter().filter(|other| reach[*other].contains(file)).cloned().collect()
    };
    reach.iter().map(circle).filter(|circle| !circle.is_empty()).collect()
}

/// The module of a file.
fn module(path: &str) -> Vec<&str> {
    path.trim_end_matches(".rs").split('/').filter(|part| !["mod", "lib", "main"].contains(part)).collect()
}

/// Reads the imports of all files of the crate with this root. Tests may import everything.
fn imports(root: &str, files: &[File]) -> Imports {
    let folder = root.trim_end_matches(|c| c != '/');
    // A package can have a program and a library. `crate::` means only one of them.
    let is_other_root = |file: &File| file.path != root && (file.is("src/lib.rs") || file.is("src/main.rs"));
    let sources = files.iter().filter(|file| file.is(".rs") && !file.is_test() && !is_other_root(file));
    let sources: Vec<_> = sources.filter_map(|file| Some((file.path.strip_prefix(folder)?, file))).collect();
    assert!(!sources.is_empty(), "{folder} has no code");
    let modules: BTreeMap<Vec<&str>, &str> = sources.iter().map(|(path, _)| (module(path), *path)).collect();
    let of_file = |path: &str, file: &File| {
        let (paths, names) = paths(file);
        let imported = paths.iter().filter_map(|written| {
            let (first, rest) = written.split_first()?;
            let parts = names.get(first).map_or(std::slice::from_ref(first), Vec::as_slice).iter().chain(rest);
            // A path of another crate ends in this file.
            let mut target = module(path);
            for part in parts {
                match part.as_str() {
                    "crate" => target.clear(),
                    "super" => drop(target.pop()),
                    "self" => {}
                    part => target.push(part),
                }
            }
            (0..=target.len()).rev().find_map(|length| modules.get(&target[..length])).copied()
        });
        imported.filter(|other| *other != path).map(str::to_owned).collect()
    };
    sources.iter().map(|(path, file)| ((*path).to_owned(), of_file(path, file))).collect()
}

/// All paths in a file, and the path of each name that a `use` brings in.
fn paths(file: &File) -> (Vec<Vec<String>>, BTreeMap<String, Vec<String>>) {
    let text: Vec<&str> = code(file).into_iter().map(|(_, line)| line).collect();
    let mut tokens = tokens(&text.join("\n")).into_iter().peekable();
    let (mut paths, mut names) = (Vec::new(), BTreeMap::new());
    while let Some(token) = tokens.next() {
        let mut found = Vec::new();
        if token == "use" {
            tree(Vec::new(), &mut tokens, &mut found);
            names.extend(found.iter().filter(|(_, path)| path.len() > 1).cloned());
        } else if token == "pub" && tokens.next_if_eq("(").is_some() {
            // The path in `pub(in …)` imports nothing.
            tokens.find(|token| token == ")");
        } else if tokens.next_if_eq("::").is_some() {
            tree(vec![token], &mut tokens, &mut found);
        }
        paths.extend(found.into_iter().map(|(_, path)| path));
    }
    // A name can equal the first part of its own path, as in `use watch::watch`.
    names.retain(|name, path| path.first() != Some(name));
    (paths, names)
}

/// Reads the rest of a path with its groups. Each end is one result: its name and its whole path.
fn tree(mut path: Vec<String>, tokens: &mut Tokens, found: &mut Vec<(String, Vec<String>)>) {
    if tokens.next_if_eq("{").is_some() {
        while tokens.peek().is_some() && tokens.next_if_eq("}").is_none() {
            tree(path.clone(), tokens, found);
            tokens.next_if_eq(",");
        }
        return;
    }
    path.extend(tokens.next().filter(|part| part != "self" || path.is_empty()));
    if tokens.next_if_eq("::").is_some() {
        return tree(path, tokens, found);
    }
    let name = tokens.next_if_eq("as").and_then(|_| tokens.next()).or_else(|| path.last().cloned());
    found.push((name.unwrap_or_default(), path));
}

/// Words, `::` and single signs, without comments, strings and blanks.
fn tokens(mut text: &str) -> Vec<String> {
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let after = |start: usize, end: &str| text[start..].find(end).map_or(text.len(), |at| start + at + end.len());
        let word = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
        let (length, counts) = match text.as_bytes() {
            [b'/', b'/', ..] => (after(2, "\n"), false),
            [b'r', b'#', b'"', ..] => (after(3, "\"#"), false),
            [b'r', b'"', ..] => (after(2, "\""), false),
            [b'\'', b'"', b'\'', ..] => (3, false),
            [b'"', rest @ ..] => {
                let mut escaped = false;
                let is_end = |byte: &u8| {
                    let is_end = *byte == b'"' && !escaped;
                    escaped = *byte == b'\\' && !escaped;
                    is_end
                };
                (rest.iter().position(is_end).map_or(text.len(), |at| at + 2), false)
            }
            [b':', b':', ..] => (2, true),
            _ => (word.max(first.len_utf8()), !first.is_whitespace()),
        };
        tokens.extend(counts.then(|| text[..length].to_owned()));
        text = &text[length..];
    }
    tokens
}

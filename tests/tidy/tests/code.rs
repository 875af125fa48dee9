//! Rules about code: forbidden calls, the sizes of files, and the dependencies between crates.

use belay_tidy::{code, files, refuse, root};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

/// The decisions of the engine and the drivers must depend only on entries and events, so that all hosts and the
/// simulator decide the same.
#[test]
fn engine_and_drivers_touch_neither_files_nor_clocks_nor_chance() {
    let forbidden = [
        "tokio",
        "std::net",
        "std::fs",
        "std::thread",
        "std::process",
        "std::env",
        "std::io",
        "Instant",
        "SystemTime",
        "HashMap",
        "HashSet",
        "rand::",
        "println!",
        "eprintln!",
        "dbg!",
        "thread_local!",
        "static mut",
        "unsafe",
    ];
    let mut broken = Vec::new();
    let pure =
        |path: &str| ["engine/src/", "driver/src/", "upgrade/src/"].iter().any(|folder| path.starts_with(folder));
    for file in files().iter().filter(|file| pure(&file.path) && file.is(".rs")) {
        // This file switches the deliberate faults, which only the simulator's feature compiles.
        let switch = file.path == "engine/src/mutant.rs";
        for (number, line) in code(file) {
            let found = forbidden.iter().filter(|word| line.contains(**word) && !(switch && **word == "thread_local!"));
            broken.extend(found.map(|word| format!("{}:{number}: {word}", file.path)));
        }
    }
    refuse("engine, drivers and conversions are pure (ARCHITECTURE.md)", &broken);
}

/// The engine reads configurations too, so the same rule holds for their reader.
#[test]
fn vocabulary_and_configuration_do_no_io() {
    let forbidden = [
        "tokio",
        "TcpStream",
        "TcpListener",
        "Udp",
        "std::fs",
        "std::thread",
        "std::process",
        "Instant",
        "SystemTime",
        "println!",
    ];
    let mut broken = Vec::new();
    let pure = |path: &str| path.starts_with("proto/src/") || path.starts_with("config/src/");
    for file in files().iter().filter(|file| pure(&file.path) && file.is(".rs")) {
        for (number, line) in code(file) {
            let found = forbidden.iter().filter(|word| line.contains(**word));
            broken.extend(found.map(|word| format!("{}:{number}: {word}", file.path)));
        }
    }
    refuse("proto and config do no I/O (ARCHITECTURE.md)", &broken);
}

#[test]
fn no_file_is_too_long() {
    let mut broken = Vec::new();
    for file in files().iter().filter(|file| file.is(".rs")) {
        // Comments are free, so that nobody cuts an explanation to meet the limit.
        let lines = file.text.lines().filter(|line| !line.trim_start().starts_with("//")).count();
        let limit = if file.is_test() { 800 } else { 600 };
        if lines > limit {
            broken.push(format!("{} has {lines} lines", file.path));
        } else if lines > 500 {
            println!("{} has {lines} lines: does it still have one subject?", file.path);
        }
    }
    refuse("a file has one subject (CONTRIBUTING.md)", &broken);
}

#[test]
fn every_file_begins_with_a_description() {
    let opens = |text: &str| text.starts_with("//!") || text.starts_with("#![") && text.contains("\n//!");
    let broken: Vec<String> = files()
        .iter()
        .filter(|file| file.is(".rs") && !file.is_test() && !opens(&file.text))
        .map(|file| format!("{} does not open with `//!`", file.path))
        .collect();
    refuse("a module begins with a description (CONTRIBUTING.md)", &broken);
}

#[test]
fn no_file_has_a_name_without_meaning() {
    let names = ["util", "utils", "common", "helper", "helpers", "misc", "stuff", "types"];
    let mut broken = Vec::new();
    for file in files().iter().filter(|file| file.is(".rs")) {
        let parts = file.path.trim_end_matches(".rs").split('/');
        broken.extend(parts.filter(|part| names.contains(part)).map(|part| format!("{}: {part}", file.path)));
    }
    refuse("a name must say what the file contains", &broken);
}

#[test]
fn the_code_contains_no_notes_about_later_work() {
    let marks = [
        concat!("TO", "DO"),
        concat!("FIX", "ME"),
        concat!("X", "XX"),
        concat!("todo", "!("),
        concat!("unimplemented", "!("),
    ];
    let mut broken = Vec::new();
    for file in
        files().iter().filter(|file| file.is(".rs") || file.is(".sh") || file.is("Makefile") || file.is(".toml"))
    {
        for (number, line) in file.lines() {
            broken.extend(
                marks.iter().filter(|mark| line.contains(**mark)).map(|mark| format!("{}:{number}: {mark}", file.path)),
            );
        }
    }
    refuse("finish the work or leave it out", &broken);
}

/// At the end of a long expression, a condition that ignores the value hides the point of the line.
#[test]
fn conditions_are_written_with_if() {
    let mut broken = Vec::new();
    for file in files().iter().filter(|file| file.is(".rs")) {
        let found = file.lines().filter(|(_, line)| line.contains(concat!(".filter(|", "_|")));
        broken.extend(found.map(|(number, _)| format!("{}:{number}", file.path)));
    }
    refuse("write a condition that ignores the value with `if` or `&&`", &broken);
}

/// The crates of this workspace that each crate may use. Tests may use all.
#[test]
fn crates_depend_only_on_the_crates_below_them() {
    let allowed: BTreeMap<&str, &[&str]> = BTreeMap::from([
        ("belay-proto", &[][..]),
        ("belay-config", &["belay-proto"]),
        ("belay-system", &["belay-proto"]),
        ("belay-engine", &["belay-proto", "belay-config"]),
        ("belay-driver", &["belay-proto", "belay-config", "belay-engine"]),
        ("belay-upgrade", &["belay-proto", "belay-config"]),
        ("belayd", &["belay-proto", "belay-config", "belay-system", "belay-engine", "belay-driver", "belay-upgrade"]),
        ("belay-agent-libvirt", &["belay-proto", "belay-config", "belay-system"]),
        ("belay-agent-resources", &["belay-proto", "belay-system"]),
        ("fence-belay-demo", &["belay-system"]),
        ("belay-witness", &["belay-proto", "belay-system"]),
        ("belay-cli", &["belay-proto", "belay-config", "belay-system", "belay-engine", "belay-witness"]),
    ]);
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".into());
    let out = Command::new(cargo)
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    let metadata: Value = serde_json::from_slice(&out.stdout).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let ours: BTreeSet<&str> = packages.iter().filter_map(|package| package["name"].as_str()).collect();
    let mut broken = Vec::new();
    for package in packages {
        let (name, manifest) = (package["name"].as_str().unwrap(), package["manifest_path"].as_str().unwrap());
        let tests_only = manifest.contains("/tests/") || manifest.contains("/benches/") || name == "belay-demo";
        if tests_only {
            continue;
        }
        let Some(allowed) = allowed.get(name) else {
            broken.push(format!("{name} is new: add its allowed dependencies to this test and to ARCHITECTURE.md"));
            continue;
        };
        let known = package["dependencies"].as_array().unwrap().iter().filter(|dependency| dependency["kind"] != "dev");
        let known = known.filter_map(|dependency| dependency["name"].as_str()).filter(|known| ours.contains(known));
        broken.extend(known.filter(|known| !allowed.contains(known)).map(|known| format!("{name} depends on {known}")));
    }
    refuse("dependencies point one way (ARCHITECTURE.md)", &broken);
}

#[test]
fn every_crate_obeys_the_lints_and_every_shared_dependency_is_used() {
    let files = files();
    let manifests: Vec<_> = files.iter().filter(|file| file.is("/Cargo.toml")).collect();
    let mut broken: Vec<String> = manifests
        .iter()
        .filter(|file| !file.text.contains("[lints]\nworkspace = true"))
        .map(|file| format!("{} does not use the lints of the workspace", file.path))
        .collect();
    let workspace = files.iter().find(|file| file.path == "Cargo.toml").unwrap();
    let shared = workspace.text.split("[workspace.dependencies]").nth(1).unwrap().split("\n[").next().unwrap();
    for name in shared.lines().filter_map(|line| line.split_once(" = ")).map(|(name, _)| name) {
        let used = |text: &str| {
            text.lines()
                .any(|line| line.starts_with(&format!("{name}.workspace")) || line.starts_with(&format!("{name} = ")))
        };
        if !manifests.iter().any(|file| used(&file.text)) {
            broken.push(format!("Cargo.toml: no crate uses {name}"));
        }
    }
    for file in &manifests {
        // `cargo clippy --all-targets` selects only the programs that are tests or benchmarks.
        let is_unchecked = |target: &str| target.contains("\ntest = false") && !target.contains("\nbench = true");
        if file.text.split("\n[").filter(|table| table.starts_with("[test]]")).any(is_unchecked) {
            broken.push(format!(
                "{}: clippy skips a test program with `test = false` unless it has `bench = true`",
                file.path
            ));
        }
    }
    refuse("manifests", &broken);
}

/// Clippy refuses the other ways to run a program or to replace a file, but it cannot see a path.
#[test]
fn only_the_system_crate_reads_mounts_and_processes() {
    let forbidden = ["mountinfo\"", "/mounts\"", "/stat\"", "/environ\"", "read_dir(\"/proc\")", "pidfd_open"];
    let product = ["agents/", "cli/", "daemon/", "demo/fence-demo/"];
    let mut broken = Vec::new();
    for file in files().iter().filter(|file| file.is(".rs") && !file.is_test()) {
        if product.iter().any(|folder| file.path.starts_with(folder)) {
            for (number, line) in code(file) {
                let found = forbidden.iter().filter(|word| line.contains(**word));
                broken.extend(found.map(|word| format!("{}:{number}: {word}", file.path)));
            }
        }
    }
    refuse("use belay_system::mounts and belay_system::process", &broken);
}

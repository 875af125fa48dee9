//! Everything that the last release offered still exists: installed programs and units, commands, flags, and the names in Varlink.

use super::{NEW, PATIENCE};
use anyhow::{Result, ensure};
use belay_lab::cluster::make_packages;
use belay_lab::lab::{built, repository};
use belay_lab::suite::Suite;
use belay_lab::{command, released};
use libtest_mimic::Trial;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("interfaces", || Ok(()))
        .scene("every program, command and flag of the release exists", |()| programs())
        .scene("every Varlink type, method and field of the release exists", |()| varlink())
        .tests()
}

fn programs() -> Result<()> {
    let (old, new) = (installed(released::BUILD).unwrap(), installed(NEW).unwrap());
    keeps(&old, &new, "usr/sbin/clustat").unwrap();

    let offered = |belay: &Path, belayd: &Path| {
        let mut all = BTreeSet::new();
        read_help(belay, "belay", "--help", &mut all).unwrap();
        read_help(belayd, "belayd", "--help", &mut all).unwrap();
        // The commands of the Cluster Suite are links to belay.
        for name in old.iter().filter_map(|file| file.strip_prefix("usr/sbin/")).filter(|name| !name.contains("belay"))
        {
            read_help(belay, name, "-h", &mut all).unwrap();
        }
        all
    };
    let old = offered(&released::file("belay").unwrap(), &released::file("belayd").unwrap());
    let new = offered(&built("belay"), &built("belayd"));
    for sample in ["belay vm add --dry-run", "belay events -f", "belayd --agent", "clusvcadm -n"] {
        keeps(&old, &new, sample)?;
    }
    Ok(())
}

fn varlink() -> Result<()> {
    let file = "proto/src/io.belay.Cluster.varlink";
    let old = declarations(&released::file("src").unwrap().join(file)).unwrap();
    let new = declarations(&repository().join(file)).unwrap();
    assert!(old["method Status"].contains(&"members:[]Member".to_owned()), "{old:?}");
    for (name, parts) in &old {
        // A type may have got a name. Its fields count where it is used.
        let spelled_out = |part: &String| {
            let named = part.split_once(':').map(|(field, kind)| (field, format!("type {kind}")));
            match named
                .filter(|(_, kind)| !old.contains_key(kind))
                .and_then(|(field, kind)| Some((field, new.get(&kind)?)))
            {
                Some((field, inner)) => [&[format!("{field}:")], &inner[1..]].concat(),
                None => vec![part.clone()],
            }
        };
        let mut now = new.get(name).into_iter().flatten().flat_map(spelled_out);
        for part in parts {
            assert!(now.any(|kept| kept == *part), "{name} has lost `{part}`");
        }
    }
    Ok(())
}

/// The `sample` proves that the list of the release was read.
fn keeps(old: &BTreeSet<String>, new: &BTreeSet<String>, sample: &str) -> Result<()> {
    ensure!(old.contains(sample), "`{sample}` was not found in the release: {old:?}");
    ensure!(old.is_subset(new), "only the release has {:?}", old.difference(new).collect::<Vec<_>>());
    Ok(())
}

/// The programs and units in the packages of a build.
fn installed(build: &str) -> Result<BTreeSet<String>> {
    let mut files = BTreeSet::new();
    for package in fs::read_dir(make_packages(build)?)? {
        let list = command::must(Command::new("dpkg-deb").arg("--contents").arg(package?.path()), PATIENCE)?;
        let paths =
            list.lines().filter(|line| !line.starts_with('d')).filter_map(|line| line.split_whitespace().nth(5));
        let wanted =
            paths.filter(|path| ["bin/", "libexec/", "systemd/system/"].iter().any(|part| path.contains(part)));
        files.extend(wanted.map(|path| path.trim_start_matches("./").to_owned()));
    }
    Ok(files)
}

/// Adds a command with each of its flags, and the same for the commands below it.
fn read_help(program: &Path, words: &str, help: &str, all: &mut BTreeSet<String>) -> Result<()> {
    let (name, arguments) = words.split_once(' ').unwrap_or((words, ""));
    let output = command::run(Command::new(program).arg0(name).args(arguments.split_whitespace()).arg(help), PATIENCE)?;
    all.insert(format!("{words} {help} ends with {:?}", output.code));
    let text = output.stdout + &output.stderr;
    for line in text.lines() {
        let flags = line.split([' ', ',']).filter(|word| !word.is_empty()).take_while(|word| word.starts_with('-'));
        all.extend(flags.map(|flag| format!("{words} {flag}")));
    }
    // `belay --help` lists its commands in several sections.
    let (first, end) = if words == "belay" { ("Usage:", "Options:") } else { ("Commands:", "") };
    let commands = text.lines().skip_while(|line| !line.starts_with(first)).skip(1).take_while(|line| *line != end);
    for below in commands.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()) {
        all.insert(format!("{words} {below}").trim_end().to_owned());
        if name == "belay" && !["", "help"].contains(&below) {
            read_help(program, &format!("{words} {below}"), help, all)?;
        }
    }
    Ok(())
}

/// Each declaration of an interface, with its fields and their types and its variants, in order.
fn declarations(file: &Path) -> Result<BTreeMap<String, Vec<String>>> {
    let (mut all, mut name) = (BTreeMap::<String, Vec<String>>::new(), String::new());
    for line in fs::read_to_string(file)?.lines().filter(|line| !line.trim_start().starts_with('#')) {
        if line.starts_with(char::is_alphabetic) {
            line.split('(').next().unwrap_or(line).trim().clone_into(&mut name);
        }
        let line = line.replace(' ', "");
        let parts = line.split(['(', ')', ',']).filter(|part| !part.is_empty());
        all.entry(name.clone()).or_default().extend(parts.map(str::to_owned));
    }
    Ok(all)
}

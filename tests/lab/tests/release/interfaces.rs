//! Everything that the last release offered still exists: installed programs and units, commands, flags, and the names in
//! Varlink.

use super::help::{self, Commands};
use super::{NEW, PATIENCE, answers, files};
use anyhow::{Result, ensure};
use belay_lab::cluster::make_packages;
use belay_lab::lab::{built, repository};
use belay_lab::released::BUILD as OLD;
use belay_lab::suite::Suite;
use belay_lab::{command, released};
use libtest_mimic::Trial;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("interfaces", || Ok(()))
        .scene("every program, command and flag of the release exists", |()| programs())
        .scene("every Varlink type, method and field of the release exists", |()| varlink())
        .scene("every command and flag of the release has a call or a reason", |()| coverage())
        .scene("every call has its answer, and every correction its call", |()| files::promised().map(drop))
        .scene("only additions, other times and other sentences are equivalent", |()| answers::check_equivalence())
        .tests()
}

/// What the help texts of a build offer. `files` are the installed programs.
fn offered(build: &str, files: &BTreeSet<String>) -> Result<Commands> {
    let program = |name| if build == NEW { Ok(built(name)) } else { released::file(name) };
    let mut all = Commands::default();
    all.read(&program("belay")?, "belay", "--help")?;
    all.read(&program("belayd")?, "belayd", "--help")?;
    // The commands of the Cluster Suite are links to belay.
    for name in files.iter().filter_map(|file| file.strip_prefix("usr/sbin/")).filter(|name| !name.contains("belay")) {
        all.read(&program("belay")?, name, "-h")?;
    }
    Ok(all)
}

fn programs() -> Result<()> {
    let files = installed(OLD)?;
    keeps(&files, &installed(NEW)?, "usr/sbin/clustat")?;
    let (mut old, new) = (offered(OLD, &files)?.lines(), offered(NEW, &files)?.lines());
    for line in removed()? {
        ensure!(old.remove(&line) && !new.contains(&line), "removed.txt: `{line}` has not been removed");
    }
    let samples = ["belay vm add --dry-run", "belay events -f", "belayd --agent", "clusvcadm -n"];
    samples.into_iter().try_for_each(|sample| keeps(&old, &new, sample))
}

/// The commands and flags that were removed. The other lines are metrics.
fn removed() -> Result<BTreeSet<String>> {
    let lines = files::exceptions("removed.txt")?.into_iter().map(|item| item.line);
    Ok(lines.filter(|line| !line.starts_with("belay_")).collect())
}

fn coverage() -> Result<()> {
    help::have_reasons(&(&offered(OLD, &installed(OLD)?)?.uncalled()? - &removed()?))
}

fn varlink() -> Result<()> {
    let file = "proto/src/io.belay.Cluster.varlink";
    let old = declarations(&released::file("src").unwrap().join(file)).unwrap();
    let new = declarations(&repository().join(file)).unwrap();
    assert!(old["method Status"].contains(&"members:[]Member".to_owned()), "{old:?}");
    for (name, parts) in &old {
        // A type may have got a name. Its fields count where it is used.
        let spelled_out = |part: &String| {
            let named = part.rfind([':', '?']).map(|at| (&part[..=at], format!("type {}", &part[at + 1..])));
            match named
                .filter(|(_, kind)| !old.contains_key(kind))
                .and_then(|(field, kind)| Some((field, new.get(&kind)?)))
            {
                Some((field, inner)) => [&[field.to_owned()], &inner[1..]].concat(),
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

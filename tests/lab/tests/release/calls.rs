//! The calls of `tests/release/calls.txt` get the answers that the last release gave. The ignored suite `record` asks a
//! cluster of the release, and writes its answers to that file. They may only extend the answers of earlier releases.

use super::answers::{Answer, Kind};
use super::{HOSTS, NEW, PATIENCE, must, steps};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::lab::repository;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, released, until};
use libtest_mimic::Trial;
use std::fmt::Write as _;
use std::fs;

const FILE: &str = "tests/release/calls.txt";

/// Where this build's `belay` is while that of the release has its place.
const NEW_CLIENT: &str = "/opt/new";

const VMS: [&str; 3] = ["web1", "web2", "db1"];

struct Call {
    /// The comments before it, and its own line.
    head: String,
    kind: Kind,
    command: String,
    /// None until it is recorded.
    answer: Option<Answer>,
}

pub(crate) fn tests() -> Vec<Trial> {
    let ours = Suite::new("calls", || boot(NEW))
        .scene("calls get the answers of the release", |cluster| compare(cluster, read()?.iter()));
    let theirs = Suite::new("calls_old_client", || boot(NEW))
        .scene("the client of the release gets the same answers", with_old_client);
    let recording = Suite::new("record", || boot(released::BUILD))
        .ignored()
        .scene("the release answers the calls", |cluster| record(cluster, &mut read()?));
    [ours, theirs, recording].into_iter().flat_map(Suite::tests).collect()
}

fn with_old_client(cluster: &Cluster) -> Result<()> {
    cluster.lab.share(&released::file("belay")?)?;
    let exchange = format!("mkdir {NEW_CLIENT} && mv /usr/bin/belay {NEW_CLIENT} && install {SHARED}/belay /usr/bin");
    must(&cluster.lab.hosts()[0], &exchange)?;
    // The calls of Varlink use no client, and no later call needs their effects.
    compare(cluster, read()?.iter().filter(|call| !call.command.contains("varlink ")))
}

fn boot(build: &'static str) -> Result<Cluster> {
    let cluster = Cluster::boot_with(build, &HOSTS, &[])?;
    for (number, vm) in (1..).zip(VMS) {
        cluster.lab.add_guest(Guest::new(vm), number)?;
        cluster.watch.migrating(vm);
    }
    install_varlink(&cluster, &cluster.lab.hosts()[0])?;
    steps::settled(&cluster)?;
    Ok(cluster)
}

pub(crate) fn install_varlink(cluster: &Cluster, host: &Host) -> Result<()> {
    cluster.lab.share(&repository().join("tests/release/varlink"))?;
    must(host, &format!("install {SHARED}/varlink /usr/local/bin")).map(drop)
}

fn read() -> Result<Vec<Call>> {
    let (mut calls, mut head) = (Vec::<Call>::new(), String::new());
    for (number, line) in (1..).zip(fs::read_to_string(repository().join(FILE))?.lines()) {
        let place = || format!("{FILE}:{number}");
        if let Some(part) = line.strip_prefix("  ") {
            let call = calls.last_mut().with_context(place)?;
            match part {
                "?" => call.answer = None,
                _ => call.answer.as_mut().with_context(place)?.read_line(part).with_context(place)?,
            }
            continue;
        }
        writeln!(head, "{line}")?;
        if !line.is_empty() && !line.starts_with('#') {
            let (kind, command) = line.split_once("$ ").with_context(place)?;
            let (head, kind) = (std::mem::take(&mut head), Kind::named(kind).with_context(place)?);
            calls.push(Call { head, kind, command: command.to_owned(), answer: Some(Answer::default()) });
        }
    }
    ensure!(!calls.is_empty(), "{FILE} has no calls");
    Ok(calls)
}

fn ask(cluster: &Cluster, call: &Call) -> Result<Answer> {
    // A guest that is still booting ignores the power button, and its stop would take 10 s longer.
    for vm in VMS {
        let starts = cluster.watch.history(vm).iter().filter(|copy| !copy.incoming).count();
        until(&format!("{vm} boots"), PATIENCE, || cluster.lab.boots(vm).ok().filter(|&boots| boots >= starts))?;
    }
    let host = &cluster.lab.hosts()[0];
    let run = |path: &str| host.run_within(&format!("set -o pipefail; PATH={path}; {}", call.command), PATIENCE);
    let mut output = run("$PATH")?;
    // Commands that simulate, or show the effects of a change, run the engine on the daemon's state. An older engine refuses that
    // state and changes nothing. Later calls need the change. `belay service list` only leaves the resources out.
    if output.stderr.contains("which this build does not know") {
        output = run(&format!("{NEW_CLIENT}:$PATH"))?;
    }
    eprintln!("{:5.1} s  {}  {}", output.took.as_secs_f64(), call.command, output.stderr.trim_end());
    Ok(Answer::of(call.kind, &output))
}

/// Describes how an answer breaks the recorded one.
fn difference(call: &Call, answer: &Answer) -> Option<String> {
    let recorded = call.answer.as_ref().filter(|recorded| !answer.is_equivalent(call.kind, recorded))?;
    Some(format!("\n$ {}\nrecorded:\n{recorded}now:\n{answer}", call.command))
}

fn record(cluster: &Cluster, calls: &mut [Call]) -> Result<()> {
    let (mut text, mut differences) = (String::new(), String::new());
    for call in calls {
        let answer = ask(cluster, call)?;
        differences.extend(difference(call, &answer));
        write!(text, "{}{answer}", call.head)?;
        call.answer = Some(answer);
    }
    ensure!(
        differences.is_empty(),
        "the release breaks answers of earlier ones, so {FILE} is unchanged:\n{differences}"
    );
    Ok(fs::write(repository().join(FILE), text)?)
}

fn compare<'a>(cluster: &Cluster, calls: impl Iterator<Item = &'a Call>) -> Result<()> {
    let mut differences = String::new();
    for call in calls {
        ensure!(call.answer.is_some(), "`{}` has no answer yet: {FILE} says how to record it", call.command);
        differences.extend(difference(call, &ask(cluster, call)?));
    }
    ensure!(differences.is_empty(), "answers differ from {FILE}:\n{differences}");
    cluster.check_guests()
}

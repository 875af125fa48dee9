//! The calls of `tests/release/calls.txt` get the answers that the last release gave. The ignored suite `calls_record`
//! asks a cluster of that release, and writes `tests/release/answers.txt`.

use super::answers::{Answer, Kind};
use super::files::{self, Call, Item};
use super::{HOSTS, NEW, PATIENCE, must, steps};
use anyhow::{Context, Result, bail, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::command::Output;
use belay_lab::guest::SHARED;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, Lab, disk, expect, released, until};
use libtest_mimic::Trial;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::Path;

/// Where this build's `belay` is while that of the release has its place.
const NEW_CLIENT: &str = "/opt/new";

/// How a client says that it cannot read the state of a newer daemon.
const REFUSAL: &str = "which this build does not know";

/// The calls start the last one with `virsh`, as a VM that Belay does not manage.
const VMS: [&str; 4] = ["web1", "web2", "db1", "stray"];

pub(crate) fn tests() -> Vec<Trial> {
    let ours = Suite::new("calls", || boot(NEW)).scene("calls get the answers of the last release", compare);
    let theirs = Suite::new("calls_old_client", || boot(NEW))
        .scene("the client of the last release works within its listed limits", with_old_client);
    let recording =
        Suite::new("calls_record", || boot(released::BUILD)).ignored().scene("the release answers the calls", record);
    [ours, theirs, recording].into_iter().flat_map(Suite::tests).collect()
}

fn boot(build: &'static str) -> Result<Cluster> {
    // The recorded answers quote a configuration that leaves this setting out.
    let with_default_grace = |root: &Path| {
        let file = "etc/cluster/cluster.conf";
        disk::put(root, file, &fs::read_to_string(root.join(file))?.replace(r#" silent_grace="0""#, ""))
    };
    let prepare = |lab: &Lab| lab.hosts().iter().try_for_each(|host| lab.with_disk(&host.name, with_default_grace));
    let cluster = Cluster::boot_after(build, &HOSTS, &[], prepare)?;
    for (number, vm) in (1..).zip(VMS) {
        cluster.lab.add_guest(Guest::new(vm), number)?;
        cluster.watch.migrating(vm);
    }
    install_varlink(&cluster, &cluster.lab.hosts()[0])?;
    for file in fs::read_dir(files::path("files"))? {
        cluster.lab.share(&file?.path())?;
    }
    steps::settled(&cluster)?;
    Ok(cluster)
}

pub(crate) fn install_varlink(cluster: &Cluster, host: &Host) -> Result<()> {
    cluster.lab.share(&files::path("varlink"))?;
    must(host, &format!("install {SHARED}/varlink /usr/local/bin")).map(drop)
}

/// Makes a call, with `path` as the shell's `PATH`.
fn run(cluster: &Cluster, call: &Call, path: &str) -> Result<Output> {
    // A guest that is still booting ignores the power button, and its stop would take 10 s longer.
    for vm in VMS {
        let starts = cluster.watch.history(vm).iter().filter(|copy| !copy.incoming).count();
        until(&format!("{vm} boots"), PATIENCE, || cluster.lab.boots(vm).ok().filter(|&boots| boots >= starts))?;
    }
    let host = cluster.host(call.host)?;
    let shell = || host.run_within(&format!("set -o pipefail; PATH={path}; {}", call.command), PATIENCE);
    let output = match call.kind {
        Kind::Lab => act(cluster, host, &call.command)?,
        Kind::Until => {
            let attempt = || {
                let output = shell().ok().filter(Output::ok);
                if output.is_none() {
                    std::thread::sleep(std::time::Duration::from_millis(500));
                }
                output
            };
            let (output, took) = until(&call.command, PATIENCE, attempt)?;
            Output { took, ..output }
        }
        _ => shell()?,
    };
    let (seconds, status) = (output.took.as_secs_f64(), output.code.unwrap_or(-1));
    eprintln!("{seconds:5.1} s  ={status}  {}  {}", call.command, output.stderr.trim_end());
    Ok(output)
}

/// Does what no command on a host can do.
fn act(cluster: &Cluster, host: &Host, action: &str) -> Result<Output> {
    let began = std::time::Instant::now();
    match action {
        "cut the power" => host.power_cut()?,
        "switch on" => host.power_on()?,
        "wait for all hosts" => steps::settled(cluster)?,
        _ => bail!("the lab has no action `{action}`"),
    }
    Ok(Output { code: Some(0), stdout: String::new(), stderr: String::new(), took: began.elapsed() })
}

/// Describes how an answer breaks that of the release.
fn difference(call: &Call, output: &Output, expected: &Answer) -> Option<String> {
    let answer = Answer::of(call.kind, output);
    (!answer.is_equivalent(call.kind, expected))
        .then(|| format!("\n{}\nexpected:\n{expected}now:\n{answer}", call.line))
}

/// The calls stop and start these VMs, and let Belay write a `corosync.conf` for hosts that have no key.
fn expect_side_effects() {
    expect::boots(&["web1", "db1"]);
    expect::alarms(&["authkey-missing"]);
}

fn compare(cluster: &Cluster) -> Result<()> {
    expect_side_effects();
    let mut differences = String::new();
    for (call, promised) in files::calls()?.iter().zip(files::promised()?) {
        let output = run(cluster, call, "$PATH").with_context(|| format!("differences so far:\n{differences}"))?;
        differences.extend(difference(call, &output, &promised.answer));
    }
    ensure!(differences.is_empty(), "answers differ from the release; see tests/release/README.md:\n{differences}");
    cluster.check_guests()
}

/// Some commands run the engine on a copy of the daemon's state, which an older client cannot read. `old-client.txt`
/// must list exactly these commands, so that the test fails when another one stops working.
fn with_old_client(cluster: &Cluster) -> Result<()> {
    expect_side_effects();
    cluster.lab.share(&released::file("belay")?)?;
    let exchange = format!(
        "mkdir {NEW_CLIENT} && mv /usr/bin/belay {NEW_CLIENT} && install {SHARED}/belay /usr/bin && \
         for name in $(find /usr/sbin -lname '*/belay' -printf '%f '); do ln -s belay {NEW_CLIENT}/$name; done"
    );
    must(&cluster.lab.hosts()[0], &exchange)?;
    let limits = files::exceptions("old-client.txt")?;
    let mut unused: BTreeSet<&str> = limits.iter().map(|limit| limit.line.as_str()).collect();
    let mut differences = String::new();
    let answers = files::recorded()?.into_iter().zip(files::promised()?);
    for (call, (recorded, promised)) in files::calls()?.iter().zip(answers) {
        // The calls of Varlink use no client, and no later call needs their effects.
        if call.command.contains("varlink ") {
            continue;
        }
        let is_listed = |line: &&str| line.strip_prefix("refuses ").is_some_and(|it| call.command.contains(it));
        let listed = limits.iter().map(|limit| limit.line.as_str()).filter(is_listed).max_by_key(|line| line.len());
        if matches!(call.kind, Kind::Until) && listed.is_some() {
            // The old client would refuse each attempt, so the wait would never end.
            run(cluster, call, &format!("{NEW_CLIENT}:$PATH"))?;
            continue;
        }
        let output = run(cluster, call, "$PATH").with_context(|| format!("differences so far:\n{differences}"))?;
        if output.stderr.contains(REFUSAL) && !output.ok() {
            match listed {
                Some(line) => _ = unused.remove(line),
                None => writeln!(differences, "\nthe client refuses: {}", call.command)?,
            }
            // Later calls need the change that was refused. The suite `calls` checks the new client's answer.
            run(cluster, call, &format!("{NEW_CLIENT}:$PATH"))?;
            continue;
        }
        // A correction reaches the old client only if it was made in the daemon, so both answers are right.
        let differs = |item: &Item| difference(call, &output, &item.answer);
        if let Some(text) = differs(&promised).and(differs(&recorded)) {
            match limits.iter().find(|limit| limit.line == call.line && differs(limit).is_none()) {
                Some(limit) => _ = unused.remove(limit.line.as_str()),
                None => differences += &text,
            }
        }
    }
    ensure!(
        differences.is_empty() && unused.is_empty(),
        "old-client.txt lists these limits needlessly: {unused:?}, and lacks these:\n{differences}"
    );
    cluster.check_guests()
}

fn record(cluster: &Cluster) -> Result<()> {
    expect_side_effects();
    let release = released::version();
    // A recording that fails leaves its beginning for diagnosis. The comparison refuses such an incomplete file.
    let mut file = fs::File::create(files::path("answers.txt"))?;
    writeln!(file, "# The answers of Belay {release}, written by `make record-release`. Do not edit them.")?;
    for call in files::calls()? {
        write!(file, "{}\n{}", call.line, Answer::of(call.kind, &run(cluster, &call, "$PATH")?))?;
    }
    Ok(())
}

//! The console in a real browser, with three real hosts. The scripts in `console/tests` say what the administrator does.

use crate::new_user::{Session, form_cluster, patch, without_mirrors};
use anyhow::{Context, Result, bail, ensure};
use belay_lab::cluster::{install, install_console};
use belay_lab::suite::Suite;
use belay_lab::{Guest, Lab, bmc, expect, guest, lab};
use belay_proto::history::{HistoryEvent, Severity};
use libtest_mimic::Trial;
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

pub(crate) fn tests() -> Vec<Trial> {
    let set_up =
        Suite::new("console", create).ready(boot).scene("a cluster is set up and understood in the browser", |lab| {
            expect::failovers();
            browse(lab, "cluster.mjs")
        });
    let daily = Suite::new("daily_work", || Session::boot(create()?))
        .ready(form_cluster)
        .step("one page does the day's work", |user| browse(&user.lab, "daily-work.mjs"))
        .scene("after a drain and a patch run too, the cluster is green and its history has no failure", stays_quiet);
    set_up.tests().into_iter().chain(daily.tests()).collect()
}

fn create() -> Result<Lab> {
    let lab = Lab::create_with(crate::new_user::plain_system("host-trixie")?, &["node1", "node2", "node3"])?;
    lab.add_guest(Guest::new("web1"), 1)?;
    lab.add_guest(Guest::new("db1"), 2)?;
    lab.add_guest(Guest { obeys_acpi: false, ..Guest::new("deaf1") }, 3)?;
    for host in lab.hosts() {
        lab.with_disk(&host.name, |root| install(root, "debug"))?;
        lab.with_disk(&host.name, install_console)?;
        lab.with_disk(&host.name, without_mirrors)?;
    }
    Ok(lab)
}

fn boot(lab: &Lab) -> Result<()> {
    lab.power_on()?;
    lab.hosts()[0].must(&format!("virsh -q define {0}/web1.xml && virsh -q start web1", guest::SHARED)).map(drop)
}

/// The history already has the set-up, the fence tests, an edit in libvirt and the day's work.
fn stays_quiet(user: &Session) -> Result<()> {
    let first = user.lab.host("node1")?;
    user.types(first, "belay vm add desk1 desk2 --yes", &[])?;
    user.types(first, "(belay maintenance node2 && belay maintenance node2 --off)", &[])?;
    patch(user)?;
    user.types(first, "(belay wait && belay events --last 1000 && belay status && belay status --monitor)", &[])?;
    for line in first.must("belay events --json --last 1000")?.lines() {
        let event: HistoryEvent = serde_json::from_str(line)?;
        ensure!(matches!(event.severity, Severity::Info | Severity::Notice), "this reads like a failure: {line}");
    }
    Ok(())
}

/// Runs the script in the lab's network, and carries out what it asks for.
fn browse(lab: &Lab, script: &str) -> Result<()> {
    let mut command = Command::new("node");
    command.arg(format!("tests/{script}")).current_dir(lab::repository().join("console"));
    command.env("SHOTS", lab::target().join("console")).env("GUESTS", guest::SHARED);
    command.env("BMC_ADDRESS", lab::BMC_ADDRESS).env("BMC_USER", bmc::USER).env("BMC_PASSWORD", bmc::PASSWORD);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut script = lab.spawn(command)?;
    let mut answers = script.stdin.take().context("no standard input")?;
    for line in BufReader::new(script.stdout.take().context("no standard output")?).lines() {
        let line = line?;
        let Some(asked) = line.strip_prefix("lab ") else {
            eprintln!("{line}");
            continue;
        };
        let answer = match carry_out(lab, &serde_json::from_str::<Vec<String>>(asked)?) {
            Ok(text) => json!({ "ok": true, "text": text }),
            Err(error) => json!({ "ok": false, "text": format!("{error:#}") }),
        };
        writeln!(answers, "{answer}")?;
    }
    let ended = script.wait()?;
    if !ended.success() {
        bail!("the script ended with {ended}");
    }
    Ok(())
}

fn carry_out(lab: &Lab, words: &[String]) -> Result<String> {
    match words.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["run", host, command] => {
            let output = lab.host(host)?.run_within(command, Duration::from_secs(240))?;
            ensure!(output.ok(), "{}{}", output.stdout, output.stderr);
            Ok(output.stdout)
        }
        ["hang", host] => {
            lab.host(host)?.silence_bmc(true)?;
            lab.host(host)?.freeze(true).map(|()| String::new())
        }
        ["cut", host] => lab.host(host)?.power_cut().map(|()| String::new()),
        _ => bail!("the lab cannot do this: {words:?}"),
    }
}

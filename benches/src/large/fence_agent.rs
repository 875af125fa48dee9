//! A fence agent that ends the processes of a host at once, and notes that in the ledger.

use super::FENCE_AGENT;
use super::ledger::{Ledger, Line, own_host};
use anyhow::{Context, Result, bail};
use belay_demo::host::CUT_LIMIT;
use belay_demo::process;
use std::process::ExitCode;

/// The exit status of `status` for a host that is off.
const IS_OFF: u8 = 2;

pub(super) fn run() -> Result<ExitCode> {
    let input = std::io::read_to_string(std::io::stdin())?;
    let value = |name: &str| input.lines().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    let action = value("action").context("no action given")?;
    if action == "metadata" {
        println!(
            "<resource-agent name=\"{FENCE_AGENT}\"><parameters><parameter name=\"action\"/><parameter name=\"port\"/></parameters>\
             <actions><action name=\"off\"/><action name=\"status\"/><action name=\"metadata\"/></actions></resource-agent>"
        );
        return Ok(ExitCode::SUCCESS);
    }
    let (run, _) = own_host()?;
    let victim = run.host(value("port").context("no port given")?.parse()?);
    match action {
        "status" if victim.power().exists() => println!("Status: ON"),
        "status" => {
            println!("Status: OFF");
            return Ok(ExitCode::from(IS_OFF));
        }
        "off" => {
            process::kill_below(&victim.dir, CUT_LIMIT)?;
            Ledger::open(&run)?.append(&Line::Fenced { host: victim.id })?;
            // It is missing if the host was off already.
            let _ = std::fs::remove_file(victim.power());
        }
        other => bail!("the action {other} is not supported"),
    }
    Ok(ExitCode::SUCCESS)
}

//! This checkout and the last release, which `tests/release/build` makes: a cluster is upgraded, and programs that were
//! written for the release keep working.

mod answers;
mod calls;
mod files;
mod help;
mod interfaces;
mod steps;
mod upgrade;

use anyhow::{Result, ensure};
use belay_lab::Host;
use belay_lab::cluster::FenceAction;
use libtest_mimic::Trial;
use std::time::Duration;

/// No step takes that long, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(400);

const HOSTS: [(&str, FenceAction); 3] = [("h1", "off"), ("h2", "off"), ("h3", "off")];

/// The build of this checkout.
const NEW: &str = "debug";

pub(crate) fn tests() -> Vec<Trial> {
    [upgrade::tests(), calls::tests(), interfaces::tests()].into_iter().flatten().collect()
}

/// Runs a command that must succeed and may take long.
fn must(host: &Host, command: &str) -> Result<String> {
    let output = host.run_within(command, PATIENCE)?;
    ensure!(output.ok(), "on {}: `{command}`: {:?}: {}{}", host.name, output.code, output.stdout, output.stderr);
    Ok(output.stdout)
}

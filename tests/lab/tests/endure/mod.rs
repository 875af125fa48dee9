//! Random operations and faults on one long-lived cluster of real hosts.
//!
//! Each round (`round.rs`) overlaps an operation with a fault or a second operation. The test then heals what it has
//! broken (`play.rs`), and audits the cluster without believing Belay (`audit.rs`). `make endure` plays new rounds for a
//! given time, and `make test-all` a few fixed ones.

mod audit;
mod fault;
mod growth;
mod operation;
mod play;
mod round;
mod sabotage;
mod site;

use anyhow::{Context, Result};
use belay_lab::expect;
use belay_lab::suite::Suite;
use libtest_mimic::Trial;
use round::Round;
use site::{Setup, Site};
use std::ops::Range;
use std::str::FromStr;
use std::time::{Duration, Instant};

/// No step takes that long, even on a busy machine. Some alarms clear only with the next round of host checks.
const PATIENCE: Duration = Duration::from_secs(600);

pub(crate) fn tests() -> Vec<Trial> {
    let fixed =
        |name, boot| Suite::new(name, boot).scene("three fixed rounds", |site| endure(site, 1, 0..3, PATIENCE * 3));
    let suites = [
        fixed("endure_hosts", || Site::boot(Setup::Hosts, false))
            .scene("each audit can fail", sabotage::each_audit_fails),
        fixed("endure_pair", || Site::boot(Setup::Pair, false)),
        fixed("endure_ceph", || Site::boot(Setup::Ceph, false)),
        Suite::new("endure", || Site::boot(setting("SETUP", Setup::Hosts)?, setting("UPGRADE", 0)? == 1))
            .ignored()
            .scene("random rounds", as_asked),
    ];
    suites.into_iter().flat_map(Suite::tests).collect()
}

/// A setting of `make endure`.
fn setting<T: FromStr>(name: &str, default: T) -> Result<T> {
    let text = std::env::var(format!("BELAY_ENDURE_{name}")).unwrap_or_default();
    if text.is_empty() { Ok(default) } else { text.parse().ok().with_context(|| format!("{name}={text} is not valid")) }
}

fn as_asked(site: &Site) -> Result<()> {
    let first = setting("FROM", 0)?;
    let rounds = first..first + setting("ROUNDS", u64::from(u32::MAX))?;
    endure(site, setting("SEED", 0)?, rounds, Duration::from_secs(60 * setting("MINUTES", 60)?))
}

/// Plays these rounds of a seed, but begins none after `time`.
fn endure(site: &Site, seed: u64, rounds: Range<u64>, time: Duration) -> Result<()> {
    let (began, mut played) = (Instant::now(), 0);
    for number in rounds.take_while(|_| began.elapsed() < time) {
        let round = Round::draw(seed, number, site.setup, site.begins_old);
        eprintln!("round {number}: {round}");
        let (setup, upgrade) = (site.setup, if site.begins_old { " UPGRADE=1" } else { "" });
        let again = || {
            format!(
                "round {number} ({round}); again: make endure SETUP={setup}{upgrade} SEED={seed} FROM={number} ROUNDS=1"
            )
        };
        play::round(site, &round).with_context(again)?;
        played += 1;
    }
    eprintln!("{played} rounds of seed {seed} on {} without a violation, in {:.0?}", site.setup, began.elapsed());
    eprint!("{}", site.growth.borrow());
    // The audits have judged each boot and each crash.
    expect::begin()
}

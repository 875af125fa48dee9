//! `belay timing`: shows and sets corosync's token timeout, which decides how fast a failed host is detected.
//!
//! It recommends the shortest safe value, based on the delays that the hosts have measured. The doc comments on the
//! clap types are the `--help` texts.

use crate::shared::config::change::{ActiveConfig, Approval};
use crate::shared::config::edits::make;
use crate::shared::console::{Console, Failure};
use crate::shared::simulation;
use belay_config::edit::{Edit, Subject};
use belay_config::model::{PROFILES, shortest_safe_token};
use belay_engine::state::State;
use belay_engine::state::delays::DAYS_KEPT;
use belay_proto::{Delays, Span};
use clap::{Args, Subcommand};
use serde_json::json;
use std::fmt::Write;
use std::path::Path;

/// Show or set the timeout for detecting a failed host
#[derive(Debug, Args)]
#[command(after_help = "\
Each host measures how long it has to wait for a CPU, and how late corosync's
token arrives. The command shows the longest delays, and the shortest token
timeout that is safe for them. A shorter timeout makes failover faster, but if
it is too short, a host that is merely busy is declared lost and fenced.

Examples:
  belay timing
  belay timing set fast")]
pub(super) struct Timing {
    #[command(subcommand)]
    command: Option<TimingCommand>,
}

#[derive(Debug, Subcommand)]
enum TimingCommand {
    /// Set corosync's token timeout, which determines how soon a failed host is detected
    #[command(after_help = "\
Give a profile, a number of milliseconds, or 'recommended' for the shortest
timeout that is safe for the measured delays. An unresponsive host is declared
lost after 2.2 times the timeout. The change takes effect without restarting
anything, but has no effect if you maintain corosync.conf by hand.

Examples:
  belay timing set fast            500 ms, and no silent_grace
  belay timing set normal          1000 ms
  belay timing set patient         3000 ms, for busy hosts and networks
  belay timing set recommended
  belay timing set 800")]
    Set {
        /// fast, normal, patient, recommended, or milliseconds
        token: String,
        #[command(flatten)]
        approval: Approval,
    },
}

pub(super) fn run(socket: &Path, Timing { command }: Timing, console: &mut Console) -> Result<u8, Failure> {
    match command {
        None => {
            let state = simulation::copy(socket)?;
            let host = |(id, days, delays): (_, usize, Delays)| json!({ "name": state.node_name(id), "days": days, "pause_ms": delays.pause, "token_ms": delays.token });
            let value = json!({
                "token_ms": state.config().map(|config| config.totem.token_ms),
                "recommended_ms": recommended(&state),
                "hosts": state.delays().map(host).collect::<Vec<_>>(),
            });
            console.print_result(&value, |_, _| report(&state))?;
            Ok(0)
        }
        Some(TimingCommand::Set { token, approval }) => {
            let token = token.to_ascii_lowercase();
            if token == "fast" && ActiveConfig::ask(socket)?.cluster.fence_daemon.silent_grace > Some(Span::ZERO) {
                console.print_error(
                    "warning: this profile turns silent_grace off, so a short outage can get a host fenced",
                );
            }
            make(socket, &edits(&token, socket)?, approval, console)
        }
    }
}

fn edits(token: &str, socket: &Path) -> Result<Vec<Edit>, Failure> {
    let set = |attribute: &str, value: Option<String>| Edit::Set {
        subject: Subject::Totem,
        attribute: attribute.to_owned(),
        value,
    };
    if PROFILES.iter().any(|(name, _)| *name == token) {
        return Ok(vec![set("token", None), set("profile", Some(token.to_owned()))]);
    }
    let millis = match token {
        "recommended" => recommended(&simulation::copy(socket)?)
            .ok_or_else(|| Failure::of("not all hosts have reported their delays yet: see belay timing"))?,
        // A bare number is in milliseconds here, as in corosync's `token`. For other durations it means seconds.
        _ => token.parse().ok().or_else(|| token.parse::<Span>().ok()?.0.try_into().ok()).ok_or_else(|| {
            let text =
                format!("'{token}' is not a valid timeout: use fast, normal, patient, recommended, or milliseconds");
            Failure::with_status(2, text)
        })?,
    };
    Ok(vec![set("profile", None), set("token", Some(millis.to_string()))])
}

/// The shortest safe token timeout in milliseconds, or `None` until all hosts have reported their delays.
fn recommended(state: &State) -> Option<u32> {
    let all = state.delays().all(|(_, days, _)| days > 0);
    let longest = state.delays().fold(Delays::default(), |longest, (_, _, delays)| longest.max(delays));
    all.then(|| shortest_safe_token(longest.pause.max(longest.token)))
}

fn report(state: &State) -> String {
    let mut out = format!("The longest delays of the last {DAYS_KEPT} days\n");
    let widest = state.delays().map(|(id, ..)| state.node_name(id).chars().count()).max().unwrap_or(0);
    for (id, days, delays) in state.delays() {
        let measured = match days {
            0 => "not measured yet".to_owned(),
            _ => format!(
                "{} without a CPU, corosync's token {} late; measured on {days} {}",
                seconds(delays.pause),
                seconds(delays.token),
                if days == 1 { "day" } else { "days" }
            ),
        };
        let _ = writeln!(out, "  {:widest$}  {measured}", state.node_name(id));
    }
    let Some(token) = state.config().map(|config| config.totem.token_ms) else { return out };
    let noticed = |token: u32| seconds(Span::millis(u64::from(token) * 22 / 10));
    let _ = writeln!(out, "\nA lost host is noticed after {} (token {token} ms).", noticed(token));
    let advice = match recommended(state) {
        None => "Belay can recommend a timeout once all hosts have measured their delays for a minute.".to_owned(),
        Some(safe) if safe == token => "This is the shortest safe time.".to_owned(),
        Some(safe) if safe > token => format!(
            "This is too short for these delays: a busy host can be declared lost and fenced. A safe time is {} (token \
             {safe} ms). To use it:\n  belay timing set recommended",
            noticed(safe)
        ),
        Some(safe) => format!(
            "The shortest safe time is {} (token {safe} ms). To use it:\n  belay timing set recommended",
            noticed(safe)
        ),
    };
    let _ = writeln!(out, "{advice}");
    if state.delays().any(|(id, ..)| state.corosync_file(id).is_some_and(|file| file.by_hand.is_some())) {
        out.push_str("corosync.conf was written by hand, and may have another token. Let Belay write it: belay config corosync\n");
    }
    out
}

fn seconds(span: Span) -> String {
    format!("{}.{:02} s", span.0 / 1000, span.0 % 1000 / 10)
}

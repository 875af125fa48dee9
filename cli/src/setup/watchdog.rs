//! Offers watchdog self-fencing as a fallback to the BMCs, at the end of `belay init` and `join`.
//!
//! A host that loses power together with its BMC cannot be fenced through it, so without a fallback its VMs wait for
//! `belay ack-fence`. But an armed watchdog can reset hosts. A script that passes none of the related options must
//! therefore get neither a watchdog nor an extra question. The list of problems at the end of the command then reports
//! the missing fallback.

use super::options::HostArgs;
use crate::shared::config::change::{self, ActiveConfig};
use crate::shared::config::fallback::{accept_bmc_only, explanation, use_watchdog};
use crate::shared::console::{Console, Failure};
use crate::shared::simulation;
use belay_config::Cluster;
use belay_config::model::{BmcOnly, Node, WatchdogUse};
use belay_engine::state::State;
use std::path::Path;
use std::time::{Duration, Instant};

const ARMED_WITHIN: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Choice {
    Use,
    Ask,
    AcceptRisk,
}

pub(super) fn is_undecided(cluster: &Cluster) -> bool {
    cluster.fence_daemon.watchdog == WatchdogUse::Auto && cluster.fence_daemon.bmc_only == BmcOnly::Warn
}

fn choice(cluster: &Cluster, options: &HostArgs, is_attended: bool) -> Option<Choice> {
    let settings = &cluster.fence_daemon;
    if options.watchdog {
        return (settings.watchdog != WatchdogUse::Fallback).then_some(Choice::Use);
    }
    if options.no_watchdog {
        return Some(Choice::AcceptRisk);
    }
    let has_only_bmc = |node: &Node| !node.methods.is_empty() && node.methods.iter().all(|it| cluster.needs_bmc(it));
    if !is_undecided(cluster) || cluster.nodes.len() < 3 || !cluster.nodes.values().any(has_only_bmc) {
        None
    } else if cluster.has_two_links() && (is_attended || options.second_address.is_some()) {
        Some(Choice::Use)
    } else {
        is_attended.then_some(Choice::Ask)
    }
}

/// Decides on the watchdog fallback, asking if necessary, and stores the choice in the cluster's configuration.
pub(super) fn set_up(socket: &Path, options: &HostArgs, console: &mut Console) -> Result<(), Failure> {
    let cluster = ActiveConfig::ask(socket)?.cluster;
    let Some(choice) = choice(&cluster, options, options.is_attended(console)) else {
        wait_until_armed(socket);
        return Ok(());
    };
    if choice != Choice::AcceptRisk {
        console.print_now(&explanation(&cluster))?;
    }
    let uses_watchdog = match choice {
        Choice::Ask => ask(console)?,
        _ => choice == Choice::Use,
    };
    let (edits, done) = if uses_watchdog {
        (use_watchdog(&cluster), "The watchdog is set up. To undo that: belay fence-device fallback none")
    } else {
        (
            accept_bmc_only(&cluster),
            "If a host loses power together with its BMC, its VMs stay down until you run: belay ack-fence",
        )
    };
    match change::apply_anew_quietly(socket, |active| active.edited(&edits), console) {
        Ok(()) => {
            wait_until_armed(socket);
            console.print(&format!("{done}\n\n"))
        }
        Err(failure) => {
            console.print_error(&failure.to_string());
            Err(Failure::of(
                "this host is a member, but the choice about the watchdog was not stored: see belay fence-device fallback --help",
            ))
        }
    }
}

/// Either answer is stored, so a typing error must not count as one.
fn ask(console: &mut Console) -> Result<bool, Failure> {
    loop {
        let answer = console.ask_for("Use the watchdog on all hosts, as recommended? [Y/n] ", false)?;
        match answer.trim().to_ascii_lowercase().as_str() {
            "" | "y" | "yes" => return Ok(true),
            "n" | "no" => return Ok(false),
            _ => {}
        }
    }
}

/// Gives the hosts time to load their watchdog drivers, so that the list of problems names only those that have failed
/// to.
fn wait_until_armed(socket: &Path) {
    let is_pending = |state: State| {
        let mut watchdogs = state.online().filter_map(|id| state.node(id)).map(|host| &host.watchdog);
        state.config().is_some_and(|config| config.fence_daemon.watchdog == WatchdogUse::Fallback)
            && watchdogs.any(|watchdog| watchdog.wanted && watchdog.timeout.is_none())
    };
    let began = Instant::now();
    while began.elapsed() < ARMED_WITHIN && simulation::copy(socket).is_ok_and(is_pending) {
        std::thread::sleep(Duration::from_millis(500));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_config::edit;

    fn text(hosts: u8, links: u8) -> String {
        let node = |id| {
            let altname = if links == 2 { format!("<altname name='b{id}'/>") } else { String::new() };
            format!(
                "<clusternode name='n{id}' nodeid='{id}'>{altname}<fence><method name='m'><device name='bmc' ip='c{id}'/>\
                 </method></fence></clusternode>"
            )
        };
        format!(
            "<cluster name='c' config_version='1'><fence_daemon post_fail_delay='9'/><clusternodes>{}</clusternodes>\
             <fencedevices><fencedevice name='bmc' agent='fence_ipmilan'/></fencedevices></cluster>",
            (1..=hosts).map(node).collect::<String>()
        )
    }

    fn read(text: &str) -> Cluster {
        Cluster::clone(&belay_config::read("cluster.conf", text).cluster.unwrap())
    }

    #[test]
    fn the_watchdog_is_the_default_with_two_links_and_never_surprises_a_script() {
        let (plain, second) =
            (HostArgs::default(), HostArgs { second_address: Some("b3".into()), ..HostArgs::default() });
        for (hosts, links, options, is_attended, expected) in [
            (3, 2, &plain, true, Some(Choice::Use)),
            (3, 2, &second, false, Some(Choice::Use)),
            (3, 1, &plain, true, Some(Choice::Ask)),
            (3, 1, &second, false, None),
            (3, 2, &plain, false, None),
            (2, 2, &second, true, None),
            (1, 1, &HostArgs { watchdog: true, ..HostArgs::default() }, false, Some(Choice::Use)),
        ] {
            assert_eq!(
                choice(&read(&text(hosts, links)), options, is_attended),
                expected,
                "{hosts} {links} {options:?}"
            );
        }
    }

    #[test]
    fn a_choice_about_the_watchdog_survives_further_hosts() {
        for decide in [use_watchdog, accept_bmc_only] {
            let decided = edit::apply(&text(3, 2), &decide(&read(&text(3, 2)))).unwrap();
            assert_eq!(choice(&read(&decided), &HostArgs::default(), true), None);
        }
    }
}

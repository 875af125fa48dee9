//! Reads `fence_daemon`: the delays before fencing, and the use of watchdogs.

use super::fields::Model;
use super::findings::Findings;
use super::values::Values;
use super::xml::{self, Xml};
use crate::model::{FenceDaemon, WatchdogUse};
use belay_proto::{Protocol, Span};

/// A killed daemon restarts within a second or two, but needs a few more on a busy host.
const SHORTEST_GRACE: Span = Span::seconds(5);

/// The allowed range. A shorter timeout resets healthy hosts on a busy network. Watchdogs count in whole seconds, and
/// many support at most 63 or 255.
const WATCHDOG_TIMEOUTS: [Span; 2] = [Span::seconds(5), Span::seconds(60)];

/// The VMs of a host that no fence device can reach stay down for the whole ride-out time.
const LONGEST_RIDE_OUT: Span = Span::seconds(1800);

/// A fence device needs about this long to switch a host off.
const SHORTEST_SURVIVOR_DELAY: Span = Span::seconds(2);

/// `fence_daemon` without `@survivor`, which needs the nodes and their fence methods.
pub(super) fn read(element: Option<Xml<'_>>, two_node: bool, findings: &mut Findings<'_>) -> FenceDaemon {
    let mut daemon = FenceDaemon::default();
    let Some(element) = element else { return daemon };
    let mut values = Values::of(element, findings);
    for name in FenceDaemon::ROWS.iter().map(|row| row.name) {
        let delays = [("post_join_delay", daemon.post_join_delay), ("post_fail_delay", daemon.post_fail_delay)];
        if let Some((_, default)) = delays.iter().find(|(delay, _)| *delay == name)
            && let Some(value) = values.text(name).filter(|value| value.value.trim().starts_with('-'))
        {
            values
                .warning(value.at.clone(), format!("{value} is ignored, as RHCS ignored it"))
                .help(format!("it stays at {default}"));
            continue;
        }
        daemon.read(name, &mut values);
        if let Some((message, help)) = check(name, &mut daemon, two_node) {
            values.warning(xml::place(element, name), message).help(help);
        }
    }
    if daemon.watchdog == WatchdogUse::Fallback {
        // Older versions reject this value.
        findings.require_protocol(Protocol::V0_4);
    }
    daemon
}

/// The warning and advice, if any, for the attribute that was just read. Also clamps the watchdog's times.
fn check(name: &str, daemon: &mut FenceDaemon, two_node: bool) -> Option<(String, String)> {
    let (default, [shortest, longest]) = (FenceDaemon::default(), WATCHDOG_TIMEOUTS);
    let FenceDaemon { daemon_grace: grace, watchdog_timeout: written, survivor_delay: delay, .. } = *daemon;
    Some(match name {
        "daemon_grace" if grace < SHORTEST_GRACE => (
            format!("a daemon_grace of {grace} is shorter than a restart of belayd may take"),
            format!(
                "a host whose daemon is restarted would be fenced, with all its VMs; the default is {} s",
                default.daemon_grace.0 / 1000
            ),
        ),
        "watchdog" if daemon.watchdog == WatchdogUse::Always && two_node => (
            "watchdog=always has no effect with two_node".to_owned(),
            "each host is quorate alone and does not reset itself; give both a fence device".to_owned(),
        ),
        "watchdog_timeout" if !(shortest..=longest).contains(&written) => {
            daemon.watchdog_timeout = written.clamp(shortest, longest);
            (
                format!("a watchdog_timeout of {written} does not work: {} is used", daemon.watchdog_timeout),
                format!("write a time from {shortest} to {longest}; the default is {}", default.watchdog_timeout),
            )
        }
        "ride_out" if daemon.ride_out > Some(LONGEST_RIDE_OUT) => {
            let written = daemon.ride_out.replace(LONGEST_RIDE_OUT)?;
            (
                format!("a ride_out of {written} is too long: {LONGEST_RIDE_OUT} is used"),
                "for longer work on the network, run: belay disarm".to_owned(),
            )
        }
        "survivor_delay" if delay < SHORTEST_SURVIVOR_DELAY => (
            format!("a survivor_delay of {delay} is shorter than a fence device may need"),
            format!("both hosts could be powered off; the default is {}", default.survivor_delay),
        ),
        _ => return None,
    })
}

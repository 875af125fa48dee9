//! Computes the timeouts of fence agents.

use belay_config::model::{Device, FenceDevice};
use std::collections::BTreeSet;
use std::time::Duration;

/// The most that an agent's timeout is extended by. A longer wait is taken for a typo, and must not block fencing.
const LONGEST_WAIT_SECONDS: f64 = 3600.0;

/// The agents' default `power_timeout`, which the base timeout already allows for.
const USUAL_POWER_TIMEOUT_SECONDS: f64 = 20.0;

/// How much to add to the base timeout for this device, given its agent's defaults and its parameters.
///
/// Without this, the driver would kill the agent of a slow device too early. With `fence_kdump`, the next method would
/// then cut the power in the middle of a crash dump.
pub(super) fn extra_timeout(device: &Device, fence_device: &FenceDevice) -> Duration {
    let value = |name: &str| fence_device.parameter(device, name);
    let number = |name: &str| value(name)?.parse::<f64>().ok().filter(|s| s.is_finite() && *s > 0.0);
    let names = device.arguments.iter().chain(&fence_device.arguments).map(|(key, _)| key.replace('-', "_"));
    let timeouts: BTreeSet<String> =
        names.filter(|name| name.ends_with("timeout") && name != "power_timeout").collect();
    // `power_timeout` is really a number of status polls, `stonith_status_sleep` apart. The agent sleeps for
    // `power_wait` after each outlet.
    let polling_seconds =
        number("power_timeout").unwrap_or(USUAL_POWER_TIMEOUT_SECONDS) * number("stonith_status_sleep").unwrap_or(1.0);
    let outlets = value("plug").unwrap_or_default().split(',');
    let endless =
        value("power_timeout") == Some("0") || matches!(value("disable_timeout"), Some("1" | "yes" | "on" | "true"));
    let waits = [
        Some(f64::from(fence_device.known().extra_seconds)),
        number("delay"),
        Some((polling_seconds - USUAL_POWER_TIMEOUT_SECONDS).max(0.0)),
        outlets.map(|_| number("power_wait")).sum(),
        number("ping_count").map(|count| count * number("ping_interval").unwrap_or(1.0)),
        endless.then_some(LONGEST_WAIT_SECONDS),
    ];
    let sum: f64 = waits.into_iter().chain(timeouts.iter().map(|name| number(name))).flatten().sum();
    Duration::from_secs_f64(sum.min(LONGEST_WAIT_SECONDS))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn configured_waits_extend_the_time_limit_of_an_agent() {
        let wait = |arguments: &[(&str, &str)]| {
            let device = Device { fence_device: "d".to_owned(), arguments: pairs(arguments) };
            extra_timeout(&device, &FenceDevice { name: "d".into(), agent: "fence_apc".into(), arguments: Vec::new() })
                .as_secs()
        };
        assert_eq!(wait(&[("timeout", "120"), ("shell-timeout", "30")]), 150);
        assert_eq!(wait(&[("power-wait", "40"), ("port", "1,2")]), 80);
        assert_eq!(wait(&[("power_timeout", "30"), ("stonith_status_sleep", "10")]), 280);
        assert_eq!(wait(&[("power_timeout", "0")]), 3600);
        assert_eq!(wait(&[("port", "1")]), 0);
        assert_eq!(wait(&[("delay", "15"), ("power_wait", "2.5")]), 17);
        assert_eq!(wait(&[("delay", "15"), ("delay", "3")]), 3);
        assert_eq!(wait(&[("power_timeout", "20")]), 0);
        assert_eq!(wait(&[("power_timeout", "90")]), 70);
        assert_eq!(wait(&[("delay", "1e12")]), 3600);
        for nonsense in ["", "-4", "soon", "inf", "NaN"] {
            assert_eq!(wait(&[("delay", nonsense)]), 0, "{nonsense}");
        }
    }
}

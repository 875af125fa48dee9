//! Checks that the power button does not suspend the host.
//!
//! Belay moves the VMs away before a host shuts down, but a suspended host looks dead to the others, and gets fenced.

use super::examined::Host;
use belay_proto::check::{Finding, FindingKind};
use belay_proto::repair::Repair;

pub(super) const LOGIND: [&str; 3] =
    ["org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager"];

pub(super) fn findings(host: &Host) -> Vec<Finding> {
    let [service, object, interface] = LOGIND;
    let property = host.output(&["busctl", "get-property", service, object, interface, "HandlePowerKey"]);
    Vec::from_iter(property.and_then(|property| evaluate(&property)))
}

fn evaluate(property: &str) -> Option<Finding> {
    let suspends = ["suspend", "hibernate", "hybrid-sleep", "sleep"].iter().any(|action| property.contains(action));
    let text = "its power button suspends it, and the other hosts would then fence it";
    suspends.then(|| Finding::new(FindingKind::PowerButton, text).fixed_safely_by(&Repair::PowerButton))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_power_button_that_suspends_the_host_is_found() {
        assert!(evaluate("s \"suspend-then-hibernate\"\n").is_some());
        assert_eq!(evaluate("s \"poweroff\"\n"), None);
        assert_eq!(evaluate("s \"ignore\"\n"), None);
    }
}

//! Checks that the clock is synchronised, because the logs of different hosts cannot be compared otherwise.

use super::examined::Host;
use belay_proto::check::{Finding, FindingKind};
use belay_proto::repair::Repair;

pub(super) fn findings(host: &Host) -> Vec<Finding> {
    Vec::from_iter(host.output(&["timedatectl", "show"]).and_then(|properties| evaluate(&properties)))
}

fn evaluate(properties: &str) -> Option<Finding> {
    let says = |name: &str, value: &str| properties.lines().any(|line| line.split_once('=') == Some((name, value)));
    if !says("NTPSynchronized", "no") {
        return None;
    }
    let finding = |text| Finding::new(FindingKind::Clock, text);
    Some(if says("CanNTP", "no") {
        finding("its clock is not synchronised, and it has no program for that: install chrony")
    } else if says("NTP", "no") {
        finding("its clock is not synchronised").fixed_safely_by(&Repair::Clock)
    } else {
        finding("its clock is not synchronised: no time server answers, or none did since the last boot")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_not_synchronised_is_found() {
        let shown = |can, ntp, synchronised| {
            evaluate(&format!("Timezone=UTC\nCanNTP={can}\nNTP={ntp}\nNTPSynchronized={synchronised}\n"))
        };
        assert_eq!(shown("yes", "yes", "yes"), None);
        let fix = shown("yes", "no", "no").and_then(|finding| finding.fix);
        assert_eq!(fix.as_deref(), Some("timedatectl set-ntp true"));
        assert!(shown("no", "no", "no").is_some_and(|finding| finding.text.ends_with("install chrony")));
        assert!(shown("yes", "yes", "no").is_some_and(|finding| finding.fix.is_none()));
    }
}

//! How the kernel's drivers differ: which timeouts they accept, and when they really reset the host. The facts are from
//! `drivers/watchdog` and `ipmi_watchdog.c` of Linux 6.12.

use super::WatchdogError;
use belay_system::UnfitWatchdog;
use nix::errno::Errno;
use std::time::Duration;

/// `WDIOF_MAGICCLOSE`.
const STAYS_ARMED_WHEN_CLOSED: u32 = 0x100;
/// `WDIOF_ALARMONLY`.
const ONLY_ALERTS: u32 = 0x400;

/// How far above the wanted timeout a driver's minimum is sought, in seconds. Older kernels do not show it.
const SEEK: i32 = 600;

/// What a driver says about itself.
#[derive(Debug)]
pub(super) struct Driver {
    pub(super) identity: String,
    pub(super) options: u32,
}

impl Driver {
    /// The named pipe of tests plays `softdog`.
    pub(super) fn of_pipe() -> Self {
        Self { identity: "Software Watchdog".to_owned(), options: STAYS_ARMED_WHEN_CLOSED }
    }

    pub(super) fn check(&self) -> Result<(), WatchdogError> {
        if self.options & ONLY_ALERTS != 0 {
            return Err(UnfitWatchdog::OnlyAlerts.into());
        }
        // `ipmi_watchdog` stays armed, but names no option at all.
        if self.options & STAYS_ARMED_WHEN_CLOSED == 0 && self.identity != "IPMI" {
            return Err(WatchdogError::StopsWhenClosed);
        }
        Ok(())
    }

    /// The longest time from a feeding to the reset.
    pub(super) fn resets_within(&self, timeout: Duration) -> Duration {
        match self.identity.as_str() {
            // `i6300esb` has two stages, and its driver gives half of the time to each. `hpwdt` rounds down.
            "Software Watchdog" | "i6300ESB timer" | "HPE iLO2+ HW Watchdog Timer" => timeout,
            // `sp5100_tco` counts whole seconds. The firmware of a BMC gets as much to act.
            "SP5100 TCO timer" | "IPMI" => timeout + Duration::from_secs(1),
            // `iTCO_wdt` may reset only at the second expiry, and each may be one step of 0.6 s late. Unknown drivers get the
            // same: `wdat_wdt`, for example, may drive that chip.
            _ => timeout * 2 + Duration::from_millis(1200),
        }
    }
}

/// Sets the accepted timeout that is next above `wanted`, or else next below it, but not below `least`. `None` if the driver
/// accepts none, or has a fixed one.
pub(super) fn negotiate(
    least: i32,
    wanted: i32,
    mut set: impl FnMut(i32) -> nix::Result<i32>,
) -> nix::Result<Option<i32>> {
    for seconds in (wanted..=wanted.saturating_add(SEEK)).chain((least..wanted).rev()) {
        match set(seconds) {
            Ok(accepted) if accepted >= least => return Ok(Some(accepted)),
            Ok(_) | Err(Errno::EINVAL) => {}
            Err(Errno::EOPNOTSUPP | Errno::ENOTTY) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn driver(identity: &str, options: u32) -> Driver {
        Driver { identity: identity.to_owned(), options }
    }

    #[test]
    fn only_a_known_driver_is_trusted_to_reset_at_the_first_expiry() {
        let within = |identity| driver(identity, 0).resets_within(Duration::from_secs(5)).as_millis();
        assert_eq!(["Software Watchdog", "i6300ESB timer", "IPMI"].map(within), [5000, 5000, 6000]);
        assert_eq!(["iTCO_wdt", "wdat_wdt", ""].map(within), [11_200; 3]);
    }

    #[test]
    fn a_driver_that_may_never_reset_the_host_is_refused() {
        assert!(matches!(driver("iamt_wdt", 0x8480).check(), Err(WatchdogError::Unfit(UnfitWatchdog::OnlyAlerts))));
        assert!(matches!(driver("other", 0x8080).check(), Err(WatchdogError::StopsWhenClosed)));
        assert!(driver("iTCO_wdt", 0x8180).check().is_ok());
        assert!(driver("IPMI", 0).check().is_ok());
    }

    #[test]
    fn a_driver_gets_the_nearest_timeout_that_it_accepts() {
        let from =
            |min, max| move |seconds| if (min..=max).contains(&seconds) { Ok(seconds) } else { Err(Errno::EINVAL) };
        assert_eq!(negotiate(5, 5, from(1, 60)), Ok(Some(5)));
        assert_eq!(negotiate(5, 5, from(120, 65_535)), Ok(Some(120)));
        assert_eq!(negotiate(5, 60, from(1, 30)), Ok(Some(30)));
        assert_eq!(negotiate(40, 60, from(1, 30)), Ok(None), "it would reset healthy hosts");
        assert_eq!(negotiate(5, 5, |seconds| Ok(seconds / 4 * 4)), Ok(Some(8)), "it rounds down");
        assert_eq!(negotiate(5, 5, |_| Err(Errno::EOPNOTSUPP)), Ok(None));
        assert_eq!(negotiate(5, 5, |_| Err(Errno::EIO)), Err(Errno::EIO));
    }
}

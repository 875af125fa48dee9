//! The quirks of the kernel's watchdog drivers: which timeouts they accept, and when they really reset the host.
//!
//! The facts are from `drivers/watchdog` and `ipmi_watchdog.c` of Linux 6.12.

use belay_proto::Span;
use belay_system::UnfitWatchdog;
use nix::errno::Errno;
use std::io;
use std::time::Duration;

/// `WDIOF_MAGICCLOSE`.
const STAYS_ARMED_WHEN_CLOSED: u32 = 0x100;
/// `WDIOF_ALARMONLY`.
const ONLY_ALERTS: u32 = 0x400;

/// How many seconds above the wanted timeout to search for one that the driver accepts. Older kernels do not expose a
/// driver's minimum.
const SEARCH_RANGE_S: i32 = 600;

/// Why the device cannot be armed. Each message continues a sentence that begins with the device's path.
#[derive(Debug, thiserror::Error)]
pub(super) enum WatchdogError {
    #[error(transparent)]
    Unfit(#[from] UnfitWatchdog),
    #[error("stops when it is closed, so it may never reset the host: load another driver")]
    StopsWhenClosed,
    #[error(
        "does not support a timeout of {0}, which a healthy host needs to survive the failure of another host: load \
         another driver, or shorten corosync's token timeout"
    )]
    TooShort(Span),
    #[error("does not work: {0}")]
    Io(#[from] io::Error),
    #[error("does not work: {0}")]
    Call(#[from] nix::Error),
}

/// A driver's identity and option flags, from `WDIOC_GETSUPPORT`.
#[derive(Debug)]
pub(super) struct Driver {
    pub(super) identity: String,
    pub(super) options: u32,
}

impl Driver {
    /// The named pipe of tests poses as `softdog`.
    pub(super) fn of_pipe() -> Self {
        Self { identity: "Software Watchdog".to_owned(), options: STAYS_ARMED_WHEN_CLOSED }
    }

    pub(super) fn check(&self) -> Result<(), WatchdogError> {
        if self.options & ONLY_ALERTS != 0 {
            return Err(UnfitWatchdog::OnlyAlerts.into());
        }
        // Without magic close, a device disarms itself when it is closed, so it may never reset the host.
        // `ipmi_watchdog` is an exception: it stays armed, but reports no options at all.
        if self.options & STAYS_ARMED_WHEN_CLOSED == 0 && self.identity != "IPMI" {
            return Err(WatchdogError::StopsWhenClosed);
        }
        Ok(())
    }

    /// The longest time from a feeding to the reset.
    pub(super) fn resets_within(&self, timeout: Duration) -> Duration {
        match self.identity.as_str() {
            // These reset within the timeout. `i6300esb` has two stages, but its driver gives each half of the time,
            // and `hpwdt` rounds down.
            "Software Watchdog" | "i6300ESB timer" | "HPE iLO2+ HW Watchdog Timer" => timeout,
            // `sp5100_tco` counts whole seconds, so it may be one late. A BMC's firmware gets the same allowance to
            // act.
            "SP5100 TCO timer" | "IPMI" => timeout + Duration::from_secs(1),
            // `iTCO_wdt` may reset only when its timer expires a second time, and each expiry may be one tick of 0.6 s
            // late. Assume the same of unknown drivers, because `wdat_wdt`, for example, may drive the same chip.
            _ => timeout * 2 + Duration::from_millis(1200),
        }
    }
}

/// Finds by trial a timeout that the driver accepts, and leaves it set.
///
/// It tries `wanted` and longer timeouts first, and then shorter ones down to `least`. Returns `None` if the driver
/// accepts none of them, or has a fixed timeout.
pub(super) fn negotiate(
    least: i32,
    wanted: i32,
    mut set: impl FnMut(i32) -> nix::Result<i32>,
) -> nix::Result<Option<i32>> {
    for seconds in (wanted..=wanted.saturating_add(SEARCH_RANGE_S)).chain((least..wanted).rev()) {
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

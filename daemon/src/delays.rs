//! Measures this host's scheduling stalls, and how late corosync's token arrives.
//!
//! If a host stalls for longer than the token timeout, the others consider it lost and fence it, although it is
//! healthy. Reporting the longest delays shows how close the host comes to that.
//!
//! A thread sleeps for a fixed interval, and records by how much it oversleeps.

use crate::ring::corosync::TokenMeter;
use belay_proto::{Delays, Span};
use belay_system::lock;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The interval at which the clock and the token counter are sampled.
const EVERY: Duration = Duration::from_millis(100);

/// The maxima are reset after this long, so that an old stall is not reported forever.
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The minimum interval between two reports, because the maxima grow often soon after a start.
const REPORT_EVERY: Duration = Duration::from_secs(60);

/// The longest delays of the current day, measured by a background thread.
pub(crate) struct DelayMeter {
    longest: Arc<Mutex<Delays>>,
    day: Instant,
    reported: Option<Delays>,
    report_at: Instant,
}

impl DelayMeter {
    /// Starts the measuring thread. `token` is `None` unless the ring is corosync's.
    pub(crate) fn start(token: Option<TokenMeter>, now: Instant) -> Self {
        let longest = Arc::new(Mutex::new(Delays::default()));
        let thread = std::thread::Builder::new().name("delays".to_owned());
        let shared = Arc::downgrade(&longest);
        let started = thread.spawn(move || {
            let mut token = token;
            loop {
                let before = Instant::now();
                std::thread::sleep(EVERY);
                let pause = Span::from(before.elapsed().saturating_sub(EVERY));
                let late = token.as_mut().map_or(Duration::ZERO, TokenMeter::late);
                let Some(longest) = shared.upgrade() else { return };
                let mut longest = lock(&longest);
                *longest = longest.max(Delays { pause, token: Span::from(late) });
            }
        });
        if let Err(error) = started {
            tracing::warn!("the delays of this host are not measured: {error}");
        }
        Self { longest, day: now, reported: None, report_at: now + REPORT_EVERY }
    }

    /// Returns the longest delays if they are worth a report: the first of a day, or more than 25 % plus 5 ms above the
    /// last report.
    pub(crate) fn take_report(&mut self, now: Instant) -> Option<Delays> {
        if now < self.report_at {
            return None;
        }
        let mut longest = lock(&self.longest);
        let grown = |now: Span, before: Span| now.0 > before.0 + before.0 / 4 + 5;
        let is_worth_reporting = self
            .reported
            .is_none_or(|reported| grown(longest.pause, reported.pause) || grown(longest.token, reported.token));
        let delays = *longest;
        if now.duration_since(self.day) >= DAY {
            (*longest, self.day, self.reported) = (Delays::default(), now, None);
        } else if is_worth_reporting {
            self.reported = Some(delays);
        }
        self.report_at = now + REPORT_EVERY;
        is_worth_reporting.then_some(delays)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_delays_are_reported_once_a_minute_at_most_and_anew_each_day() {
        let start = Instant::now();
        let mut meter = DelayMeter::start(None, start);
        let mut report = |pause: u64, seconds: u64| {
            let delays = Delays { pause: Span::seconds(pause), token: Span::ZERO };
            let mut longest = meter.longest.lock().unwrap();
            *longest = longest.max(delays);
            drop(longest);
            meter.take_report(start + Duration::from_secs(seconds)).map(|delays| delays.pause.0 / 1000)
        };
        assert_eq!(report(100, 59), None);
        assert_eq!(report(100, 60), Some(100));
        assert_eq!(report(200, 100), None);
        assert_eq!(report(200, 120), Some(200));
        assert_eq!(report(210, 180), None, "nearly the same");
        assert_eq!(report(0, 24 * 3600), None);
        assert_eq!(report(50, 24 * 3600 + 60), Some(50));
    }

    #[test]
    fn the_pauses_of_this_host_are_measured() {
        let meter = DelayMeter::start(None, Instant::now());
        std::thread::sleep(Duration::from_secs(1));
        assert!(meter.longest.lock().unwrap().pause < Span::seconds(60));
    }
}

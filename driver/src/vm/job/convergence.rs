//! Makes the migration of a busy guest end: QEMU slows the guest down by itself, and this allows a longer and longer pause.
//!
//! What is left falls during each round, and rises with the next one. So only the sizes of whole rounds show progress. Newer versions
//! of QEMU begin a round every 5 s at the latest, however much is left.

use crate::Moment;
use belay_proto::Span;
use belay_proto::migration::{Transfer, amount};
use std::time::Duration;

/// QEMU's default.
const FIRST_PAUSE: Span = Span::millis(300);
/// QEMU refuses a longer one.
const LONGEST_PAUSE: Span = Span::seconds(2000);
/// The pause doubles after so many rounds without progress.
const ROUNDS: u64 = 2;
/// A migration is cancelled after so long without progress.
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(super) struct Convergence {
    /// The VM's `max_pause`.
    max_pause: Span,
    /// The pause that QEMU may plan with.
    pause: Span,
    last: Transfer,
    /// The size of the present round, and that of the smallest one.
    size: u64,
    smallest: u64,
    /// What was sent until the smallest one.
    sent_before: u64,
    /// The last round that was smaller or got a longer pause, the last one with a stronger throttle, and the time of the later one.
    gained_in: u64,
    throttled_in: u64,
    gained_at: Moment,
    sent_at: Moment,
}

/// The limits of a migration from a host that shuts down.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hurry {
    /// Then the cluster cancels it, and shuts the guest down.
    pub(super) until: Moment,
    /// So much earlier it may lose its turn.
    pub(super) reserve: Duration,
}

impl Convergence {
    pub(super) fn new(now: Moment, max_pause: Span) -> Self {
        let last = Transfer::default();
        Self {
            max_pause,
            pause: FIRST_PAUSE,
            last,
            size: 0,
            smallest: u64::MAX,
            sent_before: 0,
            gained_in: 0,
            throttled_in: 0,
            gained_at: now,
            sent_at: now,
        }
    }

    /// The pause to allow, if QEMU's own does not suffice.
    pub(super) fn pause(&self) -> Option<Span> {
        (self.pause > FIRST_PAUSE).then_some(self.pause)
    }

    /// QEMU estimates only the time for the memory. Devices, disks and libvirt need the rest.
    fn limit(&self) -> Span {
        Span(self.max_pause.0 / 5 * 4).clamp(FIRST_PAUSE, LONGEST_PAUSE)
    }

    /// The pause in which QEMU could send the whole present round, with a margin.
    fn sufficient_pause(&self) -> Option<Span> {
        let seconds = self.size.checked_div(self.last.bytes_per_second)?;
        Some(Span::seconds(seconds.saturating_add(seconds / 2 + 1)))
    }

    fn is_stalled(&self) -> bool {
        self.last.round >= self.gained_in.saturating_add(ROUNDS)
    }

    pub(super) fn note(&mut self, now: Moment, transfer: Transfer, hurry: Option<Hurry>) {
        let before = std::mem::replace(&mut self.last, transfer);
        if transfer.sent_bytes != before.sent_bytes {
            self.sent_at = now;
        }
        if transfer.throttle_percent > before.throttle_percent {
            (self.throttled_in, self.gained_at) = (transfer.round, now);
        }
        if transfer.round > before.round {
            // The round began between both reports.
            self.size = transfer.left_bytes.saturating_add(transfer.bytes_per_second).min(transfer.total_bytes);
            let effort = transfer.sent_bytes.saturating_sub(self.sent_before).min(self.smallest);
            if self.size < self.smallest - effort / 10 {
                self.sent_before = transfer.sent_bytes;
                (self.smallest, self.gained_in, self.gained_at) = (self.size, transfer.round, now);
            }
        }
        if self.is_stalled() && self.pause < self.limit() {
            self.pause = Span(self.pause.0 * 2).min(self.limit());
            (self.gained_in, self.gained_at) = (transfer.round, now);
        }
        // The first round says nothing about the guest.
        if let Some((Hurry { until, reserve }, pause)) = hurry.zip(self.sufficient_pause())
            && transfer.round > 1
            && (self.pause..=LONGEST_PAUSE).contains(&pause)
        {
            let end = now + pause.into();
            if end <= until && (end + reserve >= until || self.lacks_progress(now)) {
                (self.pause, self.gained_in, self.gained_at) = (pause, transfer.round, now);
            }
        }
    }

    fn lacks_progress(&self, now: Moment) -> bool {
        // QEMU throttles more after every second round, and a round can be longer than the patience.
        self.is_stalled()
            && self.last.round > self.throttled_in.saturating_add(ROUNDS + 1)
            && self.gained_at + PATIENCE <= now
    }

    /// Why the migration will not end. While the host shuts down, the cluster decides how long a busy guest may try.
    pub(super) fn failure(&self, now: Moment, shuts_down: bool) -> Option<String> {
        if self.sent_at + PATIENCE <= now {
            return Some(format!(
                "no memory was sent for {}; check the network and libvirt on both hosts",
                Span::from(PATIENCE)
            ));
        }
        (!shuts_down && self.lacks_progress(now)).then(|| {
            let pause = self.sufficient_pause().map_or("a longer max_pause".to_owned(), |it| format!("max_pause={it}"));
            format!(
                "the guest changes its memory faster than {}/s, although it was slowed by {} %; {pause} would suffice",
                amount(self.last.bytes_per_second),
                self.last.throttle_percent
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPEED: u64 = 100 << 20;
    const SECOND: Duration = Duration::from_secs(1);

    /// Plays rounds of so many seconds; the last one repeats. Returns the seconds, and the allowed pause or the failure.
    fn play(rounds: &[u64], shutdown: Option<u32>) -> (u32, Result<Option<Span>, String>) {
        let began = Moment::default();
        let hurry = shutdown.map(|time| Hurry { until: began + SECOND * time, reserve: SECOND * time / 4 });
        let (mut convergence, mut seconds) = (Convergence::new(began, Span::seconds(5)), 0);
        for (round, size) in (1..).zip(rounds.iter().chain(rounds.last().into_iter().cycle())) {
            if Span::seconds(*size) <= convergence.pause {
                break;
            }
            for left in (0..*size).rev() {
                seconds += 1;
                let transfer = Transfer {
                    round,
                    total_bytes: rounds[0] * SPEED,
                    left_bytes: left * SPEED,
                    sent_bytes: u64::from(seconds) * SPEED,
                    bytes_per_second: SPEED,
                    throttle_percent: 0,
                };
                convergence.note(began + SECOND * seconds, transfer, hurry);
                if let Some(failure) = convergence.failure(began + SECOND * seconds, hurry.is_some()) {
                    return (seconds, Err(failure));
                }
            }
        }
        (seconds, Ok(convergence.pause()))
    }

    #[test]
    fn a_large_guest_has_all_the_time_that_it_needs_and_no_longer_pause() {
        assert_eq!(play(&[4400, 1000, 300, 300, 20, 0], None), (6020, Ok(None)));
    }

    /// Whether the migration goes on for so many seconds, with the round, the seconds left and the throttle of each.
    fn goes_on(seconds: u64, at: fn(u64) -> (u64, u64, u64)) -> Option<Convergence> {
        (1..seconds).try_fold(Convergence::new(Moment(0), Span::seconds(1)), |mut convergence, second| {
            let ((round, left, throttle), now) = (at(second), Moment(second * 1000));
            let (left_bytes, sent_bytes, throttle_percent) =
                (left * SPEED, second * SPEED, throttle.try_into().unwrap());
            let transfer = Transfer {
                round,
                total_bytes: u64::MAX,
                left_bytes,
                sent_bytes,
                bytes_per_second: SPEED,
                throttle_percent,
            };
            convergence.note(now, transfer, None);
            convergence.failure(now, false).is_none().then_some(convergence)
        })
    }

    #[test]
    fn short_rounds_of_a_large_guest_and_a_throttle_that_still_rises_are_progress() {
        assert_eq!(goes_on(1500, |second| (1 + second / 5, 1500 - second, 0)).unwrap().pause(), None);
        let throttled = |second: u64| (1 + second / 200, 200 - second % 200, (second / 400 * 10).min(99));
        assert!(goes_on(4000, throttled).is_some() && goes_on(5000, throttled).is_none());
    }

    #[test]
    fn the_pause_grows_only_as_far_as_the_guest_needs() {
        assert_eq!(play(&[60, 1], None).1, Ok(Some(Span(1200))));
        assert_eq!(play(&[60, 4], None).1, Ok(Some(Span(4000))));
    }

    #[test]
    fn a_guest_that_needs_more_than_max_pause_stays_and_the_failure_names_a_pause_that_suffices() {
        assert!(play(&[60, 24], None).1.unwrap_err().ends_with("max_pause=37s would suffice"));
    }

    #[test]
    fn before_a_shutdown_the_guest_gets_that_pause_in_time_unless_it_needs_none() {
        let (seconds, pause) = play(&[60, 24], Some(180));
        assert_eq!((seconds + 24 <= 135, pause), (true, Ok(Some(Span::seconds(37)))));
        assert_eq!(play(&[60, 24], Some(3600)).1, Ok(Some(Span::seconds(37))));
        assert_eq!(play(&[60, 10, 2, 0], Some(180)).1, Ok(None));
    }
}

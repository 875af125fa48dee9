//! Makes a pre-copy live migration converge, by raising the allowed downtime step by step.
//!
//! QEMU copies memory in rounds, each with the pages that the guest has dirtied meanwhile. It pauses the guest for the
//! switchover once the rest can be sent within the allowed downtime (here: the pause). A guest that dirties memory
//! faster than the network can send it never gets there. QEMU's auto-converge throttles such a guest, and this module
//! does the rest:
//!
//! 1. It compares the sizes of whole rounds. The remaining bytes alone show no trend, because they fall during each
//!    round and jump up with the next. (Newer versions of QEMU begin a round at least every 5 s, however much remains.)
//! 2. After `ROUNDS` rounds without progress, it doubles the pause, up to 80 % of the VM's `max_pause`. With
//!    `max_pause` at 5 s, the steps are 0.3, 0.6, 1.2, 2.4 and 4 s.
//! 3. When neither the pause nor the throttle rises any more, and `NO_PROGRESS_TIMEOUT` passes without progress, the
//!    migration has failed. The error names a `max_pause` that would suffice.
//!
//! While the host is shutting down, the alternative to the migration is to shut the guest down. So it may then get a
//! pause beyond `max_pause`, long enough to send a whole round (see `ShutdownDeadline`).

use crate::Moment;
use belay_proto::Span;
use belay_proto::migration::{Transfer, amount};
use std::time::Duration;

/// QEMU's default downtime limit.
const FIRST_PAUSE: Span = Span::millis(300);
/// The highest downtime limit that QEMU accepts.
const LONGEST_PAUSE: Span = Span::seconds(2000);
/// The pause doubles after so many rounds without progress.
const ROUNDS: u64 = 2;
/// A migration that has sent nothing for so long does not count as converging.
const FLOWS_WITHIN: Duration = Duration::from_secs(10);
/// A migration is cancelled after so long without progress.
const NO_PROGRESS_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(super) struct Convergence {
    /// The VM's `max_pause`.
    max_pause: Span,
    /// The downtime that QEMU is currently allowed.
    pause: Span,
    last: Transfer,
    /// The size in bytes of the current round, and of the smallest round that counted as progress.
    size: u64,
    smallest: u64,
    /// The total bytes that had been sent when the `smallest` round began.
    sent_before: u64,
    /// The number of that round.
    smallest_round: u64,
    /// The last round that made progress or got a longer pause.
    progress_round: u64,
    /// The last round in which QEMU increased the throttle.
    throttled_in: u64,
    /// The time of the later of those two events.
    progress_at: Moment,
    /// When the count of sent bytes last changed.
    sent_at: Moment,
}

/// The deadline for a migration from a host that is shutting down.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShutdownDeadline {
    /// When the cluster cancels the migration and shuts the guest down.
    pub(super) until: Moment,
    /// A margin before `until`, within which the migration may already be cancelled to free its slot for waiting VMs.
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
            smallest_round: 0,
            progress_round: 0,
            throttled_in: 0,
            progress_at: now,
            sent_at: now,
        }
    }

    /// The downtime limit to set, or `None` while QEMU's default has not been raised.
    pub(super) fn pause(&self) -> Option<Span> {
        (self.pause > FIRST_PAUSE).then_some(self.pause)
    }

    /// The highest downtime limit to give QEMU: 80 % of `max_pause`. QEMU's estimate covers only the memory, so the
    /// rest is left for devices, disks and libvirt.
    fn limit(&self) -> Span {
        Span(self.max_pause.0 / 5 * 4).clamp(FIRST_PAUSE, LONGEST_PAUSE)
    }

    /// The pause in which QEMU could send the whole current round, with a margin.
    fn sufficient_pause(&self) -> Option<Span> {
        let seconds = self.size.checked_div(self.last.bytes_per_second)?;
        Some(Span::seconds(seconds.saturating_add(seconds / 2 + 1)))
    }

    fn is_stalled(&self) -> bool {
        self.last.round >= self.progress_round.saturating_add(ROUNDS)
    }

    /// Whether memory is flowing, and the rounds are still getting smaller.
    pub(super) fn converges(&self, now: Moment) -> bool {
        now < self.sent_at + FLOWS_WITHIN && self.last.round < self.smallest_round.saturating_add(ROUNDS)
    }

    /// Takes a progress sample, and raises the pause if necessary.
    pub(super) fn note(&mut self, now: Moment, transfer: Transfer, shutdown_deadline: Option<ShutdownDeadline>) {
        let before = std::mem::replace(&mut self.last, transfer);
        if transfer.sent_bytes != before.sent_bytes {
            self.sent_at = now;
        }
        if transfer.throttle_percent > before.throttle_percent {
            (self.throttled_in, self.progress_at) = (transfer.round, now);
        }
        if transfer.round > before.round {
            // The round began at some point since the previous sample, about a second ago. So estimate its size as what
            // remains plus one second of transfer.
            self.size = transfer.left_bytes.saturating_add(transfer.bytes_per_second).min(transfer.total_bytes);
            // To count as progress, a round must beat the smallest one by a tenth of what has been sent since (at most
            // a tenth of that round). This ignores noise, but accepts the short rounds of a large guest.
            let effort = transfer.sent_bytes.saturating_sub(self.sent_before).min(self.smallest);
            if self.size < self.smallest - effort / 10 {
                (self.sent_before, self.smallest_round) = (transfer.sent_bytes, transfer.round);
                (self.smallest, self.progress_round, self.progress_at) = (self.size, transfer.round, now);
            }
        }
        if self.is_stalled() && self.pause < self.limit() {
            self.pause = Span(self.pause.0 * 2).min(self.limit());
            (self.progress_round, self.progress_at) = (transfer.round, now);
        }
        // During a shutdown, allow a pause that fits the whole round, once the deadline is close or nothing else helps.
        // Not in the first round, which copies all memory and says nothing about the guest's dirty rate.
        if let Some((ShutdownDeadline { until, reserve }, pause)) = shutdown_deadline.zip(self.sufficient_pause())
            && transfer.round > 1
            && (self.pause..=LONGEST_PAUSE).contains(&pause)
        {
            let end = now + pause.into();
            if end <= until && (end + reserve >= until || self.lacks_progress(now)) {
                (self.pause, self.progress_round, self.progress_at) = (pause, transfer.round, now);
            }
        }
    }

    fn lacks_progress(&self, now: Moment) -> bool {
        // QEMU increases the throttle only after every second round, and one round can take longer than
        // `NO_PROGRESS_TIMEOUT`. So also wait for enough rounds to be sure that the throttle has stopped rising.
        self.is_stalled()
            && self.last.round > self.throttled_in.saturating_add(ROUNDS + 1)
            && self.progress_at + NO_PROGRESS_TIMEOUT <= now
    }

    /// The reason to cancel the migration, if it is not going to converge. While the host is shutting down, a busy
    /// guest may keep trying until the cluster's deadline.
    pub(super) fn failure(&self, now: Moment, shuts_down: bool) -> Option<String> {
        if self.sent_at + NO_PROGRESS_TIMEOUT <= now {
            return Some(format!(
                "no memory was sent for {}; check the network and libvirt on both hosts",
                Span::from(NO_PROGRESS_TIMEOUT)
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

    /// Plays rounds of so many seconds; the last one repeats. Returns the seconds, and the allowed pause or the
    /// failure.
    fn play(rounds: &[u64], shutdown: Option<u32>) -> (u32, Result<Option<Span>, String>) {
        let began = Moment::default();
        let shutdown_deadline =
            shutdown.map(|time| ShutdownDeadline { until: began + SECOND * time, reserve: SECOND * time / 4 });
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
                convergence.note(began + SECOND * seconds, transfer, shutdown_deadline);
                if let Some(failure) = convergence.failure(began + SECOND * seconds, shutdown_deadline.is_some()) {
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

    /// Returns the state if the migration has not failed after `seconds`. `at` gives the round, the seconds of transfer
    /// that remain, and the throttle for each second.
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

//! Remembers what this host has read from the witnesses, and judges the heartbeat of an absent host.
//!
//! Hosts do not compare their clocks. A reader only notices whether a record differs from the one that it read before,
//! and measures on its own clock how long it has stayed the same. Each bound is taken on the cautious side: a record
//! counts as unchanged from the *end* of the first read that showed it until the *beginning* of the last one.
//!
//! A running host writes four times per token timeout, so its heartbeat has stopped if it is unchanged for one. Corosync
//! needs 2 to 2.2 token timeouts to notice a dead host, and members read once in each, so the first read after the
//! loss nearly always shows that. A host that has written since its loss is known to be alive, and must be silent for twice as
//! long.

use belay_proto::NodeId;
use belay_proto::witness::hand_over::Message;
use belay_proto::witness::service::{Beat, Scan};
use belay_proto::witness::{Pulse, WitnessId};
use std::collections::{BTreeMap, VecDeque};

/// How long a failover waits for a read that is overdue, unless the host has just been seen writing.
const OVERDUE_MS: u64 = 250;
/// For how many boots of a host the highest counter is kept.
const BOOTS_KEPT: usize = 8;

/// The heartbeat of one host on one witness. Invalid records leave it as it is.
#[derive(Debug)]
struct Track {
    /// The highest counter of each recent boot. An old record that is written again is no sign of life.
    highest: VecDeque<Beat>,
    /// When the last read began and ended.
    read_ms: (u64, u64),
    /// The end of the first read that showed the present record.
    unchanged_since_ms: u64,
    /// For the last two changes, the newest first: a moment after which the record was written.
    wrote_after_ms: [Option<u64>; 2],
    /// What the heartbeat said when it last advanced. A record that is written again later does not change this.
    message: Option<Message>,
    /// The last read has found an older record than an earlier one did.
    is_outdated: bool,
}

/// What a host has said in its newest heartbeat on one witness.
pub(super) struct Said<'a> {
    pub(super) host: NodeId,
    pub(super) wrote_after_ms: u64,
    pub(super) message: &'a Message,
}

#[derive(Debug, Default)]
pub(super) struct Tracks(BTreeMap<(WitnessId, NodeId), Track>);

/// An absent host, and the times that its heartbeat is measured against.
pub(super) struct Question {
    pub(super) host: NodeId,
    /// When this node learned that the host is absent.
    pub(super) absent_ms: u64,
    /// Only a read that began at this moment or later can show that the heartbeat has stopped.
    pub(super) asked_ms: u64,
    pub(super) now_ms: u64,
    pub(super) token_ms: u64,
    /// How long a read may be overdue if the host has just been seen writing. One slow read must not lift a veto.
    pub(super) patience_ms: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    /// `None` while more reads are needed.
    pub(super) pulse: Option<Pulse>,
    /// A moment since the host is absent, after which it has written.
    pub(super) wrote_after_ms: Option<u64>,
    /// It has written more than once since it is absent.
    pub(super) wrote_twice: bool,
    /// When the answer may change without another read.
    pub(super) overdue_ms: Option<u64>,
}

/// What one witness shows.
enum Finding {
    Stopped,
    Unreadable,
    /// The heartbeat may still be advancing. The witness counts as unreadable if no read has returned by `overdue_ms`.
    Open {
        writes: bool,
        overdue_ms: u64,
    },
}

impl Track {
    fn note(&mut self, scan: &Scan, host: NodeId, beat: Option<Beat>) {
        let is_of_former_boot = self.highest.iter().skip(1).any(|known| Some(known.boot) == beat.map(|it| it.boot));
        if beat.is_some_and(|beat| self.remember(beat)) {
            self.wrote_after_ms = [Some(self.read_ms.0), self.wrote_after_ms[0]];
            self.unchanged_since_ms = scan.ended_ms;
            self.message = scan.messages.get(&host).cloned();
        }
        self.is_outdated = is_of_former_boot || self.highest.front() != beat.as_ref();
        self.read_ms = (scan.began_ms, scan.ended_ms);
    }

    /// Returns whether the heartbeat is newer than all that were read before.
    fn remember(&mut self, beat: Beat) -> bool {
        if self.highest.iter().any(|known| known.boot == beat.boot && known.counter >= beat.counter) {
            return false;
        }
        self.highest.retain(|known| known.boot != beat.boot);
        self.highest.push_front(beat);
        self.highest.truncate(BOOTS_KEPT);
        true
    }

    fn wrote_since(&self, moment_ms: u64) -> bool {
        self.wrote_after_ms[0].is_some_and(|after| after >= moment_ms)
    }

    fn has_stopped(&self, absent_ms: u64, token_ms: u64) -> bool {
        let needed_ms = if self.wrote_since(absent_ms) { 2 * token_ms } else { token_ms };
        self.read_ms.0 >= self.unchanged_since_ms.saturating_add(needed_ms)
    }

    fn finding(&self, question: &Question) -> Finding {
        let Question { absent_ms, asked_ms, token_ms, .. } = *question;
        let (began_ms, ended_ms) = self.read_ms;
        let has_stopped = self.has_stopped(absent_ms, token_ms);
        if has_stopped && began_ms >= asked_ms {
            return Finding::Stopped;
        }
        let next_read_ms = ended_ms.saturating_add(token_ms);
        let due_ms = if began_ms >= asked_ms { next_read_ms } else { next_read_ms.min(asked_ms) };
        // A host that died has not written in the two token timeouts before its loss was noticed. One that has is
        // probably only cut off, even if no read has returned since the loss.
        let seems_alive = !has_stopped && self.wrote_since(absent_ms.saturating_sub(2 * token_ms));
        let overdue_ms = due_ms.saturating_add(if seems_alive { question.patience_ms } else { OVERDUE_MS });
        open_until(overdue_ms, !has_stopped && self.wrote_since(absent_ms), question)
    }
}

fn open_until(overdue_ms: u64, writes: bool, question: &Question) -> Finding {
    if question.now_ms < overdue_ms { Finding::Open { writes, overdue_ms } } else { Finding::Unreadable }
}

impl Tracks {
    pub(super) fn note(&mut self, scan: &Scan) {
        for (&host, &beat) in &scan.beats {
            let first = || Track {
                highest: beat.into_iter().collect(),
                read_ms: (scan.began_ms, scan.ended_ms),
                unchanged_since_ms: scan.ended_ms,
                wrote_after_ms: [None; 2],
                message: None,
                is_outdated: false,
            };
            self.0.entry((scan.witness, host)).or_insert_with(first).note(scan, host, beat);
        }
    }

    pub(super) fn retain(&mut self, is_used: impl Fn(WitnessId, NodeId) -> bool) {
        self.0.retain(|(witness, host), _| is_used(*witness, *host));
    }

    pub(super) fn messages(&self) -> impl Iterator<Item = Said<'_>> {
        self.0.iter().filter_map(|(&(_, host), track)| {
            Some(Said { host, wrote_after_ms: track.wrote_after_ms[0]?, message: track.message.as_ref()? })
        })
    }

    /// When the last read of a host's heartbeat on a witness ended.
    pub(super) fn read_ms(&self, witness: WitnessId, host: NodeId) -> Option<u64> {
        Some(self.0.get(&(witness, host))?.read_ms.1)
    }

    /// When this host last saw a heartbeat advance on a witness.
    pub(super) fn advanced_ms(&self, witness: WitnessId, host: NodeId) -> Option<u64> {
        let track = self.0.get(&(witness, host))?;
        track.wrote_after_ms[0].map(|_| track.unchanged_since_ms)
    }

    /// Whether a host has certainly written to a witness since this moment.
    pub(super) fn wrote_since(&self, witness: WitnessId, host: NodeId, moment_ms: u64) -> bool {
        self.0.get(&(witness, host)).is_some_and(|track| track.wrote_since(moment_ms))
    }

    /// Whether the last valid record of a host was older than one that had been read before. The witness was then rolled
    /// back, or an old write has landed late.
    pub(super) fn is_outdated(&self, witness: WitnessId, host: NodeId) -> bool {
        self.0.get(&(witness, host)).is_some_and(|track| track.is_outdated)
    }

    pub(super) fn has_stopped(&self, witness: WitnessId, host: NodeId, absent_ms: u64, token_ms: u64) -> bool {
        self.0.get(&(witness, host)).is_some_and(|track| track.has_stopped(absent_ms, token_ms))
    }

    pub(super) fn judge(&self, witnesses: &[WitnessId], question: &Question) -> Answer {
        let tracks: Vec<_> = witnesses.iter().map(|witness| self.0.get(&(*witness, question.host))).collect();
        let never_read = || open_until(question.asked_ms.saturating_add(OVERDUE_MS), false, question);
        let findings = Vec::from_iter(tracks.iter().map(|it| it.map_or_else(never_read, |it| it.finding(question))));
        let overdue_ms = findings.iter().filter_map(|finding| match finding {
            Finding::Open { overdue_ms, .. } => Some(*overdue_ms),
            _ => None,
        });
        let overdue_ms = overdue_ms.min();
        let wrote_after = |nth: usize| tracks.iter().flatten().filter_map(|track| track.wrote_after_ms[nth]).max();
        // A heartbeat that this host has never seen advance may be on a copy of the witness, or never have been written.
        let was_seen = wrote_after(0).is_some();
        let pulse = if findings.iter().any(|finding| matches!(finding, Finding::Open { writes: true, .. })) {
            Some(Pulse::Writes)
        } else if overdue_ms.is_some() {
            None
        } else if was_seen && findings.iter().all(|finding| matches!(finding, Finding::Stopped)) {
            Some(Pulse::Silent)
        } else {
            Some(Pulse::Unchecked)
        };
        let while_absent = |nth| wrote_after(nth).filter(|after| *after >= question.absent_ms);
        Answer { pulse, wrote_after_ms: while_absent(0), wrote_twice: while_absent(1).is_some(), overdue_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: NodeId = NodeId(3);
    const ONE: WitnessId = WitnessId([1; 16]);
    const TWO: WitnessId = WitnessId([2; 16]);
    /// Corosync notices the loss of a host that died or was cut off at 10 s.
    const LOSS: u64 = 12_200;

    fn scan(witness: WitnessId, began_ms: u64, ended_ms: u64, beat: Beat) -> Scan {
        let beats = [(HOST, Some(beat))].into();
        Scan { witness, began_ms, ended_ms, beats, messages: [].into(), invalid: [].into(), is_direct: true }
    }

    /// Reads at these moments. The host writes every 250 ms until `stops`.
    fn read(tracks: &mut Tracks, witness: WitnessId, moments: impl Iterator<Item = u64>, stops: u64) {
        for at in moments {
            let beat = Beat { boot: 1, counter: at.min(stops) / 250 };
            tracks.note(&scan(witness, at, at + 2, beat));
        }
    }

    fn until_the_loss(phase: u64, stops: u64) -> Tracks {
        let mut tracks = Tracks::default();
        read(&mut tracks, ONE, (phase..LOSS).step_by(1000), stops);
        tracks
    }

    fn pulse_on(witnesses: &[WitnessId], tracks: &Tracks, now_ms: u64) -> Option<Pulse> {
        let question =
            Question { host: HOST, absent_ms: LOSS, asked_ms: LOSS, now_ms, token_ms: 1000, patience_ms: 13_000 };
        tracks.judge(witnesses, &question).pulse
    }

    fn pulse(tracks: &Tracks, now_ms: u64) -> Option<Pulse> {
        pulse_on(&[ONE], tracks, now_ms)
    }

    #[test]
    fn the_first_read_after_the_loss_finds_a_dead_host_silent() {
        for phase in (0..1000).step_by(50) {
            let mut tracks = until_the_loss(phase, 10_000);
            assert_eq!(pulse(&tracks, LOSS), None, "an older read is not enough");
            read(&mut tracks, ONE, [LOSS].into_iter(), 10_000);
            assert_eq!(pulse(&tracks, LOSS + 2), Some(Pulse::Silent), "phase {phase}");
        }
    }

    #[test]
    fn a_host_that_has_written_since_its_loss_must_be_silent_for_two_tokens() {
        let mut tracks = until_the_loss(0, u64::MAX);
        read(&mut tracks, ONE, (LOSS..=16_900).step_by(100), 15_000);
        assert_eq!(pulse(&tracks, 16_902), Some(Pulse::Writes));
        read(&mut tracks, ONE, [17_100].into_iter(), 15_000);
        assert_eq!(pulse(&tracks, 17_102), Some(Pulse::Silent));
    }

    #[test]
    fn a_witness_that_hangs_delays_the_failover_of_a_dead_host_only_briefly() {
        for phase in (0..1000).step_by(50) {
            let tracks = until_the_loss(phase, 10_000);
            assert_eq!(pulse(&tracks, LOSS + OVERDUE_MS), Some(Pulse::Unchecked), "phase {phase}");
        }
    }

    #[test]
    fn a_slow_read_does_not_lift_the_veto_of_a_host_that_is_only_cut_off() {
        for phase in (0..1000).step_by(50) {
            let tracks = until_the_loss(phase, u64::MAX);
            assert_eq!(pulse(&tracks, LOSS + 12_000), None, "phase {phase}");
            assert_eq!(pulse(&tracks, LOSS + 13_000), Some(Pulse::Unchecked), "phase {phase}");
        }
    }

    #[test]
    fn a_heartbeat_on_any_witness_is_a_veto_and_silence_needs_all_of_them() {
        let mut tracks = until_the_loss(0, 10_000);
        read(&mut tracks, ONE, (LOSS..14_000).step_by(100), 10_000);
        assert_eq!(pulse_on(&[ONE, TWO], &tracks, 14_000), Some(Pulse::Unchecked));
        read(&mut tracks, TWO, (13_000..14_000).step_by(100), u64::MAX);
        assert_eq!(pulse_on(&[ONE, TWO], &tracks, 14_000), Some(Pulse::Writes));
    }

    #[test]
    fn a_copy_of_the_witness_does_not_show_silence() {
        let mut tracks = Tracks::default();
        read(&mut tracks, ONE, (5000..14_000).step_by(100), 0);
        assert_eq!(pulse(&tracks, 14_000), Some(Pulse::Unchecked));
    }

    #[test]
    fn old_records_that_are_written_again_are_no_sign_of_life() {
        let mut tracks = until_the_loss(0, 10_000);
        for (at, counter) in (LOSS..14_000).step_by(100).zip(1..) {
            tracks.note(&scan(ONE, at, at, Beat { boot: 1, counter }));
        }
        assert_eq!(pulse(&tracks, 14_000), Some(Pulse::Silent));
    }
}

//! Judges whether the reads of the witnesses renew this host's lease (`state/fencing/revocation.rs`).
//!
//! A read shows that the lease was not revoked at some moment after it *began*, so the lease counts from then. It needs
//! such a read of every witness in its sources, because the members rely on whichever one they can write to.
//!
//! A record *objects* if it revokes the lease, or may hide a revocation: it is invalid, or older than one that was read
//! before. The last heartbeat of a dead member stays on the witness for ever, so an objection ends when a majority echoes
//! a timestamp from after the read that found it. The loss that it was about is over by then.

use super::tracks::Tracks;
use crate::mutant::{self, Mutant};
use crate::state::fencing::revocation::LeaseSources;
use belay_proto::NodeId;
use belay_proto::witness::WitnessId;
use belay_proto::witness::service::{Beat, Scan};
use std::collections::BTreeMap;

/// The members must have written to a witness within this many token timeouts before the last echo. The pause between
/// two reads takes up one of them.
const SHARED_WITHIN_TOKENS: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Record {
    Valid(Option<Beat>),
    Invalid(u64),
}

#[derive(Debug, Default)]
pub(super) struct Renewals {
    /// When the last read without an objection began.
    clear_ms: BTreeMap<WitnessId, u64>,
    /// The last record that has objected, and the end of the read that first found it.
    objections: BTreeMap<(WitnessId, NodeId), (Record, u64)>,
}

/// This host's lease, against which a read is judged.
pub(super) struct Holder<'a> {
    pub(super) me: NodeId,
    pub(super) sources: &'a LeaseSources,
    /// The newest timestamp that a majority has echoed.
    pub(super) echoed_ms: u64,
    pub(super) token_ms: u64,
    /// The members that should have been writing to the witness of this read, by this host's state.
    pub(super) writers: &'a [NodeId],
}

/// What a read means for the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    RenewedFrom(u64),
    RevokedBy(NodeId),
    NotRenewed,
}

impl Renewals {
    /// `tracks` must have noted the scan.
    pub(super) fn judge(&mut self, scan: &Scan, tracks: &Tracks, holder: &Holder<'_>) -> Verdict {
        let LeaseSources { witnesses, slots } = holder.sources;
        self.clear_ms.retain(|witness, _| witnesses.contains(witness));
        self.objections.retain(|(witness, host), _| witnesses.contains(witness) && slots.contains_key(host));
        if !witnesses.contains(&scan.witness) {
            return Verdict::NotRenewed;
        }
        let Some(own_slot) = slots.get(&holder.me) else { return Verdict::NotRenewed };
        let revokes = |host: &NodeId| scan.messages.get(host).is_some_and(|it| it.revoked.contains(own_slot));
        let objects = |host: &NodeId| {
            let record = match (scan.beats.get(host), scan.invalid.get(host)) {
                (Some(beat), _) if revokes(host) || tracks.is_outdated(scan.witness, *host) => Record::Valid(*beat),
                (Some(_), _) => return false,
                (None, Some(hash)) => Record::Invalid(*hash),
                // The service has not read that host's slot.
                (None, None) => return true,
            };
            let known = self.objections.entry((scan.witness, *host)).or_insert((record, scan.ended_ms));
            if known.0 != record {
                *known = (record, scan.ended_ms);
            }
            known.1 >= holder.echoed_ms
        };
        let objectors = Vec::from_iter(slots.keys().copied().filter(objects));
        if let Some(member) = objectors.iter().find(|host| revokes(host)) {
            return Verdict::RevokedBy(*member);
        }
        if !objectors.is_empty() || !scan.is_direct || !is_shared(scan.witness, tracks, holder) {
            return Verdict::NotRenewed;
        }
        let from_ms = if mutant::is(Mutant::LeaseCountsFromTheEndOfARead) { scan.ended_ms } else { scan.began_ms };
        self.clear_ms.insert(scan.witness, from_ms);
        let oldest = witnesses.iter().map(|witness| self.clear_ms.get(witness).copied()).min().flatten();
        oldest.map_or(Verdict::NotRenewed, Verdict::RenewedFrom)
    }
}

/// Whether all members were writing to this very witness until this host got its last echo. One that uses a copy, as after
/// a file server was replaced on only some hosts, could complete a revocation that this host never sees.
fn is_shared(witness: WitnessId, tracks: &Tracks, holder: &Holder<'_>) -> bool {
    let since_ms = holder.echoed_ms.saturating_sub(SHARED_WITHIN_TOKENS * holder.token_ms);
    holder.writers.iter().all(|host| *host == holder.me || tracks.wrote_since(witness, *host, since_ms))
        || mutant::is(Mutant::CopiesOfAWitnessRenewLeases)
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::witness::hand_over::Message;

    const ME: NodeId = NodeId(1);
    const PEER: NodeId = NodeId(2);
    const THIRD: NodeId = NodeId(3);
    const ONE: WitnessId = WitnessId([1; 16]);
    const TWO: WitnessId = WitnessId([2; 16]);

    /// One of three hosts. It has read its witnesses every second until its last echo, at 10 s.
    struct Reader {
        sources: LeaseSources,
        echoed_ms: u64,
        tracks: Tracks,
        renewals: Renewals,
    }

    impl Reader {
        fn of(witnesses: &[WitnessId]) -> Self {
            let slots = [(ME, 0), (PEER, 1), (THIRD, 2)].into();
            let sources = LeaseSources { witnesses: witnesses.iter().copied().collect(), slots };
            let mut reader = Self { sources, echoed_ms: 0, tracks: Tracks::default(), renewals: Renewals::default() };
            for at in (1000..=10_000).step_by(1000) {
                reader.echoed_ms = at;
                for witness in witnesses {
                    reader.read(&scan(*witness, at, at));
                }
            }
            reader
        }

        fn read(&mut self, scan: &Scan) -> Verdict {
            self.tracks.note(scan);
            let (sources, echoed_ms) = (&self.sources, self.echoed_ms);
            let holder = Holder { me: ME, sources, echoed_ms, token_ms: 1000, writers: &[ME, PEER, THIRD] };
            self.renewals.judge(scan, &self.tracks, &holder)
        }
    }

    /// A read that begins at `at`, and finds the heartbeats that all hosts wrote at `written`.
    fn scan(witness: WitnessId, at: u64, written: u64) -> Scan {
        let beats = [ME, PEER, THIRD].map(|host| (host, Some(Beat { boot: 1, counter: written }))).into();
        Scan {
            witness,
            began_ms: at,
            ended_ms: at + 50,
            beats,
            messages: [].into(),
            invalid: [].into(),
            is_direct: true,
        }
    }

    fn revoking(slot: u16, scan: Scan) -> Scan {
        Scan { messages: [(PEER, Message { revoked: [slot].into(), ..Message::default() })].into(), ..scan }
    }

    fn damaged(hash: u64, mut scan: Scan) -> Scan {
        scan.beats.remove(&PEER);
        Scan { invalid: [(PEER, hash)].into(), ..scan }
    }

    #[test]
    fn a_read_renews_the_lease_from_its_beginning_also_if_the_others_are_dead() {
        let mut reader = Reader::of(&[ONE]);
        assert_eq!(reader.read(&scan(ONE, 900_000, 10_000)), Verdict::RenewedFrom(900_000));
        assert_eq!(reader.read(&Scan { is_direct: false, ..scan(ONE, 901_000, 10_000) }), Verdict::NotRenewed);
    }

    #[test]
    fn only_a_revocation_for_this_host_ends_the_lease_and_it_can_be_withdrawn() {
        let mut reader = Reader::of(&[ONE]);
        assert_eq!(reader.read(&revoking(2, scan(ONE, 13_000, 13_000))), Verdict::RenewedFrom(13_000));
        assert_eq!(reader.read(&revoking(0, scan(ONE, 14_000, 14_000))), Verdict::RevokedBy(PEER));
        assert_eq!(reader.read(&revoking(0, scan(ONE, 15_000, 14_000))), Verdict::RevokedBy(PEER));
        assert_eq!(reader.read(&scan(ONE, 16_000, 16_000)), Verdict::RenewedFrom(16_000));
    }

    #[test]
    fn the_lease_is_as_old_as_the_last_clear_read_of_any_witness() {
        let mut reader = Reader::of(&[ONE, TWO]);
        assert_eq!(reader.read(&scan(ONE, 13_000, 13_000)), Verdict::RenewedFrom(10_000));
        assert_eq!(reader.read(&scan(TWO, 14_000, 14_000)), Verdict::RenewedFrom(13_000));
        assert_eq!(reader.read(&revoking(0, scan(TWO, 15_000, 15_000))), Verdict::RevokedBy(PEER));
        assert_eq!(reader.read(&scan(ONE, 16_000, 16_000)), Verdict::RenewedFrom(14_000));
        reader.sources.witnesses.insert(WitnessId([3; 16]));
        assert_eq!(reader.read(&scan(ONE, 17_000, 17_000)), Verdict::NotRenewed);
    }

    #[test]
    fn a_record_that_is_invalid_outdated_or_missing_may_hide_a_revocation() {
        let mut reader = Reader::of(&[ONE]);
        assert_eq!(reader.read(&damaged(7, scan(ONE, 13_000, 13_000))), Verdict::NotRenewed);
        assert_eq!(reader.read(&scan(ONE, 14_000, 9000)), Verdict::NotRenewed);
        assert_eq!(
            reader.read(&Scan { invalid: [].into(), ..damaged(7, scan(ONE, 15_000, 15_000)) }),
            Verdict::NotRenewed
        );
        let with = |at, beat| {
            let mut scan = scan(ONE, at, at);
            scan.beats.insert(PEER, beat);
            scan
        };
        assert_eq!(reader.read(&with(16_000, None)), Verdict::NotRenewed);
        assert_eq!(reader.read(&with(17_000, Some(Beat { boot: 2, counter: 5 }))), Verdict::RenewedFrom(17_000));
        assert_eq!(reader.read(&with(18_000, Some(Beat { boot: 1, counter: 16_500 }))), Verdict::NotRenewed);
    }

    #[test]
    fn what_a_dead_member_has_left_behind_ends_with_the_next_echo() {
        for left in [|scan| revoking(0, scan), |scan| damaged(7, scan)] {
            let mut reader = Reader::of(&[ONE]);
            assert_ne!(reader.read(&left(scan(ONE, 11_000, 11_000))), Verdict::RenewedFrom(11_000));
            reader.echoed_ms = 11_020;
            assert_ne!(reader.read(&left(scan(ONE, 12_000, 11_000))), Verdict::RenewedFrom(12_000));
            reader.echoed_ms = 12_000;
            assert_eq!(reader.read(&left(scan(ONE, 13_000, 11_000))), Verdict::RenewedFrom(13_000));
            assert_eq!(reader.read(&damaged(8, scan(ONE, 14_000, 11_000))), Verdict::NotRenewed);
        }
    }

    #[test]
    fn a_witness_on_which_the_members_had_stopped_writing_may_be_a_copy() {
        let mut reader = Reader::of(&[ONE]);
        reader.echoed_ms = 13_000;
        assert_eq!(reader.read(&scan(ONE, 15_000, 10_000)), Verdict::NotRenewed);
        let mut without_third = scan(ONE, 16_000, 16_000);
        without_third.beats.insert(THIRD, Some(Beat { boot: 1, counter: 10_000 }));
        assert_eq!(reader.read(&without_third), Verdict::NotRenewed);
        assert_eq!(reader.read(&scan(ONE, 17_000, 17_000)), Verdict::RenewedFrom(17_000));
    }

    #[test]
    fn a_write_that_is_read_late_does_not_show_that_the_witness_is_still_shared() {
        let mut reader = Reader::of(&[ONE]);
        reader.echoed_ms = 21_000;
        reader.read(&Scan { ended_ms: 20_000, ..scan(ONE, 11_000, 10_500) });
        assert_eq!(reader.read(&scan(ONE, 23_000, 10_500)), Verdict::NotRenewed);
    }
}

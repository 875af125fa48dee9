//! Split-brain resolution for two-node clusters: chooses whose state to keep when the hosts meet again.
//!
//! Normally the state with the higher term wins. With `two_node` that is unsafe: each host is quorate alone and opens a
//! term whenever its daemon or corosync restarts, so a stale host can have the higher term.
//!
//! Instead, each `Hello` carries the boot id under which its sender last applied entries, and the peer's boot id that
//! the sender has proven down. Example: B fences A (boot a1), and then disables a VM. A returns with its state from a1.
//! B has proof that a1 ended, and A has no proof about B, so B's state wins and the VM stays disabled.
//!
//! If both have equally good proof, or none, this module decides nothing, and `Round::winner` compares terms as usual.

use crate::mutant::{self, Mutant};
use belay_proto::NodeId;
use belay_proto::ring::Hello;
use std::collections::BTreeMap;

/// Whether this member's state must lose, because its peer has better proof of its end than it has of the peer's.
pub(super) fn is_outlived(node: NodeId, hellos: &BTreeMap<NodeId, Hello>) -> bool {
    let other = hellos.iter().find(|(id, _)| **id != node);
    let (Some(own), Some((peer, other)), 2) = (hellos.get(&node), other, hellos.len()) else { return false };
    saw_the_end_of(other, node, own) > saw_the_end_of(own, *peer, other) && !mutant::is(Mutant::FencedHostWins)
}

/// How good a host's proof of its peer's end is, from weakest to strongest.
///
/// Each host may have fenced the other at some time. The survivor is then the one that saw the end of the boot in which
/// the other last applied entries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EndProof {
    Nothing,
    /// The proof is about an earlier boot. The peer has booted again since, and has applied entries alone.
    EarlierBoot,
    /// The proof is about the boot in which the peer last applied entries.
    LastBoot,
}

/// What `witness` can prove about the end of `node`, whose answer in this round is `hello`.
fn saw_the_end_of(witness: &Hello, node: NodeId, hello: &Hello) -> EndProof {
    let (boot, round) = (&witness.boot, witness.quorate_round);
    let (Some(witness), Some(own)) = (&witness.outlived, &hello.outlived) else { return EndProof::Nothing };
    // The peer's state has passed through the witness's last round, so it continues the witness's state. The hosts have
    // met since the proof, and the witness has forgotten that because its disk was full.
    if round.is_some_and(|round| own.passed.contains(&round)) {
        return EndProof::Nothing;
    }
    match witness.others.get(&node) {
        Some(life) if *life == own.life => EndProof::LastBoot,
        // Proof about an earlier boot counts only if the witness has not rebooted since it last applied entries.
        // Otherwise it may have been off itself while the peer was running the cluster.
        Some(_) if witness.life == *boot => EndProof::EarlierBoot,
        Some(_) | None => EndProof::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::ring::{Progress, RoundId, SurvivorEvidence};
    use belay_proto::{Incarnation, Index, Protocol, Software, Term};

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);

    fn hello(life: &str, ended: Option<(NodeId, &str)>) -> Hello {
        let others = ended.into_iter().map(|(node, life)| (node, life.parse().unwrap())).collect();
        Hello {
            round: RoundId::default(),
            boot: life.parse().unwrap(),
            incarnation: Incarnation(1),
            progress: Progress { term: Term(1), index: Index(1), hash: 0 },
            quorate_round: None,
            promised: Term(1),
            stalls: false,
            outlived: Some(SurvivorEvidence { life: life.parse().unwrap(), others, passed: Vec::new() }),
            protocol: Protocol::FIRST,
            software: Software::this_build(),
        }
    }

    fn outlived(one: Hello, two: Hello) -> (bool, bool) {
        let hellos = BTreeMap::from([(ONE, one), (TWO, two)]);
        (is_outlived(ONE, &hellos), is_outlived(TWO, &hellos))
    }

    #[test]
    fn a_fenced_host_is_outlived_even_if_it_went_on_alone_afterwards() {
        assert_eq!(outlived(hello("a1", None), hello("b1", Some((ONE, "a1")))), (true, false));
        assert_eq!(outlived(hello("a2", None), hello("b1", Some((ONE, "a1")))), (true, false));
    }

    #[test]
    fn a_host_that_was_off_outlived_only_a_host_that_ended_before() {
        let rebooted = |ended| Hello { boot: "b2".parse().unwrap(), ..hello("b1", ended) };
        assert_eq!(outlived(hello("a2", None), rebooted(Some((ONE, "a1")))), (false, false));
        assert_eq!(outlived(hello("a1", None), rebooted(Some((ONE, "a1")))), (true, false));
    }

    #[test]
    fn the_host_that_returned_and_fenced_the_other_is_the_survivor() {
        assert_eq!(outlived(hello("a2", Some((TWO, "b1"))), hello("b1", Some((ONE, "a1")))), (false, true));
    }

    #[test]
    fn no_host_is_outlived_if_none_or_both_saw_the_end_of_the_other() {
        assert_eq!(outlived(hello("a1", None), hello("b1", None)), (false, false));
        assert_eq!(outlived(hello("a1", Some((TWO, "b1"))), hello("b1", Some((ONE, "a1")))), (false, false));
        let mut earlier = hello("a1", None);
        earlier.outlived = None;
        assert_eq!(
            outlived(earlier, hello("b1", Some((ONE, "a1")))),
            (false, false),
            "it does not know its own boot id"
        );
    }
}

//! Which of two separated hosts outlived the other.
//!
//! With `two_node`, each host is quorate alone and opens a term whenever its daemon or ring restarts. So the greater
//! term does not decide. The host that had the other one fenced went on, and its decisions and answers must hold when
//! the other host boots with its old state.

use crate::mutant::{self, Mutant};
use belay_proto::NodeId;
use belay_proto::ring::Hello;
use std::collections::BTreeMap;

/// Whether a member's history is over: the other member has seen its end, and it has not seen the other's.
pub(super) fn is_outlived(node: NodeId, hellos: &BTreeMap<NodeId, Hello>) -> bool {
    let other = hellos.iter().find(|(id, _)| **id != node);
    let (Some(own), Some((peer, other)), 2) = (hellos.get(&node), other, hellos.len()) else { return false };
    saw_the_end_of(other, node, own) > saw_the_end_of(own, *peer, other) && !mutant::is(Mutant::FencedHostWins)
}

/// What a host has seen of the other one's end. If each has seen the other's end, the later host is the one that saw
/// the end of the boot in which the other last went on. A host that saw only the end of an earlier boot may have been
/// off itself since then.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Seen {
    Nothing,
    /// The other host has returned since, and went on alone.
    EarlierLife,
    LastLife,
}

fn saw_the_end_of(witness: &Hello, node: NodeId, hello: &Hello) -> Seen {
    let (boot, round) = (&witness.boot, witness.quorate_round);
    let (Some(witness), Some(own)) = (&witness.outlived, &hello.outlived) else { return Seen::Nothing };
    // The other state continues that of the witness, which has forgotten their meeting: its disk was full.
    if round.is_some_and(|round| own.passed.contains(&round)) {
        return Seen::Nothing;
    }
    match witness.others.get(&node) {
        Some(life) if *life == own.life => Seen::LastLife,
        Some(_) if witness.life == *boot => Seen::EarlierLife,
        Some(_) | None => Seen::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::ring::{Outlived, Progress, RoundId};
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
            outlived: Some(Outlived { life: life.parse().unwrap(), others, passed: Vec::new() }),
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

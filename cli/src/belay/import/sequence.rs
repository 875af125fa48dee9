//! Sorts things that wait for each other, also if they do so in a circle.

use std::collections::BTreeSet;

/// Why one thing comes after another. In a conflict, the earlier variant wins.
#[derive(Clone, Copy)]
pub(super) enum Reason {
    MandatoryOrder,
    OptionalOrder,
    Colocation,
}

/// The numbers below `count`, with the first of each pair before the second, and otherwise ascending. A circle breaks some
/// pairs, so the caller must compare the result with those that matter.
pub(super) fn sorted(count: usize, pairs: impl Iterator<Item = (usize, usize, Reason)>) -> Vec<usize> {
    let (mut waits, mut followers) = (vec![[0_usize; 3]; count], vec![Vec::new(); count]);
    for (first, then, reason) in pairs.filter(|(first, then, _)| first != then) {
        waits[then][reason as usize] += 1;
        followers[first].push((then, reason));
    }
    let rank = |waits: &[[usize; 3]], at: usize| (waits[at].map(|count| count > 0), at);
    let mut rest: BTreeSet<_> = (0..count).map(|at| rank(&waits, at)).collect();
    let mut sorted = Vec::new();
    while let Some((_, next)) = rest.pop_first() {
        sorted.push(next);
        for &(then, reason) in &followers[next] {
            if rest.remove(&rank(&waits, then)) {
                waits[then][reason as usize] -= 1;
                rest.insert(rank(&waits, then));
            }
        }
    }
    sorted
}

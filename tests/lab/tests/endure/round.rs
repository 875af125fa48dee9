//! What happens in a round. It follows from the seed, the round's number and the set-up alone, so it can be played again.

use super::fault::Fault;
use super::operation::Operation;
use super::site::{GUESTS, Setup};
use std::fmt;
use std::time::Duration;

/// No round ends the daemon of this host on purpose, or a leak could not show.
pub(super) const SPARED: usize = 0;

#[derive(Debug)]
pub(super) struct Round {
    /// The VM of the operations. One with a line of libvirt's table is new, because most lines work only once.
    pub(super) vm: String,
    /// The host on which the VM runs when the round begins.
    pub(super) source: usize,
    /// The host to which it moves, and on which Belay's commands are typed.
    pub(super) target: usize,
    pub(super) operation: Operation,
    pub(super) overlap: Overlap,
    pub(super) moment: Moment,
    /// Some host may still run the last release.
    pub(super) is_mixed: bool,
}

/// What overlaps the operation.
#[derive(Debug)]
pub(super) enum Overlap {
    Fault(Fault, usize),
    Operation(Operation),
}

/// When the overlap begins. A moment that has not come when the operation ends counts as having come then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moment {
    /// This long before the operation.
    Before(Duration),
    After(Duration),
    /// The VM has a new QEMU process.
    NewProcess,
    /// libvirt on the source has paused the guest.
    Paused,
    /// The source's BMC has been told to cut the power.
    PowerOff,
}

impl Round {
    pub(super) fn draw(seed: u64, number: u64, setup: Setup, begins_old: bool) -> Self {
        let (mut dice, hosts) = (Dice::new(seed, number, setup), setup.hosts().len());
        let upgraded = usize::try_from(number).ok().filter(|host| begins_old && *host < hosts);
        let operation = if upgraded.is_some() { Operation::Upgrade } else { Operation::draw(&mut dice) };
        let source = upgraded.unwrap_or_else(|| dice.host(hosts, operation.ends_daemon()));
        let target = (source + 1 + dice.below(hosts - 1)) % hosts;
        let overlap = if upgraded.is_none() && dice.below(4) == 0 {
            Overlap::Operation(Operation::draw_beside(&operation, &mut dice))
        } else {
            let fault = Fault::draw(setup, &mut dice);
            let victim = dice.one_of(&[source, source, target]);
            let is_spared = victim == SPARED && fault.ends_daemon();
            Overlap::Fault(fault, if is_spared { dice.host(hosts, true) } else { victim })
        };
        let moment = match dice.below(5) {
            0 => Moment::Before(dice.millis(3000)),
            1 => Moment::After(dice.millis(2000)),
            _ => dice.one_of(operation.moments()),
        };
        let vm = if operation.needs_new_vm() { format!("vm{number}") } else { dice.one_of(&GUESTS).to_owned() };
        Self { vm, source, target, operation, overlap, moment, is_mixed: upgraded.is_some() }
    }

    pub(super) fn operations(&self) -> impl Iterator<Item = &Operation> {
        let second = if let Overlap::Operation(second) = &self.overlap { Some(second) } else { None };
        [&self.operation].into_iter().chain(second)
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { vm, source, target, operation, moment, .. } = self;
        write!(f, "{vm} on h{} (target h{}): {operation:?}; {moment:?}: ", source + 1, target + 1)?;
        match &self.overlap {
            Overlap::Fault(fault, victim) => write!(f, "{fault:?} on h{}", victim + 1),
            Overlap::Operation(operation) => write!(f, "{operation:?}"),
        }
    }
}

/// SplitMix64, whose sequence depends on no library's version.
pub(super) struct Dice(u64);

impl Dice {
    fn new(seed: u64, number: u64, setup: Setup) -> Self {
        [number, setup as u64].into_iter().fold(Self(seed), |mut dice, part| Self(dice.next() ^ part))
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(super) fn below(&mut self, count: usize) -> usize {
        usize::try_from(self.next() >> 32).unwrap() % count
    }

    pub(super) fn one_of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    /// A time below this many milliseconds.
    pub(super) fn millis(&mut self, limit: u64) -> Duration {
        Duration::from_millis(self.next() % limit)
    }

    fn host(&mut self, count: usize, spares: bool) -> usize {
        self.one_of(&Vec::from_iter((0..count).filter(|host| !spares || *host != SPARED)))
    }
}

//! Searches all interleavings of a host that holds a lease, and of a member that ends it (decisions 013 and 040).
//!
//! Time passes in ticks, and any number of steps fits between two of them. Every echo, read and write may take any time or
//! be lost. Daemons restart, the host rejoins, and the witness is rolled back. The property: the host cannot write once its
//! VMs may start elsewhere.
//!
//! The veto is left out on purpose, because safety must not rest on it. Clock drift, the arming and copies of the witness
//! are left to the simulator. A rollback here goes back to before a record that the host has read. No host could notice a
//! shorter one.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

/// In ticks. An echo or a read of this age is useless.
const LEASE: u8 = 2;
/// The ticks from the last feeding until the host cannot write.
const TIMEOUT: u8 = 2;

/// From when the member counts its wait.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    /// As it does for a host without a witness, and as release 0.5.0 always does.
    Loss,
    Order,
    Acknowledgement,
}

/// What stops the host's writes, and what lets them pass again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Barrier {
    Watchdog,
    GateOpenedByCommit,
    GateOpenedByRing,
    GateOpenedByRead,
}

/// A mistake of the host or the member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mistake {
    CountsFromEndOfRead,
    ReadsOneWitness,
    TrustsOldRecords,
    KeepsCountingAfterWithdrawal,
}

#[derive(Clone, Copy)]
struct Rules {
    reads_witness: bool,
    ride_out: u8,
    wait: Wait,
    barrier: Barrier,
    mistake: Option<Mistake>,
}

const BELAY: Rules =
    Rules { reads_witness: true, ride_out: 0, wait: Wait::Acknowledgement, barrier: Barrier::Watchdog, mistake: None };

/// The member's heartbeat on the one witness to which it can write. The host has a second witness, which is always clear.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Record {
    #[default]
    Clear,
    Revokes,
    Old,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Write {
    record: Record,
    has_landed: bool,
    /// It belongs to the present order.
    is_current: bool,
    /// The wait had passed when it began.
    ends_wait: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Standing {
    #[default]
    Member,
    Lost,
    Fenced,
}

/// Ages are in ticks.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct World {
    standing: Standing,
    unfed: u8,
    may_feed_for: u8,
    /// A new daemon reads nothing until it has had an echo.
    is_new_daemon: bool,
    echo: Option<u8>,
    /// A read in progress: its age, and what it has found.
    read: Option<(u8, Option<Record>)>,
    /// The last clear read of each witness.
    clear: [Option<u8>; 2],
    record: Record,
    is_ordered: bool,
    write: Option<Write>,
    waited: Option<u8>,
}

type Steps = Vec<(&'static str, World)>;

impl Rules {
    fn makes(self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    /// A lease ends before the tick at which it would reach its full age.
    fn whole_wait(self) -> u8 {
        LEASE - 1 + self.ride_out + TIMEOUT
    }

    fn renewed(self, world: World, age: u8) -> World {
        World { may_feed_for: world.may_feed_for.max(LEASE - age + self.ride_out), ..world }
    }

    fn steps_of_host(self, world: World, steps: &mut Steps) {
        let is_open = world.unfed < TIMEOUT;
        if !is_open && self.barrier == Barrier::Watchdog {
            return;
        }
        if world.standing == Standing::Member {
            steps.push(("a majority echoes the host", World { echo: Some(0), ..world }));
        }
        if let Some(age) = world.echo {
            steps.push(("the echo arrives", self.renewed(World { echo: None, is_new_daemon: false, ..world }, age)));
        }
        if is_open && world.may_feed_for > 0 {
            steps.push(("the host feeds", World { unfed: 0, ..world }));
        }
        let forgotten =
            World { may_feed_for: 0, is_new_daemon: true, echo: None, read: None, clear: [None; 2], ..world };
        steps.push(("the host's daemon restarts", forgotten));
        if world.standing == Standing::Lost {
            steps.push(("the host's return is committed", withdrawn(World { standing: Standing::Member, ..world })));
        }
        let opens = match self.barrier {
            Barrier::Watchdog => false,
            Barrier::GateOpenedByCommit => world.echo.is_some() && world.standing == Standing::Member,
            Barrier::GateOpenedByRing => true,
            Barrier::GateOpenedByRead => world.clear.iter().all(Option::is_some),
        };
        if opens && !is_open {
            steps.push(("the gate opens", World { unfed: 0, ..world }));
        }
        if self.reads_witness && !world.is_new_daemon {
            self.steps_of_reader(world, steps);
        }
    }

    fn steps_of_reader(self, world: World, steps: &mut Steps) {
        let [first, second] = world.clear;
        steps.push(("the host reads the other witness", World { clear: [first, Some(0)], ..world }));
        steps.push(match world.read {
            None => ("a read begins", World { read: Some((0, None)), ..world }),
            Some((age, None)) => {
                ("the read reaches the witness", World { read: Some((age, Some(world.record))), ..world })
            }
            Some((age, Some(found))) => {
                let is_clear = found == Record::Clear || found == Record::Old && self.makes(Mistake::TrustsOldRecords);
                let age = if self.makes(Mistake::CountsFromEndOfRead) { 0 } else { age };
                let first = if is_clear && age < LEASE { Some(age) } else { first };
                ("the read returns", World { read: None, clear: [first, second], ..world })
            }
        });
        let first = if self.makes(Mistake::ReadsOneWitness) { second } else { first };
        if let Some((first, second)) = first.zip(second) {
            steps.push(("the reads renew the lease", self.renewed(world, first.max(second))));
        }
    }

    fn steps_of_member(self, world: World, steps: &mut Steps) {
        steps.push(("the witness is rolled back", World { record: Record::Old, ..world }));
        match world.standing {
            Standing::Member => {
                let waited = (self.wait == Wait::Loss).then_some(0);
                steps.push(("the loss is committed", World { standing: Standing::Lost, waited, ..world }));
            }
            Standing::Lost if self.wait == Wait::Loss && world.waited == Some(self.whole_wait()) => {
                steps.push(("the wait ends", World { standing: Standing::Fenced, ..world }));
            }
            Standing::Lost if !world.is_ordered && self.wait != Wait::Loss => {
                let waited = world.waited.or((self.wait == Wait::Order).then_some(0));
                steps.push(("the revocation is ordered", World { is_ordered: true, waited, ..world }));
            }
            Standing::Lost | Standing::Fenced => {}
        }
        if world.is_ordered {
            let waited = if self.makes(Mistake::KeepsCountingAfterWithdrawal) { world.waited } else { None };
            steps.push(("the member restarts, or withdraws the revocation", World { waited, ..withdrawn(world) }));
        }
        self.steps_of_writer(world, steps);
    }

    fn steps_of_writer(self, world: World, steps: &mut Steps) {
        let Some(write) = world.write else {
            let record = if world.is_ordered { Record::Revokes } else { Record::Clear };
            let ends_wait = world.waited == Some(self.whole_wait());
            let write = Write { record, has_landed: false, is_current: world.is_ordered, ends_wait };
            return steps.push(("a write begins", World { write: Some(write), ..world }));
        };
        steps.push(("the write fails", World { write: None, ..world }));
        if !write.has_landed {
            let landed = Some(Write { has_landed: true, ..write });
            steps.push(("the write lands", World { record: write.record, write: landed, ..world }));
        } else if write.is_current {
            let standing = if write.ends_wait { Standing::Fenced } else { world.standing };
            let waited = world.waited.or(Some(0));
            steps.push(("the write is acknowledged", World { standing, waited, write: None, ..world }));
        }
    }

    fn tick(self, world: World) -> World {
        let older = |age: Option<u8>| age.map(|age| age + 1).filter(|age| *age < LEASE);
        World {
            unfed: (world.unfed + 1).min(TIMEOUT),
            may_feed_for: world.may_feed_for.saturating_sub(1),
            echo: older(world.echo),
            read: world.read.map(|(age, found)| ((age + 1).min(LEASE), found)),
            clear: world.clear.map(older),
            waited: world.waited.map(|ticks| (ticks + 1).min(self.whole_wait())),
            ..world
        }
    }

    /// The shortest way to a second writer, if there is any.
    fn two_writers(self) -> Option<Vec<&'static str>> {
        let mut came_from: HashMap<World, Option<(&str, World)>> = HashMap::from([(World::default(), None)]);
        let (mut queue, mut fails_over) = (VecDeque::from([World::default()]), false);
        while let Some(world) = queue.pop_front() {
            fails_over |= world.standing == Standing::Fenced;
            if world.standing == Standing::Fenced && world.unfed < TIMEOUT {
                let back = std::iter::successors(came_from[&world], |(_, before)| came_from[before]);
                return Some(Vec::from_iter(back.map(|(step, _)| step)).into_iter().rev().collect());
            }
            let mut steps = vec![("tick", self.tick(world))];
            self.steps_of_host(world, &mut steps);
            self.steps_of_member(world, &mut steps);
            for (step, next) in steps {
                if let Entry::Vacant(new) = came_from.entry(next) {
                    new.insert(Some((step, world)));
                    queue.push_back(next);
                }
            }
        }
        assert!(fails_over, "these rules are safe only because they never end a lease");
        println!("holds in {} states", came_from.len());
        None
    }
}

fn withdrawn(world: World) -> World {
    let write = world.write.map(|write| Write { is_current: false, ..write });
    World { is_ordered: false, write, waited: None, ..world }
}

#[test]
fn belays_rules_allow_no_second_writer() {
    for (name, rules) in [
        ("a lease from the witness", BELAY),
        ("the same with a ride-out time", Rules { ride_out: 1, ..BELAY }),
        ("a host without a witness, or of release 0.5.0", Rules { reads_witness: false, wait: Wait::Loss, ..BELAY }),
        ("a gate that only a committed return opens", Rules { barrier: Barrier::GateOpenedByCommit, ..BELAY }),
    ] {
        assert_eq!(rules.two_writers(), None, "{name}");
    }
}

#[test]
fn each_wrong_rule_gives_two_writers() {
    let with = |mistake| Rules { mistake: Some(mistake), ..BELAY };
    for (name, rules) in [
        ("the lease counts from the end of the read", with(Mistake::CountsFromEndOfRead)),
        ("the host reads only one of two witnesses", with(Mistake::ReadsOneWitness)),
        ("the host trusts a witness that was rolled back", with(Mistake::TrustsOldRecords)),
        ("the wait outlasts a withdrawal", with(Mistake::KeepsCountingAfterWithdrawal)),
        ("the wait counts from before the acknowledgement", Rules { wait: Wait::Order, ..BELAY }),
        ("the host reads the witness beside a member of release 0.5.0", Rules { wait: Wait::Loss, ..BELAY }),
        ("the gate opens when the ring returns", Rules { barrier: Barrier::GateOpenedByRing, ..BELAY }),
        ("the gate opens after a clear read", Rules { barrier: Barrier::GateOpenedByRead, ..BELAY }),
    ] {
        let way = rules.two_writers();
        assert!(way.is_some(), "{name}");
        println!("{name}: {way:?}");
    }
}

//! Random fault injection: which kinds of faults a seed has, how often they come, and how often calls fail.
//!
//! This is swarm testing: each seed enables only a random subset of the faults, so that one run is all partitions and
//! another all broken hypervisors. That finds bugs which need several related faults far sooner than a little of
//! everything in each run.
//!
//! Each fault and each request has its own random number stream, derived from the seed and its sequence number. The
//! shrinker can therefore leave one out without changing the others.

pub(crate) mod everyday;
pub(crate) mod extras;
mod false_proofs;
pub(crate) mod faults;
mod files;
pub(crate) mod lasting;
mod new_devices;
mod outages;
mod rename;
mod replacement;
mod requests;
mod restore;
mod services;

use self::faults::Fault;
use crate::cut::Reduction;
use crate::rng::Rng;
use std::fmt::{self, Write};

macro_rules! failure_rates {
    ($($(#[doc = $doc:literal])+ $name:ident: $most:literal,)+) => {
        /// The probabilities with which calls and messages fail, in percent.
        #[derive(Clone, Debug, Default)]
        pub struct FailureRates {
            $($(#[doc = $doc])+ pub $name: u64,)+
        }

        impl FailureRates {
            /// Enables each kind of failure in 40 % of the runs, with a probability up to its limit in `odds!`.
            pub(crate) fn draw(rng: &mut Rng) -> Self {
                let mut some = |most: u64| if rng.chance(40) { rng.range(1, most) } else { 0 };
                Self { $($name: some($most),)+ }
            }

            /// The failure rates above 0, by name.
            pub(crate) fn present(&self) -> Vec<(&'static str, u64)> {
                let all = [$((stringify!($name), self.$name),)+];
                all.into_iter().filter(|(_, percent)| *percent > 0).collect()
            }

            pub(crate) fn without(&mut self, name: &str) {
                $(if name == stringify!($name) {
                    self.$name = 0;
                })+
            }
        }
    };
}

failure_rates! {
    /// A start fails.
    start_fails: 40,
    /// A libvirt call times out, and the caller does not learn its result.
    call_hangs: 20,
    /// A call of libvirt takes seconds.
    call_slow: 50,
    /// A guest ignores the request to shut down.
    shutdown_ignored: 60,
    /// A stop fails.
    stop_fails: 30,
    /// A migration's reported result differs from what really happened.
    migration_misreported: 50,
    /// An attempt to fence fails.
    fence_fails: 70,
    /// A fence agent hangs, and may switch the host off later.
    fence_hangs: 30,
    /// A fence agent takes seconds.
    fence_slow: 60,
    /// A fence agent reports a failure and switches the host off later, perhaps after the host has come back.
    fence_late: 30,
    /// An event of libvirt or of the kernel is lost.
    event_lost: 40,
    /// A change of membership loses the last messages of the other side.
    last_messages_lost: 100,
    /// A message of the ring is late, and holds back the messages behind it.
    message_slow: 5,
    /// The ring delivers a proposal a second time, up to 90 seconds later.
    duplicates: 30,
    /// A write to the store takes seconds.
    write_slow: 30,
    /// A fenced host stays off.
    stays_off: 40,
    /// A host's wall clock is wrong from the start, and its clocks run too fast or too slow.
    clocks_wrong: 60,
}

/// These kinds are drawn from a separate stream. Drawing a new kind from the main stream would change the run of every
/// seed, including the seeds that tests name.
const SHUTDOWNS: [Fault; 2] = [Fault::ShutsDown, Fault::PowerCutInShutdown];
/// Kinds that are likewise left out of the main stream, and are enabled one by one.
const APART: [Fault; 6] = [
    Fault::PartLost,
    Fault::StorageHangs,
    Fault::GuestStandsStill,
    Fault::VotesChange,
    Fault::DiskHangs,
    Fault::DeviceChanges,
];

/// The kinds of faults in a run, and the typical intervals between faults and between requests. A kind that is listed
/// twice is twice as likely.
#[derive(Clone, Debug)]
pub(crate) struct Mix {
    kinds: Vec<Fault>,
    fault_pause_ms: u64,
    request_pause_ms: u64,
}

impl Mix {
    fn draw(seed: u64, rng: &mut Rng) -> Self {
        let mut kinds = Vec::new();
        let is_apart = |kind: &Fault| {
            APART.contains(kind) || everyday::FAULTS.contains(kind) || services::FAULTS.iter().any(|(it, _)| it == kind)
        };
        for kind in Fault::ALL.iter().filter(|kind| !SHUTDOWNS.contains(kind) && !is_apart(kind)) {
            if rng.chance(30) {
                let weight = rng.range(1, 3);
                (0..weight).for_each(|_| kinds.push(*kind));
            }
        }
        if kinds.is_empty() {
            kinds.push(Fault::PowerCut);
        }
        let mut rng_of_shutdowns = stream(seed, 5, 0);
        if rng_of_shutdowns.chance(30) {
            kinds.extend(rng_of_shutdowns.subset(SHUTDOWNS, 70));
        }
        // Separate streams, so that enabling these kinds does not change the other seeds.
        if stream(seed, 6, 0).chance(15) {
            kinds.push(Fault::StorageHangs);
        }
        if stream(seed, 7, 0).chance(15) {
            kinds.push(Fault::GuestStandsStill);
        }
        Self {
            kinds,
            fault_pause_ms: rng.pick(&[400, 1500, 4000, 10_000]).unwrap_or(4000),
            request_pause_ms: rng.pick(&[1500, 4000, 4000, 15_000]).unwrap_or(4000),
        }
    }
}

/// Draws the faults and the requests of a run.
#[derive(Clone, Debug)]
pub(crate) struct Chaos {
    seed: u64,
    mix: Mix,
    cut: Reduction,
    pub(crate) faults: u32,
    pub(crate) requests: u32,
}

/// One fault or one request, with its own random numbers.
#[derive(Debug)]
pub(crate) struct Injection {
    pub(crate) rng: Rng,
    pub(crate) next_ms: u64,
    /// False if the shrinker left it out.
    pub(crate) kept: bool,
}

/// An independent random number generator for one purpose (`kind`) and one sequence number.
fn stream(seed: u64, kind: u64, number: u64) -> Rng {
    let mut rng = Rng::new(seed ^ kind.rotate_left(48) ^ number.wrapping_mul(0x9e6c_63d0_676a_9a99));
    rng.draw();
    rng
}

impl Chaos {
    pub(crate) fn draw(seed: u64, cut: Reduction) -> (Self, FailureRates) {
        let mut rng = stream(seed, 1, 0);
        let mix = Mix::draw(seed, &mut rng);
        let mut failure_rates = FailureRates::draw(&mut rng);
        cut.without.iter().for_each(|name| failure_rates.without(name));
        (Self { seed, mix, cut, faults: 0, requests: 0 }, failure_rates)
    }

    /// Adds a kind of faults to the mix.
    pub(crate) fn add(&mut self, kind: Fault) {
        self.mix.kinds.extend([kind; 2]);
    }

    pub(crate) fn next_fault(&mut self) -> (Injection, Option<Fault>) {
        let mut rng = stream(self.seed, 2, self.faults.into());
        let next_ms = rng.range(self.mix.fault_pause_ms / 4, self.mix.fault_pause_ms * 2);
        let kind = rng.pick(&self.mix.kinds);
        let kept = self.cut.faults.as_ref().is_none_or(|kept| kept.contains(&self.faults));
        self.faults += 1;
        (Injection { rng, next_ms, kept }, kind)
    }

    pub(crate) fn next_request(&mut self) -> Injection {
        let mut rng = stream(self.seed, 3, self.requests.into());
        let next_ms = rng.range(self.mix.request_pause_ms / 8, self.mix.request_pause_ms * 2);
        let kept = self.cut.requests.as_ref().is_none_or(|kept| kept.contains(&self.requests));
        self.requests += 1;
        Injection { rng, next_ms, kept }
    }

    /// The mix as the first line of the trace shows it.
    pub(crate) fn describe(&self, failure_rates: &FailureRates) -> String {
        let mut text = format!("chaos every {} ms:", self.mix.fault_pause_ms);
        for kind in Fault::ALL {
            let weight = self.mix.kinds.iter().filter(|k| *k == kind).count();
            if weight > 0 {
                let _ = write!(text, " {kind:?}×{weight}");
            }
        }
        let _ = write!(text, "; requests every {} ms;", self.mix.request_pause_ms);
        for (name, percent) in failure_rates.present() {
            let _ = write!(text, " {name} {percent} %");
        }
        text
    }
}

impl fmt::Display for Chaos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} strikes, {} requests", self.faults, self.requests)
    }
}

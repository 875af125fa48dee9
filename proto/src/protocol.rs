//! Protocol versions, which make rolling upgrades safe.
//!
//! During an upgrade, two builds of Belay work in one cluster. Both must read each other's messages and draw the same
//! conclusions from each entry, or their states would diverge. So the replicated state names one active [`Protocol`]:
//! the newest that all hosts support. A build sends no new variant or field, and uses no new behaviour, before the
//! protocol that introduced it is active. `since!` lists the variants and fields of each protocol, and
//! [`FeatureGate`](crate::FeatureGate) the behaviours.
//!
//! A build has two lower limits. It *runs* the protocols from that of the last release on ([`Software::oldest`]). It
//! *replays* stores of all protocols ([`Protocol::is_replayed`]), and raises their state to one that it runs.
//!
//! No release activates protocols 5 to 10. These numbers only appear in messages, to say what their reader must
//! support.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A version of the formats of entries, messages and snapshots, and of how entries change the state. 0 means that none
/// is active yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Protocol(pub u16);

impl Protocol {
    /// The first one. Members of all builds can read the messages that open a round.
    pub const FIRST: Self = Self(3);
    /// The local state of VMs (TPM, UEFI variables, snapshots) is replicated, and so is what paused guests need.
    pub const LOCAL_STATE: Self = Self(4);
    /// All configured hosts have a vote, even before they join, and a change of votes uses joint consensus.
    pub const ELECTORATE: Self = Self(5);
    /// Stricter proof that a host is down, and the shutdown of a whole cluster.
    pub const POWER: Self = Self(6);
    /// The cluster remembers fence methods that did not switch their host off, and learns of guests that were killed.
    pub const WIRING: Self = Self(7);
    /// Large entries are fragmented, and hosts rotate their keys together.
    pub const TRUST: Self = Self(8);
    /// The plans repeat until none decides more, and a waiting service's record has its start blocker as data.
    pub const PLANS: Self = Self(9);
    /// In a long queue, a service keeps the host that it waits for.
    pub const SCALE: Self = Self(10);
    /// Services with addresses, file systems and programs run beside VMs.
    pub const SERVICES: Self = Self(11);
    /// All that is new in the release 0.3. Each release opens one protocol at most.
    pub const V0_3: Self = Self(12);
    /// All that is new in the release 0.4.
    pub const V0_4: Self = Self(13);
    /// All that is new in the release 0.5.
    pub const V0_5: Self = Self(14);
    /// All that is new in the release 0.6.
    pub const V0_6: Self = Self(15);
    /// The newest one that this build knows.
    pub const NEWEST: Self = Self::V0_6;
    /// The newest one of each release: 0.1.0 to 0.5.0. A store may have any of them.
    pub const RELEASES: [Self; 5] = [Self::FIRST, Self::SERVICES, Self::V0_3, Self::V0_4, Self::V0_5];
    /// The newest one of the last release, and the oldest one that this build runs.
    pub const RELEASED: Self = Self::RELEASES[Self::RELEASES.len() - 1];

    /// Whether this build can open a store with this protocol.
    #[must_use]
    pub fn is_replayed(self) -> bool {
        (Self::FIRST..=Self::NEWEST).contains(&self)
    }

    /// Whether a state with this protocol has to be raised before this build can run it, or a build that knows no newer
    /// one has to be upgraded.
    #[must_use]
    pub fn is_outdated(self) -> bool {
        self != Self::default() && self < Self::RELEASED
    }

    /// Whether members with this protocol can read all of a value.
    #[must_use]
    pub fn carries(self, value: &impl crate::Since) -> bool {
        self.includes(value.since())
    }

    /// Whether members with this protocol can read what a message or a file says that it needs.
    #[must_use]
    pub fn includes(self, needed: Self) -> bool {
        needed <= self
    }

    /// Whether this protocol has a behaviour.
    #[must_use]
    pub fn has(self, gate: impl Gate) -> bool {
        gate.holds_in(self)
    }
}

/// A behaviour that only some protocols have: a [`FeatureGate`](crate::FeatureGate) or a
/// [`ReplayRule`](crate::ReplayRule).
pub trait Gate {
    /// Whether this protocol has it.
    fn holds_in(self, protocol: Protocol) -> bool;
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A build of Belay, and the range of protocols that it supports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Software {
    /// The version of the package.
    pub version: String,
    /// The oldest protocol with which it takes part in a cluster.
    pub oldest: Protocol,
    /// The newest protocol.
    pub newest: Protocol,
}

impl Software {
    /// The build that contains this code.
    #[must_use]
    pub fn this_build() -> Self {
        Self { version: env!("CARGO_PKG_VERSION").to_owned(), oldest: Protocol::RELEASED, newest: Protocol::NEWEST }
    }

    /// A placeholder for the first release, which had no protocols. A host's record has it until a newer daemon joins
    /// from that host.
    #[must_use]
    pub fn first_release() -> Self {
        Self { version: "0.1.0".to_owned(), oldest: Protocol(1), newest: Protocol(1) }
    }

    /// Whether this build can take part in a cluster with this protocol.
    #[must_use]
    pub fn follows(&self, protocol: Protocol) -> bool {
        (self.oldest..=self.newest).contains(&protocol)
    }
}

crate::since! {
    struct Software { FIRST: version, oldest, newest; }
}

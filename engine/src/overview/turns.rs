//! The limits of starts and migrations per host, and the order in which services take their turns.
//!
//! After the loss of a host or a power failure, hundreds of services want to start at once. Each gets its host by
//! priority, but a host starts only `max_starts` services at a time. So the first ones are up before the rest compete
//! for the same disks. A free turn goes to the waiting service with the highest priority, even if that one came last.
//! No service waits for the start of another to succeed; that is what `depend` is for.
//!
//! A turn ends with the start, or with the start's time limit. Otherwise a start without an outcome would block the
//! host for ever.
//!
//! A service that died is restarted on its owner without waiting for a turn: it is known to fit there, and its users
//! are waiting. Its restart does count as a turn of that host.

use super::Overview;
use crate::life::{MigrationStage, Phase};
use crate::mutant::{self, Mutant};
use crate::state::context::Context;
use crate::state::services::IndexKey;
use belay_proto::{NodeId, Rule, Timestamp};
use std::collections::BTreeMap;

/// How many starts or migrations are under way at each host, and how many may be.
#[derive(Clone, Debug)]
pub(crate) struct Turns {
    max: u32,
    taken: BTreeMap<NodeId, u32>,
    unlimited: bool,
}

impl Turns {
    /// The starts that are under way.
    pub(crate) fn of_starts(overview: Overview<'_>) -> Self {
        let max = overview.context.limit(|placement| placement.max_starts);
        let unlimited = mutant::is(Mutant::StartTurnsIgnored);
        let mut turns = Self { max, taken: BTreeMap::new(), unlimited };
        for ((owner, _), count) in starts(overview) {
            *turns.taken.entry(owner).or_default() += u32::try_from(count).unwrap_or(max);
        }
        turns
    }

    /// The migrations that are under way. One whose call has ended puts no load on its hosts and does not count.
    pub(crate) fn of_migrations(overview: Overview<'_>) -> Self {
        let max = overview.context.limit(|placement| placement.max_migrations);
        let unlimited = mutant::is(Mutant::MigrationTurnsIgnored);
        let mut turns = Self { max, taken: BTreeMap::new(), unlimited };
        for (_, record) in overview.services.with(IndexKey::Migrates) {
            if let Phase::Migrating { from, to, stage: MigrationStage::Moving } = record.phase {
                turns.take([from, to]);
            }
        }
        turns
    }

    /// How many may be under way at one host.
    pub(crate) fn max(&self) -> usize {
        self.max as usize
    }

    /// Whether all these hosts have a turn left.
    pub(crate) fn free<const N: usize>(&self, nodes: [NodeId; N]) -> bool {
        self.unlimited || nodes.iter().all(|node| self.taken.get(node).is_none_or(|taken| *taken < self.max))
    }

    pub(crate) fn take<const N: usize>(&mut self, nodes: [NodeId; N]) {
        nodes.into_iter().for_each(|node| *self.taken.entry(node).or_default() += 1);
    }

    /// What a service waits for while this host has no turn left for a start.
    pub(crate) fn no_start(context: &Context, host: NodeId) -> String {
        let max = context.limit(|placement| placement.max_starts);
        format!("waits for its turn: {} starts {max} at once", context.node_name(host))
    }

    /// The same for a migration.
    pub(crate) fn no_migration(context: &Context, host: NodeId) -> String {
        let max = context.limit(|placement| placement.max_migrations);
        format!("waits for its turn: {} migrates {max} at once", context.node_name(host))
    }

    /// When the next turn ends without an outcome, if a service waits for one.
    pub(crate) fn next_start_ends(overview: Overview<'_>) -> Option<Timestamp> {
        let services = overview.services;
        let waits = match overview.context.has(Rule::LongQueuesKeepTheirHosts) {
            true => services.index().queues.first(..).is_some(),
            false => services.with(IndexKey::NeedsHost).any(|(_, record)| record.phase == Phase::IN_TURN),
        };
        waits.then(|| starts(overview).map(|((_, end), _)| end).min())?
    }
}

/// The starts that have a turn: their host, when they give it up at the latest, and their number.
fn starts(overview: Overview<'_>) -> impl Iterator<Item = ((NodeId, Timestamp), usize)> {
    overview.services.index().starts.keys(..).filter(move |((_, end), _)| *end > overview.context.time)
}

//! Concurrency limits for starts and migrations. Each host has a number of slots for them.
//!
//! After the loss of a host or a power failure, hundreds of services want to start at once. Each is assigned a host in
//! priority order, but a host starts only `max_starts` services at a time, so that the most important ones are up
//! before the rest compete for the same disks. A free slot goes to the waiting service with the highest priority, even
//! if that service arrived last. Priority orders only the beginning of starts; waiting for another service to be up is
//! what `depend` is for.
//!
//! A slot is released when the start completes or times out. Without the timeout, a start that never reports an outcome
//! would block the host forever.
//!
//! A crashed service is restarted on its owner without waiting for a slot, because it is known to fit there and its
//! users are waiting. The restart still occupies a slot.

use super::Overview;
use crate::life::{MigrationStage, Phase};
use crate::mutant::{self, Mutant};
use crate::state::services::IndexKey;
use belay_proto::{NodeId, ReplayRule, Timestamp};
use std::collections::BTreeMap;

/// How many starts or migrations are in progress on each host, and the limit.
#[derive(Clone, Debug)]
pub(crate) struct Slots {
    max: u32,
    taken: BTreeMap<NodeId, u32>,
    unlimited: bool,
}

impl Slots {
    /// The slots that starts currently occupy.
    pub(crate) fn of_starts(overview: Overview<'_>) -> Self {
        let max = overview.context.limit(|placement| placement.max_starts);
        let unlimited = mutant::is(Mutant::StartSlotsIgnored);
        let mut slots = Self { max, taken: BTreeMap::new(), unlimited };
        for ((owner, _), count) in starts(overview) {
            *slots.taken.entry(owner).or_default() += u32::try_from(count).unwrap_or(max);
        }
        slots
    }

    /// The slots that migrations currently occupy, one on the source and one on the target. A migration whose call has
    /// returned causes no load and does not count.
    pub(crate) fn of_migrations(overview: Overview<'_>) -> Self {
        let max = overview.context.limit(|placement| placement.max_migrations);
        let unlimited = mutant::is(Mutant::MigrationSlotsIgnored);
        let mut slots = Self { max, taken: BTreeMap::new(), unlimited };
        for (_, record) in overview.services.with(IndexKey::Migrates) {
            if let Phase::Migrating { from, to, stage: MigrationStage::Moving } = record.phase {
                slots.take([from, to]);
            }
        }
        slots
    }

    /// The number of slots per host.
    pub(crate) fn max(&self) -> usize {
        self.max as usize
    }

    /// Whether each of these hosts has a free slot.
    pub(crate) fn has_free_slot<const N: usize>(&self, nodes: [NodeId; N]) -> bool {
        self.unlimited || nodes.iter().all(|node| self.taken.get(node).is_none_or(|taken| *taken < self.max))
    }

    pub(crate) fn take<const N: usize>(&mut self, nodes: [NodeId; N]) {
        nodes.into_iter().for_each(|node| *self.taken.entry(node).or_default() += 1);
    }

    /// When the next start times out and releases its slot. `None` if no service is waiting for a slot.
    pub(crate) fn next_start_ends(overview: Overview<'_>) -> Option<Timestamp> {
        let services = overview.services;
        let waits = match overview.context.has(ReplayRule::LongQueuesKeepTheirHosts) {
            true => services.index().queues.first(..).is_some(),
            false => services.with(IndexKey::NeedsHost).any(|(_, record)| record.phase == Phase::QUEUED),
        };
        waits.then(|| starts(overview).map(|((_, end), _)| end).min())?
    }
}

/// The starts that occupy a slot, as `((host, timeout), count)`.
fn starts(overview: Overview<'_>) -> impl Iterator<Item = ((NodeId, Timestamp), usize)> {
    overview.services.index().starts.keys(..).filter(move |((_, end), _)| *end > overview.context.time)
}

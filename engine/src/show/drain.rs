//! Predicts the drain of a host: where each service would go, which would stay, and how long the migrations would take.
//!
//! The time is that for sending the guests' whole memory once. Idle guests are faster, because QEMU skips pages that are
//! all zeros, and busy ones are slower, because it sends changed pages again.

use crate::abilities::Abilities;
use crate::overview::{Leaves, Overview};
use crate::placement::Candidate;
use crate::state::State;
use belay_config::model::OnShutdown;
use belay_proto::migration::PERCENT_BESIDE_COROSYNC;
use belay_proto::{NodeId, ServiceName, Span};
use std::collections::{BTreeMap, BTreeSet};

/// The share of a link that is left for the guest's memory, after the headers of Ethernet, IP, TCP and TLS.
const PERCENT_OF_FREE_LINK: u64 = 90;

/// What a drain would do with one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It is live-migrated.
    Migrates {
        /// The target.
        to: NodeId,
        /// Its memory, or 0 if that is unknown.
        memory_mib: u64,
        /// The estimated time if it has the link to itself. `None` if the speed or its memory is unknown.
        takes: Option<Span>,
        /// A reason for which libvirt may refuse the migration.
        doubt: Option<&'static str>,
    },
    /// It stops, and starts on this host.
    Restarts(NodeId),
    /// It stays, for this reason.
    Stays(String),
}

/// What a drain would do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DrainForecast {
    /// The services that are on the host.
    pub services: BTreeMap<ServiceName, Fate>,
    /// Describes what else runs there, and which a drain ignores.
    pub left_alone: Vec<String>,
}

impl DrainForecast {
    /// The memory of all VMs that migrate.
    #[must_use]
    pub fn memory_mib(&self) -> u64 {
        self.migrations().map(|(memory_mib, _)| memory_mib).fold(0, u64::saturating_add)
    }

    /// The estimated time of all migrations, which share the host's link. `None` if that of one is unknown.
    #[must_use]
    pub fn time(&self) -> Option<Span> {
        self.migrations().try_fold(Span::ZERO, |sum, (_, takes)| Some(Span(sum.0.saturating_add(takes?.0))))
    }

    fn migrations(&self) -> impl Iterator<Item = (u64, Option<Span>)> {
        self.services.values().filter_map(|fate| match fate {
            Fate::Migrates { memory_mib, takes, .. } => Some((*memory_mib, *takes)),
            Fate::Restarts(_) | Fate::Stays(_) => None,
        })
    }
}

impl State {
    /// What a drain of this host would do if it began now.
    #[must_use]
    pub fn drain_forecast(&self, host: NodeId) -> DrainForecast {
        let overview = self.overview();
        let Some(input) = overview.placement_input() else { return DrainForecast::default() };
        let (mut services, mut movable) = (BTreeMap::new(), BTreeSet::new());
        // A VM that is migrating has `host` as its owner only if it is leaving.
        for (name, record) in overview.services.on(host).filter(|(_, it)| it.phase.owner().is_none_or(|it| it == host))
        {
            let reason = match record.phase.owner() {
                _ if record.frozen => Some("it is frozen".to_owned()),
                None => Some("it could not be stopped".to_owned()),
                Some(_) => overview.pinned(name, &input),
            };
            match reason {
                Some(reason) => drop(services.insert(name.clone(), Fate::Stays(reason))),
                None => drop(movable.insert(name)),
            }
        }
        for (name, place) in overview.place_elsewhere(&input, host, &movable, Leaves::ByMigration) {
            let fate = match place {
                Ok(to) => match overview.lacks(name, to) {
                    // Placement chooses such a host only if no other one has room.
                    Some(lack) => Fate::Stays(format!("{}: {}", overview.context.node_name(to), lack.text)),
                    None if Abilities::of(name).migrates => migration(overview, name, host, to),
                    None => Fate::Restarts(to),
                },
                Err(candidates) => Fate::Stays(why_nowhere(overview, name, host, &candidates)),
            };
            services.insert(name.clone(), fate);
        }
        DrainForecast { services, left_alone: overview.left_alone_on(host).collect() }
    }

    /// The migrations that a reboot of this host would need, and the time that it allows for them.
    #[must_use]
    pub fn reboot_forecast(&self, host: NodeId) -> (DrainForecast, Span) {
        let context = self.overview().context;
        let mut forecast = self.drain_forecast(host);
        let for_all = context.cluster().map(|config| config.placement.on_shutdown);
        forecast.services.retain(|name, fate| {
            let action = context.policy(name).and_then(|policy| policy.on_shutdown).or(for_all);
            matches!(fate, Fate::Migrates { .. }) && action == Some(OnShutdown::Migrate)
        });
        let before_stop = forecast.services.keys().map(|name| context.time_before_stop(name)).min().unwrap_or_default();
        (forecast, Span(before_stop.0.saturating_add(context.longest_shutdown_extension().0)))
    }
}

fn migration(overview: Overview<'_>, name: &ServiceName, from: NodeId, to: NodeId) -> Fate {
    let record = overview.services.get(name);
    // The setting `memory` is only for placement, so the real size takes precedence here.
    let configured = overview.context.policy(name).and_then(|policy| policy.memory_mib);
    let memory_mib = record.and_then(|record| record.size).map(|size| size.memory_mib).or(configured);
    let takes = memory_mib.zip(speed_mib(overview, from, to)).map(|(mib, speed)| Span::seconds(mib.div_ceil(speed)));
    let doubt = record.and_then(|record| record.unmigratable).map(|why| why.describe());
    Fate::Migrates { to, memory_mib: memory_mib.unwrap_or(0), takes, doubt }
}

/// The speed of the migrations between two hosts in MiB/s: the lowest of the configured limit and of both links.
fn speed_mib(Overview { context, membership, .. }: Overview<'_>, from: NodeId, to: NodeId) -> Option<u64> {
    let configured = context.cluster()?.placement.migration_bandwidth;
    let has_one_ring = context.host(to)?.altname.is_none();
    let of_link = |host: NodeId| {
        let link = membership.get(host)?.facts.as_ref()?.link?;
        let is_limited = host == from && link.carries_corosync && has_one_ring && configured.is_none();
        Some(link.share_mib(if is_limited { PERCENT_BESIDE_COROSYNC } else { PERCENT_OF_FREE_LINK }))
    };
    [configured, of_link(from), of_link(to)].into_iter().flatten().min().map(|speed| speed.max(1))
}

fn why_nowhere(overview: Overview<'_>, name: &ServiceName, from: NodeId, candidates: &[Candidate]) -> String {
    let others = || candidates.iter().filter(|host| host.node != from);
    if others().any(|host| host.obstacle.is_none()) {
        return "what it depends on cannot leave".to_owned();
    }
    let obstacles = others().filter_map(|host| Some(overview.describe_obstacle(name, host.node, host.obstacle?)));
    match Vec::from_iter(obstacles).as_slice() {
        [] => "the cluster has no other host".to_owned(),
        obstacles => belay_proto::text::several(obstacles),
    }
}

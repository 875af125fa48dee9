//! The parameters of a host's outgoing migrations. They are kept apart from `Work`, because they change while a
//! migration runs, for example when another one starts to share the bandwidth.

use crate::life::{MigrationStage, Phase};
use crate::overview::Overview;
use crate::state::membership::record::NodeRecord;
use crate::state::services::IndexKey;
use belay_proto::migration::Route;
use belay_proto::{NodeId, ServiceName, Span};
use std::collections::BTreeMap;

/// What a host needs to know to control its outgoing migrations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Migrations {
    /// Whether this host is shutting down.
    pub shuts_down: bool,
    /// The VMs that are migrating away from this host.
    pub outgoing: BTreeMap<ServiceName, Outgoing>,
}

/// One migration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The network path and bandwidth for the memory transfer.
    pub route: Route,
    /// How long after its host has begun to shut down the cluster cancels this migration, without any extension.
    pub time_in_shutdown: Span,
    /// By how much the progress of migrations has postponed that.
    pub extension: Span,
    /// The most by which it may be postponed.
    pub longest_extension: Span,
}

impl Migrations {
    pub(super) fn of(Overview { context, membership, services }: Overview<'_>, me: NodeId) -> Self {
        let moving = || {
            services.with(IndexKey::Migrates).filter_map(|(name, record)| match record.phase {
                Phase::Migrating { from, to, stage: MigrationStage::Moving } => Some((name, from, to)),
                _ => None,
            })
        };
        let own = || moving().filter(|(_, from, _)| *from == me);
        let outgoing = own().filter_map(|(name, _, to)| {
            let (config, target) = (context.cluster()?, context.host(to)?);
            let arriving = moving().filter(|(_, _, other)| *other == to).count();
            let route = Route {
                address: target.migration_address_for(config.services.get(name)?.kind.vm()?),
                only_ring: target.altname.is_none().then(|| context.node_address(to)),
                bandwidth_mib: config.placement.migration_bandwidth,
                shared_by: own().count().max(arriving).try_into().ok()?,
            };
            let outgoing = Outgoing {
                route,
                time_in_shutdown: context.time_before_stop(name),
                extension: membership.get(me)?.shutdown_extension,
                longest_extension: context.longest_shutdown_extension(),
            };
            Some((name.clone(), outgoing))
        });
        Self { shuts_down: membership.get(me).is_some_and(NodeRecord::shuts_down), outgoing: outgoing.collect() }
    }
}

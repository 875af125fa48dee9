//! Tells this host's sensors what to monitor, and reports their findings to the cluster.
//!
//! Reporting is level-triggered: with each heartbeat, the task compares the local findings with what the state has
//! recorded, and sends whatever differs. So a report that is lost with a term is repeated, and a stale one is corrected
//! before VMs are moved because of it.

use crate::life::Phase;
use crate::node::{Action, Replica, Step};
use belay_config::{Cluster, corosync};
use belay_proto::disk_lock::Addresses;
use belay_proto::entry::EntryPayload;
use belay_proto::health::{Carrier, HealthReport, Network, NetworksByDomain, Watchlist};
use belay_proto::nfs::NfsClient;
use belay_proto::tree::Claim;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Health {
    report: Option<Arc<HealthReport>>,
    pub(crate) carrier: Carrier,
    networks: NetworksByDomain,
    addresses: Option<Addresses>,
    nfs: Option<Arc<NfsClient>>,
    watched: Option<Watchlist>,
    /// The log hash and quorum at which the last comparison found nothing to send. While both stay the same the
    /// comparison is skipped, so an idle cluster does no work here.
    settled: Option<(u64, bool)>,
}

impl Health {
    pub(crate) fn set_report(&mut self, replica: &Replica, step: &mut Step, report: HealthReport) {
        (self.report, self.settled) = (Some(Arc::new(report)), None);
        if may_report(replica) {
            self.new_report(replica).into_iter().for_each(|what| replica.send(step, what));
        }
    }

    /// Records the networks of the running domains. They are sent with the next heartbeat, so that many starts cause
    /// only one entry.
    pub(crate) fn set_networks(&mut self, networks: NetworksByDomain) {
        (self.networks, self.settled) = (networks, None);
    }

    pub(crate) fn set_addresses(&mut self, addresses: Addresses) {
        (self.addresses, self.settled) = (Some(addresses), None);
    }

    pub(crate) fn set_nfs_client(&mut self, client: NfsClient) {
        (self.nfs, self.settled) = (Some(Arc::new(client)), None);
    }

    pub(crate) fn compare(&mut self, replica: &Replica, step: &mut Step) {
        let current = (replica.state().log_hash(), replica.term_is_open());
        if self.settled.replace(current) == Some(current) {
            return;
        }
        let list = watchlist(replica);
        if self.watched.as_ref() != Some(&list) {
            self.watched = Some(list.clone());
            step.push(Action::WatchHealth(list));
        }
        if may_report(replica) {
            let news = [Self::new_networks, Self::new_report, Self::new_addresses, Self::new_nfs_client];
            for what in news.map(|new| new(self, replica)).into_iter().flatten() {
                self.settled = None;
                replica.send(step, what);
            }
        }
    }

    fn new_report(&self, replica: &Replica) -> Option<EntryPayload> {
        let report = self.report.as_ref()?;
        (replica.own_record()?.health.report != *report).then(|| EntryPayload::Health(Arc::clone(report)))
    }

    /// Reports this host's IP addresses if they have changed.
    ///
    /// Virtual IPs are left out. After a failover, such an address belongs to a surviving host, whose storage locks
    /// would then be mistaken for those of the dead host.
    fn new_addresses(&self, replica: &Replica) -> Option<EntryPayload> {
        let (mut own, context) = (self.addresses.as_deref()?.clone(), replica.state().overview().context);
        for claim in context.cluster()?.trees().flat_map(|(_, tree)| tree.claims()) {
            if let Claim::Address(address) = claim {
                own.remove(&address);
            }
        }
        let is_news = *replica.own_record()?.addresses != own;
        is_news.then(|| EntryPayload::Addresses(own.into()))
    }

    fn new_nfs_client(&self, replica: &Replica) -> Option<EntryPayload> {
        let client = self.nfs.as_ref()?;
        let is_news = replica.own_record()?.nfs != *client;
        is_news.then(|| EntryPayload::Nfs(Arc::clone(client)))
    }

    fn new_networks(&self, replica: &Replica) -> Option<EntryPayload> {
        let services = replica.state().overview().services;
        let new = self
            .networks
            .iter()
            .filter(|(domain, its)| services.with_other_networks(replica.me(), domain, its).is_some());
        let new: NetworksByDomain = new.map(|(domain, its)| (domain.clone(), its.clone())).collect();
        (!new.is_empty()).then_some(EntryPayload::Networks(new))
    }
}

/// Whether the cluster would accept a health report from this host now.
fn may_report(replica: &Replica) -> bool {
    replica.term_is_open() && replica.own_record().is_some_and(|record| record.in_view())
}

fn watchlist(replica: &Replica) -> Watchlist {
    let (me, overview) = (replica.me(), replica.state().overview());
    let gateway = |Network { name, vlan, .. }: &Network| {
        let key = vlan.map_or_else(|| name.clone(), |vlan| format!("{name}.{vlan}"));
        overview.context.cluster()?.placement.gateways.get(&key).copied()
    };
    let mut list = Watchlist {
        networks: overview.services.networks().all().map(|network| (network.clone(), gateway(network))).collect(),
        units: overview.context.rules().units().clone(),
        may_be_fenced: overview.has_fencing_fault(me),
        libvirt_is_silent: replica.own_record().is_some_and(|it| it.hypervisor.unresponsive_since().is_some()),
        tests_nfs_servers: overview.context.releases_nfs_locks(),
        ..Watchlist::default()
    };
    if let Some((_, node)) = overview.context.tie_breaker().zip(overview.context.host(me)) {
        let second =
            if overview.context.cluster().is_some_and(Cluster::has_two_links) { node.altname.as_deref() } else { None };
        list.corosync_links = [corosync::address(node)].into_iter().chain(second).map(str::to_owned).collect();
    }
    // Without quorum, a guest may be running elsewhere by now, so its tap device must not be reconnected here.
    if replica.term_is_open() {
        let here = overview.services.on(me).filter(|(_, it)| it.phase == Phase::Started { owner: me } && !it.frozen);
        list.guests =
            here.filter(|(name, _)| !name.is_resource_group()).map(|(name, _)| name.name().to_owned()).collect();
    }
    list
}

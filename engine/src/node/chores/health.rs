//! Tells this host what to watch, and the cluster what the host sees.
//!
//! The chore compares with the state, and sends again with each heartbeat what differs. So nothing is lost with a view, and a
//! report that arrives late is corrected before VMs move for it.

use crate::life::Phase;
use crate::node::{Action, Replica, Step};
use belay_proto::Rule;
use belay_proto::disk_lock::Addresses;
use belay_proto::entry::What;
use belay_proto::health::{HealthReport, Network, NetworksByDomain, Watchlist};
use belay_proto::tree::Claim;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Health {
    report: Option<Arc<HealthReport>>,
    networks: NetworksByDomain,
    addresses: Option<Addresses>,
    watched: Option<Watchlist>,
    /// The hash of the history, and the quorum, with which nothing was left to do. An idle cluster costs nothing so.
    settled: Option<(u64, bool)>,
}

impl Health {
    pub(crate) fn sees(&mut self, replica: &Replica, step: &mut Step, report: HealthReport) {
        (self.report, self.settled) = (Some(Arc::new(report)), None);
        if is_heard(replica) {
            self.new_report(replica).into_iter().for_each(|what| replica.send(step, what));
        }
    }

    /// They wait for the heartbeat, so that many starts make one entry.
    pub(crate) fn has_networks(&mut self, networks: NetworksByDomain) {
        (self.networks, self.settled) = (networks, None);
    }

    pub(crate) fn has_addresses(&mut self, addresses: Addresses) {
        (self.addresses, self.settled) = (Some(addresses), None);
    }

    pub(crate) fn compare(&mut self, replica: &Replica, step: &mut Step) {
        let now = (replica.state().chain(), replica.quorate());
        if self.settled.replace(now) == Some(now) {
            return;
        }
        let list = watchlist(replica);
        if self.watched.as_ref() != Some(&list) {
            self.watched = Some(list.clone());
            step.push(Action::WatchHealth(list));
        }
        if is_heard(replica) {
            for what in [self.new_networks(replica), self.new_report(replica), self.new_addresses(replica)]
                .into_iter()
                .flatten()
            {
                self.settled = None;
                replica.send(step, what);
            }
        }
    }

    fn new_report(&self, replica: &Replica) -> Option<What> {
        let report = self.report.as_ref()?;
        (replica.own_record()?.health.report != *report).then(|| What::Health(Arc::clone(report)))
    }

    /// A virtual IP is left out: it moves to a surviving host, whose locks would then count as those of the dead one.
    fn new_addresses(&self, replica: &Replica) -> Option<What> {
        let (mut own, context) = (self.addresses.as_deref()?.clone(), replica.state().overview().context);
        for claim in context.cluster()?.trees().flat_map(|(_, tree)| tree.claims()) {
            if let Claim::Address(address) = claim {
                own.remove(&address);
            }
        }
        let is_news = context.has(Rule::HostsReportAddresses) && *replica.own_record()?.addresses != own;
        is_news.then(|| What::Addresses(own.into()))
    }

    fn new_networks(&self, replica: &Replica) -> Option<What> {
        let services = replica.state().overview().services;
        let new = self
            .networks
            .iter()
            .filter(|(domain, its)| services.with_other_networks(replica.me(), domain, its).is_some());
        let new: NetworksByDomain = new.map(|(domain, its)| (domain.clone(), its.clone())).collect();
        (!new.is_empty()).then_some(What::Networks(new))
    }
}

fn is_heard(replica: &Replica) -> bool {
    let is_member = replica.quorate() && replica.own_record().is_some_and(|record| record.in_view());
    is_member && replica.state().protocol().has(Rule::HostHealthCounts)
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
        may_be_fenced: overview.context.has(Rule::StorageMayNeedAHost) && overview.has_fencing_fault(me),
        libvirt_is_silent: overview.context.has(Rule::StopsNeedLibvirt)
            && replica.own_record().is_some_and(|it| it.silent_since.is_some()),
        ..Watchlist::default()
    };
    // Without quorum, a guest may run elsewhere by now.
    if replica.quorate() {
        let here = overview.services.on(me).filter(|(_, it)| it.phase == Phase::Started { owner: me } && !it.frozen);
        list.guests = here.filter(|(name, _)| !name.is_tree()).map(|(name, _)| name.name().to_owned()).collect();
    }
    list
}

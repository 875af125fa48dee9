//! The status that the node reports to clients and to the service manager. Everything here is read-only.

use super::{Node, Now};
use crate::state::membership::record::NodeRecord;
use belay_proto::alarm::Alarm;
use belay_proto::control::{
    DefinitionReply, Disarmed, FoundDefinition, Phase, Rights, ServiceStatus, Status, WhyReply,
};
use belay_proto::serving::Serving;
use belay_proto::{NodeId, ServiceName, Timestamp};

/// The numbers for a one-line status. It is cheaper than the full status, because it formats no text for any service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The daemon's phase.
    pub phase: Phase,
    /// Whether the cluster is quorate.
    pub quorate: bool,
    /// The number of members.
    pub members: usize,
    /// How many of them are online.
    pub online: usize,
    /// The number of services that this host owns.
    pub services_here: usize,
}

impl Node {
    /// The status of the cluster, from this host's copy of the state.
    #[must_use]
    pub fn status(&self, now: Now) -> Status {
        let (replica, state, quorate) = (&self.replica, self.state(), self.quorate());
        let alarms = self.alarms(now);
        let mut members = state.member_statuses_at(replica.me(), self.shown_time(now));
        for member in &mut members {
            // The state contains the members of the last quorate view. Without quorum, only the ring knows the present
            // ones.
            if !quorate {
                (member.online, member.heartbeat) = (replica.members().contains(&member.id), None);
                // After a cluster shutdown, the stored state says that hosts are shutting down, and it cannot change
                // until there is quorum. Hide that stale detail for hosts that are back in the ring.
                if member.online {
                    member.detail.clear();
                }
            }
            if member.local
                && let Some(words) = self
                    .tasks
                    .leaving
                    .describe()
                    .or(self.tasks.hand_over.describe().map(str::to_owned))
                    .or_else(|| self.describe_outage(now))
            {
                member.detail = words;
            }
        }
        let mut services = state.service_statuses();
        if !quorate {
            services.iter_mut().for_each(doubt);
        }
        Status {
            cluster: state.config().map(|config| config.name.clone()).unwrap_or_default(),
            config_version: state.config().map_or(0, |config| config.version),
            node: replica.me(),
            phase: self.phase(),
            quorate,
            term: state.term(),
            index: state.index(),
            committed: replica.committed(),
            time: state.date(replica.time(now)),
            age_ms: replica.ring_silent_ms(now),
            locked: state.locked(),
            disarmed: state.disarmed().map(|it| Disarmed { until: state.date(it.until), ..it.clone() }),
            members,
            quorum_device: state.quorum_device(),
            witnesses: crate::show::witness::statuses(state.overview()),
            services,
            // Without quorum no queued start makes progress, so a forecast would be meaningless.
            forecast: quorate.then(|| crate::show::forecast(state.overview(), replica.time(now))).flatten(),
            balance: if quorate && !state.overview().context.balances() { replica.balance_hint() } else { None },
            patch: state.patch_status(super::tasks::patch::order(replica)),
            alarms: alarms.iter().map(|alarm| alarm.text.clone()).collect(),
            alarm_details: alarms,
            rights: Rights::Read,
        }
    }

    /// What this host is waiting for while it has no quorum, and for how long it can.
    fn describe_outage(&self, now: Now) -> Option<String> {
        if self.quorate() {
            return None;
        }
        let awaits_carrier =
            self.replica.half().is_some_and(|half| self.tasks.awaits_carrier(&self.replica, &half, now));
        let carrier = awaits_carrier
            .then(|| "its network has lost its link, so it leaves the witness to the other half".to_owned());
        let is_inherited = |record: &NodeRecord| {
            record.watchdog.timeout.is_some() && record.boot.as_ref() == Some(&self.identity().boot)
        };
        let reset = match self.tasks.lease.reset_in(now) {
            Some(left) => Some(format!("its watchdog resets it within {left} unless it rejoins")),
            None if self.tasks.lease.is_renewed_by_witness(now) => {
                Some("it renews its lease on the witness, so its watchdog does not reset it".to_owned())
            }
            None if self.unacknowledged_for(now).is_none() && self.replica.own_record().is_some_and(is_inherited) => {
                Some(
                    "belayd has restarted and cannot feed its watchdog, which resets it unless it rejoins at once"
                        .to_owned(),
                )
            }
            None => None,
        };
        carrier.into_iter().chain(reset).reduce(|first, second| format!("{first}; {second}"))
    }

    /// The same numbers as in [`Node::status`].
    #[must_use]
    pub fn summary(&self) -> Summary {
        let (membership, me) = (self.state().overview().membership, Some(self.replica.me()));
        let online = |(id, record): &(NodeId, &NodeRecord)| {
            if self.quorate() { record.in_view() } else { self.replica.members().contains(id) }
        };
        Summary {
            phase: self.phase(),
            quorate: self.quorate(),
            members: membership.iter().count(),
            online: membership.iter().filter(online).count(),
            services_here: self.state().services().filter(|(_, record)| record.phase.owner() == me).count(),
        }
    }

    fn phase(&self) -> Phase {
        if self.tasks.leaving.has_begun() { Phase::Leaving } else { self.replica.phase() }
    }

    /// The time at which the state is evaluated for display. Without quorum this is the time of the last entry, because
    /// the state knows nothing about what has happened since.
    fn shown_time(&self, now: Now) -> Timestamp {
        if self.quorate() { self.replica.time(now) } else { self.state().time() }
    }

    /// What needs an administrator, the most urgent first.
    fn alarms(&self, now: Now) -> Vec<Alarm> {
        let mut alarms = Vec::from_iter(self.tasks.file.alarm(&self.replica));
        alarms.extend(self.state().alarms_at(self.shown_time(now)));
        // After a cluster shutdown, the stored state still records that shutdown until there is quorum again, so the
        // alarm would be stale.
        if self.quorate() {
            alarms.extend(self.state().shutdown_alarm());
        }
        alarms.sort_by_cached_key(Alarm::rank);
        // The replica's alarms come first: they say why this host takes no part, in which case the other alarms may be
        // out of date.
        self.replica.own_alarms(now).map(|alarm| Alarm { critical: true, ..alarm }).chain(alarms).collect()
    }

    /// The definition of a VM; none if there is no such service.
    #[must_use]
    pub fn definition(&self, vm: &ServiceName) -> Option<DefinitionReply> {
        let vm = &self.state().resolve_name(vm);
        self.state().service(vm)?;
        let Some(definition) = self.state().definition(vm) else { return Some(DefinitionReply::default()) };
        let others = definition.found.iter().filter(|(_, found)| found.reverted || found.is_temporary);
        let found = definition.undecided().chain(others.map(|(node, found)| (*node, found)));
        let found = found.map(|(node, found)| FoundDefinition {
            node,
            text: found.text.clone(),
            reverted: found.reverted,
            loses: definition.lost_by(found),
            temporary: found.is_temporary,
        });
        let (version, text) = (definition.version, definition.text.clone());
        Some(DefinitionReply { version, text, found: found.collect(), edited: definition.before_edits.is_some() })
    }

    /// Why a service is in its present state, from this host's copy of the state.
    #[must_use]
    pub fn why(&self, service: &ServiceName) -> Option<WhyReply> {
        let mut reply = self.state().why(service)?;
        if !self.quorate() {
            doubt(&mut reply.service);
        }
        Some(reply)
    }
}

/// Without quorum, no failure can be recorded in the state, so "serving" may no longer be true.
fn doubt(service: &mut ServiceStatus) {
    if service.serving == Some(Serving::Yes) {
        service.serving = Some(Serving::Unknown);
    }
}

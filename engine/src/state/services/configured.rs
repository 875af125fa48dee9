//! Services that a configuration adds or removes.

use super::Services;
use super::record::ServiceRecord;
use crate::life::{Phase, StartWhen};
use crate::state::context::Context;
use crate::state::journal::{Cause, event};
use crate::state::membership::Membership;
use belay_proto::history::EventName;
use belay_proto::text::command;
use belay_proto::{FeatureGate, NodeId, RequestId, ServiceName};
use std::collections::BTreeSet;

impl Services {
    /// Adds a service of the configuration, unless it has a record.
    pub(in crate::state) fn add(
        &mut self,
        context: &mut Context,
        membership: &mut Membership,
        name: ServiceName,
        autostart: bool,
    ) {
        if self.contains_key(&name) {
            return;
        }
        let (phase, text) = if autostart {
            (Phase::Stopped { wanted: StartWhen::Now }, "is configured, to be started")
        } else {
            (Phase::Disabled, "is configured, and is not started automatically (autostart=0)")
        };
        let mut record = ServiceRecord::new(phase);
        record.epoch = self.retired;
        // A first start can wait without a limit, which must raise the same alarm as any other long wait.
        record.down_since = (autostart && context.has(FeatureGate::UnheardHostsHoldStarts)).then_some(context.time);
        record.unanswered = membership.may_run_new(&name);
        membership.manage_again(&name);
        let seen = event(EventName::ServiceAdded, text);
        context.journal.note_service(&name, &mut record.cause_chain, seen, Cause::Root);
        self.insert(name, record);
    }

    /// Adds a resource group that an older version of Belay ignored. It is added as disabled, so that an upgrade starts
    /// nothing.
    pub(in crate::state) fn add_ignored(&mut self, context: &mut Context, name: ServiceName) {
        let mut record = ServiceRecord::new(Phase::Disabled);
        (record.epoch, record.resource_group.ignored) = (self.retired, true);
        let enable = command(&["belay", "enable", name.as_str()]);
        let text = format!("was ignored by the former version of Belay, and is disabled; to run it: {enable}");
        let seen = event(EventName::DisabledByUpgrade, text);
        context.journal.note_service(&name, &mut record.cause_chain, seen, Cause::Root);
        self.insert(name, record);
    }

    /// Drops a service that was removed from the configuration. Returns the requests that waited for it.
    pub(in crate::state) fn drop_removed(
        &mut self,
        context: &mut Context,
        membership: &mut Membership,
        name: &ServiceName,
    ) -> Vec<RequestId> {
        let Some(mut record) = self.remove(name) else { return Vec::new() };
        membership.leave_behind(name, record.phase.hosts());
        record.each_host(|host| membership.keep_disks(host, name, &record.claims));
        let text = match record.phase.owner() {
            Some(owner) => format!(
                "was removed from the configuration; it keeps running on {}, and Belay does not manage it any more",
                context.node_name(owner)
            ),
            None => "was removed from the configuration".to_owned(),
        };
        let seen = event(EventName::ServiceRemoved, text).requested();
        context.journal.note_service(name, &mut record.cause_chain, seen, Cause::Root);
        record.request.into_iter().chain(record.queue).collect()
    }

    /// The placement rules may have changed, so every service that has a host must be checked against them.
    pub(in crate::state) fn rules_changed(&mut self) {
        self.change_each(|record| record.misplaced = record.phase.owner().is_some());
    }

    /// Sets the failback targets of a service whose new failover domain prefers these hosts to its current one.
    pub(in crate::state) fn note_better_hosts(&mut self, name: &ServiceName, hosts: BTreeSet<NodeId>) {
        self.change(name, |record| record.failback_targets = hosts);
    }

    /// Retries the start of a service without backoff, because the cause of its failures may be gone.
    pub(in crate::state) fn search_again(&mut self, name: &ServiceName) {
        self.change(name, |record| record.attempts.begin_again());
    }
}

//! Selects the active protocol: the newest one that all hosts support. It is never lowered.
//!
//! `proto/src/protocol.rs` explains why a cluster has exactly one.

use super::State;
use super::journal::event;
use crate::reason::RoutineEvent;
use belay_config::definition::VmDefinition;
use belay_proto::history::EventName;
use belay_proto::{FeatureGate, Protocol, ReplayRule};

impl State {
    /// The active protocol, which all members follow.
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        self.context.protocol
    }

    /// Activates the newest protocol that all hosts support.
    ///
    /// Absent hosts are included with the version that they last had, because they may return before they are upgraded.
    pub(super) fn review_protocol(&mut self) {
        let Some(mut known) = self.membership.newest_common_protocol() else { return };
        if known.has(ReplayRule::AllHostsVote) && !self.all_votes_suffice() {
            // The newer protocol gives votes to hosts that have never joined, which would cost the cluster its quorum.
            // Stay at the last protocol before that change until enough hosts are members.
            known = Protocol::LOCAL_STATE;
        }
        if self.context.protocol.includes(known) {
            return;
        }
        if self.context.protocol != Protocol::default() {
            self.context.note(event(EventName::ProtocolInForce, RoutineEvent::ProtocolActive(known)), None);
        }
        self.activate(known);
    }

    /// Activates the protocol of the last release without an entry. The events of the conversion follow those of the
    /// last entry, under its index.
    pub(crate) fn activate_released_protocol(&mut self) {
        let voter_set = self.voter_set();
        self.context.reopen();
        self.membership.await_upgrades(self.context.protocol);
        self.activate(Protocol::RELEASED);
        // Hosts that have never joined, or a witness, may have got a vote.
        self.keep_outgoing_voters(voter_set);
    }

    /// Converts the state for the rules that a newer protocol brings.
    fn activate(&mut self, known: Protocol) {
        let former = self.context.protocol;
        let (is_upgrade, gains) = (former != Protocol::default(), |rule| known.has(rule) && !former.has(rule));
        if gains(ReplayRule::LocalStateFollows) {
            self.services.guess_where_they_ran();
        }
        // What the hosts are told about a service depends on the protocol.
        self.services.refresh_all_on_hosts();
        self.context.protocol = known;
        self.services.rebuild_index(&self.context);
        if gains(ReplayRule::ServicesRun) {
            super::resource_groups::after_upgrade(self);
        }
        if known.has(FeatureGate::DefaultsAreSafe) && !former.has(FeatureGate::DefaultsAreSafe) {
            self.read_config_again();
        }
        if is_upgrade && gains(ReplayRule::HardwareCounts) {
            // Hosts report the huge pages of running VMs, but only the definition has those of a stopped one.
            for (vm, text) in self.definitions.texts() {
                let size = VmDefinition::read(&text).ok().and_then(|definition| definition.size);
                if let Some(size) = size.filter(|size| !size.huge_pages_mib.is_none()) {
                    self.services.note_size(&vm, size);
                }
            }
        }
        if is_upgrade && gains(ReplayRule::VmsAreKnownByUuid) {
            for (vm, text) in self.definitions.texts() {
                super::renamed::note_definition(&mut self.services, &vm, &text);
            }
            // The older protocol could not carry UUIDs, so ask all hosts to report again.
            self.membership.request_inventories(self.term);
        }
    }

    /// Gives the active configuration the meaning that it has with the active protocol.
    fn read_config_again(&mut self) {
        let text = self.context.config_text.clone();
        if let Ok(config) = super::resource_groups::read_in_force(&self.context, &text) {
            self.context.configure(&text, config);
            self.services.rebuild_index(&self.context);
        }
    }
}

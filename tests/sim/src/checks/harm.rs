//! Checks that fencing a live member does no harm and has a benefit (L5): it kills no working guest, and some service
//! can recover afterwards.
//!
//! The check runs when the cluster decides to fence a member, for example because its storage hangs or a stop has
//! failed. Whether a guest works is taken from the simulated world, not from what the engine believes. The exceptions
//! are those in `docs/reference/fencing.md`, and changes so recent that Belay could not know of them.

use super::placement::violated_rule;
use crate::shape::service_of;
use crate::sim::Sim;
use belay_engine::life::Phase;
use belay_engine::state::State;
use belay_engine::state::services::record::ExtraCopy;
use belay_proto::NodeId;
use belay_proto::agent::DomainState;
use belay_proto::guest::Hung;

/// Within this time, Belay learns of a guest even if its event was lost, and notices that storage has recovered.
const KNOWN_AFTER_MS: u64 = 35_000;

impl Sim {
    /// Runs when `host` has applied the entry that decides to fence the member `victim`.
    pub(super) fn check_harm(&mut self, host: NodeId, victim: NodeId) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let harm = self.working_guest(state, victim).map(|name| format!("that kills {name}, which works"));
        if let Some(harm) = harm.or_else(|| (!has_gain(state, victim)).then(|| "no service can start then".to_owned()))
        {
            self.report_violation("L5", format!("node{victim} gives up, although {harm}"));
        }
    }

    /// Whether a host's storage has recovered so recently that Belay may not know it yet.
    pub(super) fn storage_has_just_returned(&self, host: NodeId) -> bool {
        let hypervisor = self.hosts.get(&host).map(|h| &h.hypervisor).filter(|it| !it.has_storage_trouble());
        hypervisor.is_some_and(|it| it.storage_changed > 0 && it.storage_changed + KNOWN_AFTER_MS > self.now)
    }

    /// A working guest that fencing the victim would kill, unless an exception applies.
    fn working_guest(&self, state: &State, victim: NodeId) -> Option<&String> {
        let hypervisor = &self.hosts.get(&victim)?.hypervisor;
        let insists = state.services().filter(|(_, record)| record.phase.may_run_on(victim)).any(|(name, record)| {
            let vm = state.config().and_then(|config| config.services.get(name)?.kind.vm());
            // With `self_fence`, the administrator has ranked this VM above the other guests. Fencing for a failed stop
            // has its own exceptions, which `check_member_fencing` checks.
            vm.is_some_and(|vm| vm.self_fence) || record.resource_group.last_caused_fencing == Some(state.time())
        });
        if insists || self.storage_has_just_returned(victim) {
            return None;
        }
        // A guest that Belay is trying to stop anyway loses nothing.
        let is_to_end = |name: &str| {
            service_of(name).ok().and_then(|service| state.service(&service)).is_some_and(|record| {
                record.extra_copies.get(&victim) == Some(&ExtraCopy::BeingStopped)
                    || matches!(record.phase, Phase::Stopping { .. } | Phase::Failed { .. })
                        && hypervisor.asked_to_stop.contains(name)
            })
        };
        let mut running = hypervisor
            .domains
            .iter()
            .filter(|(_, it)| it.state == DomainState::Running && it.since + KNOWN_AFTER_MS < self.now);
        let works = |name: &str| {
            !self.lacks_disk(victim, name)
                && self.hung(victim, name).is_none_or(|hung| hung == Hung::Program)
                && hypervisor.guest_pause(name).is_none()
        };
        running.find(|(name, _)| works(name) && !is_to_end(name)).map(|(name, _)| name)
    }
}

/// Whether fencing the victim can help a service: one that may be on the victim or is waiting, and that has or could
/// get another host.
fn has_gain(state: &State, victim: NodeId) -> bool {
    !state.locked()
        && state.services().filter(|(_, record)| !record.frozen).any(|(name, record)| {
            let is_in_doubt = record.suspects.contains(&victim)
                || record.unanswered.contains(&victim)
                || record.extra_copies.contains_key(&victim);
            let has_host = record.phase.owner().is_some_and(|owner| owner != victim);
            let fits = state.online().any(|other| violated_rule(state, name, other).is_none());
            // The members of an affinity group move together, which `violated_rule` does not consider.
            let has_partners =
                state.config().is_some_and(|it| it.placement.affinities.iter().any(|rule| rule.vms.contains(name)));
            (record.phase.may_run_on(victim) || record.phase.needs_host() || is_in_doubt)
                && (has_host || fits || has_partners)
        })
}

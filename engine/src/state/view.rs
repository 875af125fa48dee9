//! Applies membership changes to the state: the `View` that opens a term, and members that become unresponsive, answer
//! again or leave.
//!
//! The replica decides who the members are (`node/replica/mod.rs`). This module derives the consequences: which hosts
//! have departed or arrived, which must be fenced, and which starts must wait in a two-node cluster.

use super::fencing::proof::FencedProof;
use super::journal::event;
use super::membership::record::{NodeRecord, NodeState};
use super::services::record::{ExtraCopy, ServiceRecord};
use super::services::{IndexKey, Services};
use super::{Half, State, resource_groups};
use crate::life::{Failure, Phase};
use crate::mutant::{self, Mutant};
use crate::reason::RoutineEvent;
use belay_proto::entry::{GoneReason, Member, View};
use belay_proto::history::EventName;
use belay_proto::{Incarnation, NodeId, ReplayRule, ServiceName, Term, Timestamp};

impl State {
    /// Opens a term: the cluster is quorate with these members.
    pub(super) fn apply_view(&mut self, view: &View) {
        self.term = view.term.max(Term(self.term.0.saturating_add(1)));
        self.rounds.insert(self.term, view.round);
        // This must come first. Otherwise the guards would mistake the raised epochs for decisions made in this entry.
        if view.members.iter().any(|member| member.diverged) {
            self.skip_diverged_counters();
        }
        let names: Vec<String> = view.members.iter().map(|member| self.context.node_name(member.node)).collect();
        let members = Vec::from_iter(view.members.iter().map(|member| member.node));
        let by_witness = Half::of(&self.voter_sets(), &members).is_some();
        let text = RoutineEvent::Quorate { members: names, by_witness, ring: view.ring, term: self.term };
        self.context.note(event(EventName::Quorate, text), None);
        let ring_stops = self.membership.has_ring_stops(view);
        // If no member has held this state since the last view, all daemons were down, and the state may be stale.
        let resumed = view.members.iter().any(|member| self.has_held_state(member));
        let joining: Vec<_> = view.members.iter().filter(|member| !self.membership.stays(member)).collect();
        self.membership.count_crashes(&self.context, view, resumed);
        for member in &joining {
            self.note_lost_fencer(member);
        }
        for member in &view.cannot_follow {
            self.mark_incompatible(member);
        }
        let gone = self.membership.change_view(view);
        let changed = !gone.is_empty() || !joining.is_empty() || !self.context.has(ReplayRule::SameMembersAreNoChange);
        let first_changed = gone.first().copied().or(joining.first().map(|member| member.node));
        for node in &gone {
            self.outwait_agents_of(*node);
            self.member_gone(*node, view.hosts.contains(node));
            self.grant_grace(*node);
        }
        self.forget_removed_hosts();
        if !resumed {
            self.distrust_old_state(view);
            self.rolling_update().restart_step_timer();
        } else if self.is_split_from(&gone) {
            self.hold_starts(view);
        }
        let is_expected = |node| self.fencing.is_requested(node);
        for node in self.membership.note_dead_hosts(&mut self.context, &view.hosts, is_expected) {
            self.fencing.shorten_grace(&self.context, &self.membership, node);
            self.grant_grace(node);
        }
        for member in &joining {
            self.verify_proof(member);
            self.fencing.expect_late_off(&self.context, &self.membership, member.node);
            let (event, proof) = self.membership.arrive(&mut self.context, member);
            if let Some(proof) = proof {
                if self.fencing.end_for_new_boot(&self.context, member.node) {
                    self.membership.delay_unfencing(&self.context, member.node);
                }
                self.release(member.node, &proof);
                self.prefer_for_local_state(member.node);
            } else {
                self.avert_fencing(member.node, event);
            }
            resource_groups::host_joins(self, member.node);
        }
        self.review_protocol();
        self.review_wall_clock();
        self.corosync.retry_reload();
        self.review_corosync();
        self.membership.request_inventories(self.term);
        self.stop_asking_down_hosts();
        self.migrations_after_view();
        // A service that an administrator has stopped starts again at the next membership change, as in rgmanager. The
        // same members meeting again after a short network failure are no such change.
        if changed {
            self.services
                .members_changed(&self.context, first_changed.and_then(|node| self.membership.last_event(node)));
        }
        if view.after_outage {
            self.membership.grant_quorum_grace(&self.context);
        }
        self.find_victims(!joining.is_empty() || ring_stops);
    }

    /// Whether this member's daemon has been running with this state since the last view.
    ///
    /// That includes a member that is recorded as lost, because it was unresponsive for a while or an administrator
    /// asked to fence it.
    fn has_held_state(&self, member: &Member) -> bool {
        let was_there = |view: &View| view.members.iter().any(|old| old.same_run(member)) && !member.diverged;
        self.membership.stays(member)
            || self.context.has(ReplayRule::SameMembersAreNoChange) && self.membership.view().is_some_and(was_there)
    }

    /// Handles an incompatible member: its daemon answers, so it is not fenced, but it cannot take part.
    ///
    /// It cannot keep a watchdog lease in the usual way either, so the cluster stops relying on its watchdog.
    fn mark_incompatible(&mut self, member: &Member) {
        match self.membership.mark_incompatible(&mut self.context, member) {
            Some((_, Some(proof))) => self.mark_down(member.node, &proof),
            Some((event, None)) => {
                self.avert_fencing(member.node, event);
                let armed = self.membership.get(member.node).is_some_and(|record| record.watchdog.wanted);
                if armed && self.context.has(ReplayRule::LeftOutHostsAreAskedForWatchdog) {
                    self.ask_for_watchdog(member.node, false);
                }
            }
            None => {}
        }
    }

    /// Handles a member of the last view that is missing from the new one. What follows depends on whether it is known
    /// to be empty.
    fn member_gone(&mut self, node: NodeId, host_alive: bool) {
        let has_left = |phase: &Phase| match phase {
            Phase::Locating { .. } | Phase::Failed { why: Failure::MovedAway, .. } => true,
            Phase::EndedFrozen { how, .. } => {
                *how != GoneReason::Halted && self.context.has(ReplayRule::EndedVmsLeaveHostsEmpty)
            }
            _ => false,
        };
        // A host that leaves before it has sent its inventory may be running anything.
        let has_reported = self.membership.get(node).is_some_and(NodeRecord::has_reported);
        // A host with an extra copy of a VM is not empty. A copy that Belay has left alone is cleared only by proof
        // that the host is down, and the cluster seeks no such proof for an empty host.
        let has_copy = self.overview().has_renamed(node)
            || self.context.has(ReplayRule::CopiesKeepHostsFromLeaving)
                && self.services.with(IndexKey::Copies).any(|(_, record)| record.extra_copies.contains_key(&node));
        let empty = has_reported && self.services.on(node).all(|(_, record)| has_left(&record.phase)) && !has_copy;
        self.membership.depart(&mut self.context, node, host_alive, empty);
        if self.membership.node_state(node) == Some(&NodeState::Left { stopped: true }) {
            resource_groups::host_has_left(self, node);
        }
        if self.membership.node_state(node) == Some(&NodeState::Left { stopped: false })
            && let Some(event) = self.membership.last_event(node)
            && let Some(proof) = FencedProof::forged(Mutant::LeaveRunningIsClean, event)
        {
            self.release(node, &proof);
        }
    }

    /// Whether a leaving member has nothing left to wait for.
    #[must_use]
    pub fn may_leave(&self, me: NodeId) -> bool {
        // A failed service needs an administrator, so the member does not wait for it.
        //
        // A VM that is being located may turn out to be on this host, which is probed last. So the member waits for the
        // result, provided that the remaining hosts are able to answer. It always waits for a guest that a migration
        // has left paused, because that process is certainly here.
        let waits_for_search = |record: &ServiceRecord, left: GoneReason| {
            let ends_soon = record.unanswered.iter().all(|asked| self.membership.can_probe(*asked));
            (ends_soon || left == GoneReason::Halted) && self.context.has(ReplayRule::SearchesKeepTheirHost)
        };
        let is_empty = |host: NodeId| {
            self.services.on(host).all(|(_, record)| match record.phase {
                Phase::Failed { .. } => true,
                Phase::Locating { left, .. } if !waits_for_search(record, left) => true,
                _ => record.frozen,
            })
        };
        let Some(how) = self.membership.get(me).and_then(NodeRecord::departure) else { return false };
        if how.keeps_services() || mutant::is(Mutant::ShutdownKillsVms) {
            return true;
        }
        // When all hosts shut down together, the first to finish must not take the quorum away from those that are
        // still stopping services.
        let others = || self.membership.iter().filter(|(id, node)| *id != me && node.in_view());
        let quorate = self.are_majority(&others().map(|(id, _)| id).collect::<Vec<_>>());
        let has_reported =
            self.membership.get(me).is_some_and(|node| node.has_reported() || node.hypervisor_error().is_some());
        let others_are_empty = || others().all(|(id, node)| node.departure().is_none() || is_empty(id));
        has_reported && is_empty(me) && !self.ends_extra_copy(me) && (quorate || others_are_empty())
    }

    /// Whether this host has an extra copy of a service that Belay is still dealing with.
    fn ends_extra_copy(&self, host: NodeId) -> bool {
        let mut copies = self.services.with(IndexKey::Copies).filter_map(|(_, record)| record.extra_copies.get(&host));
        self.context.has(ReplayRule::CopiesKeepHostsFromLeaving) && copies.any(|copy| *copy != ExtraCopy::Tolerated)
    }

    /// Drops the records of absent hosts that were removed from the configuration.
    ///
    /// A host that has or may have a service is kept, because that service cannot start elsewhere without proof that
    /// the host is down.
    fn forget_removed_hosts(&mut self) {
        let Some(config) = self.context.config().cloned() else { return };
        let (services, is_checked) = (&self.services, self.context.has(ReplayRule::RemovalsAreChecked));
        let counts = |id: NodeId| {
            config.nodes.contains_key(&id)
                || services.on(id).next().is_some()
                || is_checked && services.iter().any(|(_, it)| it.may_have_copy_on(id))
        };
        self.membership.drop_removed(counts);
        self.fencing.drop_removed(counts, &self.membership);
    }

    /// Handles a state that no running daemon has held since the last view, so that any amount of time may have passed.
    ///
    /// In a two-node cluster, the other host may even have run the cluster alone meanwhile.
    fn distrust_old_state(&mut self, view: &View) {
        if self.context.two_node() {
            self.membership.expire_proofs(&mut self.context, view);
            self.hold_starts(view);
            // The other host may have run any service since, so no owner can claim to have had its service all along.
            self.services.forget_owned_since(Timestamp::default());
        }
        if self.context.has(ReplayRule::FencingBeginsAnew) {
            self.begin_fencing_anew(view);
        }
        self.services.enable_all_if_mutant();
    }

    /// Whether this view has lost the other host of a two-node cluster. The hosts may have applied different last
    /// entries, and each may have assigned the same service to itself.
    fn is_split_from(&self, gone: &[NodeId]) -> bool {
        let is_lost = |id: &NodeId| matches!(self.membership.node_state(*id), Some(NodeState::Lost { .. }));
        self.context.two_node()
            && gone.iter().any(is_lost)
            && self.context.has(ReplayRule::SplitsHoldStarts)
            && !mutant::is(Mutant::SplitsStartTwice)
    }

    /// In a two-node cluster, holds back pending starts until the absent host returns or is proven down.
    ///
    /// The absent host may be starting the same service. The start may also have succeeded here already, so the service
    /// stays in `Starting` instead of being marked as stopped.
    fn hold_starts(&mut self, view: &View) {
        let here = |id: &NodeId| view.members.iter().any(|member| member.node == *id);
        let nodes = self.context.cluster().into_iter().flat_map(|config| config.nodes.keys().copied());
        let absent: Vec<NodeId> = nodes.filter(|id| !here(id)).collect();
        if absent.is_empty() || mutant::is(Mutant::OldStateStarts) {
            return;
        }
        let starts_here = |phase: &Phase| matches!(phase, Phase::Starting { owner } if here(owner));
        for name in self.services.names_where(|record| starts_here(&record.phase)) {
            self.change(&name, |service| service.hold_start(&absent));
        }
    }

    /// The source of a migration that has left the view cannot report the result, so probe both hosts for the VM.
    fn migrations_after_view(&mut self) {
        let cut_off =
            |phase: &Phase| matches!(phase, Phase::Migrating { from, .. } if !self.membership.is_present(*from));
        let names = self.services.with(IndexKey::Migrates).filter(|(_, record)| cut_off(&record.phase));
        for name in names.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.change(&name, |service| service.ask_both_ends());
        }
    }

    /// Stops waiting for hosts that are down or have left while a VM is being located: they cannot answer a probe.
    ///
    /// A lost host may still run the VM, so the cluster waits until that host returns or is fenced.
    pub(super) fn stop_asking_down_hosts(&mut self) {
        let over = |id: &NodeId| {
            matches!(self.membership.node_state(*id), None | Some(NodeState::Down(_) | NodeState::Left { .. }))
                // This host will count as lost again if a service waits for it.
                && !self.membership.get(*id).is_some_and(NodeRecord::has_handed_over)
        };
        let asked = self.services.with(IndexKey::InDoubt);
        let asked = asked.flat_map(|(name, record)| record.unanswered.iter().map(move |id| (name, *id)));
        let gone: Vec<(ServiceName, NodeId)> =
            asked.filter(|(_, id)| over(id)).map(|(name, id)| (name.clone(), id)).collect();
        for (name, node) in gone {
            self.change(&name, |service| service.not_found_on(node));
        }
    }

    /// A member is still in the ring, but has stopped sending heartbeats.
    pub(super) fn apply_silent(&mut self, node: NodeId, incarnation: Incarnation) {
        // Several members may report the same silence, and a report may be about a daemon that has restarted since.
        if self.membership.is_online(node) && self.node(node).is_some_and(|it| it.incarnation == Some(incarnation)) {
            self.membership.fall_silent(&mut self.context, node);
            self.find_victims(false);
        }
    }

    /// Any entry shows that its proposer is alive, so this cancels the fencing of a member that was unresponsive.
    pub(super) fn note_alive(&mut self, node: NodeId) {
        // Fencing on request is not cancelled, because the administrator knows that the host answers.
        if self.fencing.is_asked_for(node) {
            return;
        }
        let event = self.membership.answers_again(&mut self.context, node, self.term);
        if let Some(event) = event
            && !mutant::is(Mutant::FenceWhoAnswers)
        {
            self.fencing.expect_late_off(&self.context, &self.membership, node);
            self.avert_fencing(node, event);
        }
    }
}

/// Keeps a service that arrived during a two-node partition from appearing older than the partition.
///
/// Only a service that its owner had before the partition may restart in place, because the other host might start any
/// other one too. The partition is dated by the absent host's last change of node state. If that state changes again
/// while the host stays absent, the date moves from `before` to `after`, so forget the arrival times from `before` on.
pub(super) fn keep_beginning_of_split(services: &mut Services, before: Option<Timestamp>, after: Option<Timestamp>) {
    if let (Some(before), Some(after)) = (before, after)
        && before < after
    {
        services.forget_owned_since(before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::two_hosts::{CONF, ONE, TWO, apply, meet};
    use belay_proto::entry::{Departure, Entry, EntryPayload, FenceOutcome};

    fn node_state_of_two(state: &State) -> &NodeState {
        &state.node(TWO).unwrap().node_state
    }

    #[test]
    fn with_two_nodes_a_restarted_daemon_has_to_prove_the_other_host_down_again() {
        let mut state = State::new();
        meet(&mut state, 1, &[(ONE, 1), (TWO, 1)], None);
        apply(&mut state, ONE, EntryPayload::Config { text: CONF.into() });
        meet(&mut state, 2, &[(ONE, 1)], None);
        apply(&mut state, ONE, EntryPayload::Tick);
        let outcome = FenceOutcome::Confirmed { method: "m".into(), switch_on: Vec::new() };
        apply(&mut state, ONE, EntryPayload::FenceOutcome { victim: TWO, attempt: 1, outcome });
        meet(&mut state, 3, &[(ONE, 1)], None);
        assert!(matches!(node_state_of_two(&state), NodeState::Down(_)), "the same daemon was running all the time");
        meet(&mut state, 4, &[(ONE, 2)], None);
        assert_eq!(node_state_of_two(&state), &NodeState::Lost { host_alive: false });
    }

    /// A state in which the second host is lost, and the view in which it is back from a reboot and cannot follow.
    fn two_is_lost_and_returns_too_old() -> (State, View) {
        let mut state = State::new();
        meet(&mut state, 1, &[(ONE, 1), (TWO, 1)], None);
        apply(&mut state, ONE, EntryPayload::Config { text: CONF.into() });
        meet(&mut state, 2, &[(ONE, 1)], None);
        let cannot_follow = vec![Member::new(TWO, "later".parse().unwrap(), Incarnation(2))];
        let view = View { hosts: vec![ONE, TWO], cannot_follow, ..state.membership.view().unwrap().clone() };
        (state, view)
    }

    #[test]
    fn with_two_nodes_the_new_boot_of_a_host_that_cannot_follow_is_no_proof() {
        let (mut state, view) = two_is_lost_and_returns_too_old();
        for _ in 0..2 {
            apply(&mut state, ONE, EntryPayload::View(view.clone()));
            assert_eq!(node_state_of_two(&state), &NodeState::Left { stopped: false });
            assert_eq!(state.victims().count(), 0);
        }
    }

    #[test]
    fn with_two_nodes_what_came_during_a_split_is_not_older_than_it_when_the_other_host_gets_a_new_node_state() {
        for (came, is_older) in [(0, true), (20, false)] {
            let (mut state, view) = two_is_lost_and_returns_too_old();
            state.services.set_owned_since(Timestamp(came));
            state.apply(&Entry::new(ONE, Timestamp(30), EntryPayload::View(view)));
            let split = state.overview().split_since().unwrap();
            let record = state.services.get(&ServiceName::vm("a").unwrap()).unwrap();
            assert_eq!(record.owned_since.is_some_and(|since| since < split), is_older);
        }
    }

    #[test]
    fn with_two_nodes_a_host_counts_as_stopped_only_if_it_runs_nothing_and_does_not_return_by_itself() {
        for (how, has_said_what_it_runs, after) in [
            (Departure::RingStops, true, NodeState::Lost { host_alive: false }),
            (Departure::ShutDown, false, NodeState::Lost { host_alive: false }),
            (Departure::ShutDown, true, NodeState::Left { stopped: true }),
        ] {
            let mut state = State::new();
            meet(&mut state, 1, &[(ONE, 1), (TWO, 1)], None);
            apply(&mut state, ONE, EntryPayload::Config { text: CONF.into() });
            if has_said_what_it_runs {
                let boot = "boot2".parse().unwrap();
                apply(&mut state, TWO, EntryPayload::Inventory { kind: "vm".into(), boot, running: vec![] });
            }
            apply(&mut state, TWO, EntryPayload::Leave { how });
            assert_eq!(state.may_leave(TWO), has_said_what_it_runs);
            meet(&mut state, 2, &[(ONE, 1)], None);
            assert_eq!(node_state_of_two(&state), &after, "{how:?}");
        }
    }
}

//! Updates the host records for a new view: hosts that join, hosts that are lost, and hosts that left deliberately.

use super::{Membership, NodeRecord, NodeState};
use crate::mutant::{self, Mutant};
use crate::reason::{EventText, RoutineEvent};
use crate::state::context::Context;
use crate::state::fencing::grace::Grace;
use crate::state::fencing::proof::FencedProof;
use crate::state::hanging_storage::HangingStorage;
use crate::state::journal::node_event;
use belay_proto::entry::{Departure, Member, View};
use belay_proto::history::{EventId, EventName};
use belay_proto::{FeatureGate, NodeId, ReplayRule};

impl Membership {
    /// Installs a new view. Returns the members of the previous view that are not in it.
    pub(in crate::state) fn change_view(&mut self, view: &View) -> Vec<NodeId> {
        self.view = Some(view.clone());
        self.note_hosts_in_ring(view);
        let in_view = |id: NodeId| view.members.iter().any(|member| member.node == id);
        self.iter().filter(|(id, record)| record.in_view() && !in_view(*id)).map(|(id, _)| id).collect()
    }

    /// Records a member that has joined, or whose daemon has restarted. Returns the event and, if the boot id has
    /// changed, the proof that the previous boot is over.
    pub(in crate::state) fn arrive(
        &mut self,
        context: &mut Context,
        member: &Member,
    ) -> (EventId, Option<FencedProof>) {
        let mut record = self.nodes.remove(&member.node).unwrap_or_else(|| NodeRecord::new(context.time));
        let former = record.boot.replace(member.boot.clone());
        let same_boot = former.as_ref() == Some(&member.boot) && !mutant::is(Mutant::SameBootIsNewBoot);
        let text = arrival_text(context, member, &record.node_state, former.is_some(), same_boot);
        let happened = if member.diverged { EventName::BackFromSplit } else { EventName::HostJoined };
        let id = context.note(node_event(happened, member.node, text), record.last_event);
        if former.is_some() && !same_boot {
            record.ended_at = Some(context.time);
        }
        // A restarted daemon keeps feeding the watchdog, so the others can keep relying on it. In any other case the
        // handshake has to start over.
        let is_armed = same_boot && !record.ended && !member.diverged && record.watchdog.timeout.is_some();
        if !is_armed || !context.has(ReplayRule::WatchdogsOutliveDaemons) {
            record.watchdog.ask(context, false, None);
        }
        record.storage.host_arrives(same_boot, std::mem::take(&mut record.ended));
        if !same_boot || record.incarnation != Some(member.incarnation) {
            (record.shutdown_began, record.shutdown_extension) = (None, belay_proto::Span::ZERO);
        }
        let stays_unheard = same_boot && record.is_unheard() && context.has(FeatureGate::UnheardHostsHoldStarts);
        record.incarnation = Some(member.incarnation);
        record.software = Some(member.software.clone());
        record.node_state = NodeState::Online;
        record.keeps_addresses &= same_boot;
        (record.announced, record.quorum_grace, record.grace) = (None, None, None);
        record.since = context.time;
        // In a two-node cluster, the host may have continued alone with entries that it never stored, so the state
        // cannot be trusted to know what it runs.
        let may_have_gone_on = context.two_node() && context.has(ReplayRule::PairsGoOnWithoutDisk);
        let is_still_unverified = same_boot && record.stays_unverified(context);
        let past_is_unknown = former.is_none() || member.diverged || may_have_gone_on || is_still_unverified;
        record.await_inventories(past_is_unknown, stays_unheard);
        record.past_fencing.switched_off_by = None;
        record.running.clear();
        if record.health.report.libvirt_unit.is_some() {
            std::sync::Arc::make_mut(&mut record.health.report).libvirt_unit = None;
        }
        record.refused = None;
        record.diverged = member.diverged || record.diverged && is_still_unverified;
        record.devices = None;
        record.hanging_storage = HangingStorage::default();
        record.store_trouble = None;
        record.last_event = Some(id);
        self.nodes.insert(member.node, record);
        let reports = self.nodes.values_mut().filter_map(|record| record.devices.as_mut());
        reports.for_each(|report| report.host_is_back(member.node));
        let proof = FencedProof::new_boot(former.as_ref(), &member.boot, id);
        let forged = || if former.is_some() { FencedProof::forged(Mutant::SameBootIsNewBoot, id) } else { None };
        (id, proof.or_else(forged))
    }

    /// Records a member that has dropped out of the view. `host_alive` says that it is still in the ring, and `empty`
    /// that it had no services.
    pub(in crate::state) fn depart(&mut self, context: &mut Context, node: NodeId, host_alive: bool, empty: bool) {
        let Some(record) = self.nodes.get(&node) else { return };
        let name = context.node_name(node);
        let shuts_down = record.node_state == NodeState::Leaving { how: Departure::ShutDown };
        // With `two_node`, a host is quorate alone as soon as its corosync is back, and may then start services. So it
        // cannot count as stopped even if it is empty.
        let returns = context.two_node() && record.node_state == NodeState::Leaving { how: Departure::RingStops };
        let (node_state, happened, text): (_, _, EventText) = match record.node_state {
            NodeState::Leaving { .. } if empty && !returns => {
                (NodeState::Left { stopped: true }, EventName::HostLeft, RoutineEvent::HostLeft { host: name }.into())
            }
            NodeState::Leaving { .. } if host_alive => (
                NodeState::Left { stopped: false },
                EventName::DaemonLeft,
                format!("{name} left; its VMs keep running there without supervision").into(),
            ),
            NodeState::Leaving { how: Departure::RingStops } => (
                NodeState::Lost { host_alive },
                EventName::CorosyncStopped,
                format!("corosync has stopped on {name}; its VMs keep running there without supervision").into(),
            ),
            _ if host_alive => (
                NodeState::Lost { host_alive },
                EventName::DaemonLost,
                format!("the daemon on {name} is gone, the host is alive").into(),
            ),
            _ => {
                let text = RoutineEvent::HostLost { host: name, is_expected: false };
                (NodeState::Lost { host_alive }, EventName::HostLost, text.into())
            }
        };
        self.set_node_state(context, node, node_state, happened, text);
        if shuts_down
            && host_alive
            && let Some(record) = self.nodes.get_mut(&node)
        {
            // Give it the grace period to power itself off, even if a VM is still there.
            record.announced = Some(context.time);
        }
    }

    /// Records an incompatible member, whose daemon responds but does not support the cluster's protocol.
    ///
    /// Its VMs keep running, and it is not fenced. If anything has changed, returns the event and, for a new boot id,
    /// the proof that the previous boot is over.
    pub(in crate::state) fn mark_incompatible(
        &mut self,
        context: &mut Context,
        member: &Member,
    ) -> Option<(EventId, Option<FencedProof>)> {
        let record = self.nodes.get(&member.node)?;
        // With `two_node`, a new boot id proves nothing here: the host may have been quorate alone since it booted, and
        // cannot report what it has started.
        let may_act_alone = context.two_node() && context.has(ReplayRule::PairsDistrustLeftOutHosts);
        let ended = record.boot.as_ref().is_some_and(|boot| *boot != member.boot) && !may_act_alone;
        let (node_state, rest) = match record.node_state {
            NodeState::Unknown | NodeState::Down(_) => return None,
            NodeState::Left { .. } if !ended => return None,
            _ if ended => (record.node_state.clone(), ""),
            _ => (NodeState::Left { stopped: false }, "; its VMs keep running there without supervision"),
        };
        let text = format!(
            "Belay {} on {} cannot take part in this cluster{rest}",
            member.software.version,
            context.node_name(member.node)
        );
        let boot = record.boot.clone();
        self.set_node_state(context, member.node, node_state, EventName::HostLeftOut, text);
        let event = self.last_event(member.node)?;
        let proof = if ended { FencedProof::new_boot(boot.as_ref(), &member.boot, event) } else { None };
        Some((event, proof))
    }

    /// With `two_node`, discards the proofs about absent hosts when the state was loaded from disk.
    ///
    /// While no daemon held this state, the other host may have returned and continued alone, so it must be proven down
    /// again. An incompatible member is not fenced, but may be running any service.
    pub(in crate::state) fn expire_proofs(&mut self, context: &mut Context, view: &View) {
        let absent = |id: NodeId| !view.members.iter().any(|member| member.node == id);
        let proven = |record: &NodeRecord| matches!(record.node_state, NodeState::Down(_) | NodeState::Left { .. });
        let nodes: Vec<NodeId> =
            self.iter().filter(|(id, record)| absent(*id) && proven(record)).map(|(id, _)| id).collect();
        for node in nodes {
            let incompatible = view.cannot_follow.iter().find(|member| member.node == node);
            let same_boot = |member: &Member| self.get(node).is_some_and(|its| its.boot.as_ref() == Some(&member.boot));
            let clean_start = context.cluster().is_some_and(|config| config.fence_daemon.clean_start);
            let incompatible = if context.has(ReplayRule::LeftOutHostsAreNotDown) { incompatible } else { None };
            let node_state = match incompatible {
                Some(member) if same_boot(member) => NodeState::Left { stopped: false },
                // It may have started services since it booted, so its new boot id must not count as proof in the next
                // view.
                Some(_) if !clean_start => NodeState::Unknown,
                _ => NodeState::Lost { host_alive: view.hosts.contains(&node) },
            };
            let name = context.node_name(node);
            let text = format!("{name} may have returned since it was last seen, so it does not count as down");
            self.set_node_state(context, node, node_state, EventName::HostMayBeBack, text);
        }
    }

    /// Grants lost hosts `quorum_grace` when the members regain quorum.
    ///
    /// After a switch reboots, for example, its ports come up one by one. A host that is still absent is most likely
    /// healthy, and so are its guests.
    pub(in crate::state) fn grant_quorum_grace(&mut self, context: &Context) {
        let Some(config) = context.cluster() else { return };
        for record in self.nodes.values_mut().filter(|record| matches!(record.node_state, NodeState::Lost { .. })) {
            record.quorum_grace.get_or_insert(context.time + config.fence_daemon.quorum_grace);
        }
    }

    pub(in crate::state) fn set_grace(&mut self, node: NodeId, grace: Grace) {
        self.nodes.entry(node).and_modify(|record| record.grace = Some(grace));
    }

    /// A victim is still absent in the first view after all daemons were down. Any decision to fence it for a fault is
    /// dropped, and if it is in the ring, only its daemon counts as lost.
    pub(in crate::state) fn lost_again(&mut self, context: &mut Context, node: NodeId, in_ring: bool) {
        self.cancel_fencing(node);
        if in_ring && matches!(self.node_state(node), Some(NodeState::Lost { .. })) {
            let text = format!("{} is in the ring, without its daemon", context.node_name(node));
            self.set_node_state(context, node, NodeState::Lost { host_alive: true }, EventName::DaemonLost, text);
        }
    }

    /// Marks hosts as lost that were running without their daemon and have now left the ring too. Returns them.
    pub(in crate::state) fn note_dead_hosts(
        &mut self,
        context: &mut Context,
        hosts: &[NodeId],
        is_expected: impl Fn(NodeId) -> bool,
    ) -> Vec<NodeId> {
        let believed_alive = |record: &NodeRecord| {
            matches!(record.node_state, NodeState::Lost { host_alive: true } | NodeState::Left { stopped: false })
        };
        let dead: Vec<NodeId> = self
            .iter()
            .filter(|(id, record)| believed_alive(record) && !hosts.contains(id))
            .map(|(id, _)| id)
            .collect();
        for node in &dead {
            let is_expected = is_expected(*node);
            let text = RoutineEvent::HostLost { host: context.node_name(*node), is_expected };
            let lost = context.note_step(node_event(EventName::HostLost, *node, text), is_expected, None);
            self.lose(context, *node, false, lost);
        }
        dead
    }
}

fn arrival_text(context: &Context, member: &Member, was: &NodeState, known: bool, same_boot: bool) -> String {
    let name = context.node_name(member.node);
    if member.diverged {
        return format!(
            "{name} comes from the other side of a split; services that it should not run are stopped there"
        );
    }
    match was {
        NodeState::Unknown if !known => format!("{name} joined"),
        NodeState::Online | NodeState::Leaving { .. } if same_boot => {
            format!("the daemon on {name} was restarted; its VMs were not touched")
        }
        _ if same_boot => format!("{name} is back, without having been restarted"),
        _ => format!("{name} is back after a restart"),
    }
}

//! The manual repairs that the simulated administrator performs on hosts after the faults have stopped.
//!
//! This list is complete, so a cluster that needs any other help does not converge, and its seed fails. Every repair
//! could hide a bug, so each needs a reason why Belay cannot do it, and a way for a real administrator to notice.
//!
//! * **Powers on a host that is off**, if Belay did not power it off, its device fails to power it on, or no majority
//!   can store that decision. The administrator can see that it is off.
//! * **Starts a daemon that has exited in order to be fenced.** Older protocols need that exit, because they only fence
//!   a host without a daemon. The administrator can see that it is not running.
//! * **Powers a host off and confirms that**, when `host-not-fenced` reports one of these cases:
//!   - Its device may be another host's, and does not report "off".
//!   - It was back in the ring before the others missed it, and has no daemon that could report the new boot id.
//!   - It was lost while it was unfencing itself, and closing that port is its only fence method.
//!   - It stays broken, its device is dead or missing (then the alarm may be `no-fence-method`), and its watchdog was
//!     not armed when it broke.
//! * **Reboots a fabric-fenced host** that still has a frozen or manually started VM, which Belay must not kill
//!   (`host-cut-off`).
//! * **Reboots a host that is running although it counts as down.** Its daemon is not a member, and so gets no orders
//!   about its VMs. The administrator has fenced it, or sees `host-missing`.
//! * **Reboots a host that may still be fabric-fenced**, because an older protocol has left that in doubt
//!   (`host-not-unfenced`).

use crate::chaos::lasting::LastingFault;
use crate::checks::excuses::Excuse;
use crate::sim::{Daemon, Host, Sim, WorldEvent};
use belay_engine::state::State;
use belay_engine::state::membership::record::NodeState;
use belay_proto::NodeId;
use belay_proto::alarm::AlarmKind;
use belay_proto::entry::FenceOutcome;
use belay_proto::request::ClusterRequest;

impl Sim {
    pub(crate) fn look_after_hosts(&mut self) {
        self.acknowledge_hosts_without_devices();
        self.switch_on_hosts_left_off();
        self.help_hosts_without_storage();
    }

    /// A quorate member, and its state. It is a broken host only if there is no other.
    pub(crate) fn member(&self) -> Option<(NodeId, &State)> {
        let daemons = self.hosts.values().filter_map(|h| Some((h.id, &h.daemon.as_ref()?.node)));
        daemons
            .filter(|(_, node)| node.quorate())
            .map(|(id, node)| (id, node.state()))
            .min_by_key(|(id, _)| self.broken.contains_key(id))
    }

    /// The text of this alarm about a host.
    fn alarm(&self, kind: AlarmKind, host: NodeId) -> Option<String> {
        let alarms = self.member()?.1.alarms().into_iter();
        let mut about = alarms.filter(|alarm| alarm.hosts.contains(&format!("node{host}")));
        about.find(|alarm| alarm.name == kind.row().name).map(|alarm| alarm.text)
    }

    /// Powers on the hosts that are off, except those that the cluster is about to fence or to power on by itself.
    pub(crate) fn switch_on_hosts_left_off(&mut self) {
        for host in self.ids() {
            let cares = |daemon: &Daemon| {
                let state = daemon.node.state();
                let is_fenced = state.victims().any(|(id, victim)| id == host && !victim.no_method);
                (is_fenced || state.is_being_switched_on(host)) && !self.hanging_stores_block(state)
            };
            let quorate = self.hosts.values().filter_map(|h| h.daemon.as_ref()).filter(|daemon| daemon.node.quorate());
            let is_to_be_confirmed = self.facts.to_confirm == Some(host) && self.member().is_some();
            if !is_to_be_confirmed && !quorate.into_iter().any(cares) && !self.has_forgotten_its_off(host) {
                self.world_event(WorldEvent::PowerOn(host));
            }
        }
    }

    /// Whether Belay takes a host that its own command has switched off for one that was off already.
    fn has_forgotten_its_off(&self, host: NodeId) -> bool {
        let Some((_, state)) = self.member() else { return false };
        let outcome = state.node(host).and_then(|node| node.past_fencing.switched_off_by.as_ref());
        self.bmcs.switched_late.contains(&host)
            && matches!(outcome, Some(FenceOutcome::FoundOff { .. }))
            // With `two_node`, what a host has decided alone is lost if the other one's state wins when they meet.
            // Belay could do better: the host that sent the command could remember it outside the state.
            && !self.excuse(Excuse::PairForgotItsOff, self.shape.two_node && self.facts.were_apart)
    }

    /// Whether the members have a majority only if those with hung stores are counted. Nothing is committed then, so no
    /// decision is carried out (S5).
    fn hanging_stores_block(&self, state: &State) -> bool {
        let running = self.ids().into_iter().filter(|id| self.daemon(*id).is_some());
        let (hang, store): (Vec<_>, Vec<_>) = running.partition(|id| self.broken.get(id) == Some(&LastingFault::Store));
        !self.shape.two_node && !hang.is_empty() && !state.are_majority(&store)
    }

    fn acknowledge_hosts_without_devices(&mut self) {
        let Some((through, state)) = self.member() else { return };
        // Belay can resolve swapped devices by itself: "off" is proof if the other host that the device may belong to
        // is running. The administrator helps only if that does not work.
        let is_unreadable = |id: &NodeId| {
            self.hosts.get(&self.wired_to(*id)).is_some_and(|h| h.powered)
                || self.hosts.values().any(|h| h.id != *id && !h.powered)
        };
        let is_named =
            |id: &NodeId, why: &str| self.alarm(AlarmKind::HostNotFenced, *id).is_some_and(|text| text.contains(why));
        let has_no_proof = |id: &NodeId| {
            let has_no_device = self
                .broken
                .get(id)
                .is_some_and(|what| *what == LastingFault::PowerAndDevice || self.shape.unfenceable.contains(&id.0));
            let is_told = [AlarmKind::HostNotFenced, AlarmKind::NoFenceMethod]
                .into_iter()
                .any(|kind| self.alarm(kind, *id).is_some());
            has_no_device && !self.facts.guarded.contains(id) && is_told
        };
        let has_no_daemon = |id: &NodeId| self.broken.get(id) == Some(&LastingFault::Daemon);
        // A host that has rebooted without its daemon looks exactly like one whose watchdog has failed and whose link
        // has returned. Only the daemon could report the boot id, so Belay cannot safely start its VMs elsewhere.
        let may_have_outlived_watchdog =
            |id: &NodeId| self.sees_in_ring(through, *id) && is_named(id, "its watchdog should have reset it");
        let found = state.victims().map(|(id, _)| id).find(|id| {
            is_unreadable(id) && is_named(id, "each other's devices")
                || has_no_daemon(id) && (is_named(id, "still answered") || may_have_outlived_watchdog(id))
                || is_named(id, "was unfencing itself")
                || has_no_proof(id)
        });
        let waiting = self.facts.to_confirm.take().filter(|id| self.hosts.get(id).is_some_and(|h| !h.powered));
        if let Some(node) = waiting.or(found) {
            self.power_off(node, "is switched off by hand");
            // Belay refuses the confirmation while the host is still in the ring, and says to repeat it later.
            if self.sees_in_ring(through, node) {
                self.facts.to_confirm = Some(node);
            } else {
                self.ask_with_new_id(through, &ClusterRequest::confirm_off(node).into());
            }
        }
    }

    fn help_hosts_without_storage(&mut self) {
        if !self.shape.fabric_fencing {
            return;
        }
        let Some((_, state)) = self.member() else { return };
        let needs_help = |h: &&Host| {
            let Some(node) = state.node(h.id) else { return false };
            let same_run =
                |daemon: &Daemon| daemon.node.quorate() && Some(daemon.node.identity().incarnation) == node.incarnation;
            let runs_on = h.daemon.as_ref().is_some_and(same_run) && matches!(node.node_state, NodeState::Down(_));
            let is_empty = h.hypervisor.domains.is_empty()
                && h.resources.started.is_empty()
                && !self.broken.contains_key(&h.id)
                && state.services().all(|(_, record)| !record.phase.may_run_on(h.id));
            let waits = node.in_view() && node.storage.waits_for_help();
            runs_on
                || waits
                    && (!is_empty && self.alarm(AlarmKind::HostCutOff, h.id).is_some()
                        || self.alarm(AlarmKind::HostNotUnfenced, h.id).is_some())
        };
        let hosts: Vec<NodeId> = self.hosts.values().filter(needs_help).map(|h| h.id).collect();
        for host in hosts {
            self.power_off(host, "is restarted, because it is cut off from its storage");
            self.power_on(host);
        }
    }
}

//! Carries out the node's actions.

use super::writes::Content;
use super::{Shell, journal};
use crate::ring::RingError;
use crate::store::{Record, SnapshotSource};
use belay_engine::node::{Action, PersistRecord};
use belay_engine::work::Assignments;
use belay_proto::ring::RingMessage;

use std::time::Duration;
use tokio::time::Instant;

impl Shell {
    pub(super) fn carry_out(&mut self, actions: Vec<Action>) {
        let mut definitions = Vec::new();
        for action in actions {
            match action {
                Action::Persist(records) => self.unwritten.extend(records),
                // The entries go to the store before a snapshot that replaces them.
                Action::PersistSnapshot { history, index, term, json, events } => {
                    self.persist();
                    let pending = self.store.put_snapshot(index, term, json, SnapshotSource::Peer);
                    self.writes.push(Content::Of(history), pending);
                    self.recorder.learn(events);
                }
                Action::Promise(term) => {
                    self.persist();
                    self.writes.push(Content::Promise(term), self.store.promise(term));
                }
                Action::MarkIncomplete(incomplete) => drop(self.marks.send(incomplete)),
                Action::Propose(message) => self.propose(&message),
                Action::Assign(assignments) => {
                    if let Some(hook) = &mut self.hook {
                        let state = self.node.state();
                        hook.tell(&assignments, self.node.identity().node, |node| state.node_name(node));
                    }
                    self.fencing.assign(&assignments);
                    self.assign_services(assignments);
                }
                Action::Quorate(quorate) => {
                    self.may_act.set_quorate(quorate);
                    self.tell_quorum();
                }
                Action::Reply { id, verdict } => {
                    for client in self.waiting.remove(&id).unwrap_or_default() {
                        // A client that has closed its connection can ask again with the same id.
                        let _ = client.send(verdict.clone());
                    }
                }
                Action::Publish(events) => {
                    for event in &events {
                        journal::write(&self.node, event);
                    }
                    self.recorder.publish(events);
                }
                Action::WakeAt(mono_ms) => {
                    let in_ms = mono_ms.saturating_sub(super::now().mono_ms);
                    self.wake = Instant::now() + Duration::from_millis(in_ms);
                }
                Action::KeepConfig { version, text, replace_file } => self.keep_config(version, text, replace_file),
                Action::MaintainCorosync(work) => self.maintain_corosync(work),
                Action::KeepDefinition { vm, version, text } => definitions.push((vm, version, text)),
                Action::GiveUp => super::reset::give_up(),
                Action::PowerOff => self.power_off(),
                Action::Reboot => self.reboot(),
                Action::WatchHealth(list) => self.sensors.watch(list),
                Action::RestartHypervisor => self.restart_libvirt(),
                Action::Patch => self.start_patch_unit(),
                Action::StopAlone(assignments) => self.assign_services(assignments),
                Action::LeaveRing => self.may_leave_ring(),
                Action::ArmWatchdog { asked, timeout } => self.arm_watchdog(asked, timeout),
                Action::KeepWatchdog { asked, resets_within } => self.watchdog.go_on(asked, resets_within),
                Action::DisarmWatchdog => self.watchdog.disarm(),
                Action::FeedWatchdog { until_ms } => self.feed_watchdog(until_ms),
                Action::ReleaseRing => self.ring.release(),
                Action::Log(severity, text) => journal::log(severity, &text),
            }
        }
        self.keep_definitions(definitions);
        self.review_watchdog();
    }

    fn assign_services(&mut self, assignments: Assignments) {
        // The cluster's time is behind while a daemon that has hung catches up, and this host's clock may be slow.
        let state = self.node.state();
        self.after_fencing.assign(assignments, state.time().max(state.time_at(super::now().wall)));
        self.hand_out_services();
    }

    pub(super) fn hand_out_services(&mut self) {
        let assignments = self.after_fencing.hand_out();
        self.trees.assign(&assignments);
        self.vms.assign(assignments);
    }

    /// Tells libvirt's hook that this daemon answers, and whether this host has quorum.
    pub(super) fn tell_quorum(&mut self) {
        if let Some(hook) = &mut self.hook {
            // A pulse may be late. The cluster would not find a VM that migrates to a host that is left out.
            let pulses = if self.node.is_left_out() { 0 } else { 2 };
            hook.alive(pulses * self.systemd.pulse(), self.may_act.is_quorate());
        }
    }

    fn propose(&self, message: &RingMessage) {
        // A large entry has many parts. If signs of life waited behind them, the watchdog could reset this host. Each sign has
        // its own time, so its place in the order does not matter.
        let urgent = matches!(message, RingMessage::Alive { .. });
        match self.ring.queue(message.encode(), urgent) {
            Ok(()) => {}
            // The node proposes again in the next view.
            Err(error @ RingError::Down(_)) => tracing::debug!("a message was not proposed: {error}"),
            Err(error @ RingError::TooLarge { .. }) => {
                tracing::error!("a message was not proposed: {error}; upgrade Belay on all hosts");
            }
        }
    }

    /// Gives the store the entries that were applied since the last call, in one write.
    pub(super) fn persist(&mut self) {
        let Some(history) = self.unwritten.last().map(|record| record.history) else { return };
        let records = std::mem::take(&mut self.unwritten).into_iter().map(record).collect();
        self.writes.push(Content::Of(history), self.store.append(records));
    }

    /// Replaces the stored entries by a snapshot when they have grown, or when the protocol has risen: a later version may lack the
    /// rules with which the older entries were applied.
    pub(super) fn snapshot_if_due(&mut self) {
        let protocol = self.node.state().protocol();
        // A peer's history with an older protocol may have replaced this host's.
        self.snapshot_protocol = self.snapshot_protocol.min(protocol);
        // Without quorum the state may be a peer's, which the store does not have yet.
        let is_due = self.node.quorate() && (self.store.wants_snapshot() || !self.snapshot_protocol.includes(protocol));
        if !is_due {
            return;
        }
        self.snapshot_protocol = protocol;
        self.persist();
        let state = self.node.state();
        let pending = self.store.put_snapshot(state.index(), state.term(), state.snapshot(), SnapshotSource::Own);
        self.writes.push(Content::Of(self.node.history()), pending);
    }
}

fn record(from: PersistRecord) -> Record {
    Record { index: from.index, term: from.term, hash: from.chain, entry: from.entry, events: from.events }
}

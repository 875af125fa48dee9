//! Carries out the actions that the node returns from each step.

use super::clock::now;
use super::journal;
use super::state::Shell;
use super::writes::Content;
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
                // Keep the order of writes: entries that were applied earlier must reach the store before the snapshot
                // that replaces them.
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
                Action::Broadcast(message) => self.propose(&message),
                Action::Assign(assignments) => {
                    if let Some(hook) = &mut self.hook {
                        let state = self.node.state();
                        hook.update(&assignments, self.node.identity().node, |node| state.node_name(node));
                    }
                    self.fencing.assign(&assignments);
                    self.assign_services(assignments);
                }
                Action::DriversMayAct(quorate) => {
                    self.may_act.set_quorate(quorate);
                    self.renew_hook_heartbeat();
                }
                Action::Reply { id, verdict } => {
                    for client in self.waiting.remove(&id).unwrap_or_default() {
                        // A client that has disconnected can get the verdict by repeating the request with the same id.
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
                    let in_ms = mono_ms.saturating_sub(now().mono_ms);
                    self.wake = Instant::now() + Duration::from_millis(in_ms);
                }
                Action::SaveConfig { version, text, replace_file } => self.archive_config(version, text, replace_file),
                Action::MaintainCorosync(work) => self.maintain_corosync(work),
                Action::SaveDefinition { vm, version, text } => definitions.push((vm, version, text)),
                Action::PowerOff => self.power_off(),
                Action::Reboot => self.reboot(),
                Action::WatchHealth(list) => self.sensors.watch(list),
                Action::Witness(order) => drop(self.witness.send(order)),
                Action::RestartHypervisor => self.restart_libvirt(),
                Action::Patch => self.start_patch_unit(),
                Action::StopAlone(assignments) => self.assign_services(assignments),
                Action::RefuseIncomingMigrations => {
                    self.hook.iter_mut().for_each(|hook| hook.set_handed_over(true));
                    self.renew_hook_heartbeat();
                }
                Action::LeaveRing => self.on_ready_to_leave(),
                Action::ArmWatchdog { asked, timeout } => self.arm_watchdog(asked, timeout),
                Action::KeepWatchdog { asked, resets_within } => self.keep_watchdog(asked, resets_within),
                Action::DisarmWatchdog => self.watchdog.disarm(),
                Action::FeedWatchdog { until_ms } => self.feed_watchdog(until_ms),
                Action::VoteInRing(ring) => self.ring.vote_in(ring),
                Action::ReleaseRing => self.ring.allow_shutdown(),
                Action::Log(severity, text) => journal::log(severity, &text),
            }
        }
        self.archive_definitions(definitions);
        self.review_watchdog();
    }

    fn assign_services(&mut self, assignments: Assignments) {
        // `after_fencing` must not take an old fencing for a recent one, so use the later of two clocks. Cluster time
        // lags while a stalled daemon catches up, and this host's wall clock may be slow.
        let state = self.node.state();
        self.after_fencing.assign(assignments, state.time().max(state.time_at(now().wall)));
        self.hand_out_services();
    }

    pub(super) fn hand_out_services(&mut self) {
        let assignments = self.after_fencing.hand_out();
        self.resource_groups.assign(&assignments);
        self.vms.assign(assignments);
    }

    /// Renews the heartbeat for libvirt's hook, which also says whether this host has quorum.
    pub(super) fn renew_hook_heartbeat(&mut self) {
        if let Some(hook) = &mut self.hook {
            // The heartbeat is valid for two pulses, because one may be late. On an incompatible member it expires at
            // once, so that the hook refuses incoming migrations: the cluster would lose track of such a VM.
            let pulses = if self.node.is_incompatible() { 0 } else { 2 };
            hook.alive(pulses * self.systemd.pulse(), self.may_act.is_quorate());
        }
    }

    fn propose(&self, message: &RingMessage) {
        // Heartbeats overtake other messages. If they queued behind the many parts of a large entry, the lease could
        // expire and the watchdog reset this host. Each has its own timestamp, so their order does not matter.
        let urgent = matches!(message, RingMessage::Alive { .. });
        match self.ring.queue(message.encode(), urgent) {
            Ok(()) => {}
            // The node resends its proposals in the next term.
            Err(error @ RingError::Down(_)) => tracing::debug!("a message was not proposed: {error}"),
            Err(error @ RingError::TooLarge { .. }) => {
                tracing::error!("cannot send a message to the other hosts: {error}; upgrade Belay on all hosts");
            }
        }
    }

    /// Hands the entries that were applied since the last call to the store, as one write.
    pub(super) fn persist(&mut self) {
        let Some(history) = self.unwritten.last().map(|record| record.history) else { return };
        let records = std::mem::take(&mut self.unwritten).into_iter().map(record).collect();
        self.writes.push(Content::Of(history), self.store.append(records));
    }

    /// Compacts the log into a snapshot when it has grown enough, or when a newer protocol has become active.
    ///
    /// In the second case, the snapshot spares later versions the replay of entries under old rules.
    pub(super) fn snapshot_if_due(&mut self) {
        let protocol = self.node.state().protocol();
        // The protocol can also go down, if this host has installed a peer's snapshot with an older one.
        self.snapshot_protocol = self.snapshot_protocol.min(protocol);
        // Wait for an open term. Before that, the state may be a peer's snapshot that the store does not have yet.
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

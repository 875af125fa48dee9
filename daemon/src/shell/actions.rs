//! Carries out the node's actions.

use super::{Shell, journal};
use crate::ring::RingError;
use crate::store::{Pending, Record, SnapshotSource};
use belay_engine::node::{Action, Event, History, PersistRecord};
use belay_proto::Index;
use belay_proto::ring::RingMessage;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The store gets a snapshot after this many entries, so that the daemon replays only a few when it starts.
const SNAPSHOT_EVERY: u64 = 512;

/// A configuration counts as one entry for each of these bytes. Otherwise the log could hold gigabytes of them.
const BYTES_LIKE_AN_ENTRY: u64 = 64 * 1024;

impl Shell {
    pub(super) fn carry_out(&mut self, actions: Vec<Action>) {
        let mut records = Vec::new();
        let mut history = self.node.history();
        for action in actions {
            match action {
                Action::Persist(more) => {
                    history = more.last().map_or(history, |record| record.history);
                    records.extend(more.into_iter().map(record));
                    continue;
                }
                // All entries go to the store in one write, but before a snapshot that replaces them.
                Action::PersistSnapshot { history: of_snapshot, index, term, json, events } => {
                    self.persist(history, std::mem::take(&mut records));
                    let pending = self.store.put_snapshot(index, term, json, SnapshotSource::Peer);
                    self.since_snapshot = 0;
                    self.tell_when_written(pending, move |index| Event::Persisted { history: of_snapshot, index });
                    self.recorder.learn(events);
                }
                Action::Promise(term) => {
                    self.persist(history, std::mem::take(&mut records));
                    let pending = self.store.promise(term);
                    self.tell_when_written(pending, move |_| Event::Promised(term));
                }
                Action::MarkIncomplete(incomplete) => drop(self.marks.send(incomplete)),
                Action::Propose(message) => self.propose(&message),
                Action::Assign(assignments) => {
                    if let Some(places) = &mut self.places {
                        let state = self.node.state();
                        places.tell(&assignments.services, self.node.identity().node, |node| state.node_name(node));
                    }
                    self.fencing.assign(&assignments);
                    self.vms.assign(assignments);
                }
                Action::Quorate(quorate) => {
                    self.may_act.store(quorate, Ordering::SeqCst);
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
                Action::KeepConfig { version, text, replace_file } => {
                    self.since_snapshot += text.len() as u64 / BYTES_LIKE_AN_ENTRY;
                    self.keep_config(version, text, replace_file);
                }
                Action::MaintainCorosync(work) => self.maintain_corosync(work),
                Action::KeepDefinition { vm, version, text } => self.keep_definition(vm, version, text),
                Action::GiveUp => super::reset::give_up(),
                Action::PowerOff => self.power_off(),
                Action::StopAlone(assignments) => self.vms.assign(assignments),
                Action::LeaveRing => self.may_leave_ring(),
                Action::ArmWatchdog { asked, timeout } => self.arm_watchdog(asked, timeout),
                Action::DisarmWatchdog => self.watchdog.disarm(),
                Action::FeedWatchdog { until_ms } => self.feed_watchdog(until_ms),
                Action::ReleaseRing => self.ring.release(),
                Action::Log(severity, text) => journal::log(severity, &text),
            }
        }
        self.persist(history, records);
        self.snapshot_if_due();
        self.review_watchdog();
    }

    /// Tells libvirt's hook that this daemon answers, and whether this host has quorum.
    pub(super) fn tell_quorum(&mut self) {
        if let Some(places) = &mut self.places {
            // A pulse may be late. The cluster would not find a VM that migrates to a host that is left out.
            let pulses = if self.node.is_left_out() { 0 } else { 2 };
            places.alive(pulses * self.systemd.pulse(), self.may_act.load(Ordering::SeqCst));
        }
    }

    fn propose(&self, message: &RingMessage) {
        // A large snapshot takes seconds. If signs of life waited behind it, the watchdog would reset this host. Each sign has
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

    fn persist(&mut self, history: History, records: Vec<Record>) {
        if records.is_empty() {
            return;
        }
        self.since_snapshot += records.len() as u64;
        let pending = self.store.append(records);
        self.tell_when_written(pending, move |index| Event::Persisted { history, index });
    }

    fn tell_when_written(&self, pending: Pending, event: impl FnOnce(Index) -> Event + Send + 'static) {
        let persisted = self.persisted.clone();
        tokio::spawn(async move {
            match pending.await {
                // Fails only when the main loop has ended.
                Ok(index) => drop(persisted.send(event(index))),
                Err(error) => tracing::error!("the store did not take an entry: {error}"),
            }
        });
    }

    fn snapshot_if_due(&mut self) {
        if self.since_snapshot < SNAPSHOT_EVERY {
            return;
        }
        self.since_snapshot = 0;
        let state = self.node.state();
        let pending = self.store.put_snapshot(state.index(), state.term(), state.snapshot(), SnapshotSource::Own);
        let history = self.node.history();
        self.tell_when_written(pending, move |index| Event::Persisted { history, index });
    }
}

fn record(from: PersistRecord) -> Record {
    Record { index: from.index, term: from.term, hash: from.chain, entry: from.entry, events: from.events }
}

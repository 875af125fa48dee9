//! Stands in for `daemon/src/shell`: passes events to a daemon's node and carries out its actions. It decides nothing.
//!
//! The disk may be full, slow or torn, and the daemon may die between any two actions.

use crate::checks::stability::LateCause;
use crate::sim::{Daemon, DaemonEvent, EPOCH_MS, HostEvent, Sim};
use crate::world::disk::Write;
use crate::world::fence_executor::FenceExecutor;
use crate::world::resource_executor::ResourceExecutor;
use crate::world::vm_executor::VmExecutor;
use belay_engine::node::{Action, Event, Identity, Node, Now};
use belay_engine::state::State;
use belay_proto::entry::EntryPayload;
use belay_proto::history::EventName;
use belay_proto::ring::RingMessage;
use belay_proto::{BootId, Incarnation, Index, NodeId, Timestamp};
use std::collections::{BTreeMap, VecDeque};

impl Sim {
    pub(crate) fn now_of(&self, host: NodeId) -> Now {
        let (skew, drift) = self.hosts.get(&host).map_or((0, 0), |h| (h.wall_skew, h.drift_ppm));
        let ahead = i64::try_from(self.now).unwrap_or(0).saturating_mul(drift) / 1_000_000;
        let present = self.now.saturating_add_signed(ahead);
        Now {
            mono_ms: present + u64::from(host.0) * 1000,
            wall: Timestamp((EPOCH_MS + present).saturating_add_signed(skew)),
        }
    }

    pub(crate) fn node_event(&mut self, host: NodeId, event: Event) {
        let now = self.now_of(host);
        let Some(daemon) = self.daemon_mut(host) else { return };
        let was_quorate = daemon.node.quorate();
        let before = daemon.node.state().index();
        let actions = daemon.node.step(now, event);
        daemon.stepped_ms = now.mono_ms;
        // Also check when work is assigned: a term's first work comes in a later step than its view, without an entry.
        let assigns = |action: &Action| matches!(action, Action::Assign(_) | Action::DriversMayAct(true));
        if (daemon.node.state().index() != before || actions.iter().any(assigns))
            && let Some(what) = daemon.node.inconsistency()
        {
            self.report_violation("the engine", format!("node{host}: {what}"));
        }
        self.steps += 1;
        self.carry_out(host, was_quorate, actions);
        self.check_commit_index(host);
    }

    pub(crate) fn carry_out(&mut self, host: NodeId, was_quorate: bool, actions: Vec<Action>) {
        let mut records = Vec::new();
        let mut quorate = was_quorate;
        for action in actions {
            if self.dies_at_this_action(host) {
                return;
            }
            match action {
                Action::Persist(more) => {
                    for record in &more {
                        if let Some(daemon) = self.daemon_mut(host) {
                            daemon.chains.insert(record.index, record.chain);
                        }
                        // One step may contain a view, the entries that apply in it, and the loss of its quorum.
                        quorate |= matches!(record.entry.what, EntryPayload::View(_));
                        self.check_applied_entry(host, quorate, record);
                    }
                    records.extend(more);
                }
                Action::PersistSnapshot { history, json, .. } => {
                    self.write(host, Write::Records(std::mem::take(&mut records)));
                    self.write(host, Write::Snapshot(history, json));
                    // The next entries continue the snapshot's history, so the checks must not compare them with the
                    // old one.
                    self.facts.placed.remove(&host);
                    if let Some(daemon) = self.daemon_mut(host) {
                        daemon.before = None;
                        daemon.chains.clear();
                        daemon.committed = Index(0);
                    }
                }
                // A hung disk cannot store the mark either.
                Action::MarkIncomplete(_) if self.disk_hangs(host) => {}
                Action::MarkIncomplete(incomplete) => {
                    if let Some(h) = self.hosts.get_mut(&host) {
                        h.disk.incomplete = incomplete;
                    }
                    if incomplete {
                        self.daemon_after(host, 5, DaemonEvent::MarkedIncomplete);
                    }
                }
                Action::Promise(term) => {
                    self.write(host, Write::Records(std::mem::take(&mut records)));
                    self.write(host, Write::Promise(term));
                }
                Action::Broadcast(message) => {
                    if let RingMessage::Persisted { index, on_disk, .. } = message {
                        // With `two_node`, a host acknowledges from memory without marking its store, until a snapshot
                        // that it has installed is on disk. So check only what it claims to have on disk.
                        let stored = if self.shape.two_node { on_disk.unwrap_or(index) } else { index };
                        self.check_stored_entry(host, stored);
                    }
                    self.propose(host, message);
                }
                Action::Assign(assignments) => {
                    self.assign_fencing(host, &assignments);
                    self.assign_announcements(host, &assignments);
                    self.duplicate_with_work(host, &assignments.work);
                    self.assign(host, assignments);
                }
                Action::DriversMayAct(quorate) => {
                    let now = self.now;
                    if quorate {
                        self.refuse_migrations_to(host, false);
                    }
                    if let Some(daemon) = self.daemon_mut(host) {
                        daemon.may_act = quorate;
                        daemon.quorate_since = quorate.then_some(now);
                    }
                }
                Action::Reply { id, verdict } => self.replied(host, id, verdict),
                Action::Publish(events) => {
                    for event in events {
                        self.trace.published(self.now, host, &event);
                        if let (Some(absent), Some(EventName::HostStillWrites)) = (event.node, event.name) {
                            self.note_heartbeat_for_nfs(host, absent, event.time);
                        }
                        // These follow a timeout, minutes after the fault, and justify moves for L2.
                        if matches!(event.name, Some(EventName::HostGivesUp | EventName::HostEmptiedForFencing)) {
                            self.facts.late_causes.extend(event.node.map(LateCause::Host));
                        }
                        // Only one host at a time is drained for failing hardware, so the news that one has recovered
                        // gives the next its turn. That can be long after the recovery, if the host was off.
                        if event.name == Some(EventName::HostHealthy) {
                            self.facts.late_causes.extend(self.hot_hosts().into_iter().map(LateCause::Host));
                        }
                    }
                }
                Action::WakeAt(at) => {
                    let in_ms = at.saturating_sub(self.now_of(host).mono_ms);
                    self.set_timer(host, in_ms);
                }
                Action::PowerOff => {
                    let delay = self.rng.range(20, 500);
                    self.host_after(host, delay, HostEvent::ShutDown);
                }
                Action::Reboot => self.shut_down(host, self.shape.conf_text.is_none().then_some(20_000)),
                Action::Patch => self.host_after(host, 50, HostEvent::PatchUnit),
                Action::Witness(order) => self.order_witness_service(host, order),
                Action::RestartHypervisor => self.libvirt_is_restarted_by_belay(host),
                Action::StopAlone(assignments) => self.assign(host, assignments),
                Action::RefuseIncomingMigrations => self.refuse_migrations_to(host, true),
                Action::LeaveRing => {
                    self.write(host, Write::Records(std::mem::take(&mut records)));
                    self.daemon_left(host);
                    return;
                }
                Action::SaveConfig { version, text, replace_file } => {
                    if let Some(h) = self.hosts.get_mut(&host).filter(|h| replace_file && h.conf.0 < version) {
                        h.conf = (version, text);
                        self.daemon_after(host, 20, DaemonEvent::Config);
                    }
                }
                Action::WatchHealth(list) => {
                    if let Some(daemon) = self.daemon_mut(host) {
                        daemon.sensors.watched = list;
                    }
                }
                // The simulated ring has no corosync.conf.
                Action::MaintainCorosync(_) => {}
                // A file that no part of the simulation reads.
                Action::SaveDefinition { .. } => {}
                Action::ArmWatchdog { asked, timeout } => self.arm_watchdog(host, asked, timeout),
                Action::KeepWatchdog { asked, resets_within } => self.keep_watchdog(host, asked, resets_within),
                Action::DisarmWatchdog => self.disarm_watchdog(host),
                Action::FeedWatchdog { until_ms } => self.feed_watchdog(host, until_ms),
                Action::VoteInRing(ring) => self.vote_in_ring(host, ring),
                Action::ReleaseRing => self.corosync_stops(host),
                Action::Log(_, text) => self.trace.note(self.now, host, || text),
            }
        }
        if !records.is_empty() {
            self.write(host, Write::Records(records));
        }
    }

    pub(crate) fn dies_at_this_action(&mut self, host: NodeId) -> bool {
        let Some(h) = self.hosts.get_mut(&host) else { return true };
        match &mut h.dies_after_actions {
            Some(0) => {
                h.dies_after_actions = None;
                self.kill_daemon(host);
                true
            }
            Some(left) => {
                *left -= 1;
                false
            }
            None => h.daemon.is_none(),
        }
    }

    pub(crate) fn write(&mut self, host: NodeId, write: Write) {
        if matches!(&write, Write::Records(records) if records.is_empty()) {
            return;
        }
        let Some(h) = self.hosts.get_mut(&host) else { return };
        h.disk.pending.push_back(write);
        if !std::mem::replace(&mut h.disk.busy, true) {
            self.schedule_write(host);
        }
    }

    pub(crate) fn schedule_write(&mut self, host: NodeId) {
        let slow = self.rng.chance(self.failure_rates.write_slow);
        let delay = if slow { self.rng.range(50, 3000) } else { self.rng.range(1, 12) };
        self.daemon_after(host, delay, DaemonEvent::Written);
    }

    pub(crate) fn written(&mut self, host: NodeId) {
        let now = self.now;
        let Some(h) = self.hosts.get_mut(&host) else { return };
        if h.disk.full_until > now {
            let hangs = h.disk.hangs;
            h.disk.has_hung |= hangs;
            self.daemon_after(host, 500, DaemonEvent::Written);
            if hangs {
                return;
            }
            return self.node_event(host, Event::PersistFailed { reason: "No space left on device".into() });
        }
        let result = h.disk.complete_one();
        h.disk.busy = !h.disk.pending.is_empty();
        let more = h.disk.busy;
        h.disk.has_hung &= more;
        if more {
            self.schedule_write(host);
        }
        match result {
            Err(reason) => self.report_violation("the store", format!("{host}: {reason}")),
            Ok(None) => {}
            Ok(Some(event)) => self.node_event(host, event),
        }
    }

    /// Queues a report of an executor. A crash of the daemon loses the queue.
    pub(crate) fn report(&mut self, host: NodeId, what: EntryPayload) {
        self.trace.note(self.now, host, || format!("reports {what:?}"));
        self.check_nothing_is_left(host, &what);
        self.note_report(host, &what);
        let delay = self.rng.range(0, 10);
        let now = self.now;
        let Some(daemon) = self.daemon_mut(host) else { return };
        daemon.reports.push_back(what);
        let at = (now + delay).max(daemon.last_report);
        daemon.last_report = at;
        self.daemon_after(host, at - now, DaemonEvent::Report);
    }

    pub(crate) fn start_daemon(&mut self, host: NodeId) {
        let now = self.now_of(host);
        self.last_run_id += 1;
        let (run_id, software) = (self.last_run_id, self.software_of(host));
        let Some(h) = self.hosts.get_mut(&host).filter(|h| h.daemon.is_none() && !h.restart_disabled) else {
            return;
        };
        // Like the real daemon, turn the mark into a lasting note that the state is lost, which a new entry clears.
        h.disk.lost |= std::mem::take(&mut h.disk.incomplete);
        let is_newer = h.disk.protocol() > software.newest;
        let (version, conf) = h.conf.clone();
        let state = if is_newer { State::new() } else { h.disk.load() };
        h.incarnations += 1;
        let boot: BootId = match h.boot_id().parse() {
            Ok(boot) => boot,
            Err(error) => return self.report_violation("the simulator", error.to_string()),
        };
        let vm_executor = VmExecutor::new(&boot, self.now);
        let resource_executor = ResourceExecutor::new(boot.clone(), self.now);
        let identity = Identity { node: host, boot, incarnation: Incarnation(h.incarnations), software };
        self.facts.placed.remove(&host);
        self.trace.note(self.now, host, || format!("daemon starts with entry {}", state.index()));
        let node = Node::new(identity, state, now).having_promised(h.disk.promised);
        let node = if is_newer { node.having_a_newer_store("the store is of a newer version".into()) } else { node };
        h.daemon = Some(Daemon {
            run_id,
            node: if h.disk.lost { node.having_lost_its_state() } else { node },
            attached: false,
            inbox: VecDeque::new(),
            outgoing: VecDeque::new(),
            last_delivery: 0,
            last_quorum_at: 0,
            delivered: 0,
            may_act: false,
            stepped_ms: now.mono_ms,
            timer_generation: 0,
            reports: VecDeque::new(),
            last_report: 0,
            vm_executor,
            resource_executor,
            fence_executor: FenceExecutor::default(),
            announcements: Default::default(),
            sensors: Default::default(),
            held_events: None,
            before: None,
            sent: VecDeque::new(),
            committed: Index(0),
            chains: BTreeMap::new(),
            quorate_since: None,
        });
        self.node_event(host, Event::ConfigFile { version, text: conf });
        self.executor_starts(host);
        let delay = self.rng.range(50, 400);
        self.daemon_after(host, delay, DaemonEvent::Attach);
    }
}

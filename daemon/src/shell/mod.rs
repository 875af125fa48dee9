//! The daemon's main loop, which connects the engine's `Node` to the outside world and makes no decisions itself.
//!
//! Each turn of the loop does the following:
//!
//! 1. It waits for one input: an event from the ring, a confirmed write, an executor's report, a client's query, a
//!    timer or a signal.
//! 2. It passes that to the node as an `Event`, and carries out the resulting actions in order (`actions`).
//! 3. It hands the newly applied entries to the store in one write, and takes a snapshot if one is due.
//!
//! The loop also feeds the watchdog, so it must not block. Slow work runs on other threads or tasks, which send their
//! results back through channels.

mod actions;
mod after_fencing;
pub mod allocator;
mod boot;
pub(crate) mod clock;
mod config_file;
mod corosync_conf;
mod definitions;
mod hook_updater;
pub mod journal;
mod leaving;
mod logind;
mod may_act;
mod recorder;
mod requests;
mod reset;
mod stamp;
mod state;
mod systemd;
mod terminals;
mod this_host;
mod writes;

use crate::control::{self, ControlQuery};
use crate::delays::DelayMeter;
use crate::executor::agent::AgentSettings;
use crate::executor::fence::{FenceExecutor, FenceSettings};
use crate::executor::resources::ResourceExecutor;
use crate::executor::vm::{VmExecutor, VmSettings};
use crate::health::{SensorUpdate, Sensors};
use crate::hook::HookFiles;
use crate::redundancy::Redundancy;
use crate::ring::RingEvent;
use crate::ring::corosync::{self, TokenMeter};
use crate::settings::{RingKind, Settings};
use crate::stalls::Stalls;
use crate::store::{self, Health, StoreHandle};
use crate::watchdog::Watchdog;
use after_fencing::{AfterFencing, Programs};
use anyhow::{Result, bail};
use belay_engine::node::{Event, Node};
use belay_proto::control::Status;
use belay_proto::entry::EntryPayload;
use belay_proto::ring::RingMessage;
use belay_proto::witness::service as witness;
use belay_proto::{ClusterRequest, Request};
pub use boot::BadConfiguration;
use clock::now;
use hook_updater::{HOOKED, HookUpdater};
use logind::Announcement;
use may_act::MayAct;
use recorder::Recorder;
use stamp::Stamp;
use state::{CorosyncConf, Shell};
use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use writes::Writes;

/// How many client queries may be queued for the main loop. Further clients wait for space.
const QUEUE: usize = 1024;

/// For up to this long, the main loop keeps taking queued events from the ring, so that their entries share one write.
const GATHER_FOR: Duration = Duration::from_millis(5);

struct EventSources {
    reports: mpsc::UnboundedReceiver<EntryPayload>,
    queries: mpsc::Receiver<ControlQuery>,
    pinged: mpsc::UnboundedReceiver<state::Pinged>,
    persisted: mpsc::UnboundedReceiver<Event>,
    health: watch::Receiver<Health>,
    announcements: mpsc::UnboundedReceiver<Announcement>,
    end: mpsc::UnboundedReceiver<(&'static str, bool)>,
    term: Signal,
    int: Signal,
    hup: Signal,
}

/// Runs the daemon until it is told to stop.
///
/// # Errors
/// When it cannot start, or its store is broken.
pub async fn run(settings: Settings) -> Result<()> {
    let watchdog = Watchdog::new(settings.watchdog.clone());
    let (query, queries) = mpsc::channel(QUEUE);
    let (loading, loaded) = watch::channel(());
    tokio::spawn(systemd::extend_start(loaded.clone()));
    // Create the state directory with its private mode first: it may also be the socket's directory, which would be
    // created open to all users. If this fails, opening the store reports it.
    let _ = DirBuilder::new().recursive(true).mode(0o700).create(&settings.state_dir);
    let serve = |query| anyhow::Ok(control::spawn(control::bind(&settings.socket)?, query, loaded.clone())?);
    // Serve the socket early, so that clients learn that the daemon is loading its state. If that fails, retry after
    // `prepare`: the previous daemon may not have exited yet, or there may be a more important error to report.
    let serving = serve(query.clone());
    let seen_file = Stamp::of(&settings.config);
    let host = match boot::prepare(&settings) {
        Ok(host) => host,
        Err(error) => {
            // Dropping the queue makes the control server exit and remove its socket.
            drop(queries);
            let _ = serving.map(std::thread::JoinHandle::join);
            return Err(error);
        }
    };
    let serving = serving.or_else(|_| serve(query))?;
    // This differs from the state directory if the daemon runs on a stand-in store.
    let store_dir = host.store.file().with_file_name("");
    let recent = recorder::recent(&host.store);
    let store = Arc::new(StoreHandle::spawn(host.store)?);
    let ring = boot::join_ring(&settings, &host.identity, &host.config).await?;
    let (report, reports) = mpsc::unbounded_channel();
    let sensors = Sensors::start(&settings, &host.config.name, host.identity.node, report.clone());
    // Free this copy now, because this function runs for the daemon's whole life. The node has its own.
    drop(host.config);
    let may_act = Arc::new(MayAct::default());
    // Both must agree. The node knows whether a term is open, but may not have processed the latest events yet, while
    // the ring's thread knows whether corosync has quorum at this moment.
    let probe = {
        let (may_act, ring_quorate) = (Arc::clone(&may_act), ring.quorum_probe());
        move || may_act.is_allowed() && ring_quorate()
    };
    let agent = AgentSettings::new(&settings.agent);
    let hook = (settings.hypervisor == HOOKED)
        .then(|| HookFiles::new(settings.socket.parent().unwrap_or(Path::new("/")), &settings.state_dir));
    let mut driver = belay_driver::vm::Settings::new(&settings.hypervisor, host.identity.boot.clone());
    driver.screenshots = settings.state_dir.join("screenshots").display().to_string();
    let service_settings = VmSettings { agent, driver, hook: hook.clone(), resources: settings.resources.clone() };
    let vms = VmExecutor::spawn(service_settings, report.clone(), probe.clone());
    let resource_groups =
        ResourceExecutor::spawn(settings.resources.clone(), host.identity.boot.clone(), report.clone(), probe.clone());
    let mark = Some(settings.state_dir.clone().into_os_string());
    let links = (settings.ring == RingKind::Corosync).then_some(corosync::links as fn(_) -> _);
    let ipmitool_wrapper = Some(settings.agent.with_file_name(belay_config::fence_call::IPMITOOL_WRAPPER));
    let mut fence = FenceSettings { ipmitool_wrapper, mark, links, ..FenceSettings::default() };
    fence.driver.time_limit = settings.fence_timeout.into();
    let fencing = FenceExecutor::spawn(fence, report, Arc::new(probe));
    let (persisted, written) = mpsc::unbounded_channel();
    let marked = persisted.clone();
    let marks = store::marker(store_dir, move || drop(marked.send(Event::MarkedIncomplete)));
    let recorder = Recorder::new(Arc::clone(&store), recent);
    let (announce, announcements) = mpsc::unbounded_channel();
    // A daemon that was started by hand must not delay the shutdown of a developer's machine.
    if systemd::is_present() {
        logind::watch(announce);
    }
    let (end, ends) = mpsc::unbounded_channel();
    let (pinged, ping_results) = mpsc::unbounded_channel();
    let sources = EventSources {
        pinged: ping_results,
        reports,
        queries,
        persisted: written,
        health: store.health(),
        announcements,
        end: ends,
        term: signal(SignalKind::terminate())?,
        int: signal(SignalKind::interrupt())?,
        hup: signal(SignalKind::hangup())?,
    };
    tracing::info!("belayd {} runs as {} (node {})", host.identity.software.version, host.name, host.identity.node);
    let node = Node::new(host.identity, host.state, now()).having_promised(host.promised);
    let node = host.newer_store.into_iter().fold(node, Node::having_a_newer_store);
    let token = (settings.ring == RingKind::Corosync).then(TokenMeter::default);
    let redundancy = (settings.ring == RingKind::Corosync).then(|| Redundancy::watch(corosync::broken_redundancy));
    let shell = Shell {
        watchdog,
        witness: crate::executor::witness::connect(settings.socket.with_file_name(witness::SOCKET), persisted.clone()),
        sensors,
        stalls: Stalls::start(node.identity().node, token.as_ref().map(TokenMeter::watch)),
        delays: DelayMeter::start(token, std::time::Instant::now()),
        redundancy,
        node: if host.lost_state { node.having_lost_its_state() } else { node },
        after_fencing: AfterFencing::new(Programs::new(&settings)),
        settings,
        ring,
        store,
        snapshot_protocol: host.snapshot_protocol,
        recorder,
        seen_file,
        unsaved_definitions: Arc::default(),
        corosync: CorosyncConf::default(),
        vms,
        resource_groups,
        hook: hook.map(HookUpdater::new),
        fencing,
        may_act,
        waiting: BTreeMap::new(),
        pinged,
        marks,
        node_events: persisted,
        systemd: systemd::Systemd::new(),
        wake: Instant::now(),
        unwritten: Vec::new(),
        writes: Writes::default(),
        leaving: None,
        has_missed_shutdown: false,
        end,
        ended: false,
    };
    let result = shell.main_loop(sources, host.file, loading).await;
    // The main loop has dropped its queue, so the control server exits at once and removes its socket.
    let _ = serving.join();
    result
}

impl Shell {
    async fn main_loop(mut self, mut sources: EventSources, file: Event, loading: watch::Sender<()>) -> Result<()> {
        self.explain_reset();
        self.step(file);
        drop(loading);
        self.systemd.ready();
        let mut pulse = tokio::time::interval(self.systemd.pulse());
        while !self.ended {
            let deadline = self.leaving.as_ref().map(|leaving| leaving.deadline);
            let warns_in = self.watchdog.warns_in();
            let overdue = self.watchdog.overdue_at().map(Instant::from_std);
            tokio::select! {
                event = self.ring.next() => self.ring_events(event),
                event = self.writes.confirmed() => self.step(event),
                Some(what) = sources.reports.recv() => self.report(what),
                Some(news) = self.sensors.next() => self.step(match news {
                    SensorUpdate::Report(report) => Event::Health(report),
                    SensorUpdate::Addresses(addresses) => Event::Addresses(addresses),
                    SensorUpdate::Nfs(client) => Event::Nfs(client),
                    SensorUpdate::Carrier(carrier) => Event::Carrier(carrier),
                    SensorUpdate::Networks(domains) => Event::Networks(domains),
                }),
                has_failed = self.after_fencing.next() => {
                    self.hand_out_services();
                    if has_failed {
                        self.request_host_checks();
                    }
                }
                Some(event) = sources.persisted.recv() => self.step(event),
                Some(query) = sources.queries.recv() => self.query(query),
                Some(pinged) = sources.pinged.recv() => self.after_ping(pinged),
                Ok(()) = sources.health.changed() => {
                    let health = sources.health.borrow_and_update().clone();
                    self.on_store_health(health)?;
                }
                () = tokio::time::sleep_until(self.wake) => self.step(Event::Timer),
                () = tokio::time::sleep(warns_in.unwrap_or_default()), if warns_in.is_some() => self.reset_is_near(),
                () = tokio::time::sleep_until(overdue.unwrap_or(self.wake)), if overdue.is_some() => self.reset_is_overdue(),
                _ = pulse.tick() => self.pulse(),
                _ = sources.term.recv() => self.on_termination_signal("SIGTERM"),
                _ = sources.int.recv() => self.on_termination_signal("SIGINT"),
                _ = sources.hup.recv() => self.reload(),
                Some((signal, host_shuts_down)) = sources.end.recv() => self.begin_leaving(signal, host_shuts_down),
                Some(announcement) = sources.announcements.recv() => self.announced(announcement),
                () = tokio::time::sleep_until(deadline.unwrap_or(self.wake)), if deadline.is_some() => {
                    self.leaving_overdue();
                }
            }
            self.persist();
            self.snapshot_if_due();
            self.advance_leaving().await;
        }
        self.leave_ring().await;
        let removed = self.was_removed();
        if removed {
            // The hook keeps refusing to start the cluster's VMs here, until `belay leave` has undefined them.
            self.stop_corosync().await;
        }
        // Let an agent finish starting a VM, or the hypervisor would be left with a half-created domain.
        self.vms.end().await;
        if removed {
            // This error has the exit status after which systemd does not restart the daemon.
            bail!(BadConfiguration("this host was removed from the cluster".to_owned()));
        }
        Ok(())
    }

    /// Leaves the ring. The cluster may then start VMs elsewhere without telling this host, so the executors and
    /// libvirt's hook lose their permission to start VMs first.
    async fn leave_ring(&mut self) {
        self.may_act.set_quorate(false);
        if let Some(hook) = &mut self.hook {
            hook.alive(Duration::ZERO, false);
        }
        self.ring.leave().await;
    }

    fn step(&mut self, event: Event) {
        let now = now();
        let actions = self.node.step(now, event);
        self.carry_out(actions);
        self.may_act.stepped(now.mono_ms);
    }

    fn report(&mut self, what: EntryPayload) {
        // This report may be about a VM that the OOM killer has just killed. The engine must learn that the host is out
        // of memory first, so that it can take that into account when it restarts the VM.
        if let Some(report) = self.sensors.check_oom_kills_now() {
            self.step(Event::Health(report));
        }
        self.step(Event::Report(what));
    }

    /// The periodic work: heartbeats for systemd and libvirt's hook, polling of files, and retries.
    fn pulse(&mut self) {
        // The full status formats a text for each service, which is expensive, so build it only while leaving.
        let status = self.leaving.is_some().then(|| self.node.status(now()));
        self.systemd.alive(self.node.summary(), status.as_ref().map_or("", leaving::own_detail));
        self.renew_hook_heartbeat();
        if let Some(status) = &status {
            self.report_leaving(status);
        }
        self.poll_config();
        self.poll_corosync_files();
        self.retry_definitions();
        self.inform_stalls();
        let now = std::time::Instant::now();
        if let Some(delays) = self.delays.take_report(now) {
            self.step(Event::Report(EntryPayload::Delays(delays)));
        }
        if self.redundancy.as_mut().is_some_and(|redundancy| redundancy.need_check(now)) {
            self.request_host_checks();
        }
    }

    fn inform_stalls(&self) {
        let state = self.node.state();
        if let Some(config) = state.config() {
            self.stalls.configure(config);
        }
        let may_step_aside = self.is_service_of_a_host() && state.disarmed().is_none() && self.leaving.is_none();
        let settles_within = self.ring.settles_within();
        self.stalls.update(|known| (known.may_step_aside, known.settles_within) = (may_step_aside, settles_within));
    }

    /// The node's status. A stall of the ring comes first, because it makes the rest stale.
    fn status(&self) -> Status {
        let mut status = self.node.status(now());
        if let Some(alarm) = self.stalls.alarm() {
            status.alarms.insert(0, alarm.text.clone());
            status.alarm_details.insert(0, alarm);
        }
        status
    }

    /// Asks all hosts to run their checks, as `belay doctor` does.
    fn request_host_checks(&mut self) {
        let id = format!("reserves-{}-{}", self.node.identity().node, now().wall.0);
        if let Ok(id) = id.parse() {
            let request = Request::Cluster(ClusterRequest::CheckVms {});
            self.step(Event::Submit { id, by: "belayd".to_owned(), request });
        }
    }

    fn ring_events(&mut self, first: RingEvent) {
        let began = Instant::now();
        self.ring_event(first);
        while self.leaving.is_none()
            && !self.ended
            && began.elapsed() < GATHER_FOR
            && let Some(event) = self.ring.try_next()
        {
            self.ring_event(event);
        }
    }

    fn ring_event(&mut self, event: RingEvent) {
        match event {
            RingEvent::View { ring, members, hosts } => {
                self.sensors.set_members(members.iter().copied());
                self.stalls.update(|known| known.ring = hosts.iter().copied().collect());
                self.step(Event::RingView { ring, members, hosts });
            }
            RingEvent::Message { from, bytes } => match RingMessage::decode(&bytes) {
                Ok(message) => self.step(Event::RingMessage { from, message }),
                Err(error) => self.step(Event::Unreadable { from, reason: error.to_string() }),
            },
            RingEvent::Quorum { ring, quorate } => {
                // Stop the executors before the node has processed the loss of quorum.
                if !quorate {
                    self.may_act.set_quorate(false);
                }
                self.stalls.update(|known| known.quorate = quorate);
                self.step(Event::RingQuorum { ring, quorate });
            }
            RingEvent::ShutdownRequested => self.step(Event::RingStops),
            RingEvent::Down { reason } => {
                self.may_act.set_quorate(false);
                self.stalls.update(|known| (known.ring, known.quorate) = Default::default());
                self.step(Event::RingDown { reason });
            }
        }
    }

    fn query(&mut self, query: ControlQuery) {
        if query.is_abandoned() {
            return;
        }
        match query {
            ControlQuery::Status(answer) => {
                // Here and below, sending fails if the client has disconnected, which is harmless.
                let _ = answer.send(self.status());
            }
            ControlQuery::Snapshot(answer) => {
                let _ = answer.send(self.node.state().snapshot_for_simulation());
            }
            ControlQuery::Backup(answer) => drop(answer.send(self.node.state().backup())),
            ControlQuery::Renewal(answer) => {
                let _ = answer.send(self.node.state().renewal());
            }
            ControlQuery::Checks(answer) => {
                let _ = answer.send(self.node.state().check_results());
            }
            ControlQuery::Why { service, answer } => {
                let _ = answer.send(self.node.why(&service));
            }
            ControlQuery::Definition { vm, answer } => {
                let _ = answer.send(self.node.definition(&vm));
            }
            ControlQuery::Files(answer) => {
                let _ = answer.send(self.files());
            }
            ControlQuery::Reload { revert, answer } => self.reload_for_client(revert, answer),
            ControlQuery::Domain { name, answer } => self.vms.read_domain(name, answer),
            ControlQuery::Validate { parameters, answer } => {
                let witness = self.node.state().witness_to_spare(&parameters.name, &parameters.definition);
                self.vms.validate(parameters, witness.map(str::to_owned), answer);
            }
            ControlQuery::DiskConflict { parameters, claims, answer } => {
                let _ = answer.send(self.node.state().disk_refusal(&parameters.name, &parameters.definition, &claims));
            }
            ControlQuery::Events { parameters, answer } => self.recorder.feed(&parameters, answer),
            ControlQuery::Submit { parameters, by, answer } => {
                self.receive(state::Submission { parameters, by, answer })
            }
        }
    }

    fn on_store_health(&mut self, health: Health) -> Result<()> {
        match health {
            // The next confirmed write tells the node that the store works again.
            Health::Writing => {}
            Health::Waiting(error) => self.step(Event::PersistFailed { reason: error.to_string() }),
            Health::Broken(error) => {
                bail!("belayd exits, because it can no longer save the cluster state on this host: {error}")
            }
        }
        Ok(())
    }
}

//! Guests that are paused, suspended or panicked while their QEMU process keeps running.

use crate::chaos::lasting::LastingFault;
use crate::checks::stability::LateCause;
use crate::rng::Rng;
use crate::scenario::GuestEvent;
use crate::shape::service_of;
use crate::sim::{Sim, SimEvent, WorldEvent};
use crate::world::hypervisor::{Caller, Hypervisor};
use crate::world::vm_executor::{done, unknown};
use belay_driver::vm::{Listing, Reply};
use belay_engine::life::Phase;
use belay_engine::state::State;
use belay_proto::NodeId;
use belay_proto::agent::{AgentEvent, Answer, DomainState, FaultKind};

/// Why a guest is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PauseReason {
    Suspended,
    Sleeps,
    Panicked,
    /// The storage of its disk is full.
    Full,
    /// Its storage gives errors.
    Errors,
    /// Its storage works again, so it can be resumed.
    HasRoom,
}

/// A paused guest.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PausedGuest {
    pid: u32,
    why: PauseReason,
}

impl PauseReason {
    /// The state in libvirt's list, and the reason.
    fn shown(self) -> (DomainState, Option<&'static str>) {
        match self {
            Self::Suspended => (DomainState::Paused, Some("user")),
            Self::Sleeps => (DomainState::Suspended, None),
            Self::Panicked => (DomainState::Crashed, None),
            Self::Full | Self::Errors | Self::HasRoom => (DomainState::Paused, Some("ioerror")),
        }
    }
}

impl Hypervisor {
    pub(crate) fn guest_pause(&self, name: &str) -> Option<PauseReason> {
        let pid = self.domains.get(name).filter(|domain| domain.state == DomainState::Running)?.pid;
        self.still.get(name).filter(|still| still.pid == pid).map(|still| still.why)
    }

    /// Marks the paused guests in a list of domains.
    pub(crate) fn show_pauses(&self, listing: &mut Listing) {
        for domain in &mut listing.domains {
            if let Some((state, paused)) = self.guest_pause(&domain.name).map(PauseReason::shown) {
                (domain.state, domain.paused) = (state, paused.map(str::to_owned));
            }
        }
    }
}

impl Sim {
    pub(crate) fn guest_event(&mut self, host: NodeId, name: &str, what: GuestEvent) {
        self.trace.fault(self.now, &format!("{name}: {what:?}"));
        let domain = || name.to_owned();
        match what {
            GuestEvent::Reboot => {
                self.guest_probes_cpu(host, &domain());
                self.send_agent_event(host, AgentEvent::Rebooted { name: domain() });
            }
            GuestEvent::MountHangs(mount) => self.hang_mount(host, name, mount),
            GuestEvent::Backup(runs) => self.set_backup(host, name, runs),
            GuestEvent::Ails(what) => self.set_guest_fault(host, name, what),
            GuestEvent::Suspended => self.pause_guest(host, name, PauseReason::Suspended),
            GuestEvent::FallsAsleep => self.pause_guest(host, name, PauseReason::Sleeps),
            GuestEvent::Resumed => self.resume_guest(host, name),
            GuestEvent::IoError => {
                let detail = "vda: No space left on device paused".into();
                self.send_agent_event(host, AgentEvent::IoError { name: domain(), detail });
                self.pause_guest(host, name, PauseReason::Full);
            }
            GuestEvent::DiskWorks => {
                let Some(h) = self.hosts.get_mut(&host) else { return };
                if let Some(still) = h.hypervisor.still.get_mut(name).filter(|still| still.why == PauseReason::Full) {
                    still.why = PauseReason::HasRoom;
                }
            }
            GuestEvent::Panics => {
                self.send_agent_event(host, AgentEvent::Panicked { name: domain() });
                self.pause_guest(host, name, PauseReason::Panicked);
            }
            GuestEvent::PanicsAndReboots => {
                self.send_agent_event(host, AgentEvent::Panicked { name: domain() });
                // Events of the agent are delayed by at most 20 ms, so the reboot is reported after the panic.
                self.after(20, SimEvent::World(WorldEvent::Guest(host, domain(), GuestEvent::Reboot)));
            }
        }
    }

    /// Pauses a guest or makes it panic. The cause of a pause clears after this time, but a panic is left to Belay.
    pub(crate) fn strike_guest_pause(&mut self, host: NodeId, name: String, for_ms: u64, rng: &mut Rng) {
        let pauses = [
            (GuestEvent::Suspended, GuestEvent::Resumed),
            (GuestEvent::FallsAsleep, GuestEvent::Resumed),
            (GuestEvent::IoError, GuestEvent::DiskWorks),
        ];
        let panics = [GuestEvent::Panics, GuestEvent::PanicsAndReboots];
        match rng.maybe_pick(&pauses, 60) {
            Some((begins, ends)) => {
                self.guest_event(host, &name, begins);
                self.after(for_ms, SimEvent::World(WorldEvent::Guest(host, name, ends)));
            }
            None => self.guest_event(host, &name, rng.pick(&panics).unwrap_or(GuestEvent::Panics)),
        }
    }

    /// Gives all running guests I/O errors. Depending on `error_policy`, QEMU pauses a guest or passes the error on to
    /// it.
    pub(crate) fn guests_get_errors(&mut self, host: NodeId) {
        let Some(hypervisor) = self.hosts.get(&host).map(|h| &h.hypervisor) else { return };
        let running = hypervisor.domains.keys().filter(|name| hypervisor.guest_pause(name).is_none());
        for name in running.cloned().collect::<Vec<_>>() {
            let pauses = self.rng.chance(50);
            let detail = if pauses { "vda: Input/output error paused" } else { "vda: Input/output error reported" };
            self.send_agent_event(host, AgentEvent::IoError { name: name.clone(), detail: detail.into() });
            if pauses {
                self.pause_guest(host, &name, PauseReason::Errors);
            }
        }
    }

    pub(crate) fn errors_end(&mut self, host: NodeId) {
        let paused = self.hosts.get_mut(&host).into_iter().flat_map(|h| h.hypervisor.still.values_mut());
        paused.filter(|still| still.why == PauseReason::Errors).for_each(|still| still.why = PauseReason::HasRoom);
    }

    fn pause_guest(&mut self, host: NodeId, name: &str, why: PauseReason) {
        let Some(h) = self.hosts.get_mut(&host) else { return };
        let Some(pid) = h.hypervisor.domains.get(name).map(|domain| domain.pid) else { return };
        h.hypervisor.still.insert(name.to_owned(), PausedGuest { pid, why });
        self.send_agent_event(host, AgentEvent::Paused { name: name.to_owned(), why: "user".into() });
    }

    fn resume_guest(&mut self, host: NodeId, name: &str) {
        let Some(h) = self.hosts.get_mut(&host) else { return };
        if h.hypervisor.still.remove(name).is_some() {
            self.facts.late_causes.push(LateCause::Service(name.to_owned()));
            self.send_agent_event(host, AgentEvent::Resumed { name: name.to_owned() });
        }
    }

    pub(crate) fn call_resume(&mut self, host: NodeId, name: &str, caller: &Caller) {
        self.check_quorum(host, "resumes a guest");
        let fault = |kind, why| Reply::Answer(Err(unknown(kind, why)));
        let why = self.hosts.get(&host).and_then(|h| h.hypervisor.guest_pause(name));
        let reply = match why {
            _ if self.libvirt_is_silent(host) => fault(FaultKind::Unreachable, "libvirt does not answer"),
            Some(PauseReason::Full) => done(Answer::StorageFull { file: format!("/vms/{name}") }),
            Some(PauseReason::Errors) => fault(FaultKind::Failed, "the storage does not answer"),
            Some(PauseReason::HasRoom) => {
                self.resume_guest(host, name);
                done(Answer::Resumed)
            }
            Some(PauseReason::Suspended | PauseReason::Sleeps | PauseReason::Panicked) | None => {
                fault(FaultKind::Failed, "it is not paused because of a disk")
            }
        };
        self.reply(host, 5, caller, reply);
    }

    /// Describes a guest that Belay should have dealt with: it has panicked, or is paused although its storage works
    /// again.
    pub(crate) fn forgotten_guest_pause(&self, state: &State) -> Option<String> {
        let forgotten = |host: &NodeId, name: &String, why| {
            let record = state.service(&service_of(name).ok()?)?;
            let ours = record.phase == Phase::Started { owner: *host } && !record.frozen;
            let ends = why == PauseReason::HasRoom || why == PauseReason::Panicked;
            (ours && ends).then(|| format!("{name} stands still on node{host}: {why:?}"))
        };
        // Excused: hosts whose libvirt is dead, because only libvirt can report a pause or resume a guest.
        let mut hosts = self.hosts.iter().filter(|(host, _)| self.broken.get(host) != Some(&LastingFault::Libvirt));
        hosts.find_map(|(host, h)| {
            h.hypervisor.still.keys().find_map(|name| forgotten(host, name, h.hypervisor.guest_pause(name)?))
        })
    }
}

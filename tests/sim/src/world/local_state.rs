//! What each host's libvirt keeps of VMs besides their definitions, and the guests and administrators who change it.
//!
//! The state of a TPM and a list of snapshots are numbers here. A newer one is larger. Only clusters that keep the definitions of
//! their VMs have them.

use super::hypervisor::Caller;
use crate::rng::Rng;
use crate::shape::service_of;
use crate::sim::{DaemonEvent, Sim};
use crate::world::vm_executor::{VmExecutorEvent, done};
use belay_driver::vm::NoticeKind;
use belay_engine::state::State;
use belay_proto::agent::{AgentEvent, Answer, FaultKind};
use belay_proto::local_state::{self, Carried, Part};
use belay_proto::{Index, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The parts that the simulator has. The others are like one of these.
const PARTS: [Part; 2] = [Part::Tpm, Part::Snapshots];

#[derive(Debug, Default)]
pub(crate) struct LocalState {
    /// What is on the disks of the hosts.
    kept: BTreeMap<(NodeId, String), BTreeMap<Part, u64>>,
    next_change_ms: u64,
    /// The newest TPM that the cluster had of each VM when it started the VM.
    known: BTreeMap<String, u64>,
    /// The last entry with a part of each VM.
    pub(crate) reported: BTreeMap<String, Index>,
    /// Two copies of these ran, or an administrator started them from files that were left on a host.
    exempt: BTreeSet<String>,
}

fn number(carried: &Carried) -> Option<u64> {
    carried.files.as_ref().ok()?.text().parse().ok()
}

impl Sim {
    fn kept(&self, host: NodeId, name: &str, part: Part) -> Option<u64> {
        self.local_state.kept.get(&(host, name.to_owned()))?.get(&part).copied()
    }

    /// The TPM of a guest, if it runs.
    pub(crate) fn running_tpm(&self, name: &str) -> Option<u64> {
        self.kept(NodeId(*self.places(name).first()?), name, Part::Tpm)
    }

    /// libvirt keeps all of it by the UUID, so it follows a new name.
    pub(crate) fn local_state_rename(&mut self, host: NodeId, old: &str, new: &str) {
        for (part, number) in self.local_state.kept.remove(&(host, old.to_owned())).unwrap_or_default() {
            self.keep(host, new, part, Some(number));
        }
    }

    fn keep(&mut self, host: NodeId, name: &str, part: Part, number: Option<u64>) {
        let kept = self.local_state.kept.entry((host, name.to_owned())).or_default();
        match number {
            Some(number) => drop(kept.insert(part, number)),
            None => drop(kept.remove(&part)),
        }
        self.tell_of(host, name, part);
    }

    /// The agent tells its daemon. This event is never lost, and keeps its order.
    fn tell_of(&mut self, host: NodeId, name: &str, part: Part) {
        let carried =
            self.kept(host, name, part).map(|number| Carried { files: Ok(number.to_string().into()), storage: None });
        let event = AgentEvent::Carried { name: name.to_owned(), part, carried };
        if let Some(agent) = self.agent_listens(host) {
            let said = VmExecutorEvent::Said { agent, what: NoticeKind::Event(event) };
            self.daemon_after(host, 0, DaemonEvent::VmExecutor(Box::new(said)));
        }
    }

    /// A new agent tells everything.
    pub(crate) fn tell_local_state(&mut self, host: NodeId) {
        let here = self.local_state.kept.keys().filter(|(on, _)| *on == host);
        for name in here.map(|(_, name)| name.clone()).collect::<Vec<_>>() {
            PARTS.into_iter().for_each(|part| self.tell_of(host, &name, part));
        }
    }

    /// Puts the TPM in place with which a VM starts, as the agent does.
    pub(crate) fn restore(&mut self, host: NodeId, name: &str, had: &local_state::LocalState) {
        let runs = self.hosts.get(&host).is_some_and(|h| h.hypervisor.present().contains_key(&name.to_owned()));
        if !self.shape.keeps_definitions || runs {
            return;
        }
        let own = self.kept(host, name, Part::Tpm);
        let known = had.carried.get(&Part::Tpm).and_then(number);
        let tpm = if had.ran_here { own.or(known) } else { known.or(own) };
        let tpm = tpm.unwrap_or_else(|| self.next_number());
        // A power failure may undo a report that no majority has stored yet, as if the guest had changed its TPM a moment later.
        let is_stored =
            self.local_state.reported.get(name).is_none_or(|at| self.facts.committed.range(at..).next().is_some());
        let newest = self.local_state.known.entry(name.to_owned()).or_default();
        *newest = (*newest).max(if is_stored { known.unwrap_or_default() } else { 0 });
        let newest = *newest;
        // Two hosts that were apart may each have had a history of its own.
        if tpm < newest && !self.facts.were_apart && !self.local_state.exempt.contains(name) {
            self.report_violation("S15", format!("{name} starts on node{host} with TPM {tpm}, and had {newest}"));
        }
        self.keep(host, name, Part::Tpm, Some(tpm));
    }

    /// A migration takes the TPM along, and libvirt refuses it while it knows snapshots.
    pub(crate) fn local_state_move(&mut self, from: NodeId, name: &str, to: NodeId) {
        if self.shape.keeps_definitions {
            let tpm = self.kept(from, name, Part::Tpm);
            self.keep(to, name, Part::Tpm, tpm);
            self.keep(to, name, Part::Snapshots, None);
        }
    }

    pub(crate) fn has_snapshots(&self, host: NodeId, name: &str) -> bool {
        self.kept(host, name, Part::Snapshots).is_some()
    }

    pub(crate) fn forget_snapshots(&mut self, host: NodeId, name: &str) {
        self.keep(host, name, Part::Snapshots, None);
    }

    /// A VM starts without Belay, with what is left on that host.
    pub(crate) fn starts_from_leftovers(&mut self, host: NodeId, name: &str) {
        if self.shape.keeps_definitions {
            self.local_state.exempt.insert(name.to_owned());
            let tpm = self.kept(host, name, Part::Tpm).unwrap_or_else(|| self.next_number());
            self.keep(host, name, Part::Tpm, Some(tpm));
        }
    }

    /// libvirt learns the snapshots that the cluster has.
    pub(crate) fn put_back(&mut self, host: NodeId, name: &str, carried: &BTreeMap<Part, Carried>, caller: &Caller) {
        let runs = self.hosts.get(&host).is_some_and(|h| h.hypervisor.domains.contains_key(name));
        if !runs {
            return self.failed(host, 5, caller, FaultKind::Failed, "it does not run here");
        }
        self.keep(host, name, Part::Snapshots, carried.get(&Part::Snapshots).and_then(number));
        self.reply(host, 5, caller, done(Answer::PutBack));
    }

    /// libvirt forgets the snapshots of a domain before a migration, and refuses it if the cluster does not have them.
    pub(crate) fn forget_known_snapshots(&mut self, host: NodeId, name: &str, known: Option<&Carried>) -> bool {
        let present = self.kept(host, name, Part::Snapshots);
        let knows_them = present.is_none() || present == known.and_then(number);
        if present.is_some() && knows_them {
            self.forget_snapshots(host, name);
        }
        knows_them
    }

    /// Now and then, a guest changes its TPM, or an administrator its snapshots.
    pub(crate) fn change_local_state(&mut self, rng: &mut Rng) {
        if self.now < self.local_state.next_change_ms {
            return;
        }
        self.local_state.next_change_ms = self.now + rng.range(200, 10_000);
        let running = self.hosts.values().flat_map(|h| h.hypervisor.domains.keys().map(|name| (h.id, name.clone())));
        let running: Vec<(NodeId, String)> = running.collect();
        let Some((host, name)) = rng.pick(&running) else { return };
        let busy =
            self.hosts.get(&host).is_some_and(|h| h.frozen.is_some() || h.hypervisor.ongoing.contains_key(&name));
        // A guest that was left alone before the cluster had a definition of it has no TPM.
        if busy || self.kept(host, &name, Part::Tpm).is_none() {
            return;
        }
        let next = self.next_number();
        match rng.range(0, 5) {
            0 => self.keep(host, &name, Part::Snapshots, Some(next)),
            1 => self.keep(host, &name, Part::Snapshots, None),
            _ => self.keep(host, &name, Part::Tpm, Some(next)),
        }
    }

    /// The state has what each running VM has.
    pub(crate) fn local_state_not_converged(&self, state: &State) -> Option<String> {
        self.shape.vms.iter().find_map(|vm| {
            let service = service_of(&vm.name).ok()?;
            let phase = &state.service(&service)?.phase;
            let owner = phase.owner()?;
            // A migration hides the snapshots until both hosts have said how it ended.
            let healthy = phase.hosts().iter().flatten().chain([&owner]).all(|host| !self.broken.contains_key(host));
            let here = self.places(&vm.name) == [owner.0] && healthy;
            if !here {
                return None;
            }
            let known = state.assignments(owner, state.index()).services.get(&service).cloned()?.local_state?;
            PARTS.into_iter().find_map(|part| {
                let (present, known) = (self.kept(owner, &vm.name, part), known.carried.get(&part).and_then(number));
                let text = || format!("{service} has {part:?} {present:?} on node{owner}, and the state has {known:?}");
                (present != known).then(text)
            })
        })
    }
}

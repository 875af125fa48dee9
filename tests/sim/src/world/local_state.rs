//! The local state of VMs in each host's libvirt (TPM state and snapshot metadata), and the guests and administrators
//! that change it.
//!
//! Each is modelled as a number that grows with every change, so a VM that starts with a lower number than the cluster
//! had has lost data (S15). Only clusters that keep the definitions of their VMs have local state.

use super::hypervisor::Caller;
use crate::checks::excuses::Excuse;
use crate::rng::Rng;
use crate::shape::service_of;
use crate::sim::{DaemonEvent, Sim};
use crate::world::vm_executor::{VmExecutorEvent, done};
use belay_driver::vm::NoticeKind;
use belay_engine::state::State;
use belay_proto::agent::{AgentEvent, Answer, FaultKind};
use belay_proto::local_state::{self, LocalStateItem, Part};
use belay_proto::{Index, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The kinds of local state that are simulated. The other kinds behave like one of these.
const PARTS: [Part; 2] = [Part::Tpm, Part::Snapshots];

#[derive(Debug, Default)]
pub(crate) struct LocalState {
    /// What is on the disks of the hosts.
    kept: BTreeMap<(NodeId, String), BTreeMap<Part, u64>>,
    next_change_ms: u64,
    /// The newest TPM state that the cluster had for each VM at any of its starts.
    known: BTreeMap<String, u64>,
    /// The last entry that carried local state of each VM.
    pub(crate) reported: BTreeMap<String, Index>,
    /// VMs that S15 excuses: two copies ran, or an administrator started one from stale files that were left on a host.
    exempt: BTreeSet<String>,
}

fn number(carried: &LocalStateItem) -> Option<u64> {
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

    /// libvirt stores local state by UUID, so a renamed VM keeps it.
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

    /// Reports local state to the daemon. Unlike other events of the agent, this one is never lost or reordered.
    fn tell_of(&mut self, host: NodeId, name: &str, part: Part) {
        let carried = self.kept(host, name, part).map(|number| LocalStateItem::new(Ok(number.to_string().into())));
        let event = AgentEvent::Carried { name: name.to_owned(), part, carried };
        if let Some(agent) = self.agent_listens(host) {
            let said = VmExecutorEvent::Said { agent, what: NoticeKind::Event(event) };
            self.daemon_after(host, 0, DaemonEvent::VmExecutor(Box::new(said)));
        }
    }

    /// Reports all local state, as an agent does after it has connected.
    pub(crate) fn tell_local_state(&mut self, host: NodeId) {
        let here = self.local_state.kept.keys().filter(|(on, _)| *on == host);
        for name in here.map(|(_, name)| name.clone()).collect::<Vec<_>>() {
            PARTS.into_iter().for_each(|part| self.tell_of(host, &name, part));
        }
    }

    /// Installs the TPM state for a start, as the agent does, and checks that it is not outdated (S15).
    pub(crate) fn restore(&mut self, host: NodeId, name: &str, had: &local_state::LocalState) {
        let runs = self.hosts.get(&host).is_some_and(|h| h.hypervisor.present().contains_key(&name.to_owned()));
        if !self.shape.keeps_definitions || runs {
            return;
        }
        let own = self.kept(host, name, Part::Tpm);
        let known = had.carried.get(&Part::Tpm).and_then(number);
        let tpm = if had.ran_here { own.or(known) } else { known.or(own) };
        let tpm = tpm.unwrap_or_else(|| self.next_number());
        // Only a committed report counts. A power failure may lose an uncommitted one, which is no worse than if the
        // guest had changed its TPM a moment later.
        let is_stored =
            self.local_state.reported.get(name).is_none_or(|at| self.facts.committed.range(at..).next().is_some());
        let newest = self.local_state.known.entry(name.to_owned()).or_default();
        *newest = (*newest).max(if is_stored { known.unwrap_or_default() } else { 0 });
        let newest = *newest;
        // Excused: in a partitioned two-node cluster, each host may have had its own history.
        if tpm < newest
            && !self.local_state.exempt.contains(name)
            && !self.excuse(Excuse::PairHasOwnTpm, self.facts.were_apart)
        {
            self.report_violation("S15", format!("{name} starts on node{host} with TPM {tpm}, and had {newest}"));
        }
        self.keep(host, name, Part::Tpm, Some(tpm));
    }

    /// A migration moves the TPM state. The target has no snapshots, because libvirt only migrates a domain without
    /// any.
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

    /// A VM starts outside Belay's control, with whatever local state is left on that host.
    pub(crate) fn starts_from_leftovers(&mut self, host: NodeId, name: &str) {
        if self.shape.keeps_definitions {
            self.local_state.exempt.insert(name.to_owned());
            let tpm = self.kept(host, name, Part::Tpm).unwrap_or_else(|| self.next_number());
            self.keep(host, name, Part::Tpm, Some(tpm));
        }
    }

    /// Restores the cluster's snapshot metadata into libvirt.
    pub(crate) fn put_back(
        &mut self,
        host: NodeId,
        name: &str,
        carried: &BTreeMap<Part, LocalStateItem>,
        caller: &Caller,
    ) {
        let runs = self.hosts.get(&host).is_some_and(|h| h.hypervisor.domains.contains_key(name));
        if !runs {
            return self.failed(host, 5, caller, FaultKind::Failed, "it does not run here");
        }
        self.keep(host, name, Part::Snapshots, carried.get(&Part::Snapshots).and_then(number));
        self.reply(host, 5, caller, done(Answer::PutBack));
    }

    /// Removes a domain's snapshot metadata before a migration. Returns false, and keeps it, if the cluster does not
    /// have the same version.
    pub(crate) fn forget_known_snapshots(&mut self, host: NodeId, name: &str, known: Option<&LocalStateItem>) -> bool {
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
            self.hosts.get(&host).is_some_and(|h| h.held_events.is_some() || h.hypervisor.ongoing.contains_key(&name));
        // A guest that was adopted before the cluster had its definition has no TPM.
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

    /// Describes a running VM whose local state differs from the cluster's copy.
    pub(crate) fn local_state_not_converged(&self, state: &State) -> Option<String> {
        self.shape.vms.iter().find_map(|vm| {
            let service = service_of(&vm.name).ok()?;
            let phase = &state.service(&service)?.phase;
            let owner = phase.owner()?;
            // During a migration the snapshot metadata is removed, until both hosts have reported the result.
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

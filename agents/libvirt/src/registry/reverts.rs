//! `virsh snapshot-revert` ends the process of a domain and starts another one. The daemon hears only of the new process, so that
//! the cluster neither counts a crash nor starts the VM elsewhere meanwhile.

use super::{Registry, Running, SeenDomain};
use belay_proto::agent::{AgentEvent, Domain, DomainState};
use std::time::Duration;

/// How long a domain may be without a process, while libvirt reverts its disks. libvirt has no event if that fails.
pub(super) const REVERT_WAIT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Revert {
    /// libvirt had such a job when the process ended.
    Possible,
    /// libvirt has said so.
    Certain,
}

impl Registry {
    /// A process has ended. `may_revert` says whether libvirt may be reverting the domain with that name.
    pub(crate) fn suspect_revert(&mut self, pid: u32, may_revert: impl FnOnce(&str) -> bool) {
        if let Some(running) = self.running.values_mut().find(|running| running.pid == Some(pid))
            && !running.arriving
            && may_revert(&running.name)
        {
            running.revert.get_or_insert(Revert::Possible);
        }
    }

    /// Makes a list show the domains as alive that libvirt reverts.
    pub(crate) fn add_reverting(&self, list: &mut Vec<Domain>) {
        for (uuid, running) in self.running.iter().filter(|(_, running)| running.revert.is_some()) {
            list.retain(|domain| domain.uuid != *uuid);
            let (name, uuid, pid) = (running.name.clone(), uuid.clone(), running.pid);
            list.push(Domain { name, uuid, state: DomainState::Alive, paused: None, pid, size: None });
        }
    }
}

impl Running {
    pub(super) fn waits_for_process(&self) -> bool {
        self.revert == Some(Revert::Certain) && self.died.is_some()
    }

    /// The events for a domain that is seen during its revert. `None` if there is no revert.
    pub(super) fn seen_in_revert(&mut self, seen: &SeenDomain<'_>) -> Option<Vec<AgentEvent>> {
        self.revert?;
        if self.died.is_some() && seen.pid.is_some() && seen.pid == self.pid {
            // The list is older than the end of that process.
            return Some(Vec::new());
        }
        (self.pid, self.paused, self.end_is_noted) = (seen.pid, seen.is_paused(), false);
        // The new process can take minutes to load the guest's memory.
        self.revert = (seen.state == DomainState::Incoming).then_some(Revert::Certain);
        Some(
            self.died
                .take()
                .map(|_| AgentEvent::Started { name: self.name.clone(), pid: self.pid })
                .into_iter()
                .collect(),
        )
    }
}

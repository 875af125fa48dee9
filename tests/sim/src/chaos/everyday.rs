//! Routine incidents: a hung mount, a switch reboot, a pulled cable, a backup, a stopped libvirt. None of them may cause a working
//! guest to be killed or restarted (L5).
//!
//! During the random faults, a restart could have any cause, so only the general invariants apply. Afterwards one
//! incident hits the settled cluster and outlasts the timeouts, so that any restart of a guest must be its effect.

use super::faults::Fault;
use crate::checks::excuses::Excuse;
use crate::rng::Rng;
use crate::scenario::GuestEvent;
use crate::seed::CONVERGES_WITHIN_MS;
use crate::shape::service_of;
use crate::sim::{Sim, SimEvent, WorldEvent};
use crate::world::storage_faults::Mount;
use belay_proto::NodeId;
use belay_proto::entry::ServiceRequest;

pub(crate) const FAULTS: [Fault; 5] =
    [Fault::MountHangs, Fault::SwitchReboots, Fault::Backup, Fault::LibvirtStopped, Fault::CablePulled];
/// Longer than `hypervisor_timeout`, and than `storage_timeout` plus the time to drain the host.
const LONGEST_MS: u64 = 420_000;

impl Sim {
    pub(super) fn apply_everyday_fault(&mut self, kind: Fault, host: NodeId, rng: &mut Rng) {
        let (guest, for_ms) = (self.some_guest(host, rng), rng.range(5000, LONGEST_MS / 2));
        self.begin_everyday_fault(kind, host, guest, for_ms, rng);
    }

    fn begin_everyday_fault(&mut self, kind: Fault, host: NodeId, guest: Option<String>, for_ms: u64, rng: &mut Rng) {
        match (kind, guest) {
            (Fault::MountHangs, Some(name)) => {
                self.hang_mount(host, &name, if rng.chance(70) { Mount::Disk } else { Mount::Iso });
                self.after(for_ms, SimEvent::World(WorldEvent::StorageAnswers(host)));
            }
            (Fault::Backup, Some(name)) => {
                self.guest_event(host, &name, GuestEvent::Backup(true));
                self.after(for_ms, SimEvent::World(WorldEvent::Guest(host, name, GuestEvent::Backup(false))));
            }
            (Fault::LibvirtStopped, _) => self.stop_libvirt(host, for_ms),
            (Fault::SwitchReboots | Fault::CablePulled, _) => self.begin_outage(&self.cut_off_by(kind, host), rng),
            _ => {}
        }
    }

    /// The hosts that lose their network in an incident.
    fn cut_off_by(&self, kind: Fault, host: NodeId) -> Vec<NodeId> {
        match kind {
            Fault::SwitchReboots => self.ids(),
            Fault::CablePulled => vec![host],
            _ => Vec::new(),
        }
    }

    /// Injects one incident into the otherwise healthy cluster. Returns false if an invariant is violated.
    pub(crate) fn live_an_ordinary_day(&mut self, rng: &mut Rng) -> bool {
        // The events of an earlier switch reboot would bring some ports up too soon. The others would then follow later
        // than `quorum_grace` allows, and their hosts would rightly be fenced.
        if self.facts.last_port_up_ms > self.now && !self.run_for(self.facts.last_port_up_ms - self.now) {
            return false;
        }
        let running = self.hosts.values().flat_map(|h| h.hypervisor.domains.keys().map(|name| (h.id, name.clone())));
        let running: Vec<_> = running.collect();
        let Some(((host, guest), kind)) = rng.pick(&running).zip(rng.pick(&FAULTS)) else { return true };
        let Ok(service) = service_of(&guest) else {
            return true;
        };
        self.trace.fault(self.now, &format!("an ordinary day: {kind:?} for {guest} on node{host}"));
        let cut_off = self.cut_off_by(kind, host);
        let tolerated_until = self.now.saturating_add(self.tolerated_outage_ms(&cut_off));
        self.begin_everyday_fault(kind, host, Some(guest.clone()), LONGEST_MS, rng);
        let starts = self.facts.starts_of.clone();
        // Excused: the guest whose own disk hangs, and VMs that a dependency or `exclusive` may stop for another one.
        let is_down = |name: &String| *name == guest && self.lacks_disk(host, name);
        let follows_others = |name: &String| {
            self.shape
                .vms
                .iter()
                .any(|vm| vm.name == *name && ["depend=", "exclusive="].iter().any(|it| vm.attributes.contains(it)))
        };
        // A host that has only services gets no time to return, because they restart cheaply.
        let is_cheap = |name: &String| !cut_off.is_empty() && service_of(name).is_ok_and(|it| it.is_resource_group());
        let names = running.into_iter().map(|(_, name)| name);
        let working: Vec<_> = names.filter(|name| !is_down(name) && !follows_others(name) && !is_cheap(name)).collect();
        if !self.run_for(rng.range(4000, 20_000)) {
            return false;
        }
        let target = rng.pick(&self.ids()).unwrap_or(host);
        match kind {
            Fault::Backup => self.ask_with_new_id(target, &ServiceRequest::Migrate { service, target }.into()),
            Fault::LibvirtStopped => self.ask_with_new_id(target, &ServiceRequest::Restart { service }.into()),
            _ => {}
        }
        let lasts =
            if cut_off.is_empty() { LONGEST_MS } else { self.facts.last_port_up_ms.saturating_sub(self.now) + 20_000 };
        if !self.run_for(lasts) {
            return false;
        }
        // Excused: the hosts that are fenced or reset after a longer outage cannot be told from dead ones.
        if self.excuse(Excuse::OutageIsTooLong, !cut_off.is_empty() && self.facts.last_port_up_ms > tolerated_until) {
            self.heal();
            return self.settle(CONVERGES_WITHIN_MS);
        }
        if !self.settle(CONVERGES_WITHIN_MS) {
            return false;
        }
        let harmed = working
            .iter()
            .find(|name| self.facts.starts_of.get(*name) != starts.get(*name) || self.places(name).is_empty());
        if let Some(name) = harmed {
            self.report_violation("L5", format!("{kind:?} on node{host} has cost {name} its process"));
        }
        harmed.is_none()
    }
}

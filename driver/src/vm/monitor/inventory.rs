//! Reports the inventory: the complete list of domains that are running on this host.
//!
//! The cluster concludes that a domain missing from the inventory is not running here, and may start it elsewhere. So
//! the inventory waits until every hypervisor with managed domains has returned a complete list that was requested
//! after the inventory became due.

use super::hypervisor::Hypervisor;
use super::review::must_not_run;
use super::{DomainMonitor, Settings, managed, service_of};
use belay_engine::mutant::{self, Mutant};
use belay_proto::entry::{EntryPayload, Observation};
use std::collections::BTreeSet;

impl DomainMonitor {
    /// Reports the inventory, if the cluster asked for one and it is complete.
    pub(super) fn report_inventory(&mut self) {
        let Some(due) = self.inventory_due else { return };
        let answered = |hypervisor: &Hypervisor| {
            hypervisor.outage.is_none() && hypervisor.listed.is_some_and(|issued| issued >= due)
        };
        // Check the default hypervisor first. Its outage may last for hours, and this saves a scan of all services on
        // every call.
        if !self.hypervisors.get(&self.settings.hypervisor).is_some_and(answered)
            && !mutant::is(Mutant::InventoryTooEarly)
        {
            return;
        }
        let uris = managed(&self.assignments, &self.settings.kind).map(|assigned| self.uri_of(assigned));
        let needed: BTreeSet<&str> = uris.chain([self.settings.hypervisor.as_str()]).collect();
        let complete = needed.iter().all(|uri| self.hypervisors.get(*uri).is_some_and(answered));
        if !complete && !mutant::is(Mutant::InventoryTooEarly) {
            return;
        }
        // One list has lacked a domain that should be running. Wait for the next list to confirm or refute that.
        if self.services.values().any(|watched| watched.misses > 0) {
            return;
        }
        let Settings { kind, boot, .. } = &*self.settings;
        let mut running = BTreeSet::new();
        for (uri, hypervisor) in self.hypervisors.iter().filter(|(uri, _)| needed.contains(uri.as_str())) {
            let names = hypervisor.domains.iter().filter(|(_, known)| known.running).map(|(name, _)| name);
            // A managed VM is included only if it runs on its configured hypervisor. A domain of the same name on
            // another hypervisor is a different domain.
            let counts =
                |name: &&String| service_of(&self.assignments, kind, name).is_none_or(|a| self.uri_of(a) == uri);
            let incoming = if self.assignments.hands_over { hypervisor.incoming.as_slice() } else { &[] };
            running.extend(names.chain(incoming).filter(counts).cloned());
        }
        // The inventory also reports stray copies, so remember them in order to report their exit later.
        for assigned in managed(&self.assignments, kind) {
            if running.contains(assigned.service.name()) && must_not_run(assigned) {
                self.services.entry(assigned.service.clone()).or_default().reported_copy = true;
            }
        }
        (self.inventory_due, self.to_review) = (None, None);
        let (kind, boot) = (kind.clone(), boot.clone());
        self.reports.push_back(EntryPayload::Inventory { kind, boot, running: running.into_iter().collect() });
        // An inventory has only names, so the cluster would take these for second writers.
        let halted = self.services.iter().filter(|(_, watched)| watched.has_halted_stray());
        let halted = halted.filter_map(|(service, _)| self.assignments.services.get(service));
        self.reports.extend(halted.map(|assigned| super::observation(assigned, Observation::HaltedCopy)));
    }
}

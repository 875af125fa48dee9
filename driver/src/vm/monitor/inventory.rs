//! Reports the inventory: all domains of the driver's kind that run on this host.
//!
//! The cluster takes every domain that is not listed as not running here. So the inventory waits until each hypervisor
//! that managed domains use has answered a list requested after the inventory.

use super::hypervisor::Hypervisor;
use super::review::must_not_run;
use super::{DomainMonitor, Settings, managed, service_of};
use belay_engine::mutant::{self, Mutant};
use belay_proto::entry::What;
use std::collections::BTreeSet;

impl DomainMonitor {
    /// Reports the inventory, if the cluster asked for one and it is complete.
    pub(super) fn inventory(&mut self) {
        let Some(due) = self.inventory_due else { return };
        let answered = |hypervisor: &Hypervisor| {
            hypervisor.outage.is_none() && hypervisor.listed.is_some_and(|issued| issued >= due)
        };
        // This may last for hours, so it comes before the look at all services.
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
        // A list missed a domain that should run. The next list decides.
        if self.services.values().any(|watched| watched.misses > 0) {
            return;
        }
        let Settings { kind, boot, .. } = &*self.settings;
        let mut running = BTreeSet::new();
        for (uri, hypervisor) in self.hypervisors.iter().filter(|(uri, _)| needed.contains(uri.as_str())) {
            let names = hypervisor.domains.iter().filter(|(_, known)| known.running).map(|(name, _)| name);
            // A managed domain counts on its own hypervisor only. One of the same name on another hypervisor is not
            // managed.
            let counts =
                |name: &&String| service_of(&self.assignments, kind, name).is_none_or(|a| self.uri_of(a) == uri);
            running.extend(names.filter(counts).cloned());
        }
        for assigned in managed(&self.assignments, kind) {
            if running.contains(assigned.service.name()) && must_not_run(assigned) {
                self.services.entry(assigned.service.clone()).or_default().reported_copy = true;
            }
        }
        (self.inventory_due, self.to_review) = (None, None);
        let (kind, boot) = (kind.clone(), boot.clone());
        self.reports.push_back(What::Inventory { kind, boot, running: running.into_iter().collect() });
    }
}

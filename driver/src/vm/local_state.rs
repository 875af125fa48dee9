//! Replicates the data that libvirt keeps on a VM's host: TPM state, UEFI variables, and snapshot and checkpoint
//! metadata.
//!
//! After a failover, the old host cannot be asked for this local state, so it travels through the replicated log
//! (decision 017). For each VM that runs here or ran here last, this module compares what the agent reports with the
//! cluster's copy, and reports any difference.
//!
//! On the next host, the TPM state and the UEFI variables are part of the start call. The snapshot and checkpoint
//! metadata is restored with a `PutBack` call once the domain is running.
//!
//! These reports are sent before the report that the VM has stopped, so that its next host gets the final state.

use super::job::{may_have_worked, shorten};
use belay_engine::work::{Assigned, AssignedLocalState, Assignments};
use belay_proto::agent::{Answer, CallKind, Fault};
use belay_proto::entry::EntryPayload;
use belay_proto::local_state::{LocalStateItem, Part};
use belay_proto::{OwnershipEpoch, ServiceName, ServiceState};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct LocalStateReports {
    kind: String,
    assignments: Arc<Assignments>,
    /// What the agent said last of each VM, also of those that are not managed.
    present: BTreeMap<ServiceName, BTreeMap<Part, Option<LocalStateItem>>>,
    /// The last report of each part, which may not have reached the cluster state yet.
    reported: BTreeMap<(ServiceName, Part), (OwnershipEpoch, Option<LocalStateItem>)>,
    /// The VMs to compare.
    due: BTreeSet<ServiceName>,
    /// The VMs whose snapshot metadata must be restored in libvirt.
    lacking: BTreeSet<ServiceName>,
    /// The VMs that are migrating away, and whose metadata libvirt had before that. Their checkpoints are still
    /// reported.
    leaving: BTreeSet<ServiceName>,
    /// The VM of the pending call, and its epoch.
    asked: Option<(ServiceName, OwnershipEpoch)>,
    /// The VMs for which libvirt refused the call, with the error that was reported. The next periodic sweep retries
    /// them.
    refused: BTreeMap<ServiceName, (OwnershipEpoch, String)>,
}

impl LocalStateReports {
    pub(super) fn new(kind: &str) -> Self {
        Self { kind: kind.to_owned(), ..Self::default() }
    }

    /// Takes the host's new list of services.
    pub(super) fn assign(&mut self, assignments: Arc<Assignments>) {
        let before = std::mem::replace(&mut self.assignments, assignments);
        self.leaving.retain(|name| self.assignments.services.get(name).is_some_and(migrates));
        for assigned in self.assignments.services.changed_since(&before.services) {
            let name = &assigned.service;
            if assigned.local_state.is_none() || name.kind() != self.kind {
                continue;
            }
            self.due.insert(name.clone());
            let previous = before.services.get(name).and_then(|before| before.local_state.as_ref());
            if migrates(assigned) && previous.is_some_and(|previous| previous.has_snapshots) {
                self.leaving.insert(name.clone());
            }
            if lacks_snapshots(assigned) {
                self.lacking.insert(name.clone());
            }
        }
    }

    /// Records the agent's report of one part of a domain's local state.
    pub(super) fn changed(&mut self, domain: &str, part: Part, carried: Option<LocalStateItem>) {
        let Ok(name) = ServiceName::of_kind(&self.kind, domain) else { return };
        self.present.entry(name.clone()).or_default().insert(part, carried);
        self.due.insert(name);
    }

    /// Reports for the parts that differ from the cluster's copy.
    pub(super) fn reports(&mut self) -> Vec<EntryPayload> {
        let mut reports = Vec::new();
        for name in std::mem::take(&mut self.due) {
            let Some(assigned) = self.assignments.services.get(&name) else { continue };
            let (Some(own), Some(present)) = (&assigned.local_state, self.present.get(&name)) else { continue };
            for (part, carried) in present {
                let is_checkpoints_during_migration =
                    *part == Part::Checkpoints && carried.is_some() && self.leaving.contains(&name);
                if !is_checkpoints_during_migration && !is_authoritative(assigned, own, *part, carried.as_ref()) {
                    continue;
                }
                let (key, report) = ((name.clone(), *part), (assigned.epoch, carried.clone()));
                if is_same(own.carried.get(part), carried.as_ref()) {
                    self.reported.remove(&key);
                } else if self.reported.get(&key) != Some(&report) {
                    self.reported.insert(key, report);
                    let (vm, epoch, part, carried) = (name.clone(), assigned.epoch, *part, carried.clone());
                    reports.push(EntryPayload::Carried { vm, epoch, part, carried });
                }
            }
        }
        reports
    }

    /// Queues the VMs that still lack their snapshot metadata, which retries failed calls.
    pub(super) fn retry_restores(&mut self) {
        let services = &self.assignments.services;
        self.refused.retain(|name, _| services.get(name).is_some_and(lacks_snapshots));
        self.lacking.extend(
            services.iter().filter(|assigned| lacks_snapshots(assigned)).map(|assigned| assigned.service.clone()),
        );
    }

    /// The next call to restore a VM's snapshot and checkpoint metadata. There is one call at a time.
    pub(super) fn next(&mut self, ready: impl Fn(&Assigned) -> bool) -> Option<(Assigned, CallKind)> {
        if self.asked.is_some() || self.lacking.is_empty() {
            return None;
        }
        let services = &self.assignments.services;
        self.lacking.retain(|name| services.get(name).is_some_and(lacks_snapshots));
        let next = self.lacking.iter().filter_map(|name| services.get(name)).find(|assigned| ready(assigned))?.clone();
        self.lacking.remove(&next.service);
        self.asked = Some((next.service.clone(), next.epoch));
        let mut carried = next.local_state.as_ref()?.carried.clone();
        carried.retain(|part, _| !part.precedes_start());
        let call = CallKind::PutBack { name: next.service.name().to_owned(), carried };
        Some((next, call))
    }

    /// Handles the answer to the pending call.
    pub(super) fn answered(&mut self, result: Result<Answer, Fault>) -> Option<EntryPayload> {
        let (vm, epoch) = self.asked.take()?;
        let trouble = match result {
            Ok(_) => {
                self.refused.remove(&vm);
                None
            }
            Err(fault) if may_have_worked(&fault) => return None,
            Err(fault) => {
                let now = (epoch, shorten(fault.message));
                let known = self.refused.insert(vm.clone(), now.clone());
                if known.as_ref() == Some(&now) {
                    return None;
                }
                Some(now.1)
            }
        };
        Some(EntryPayload::PutBack { vm, epoch, trouble })
    }
}

/// Whether this host's copy of a part is authoritative, and may replace the cluster's.
fn is_authoritative(
    assigned: &Assigned,
    own: &AssignedLocalState,
    part: Part,
    carried: Option<&LocalStateItem>,
) -> bool {
    if part.precedes_start() {
        // A missing file must not erase the cluster's copy: libvirt may have deleted it, or not received it yet.
        let Some(carried) = carried else { return false };
        if carried.deleted {
            // A recovery continues with what the guest had, whatever has happened to its files.
            let is_off_on_purpose = assigned.definition.as_ref().is_some_and(|it| it.has_rested && it.is_last_host);
            return is_off_on_purpose && own.carried.contains_key(&part);
        }
        // What a running guest has is its state, whatever the clocks say.
        super::definitions::is_running_here(assigned)
            || own.carried.get(&part).is_none_or(|known| known.yields_to(carried.changed))
    } else {
        // The metadata is removed from libvirt for a migration, and a host that has just received the VM does not have
        // it yet. In both cases its absence does not mean that the snapshots were deleted.
        own.has_snapshots && !migrates(assigned)
    }
}

/// Whether the cluster's copy needs no update. A file that was only written again needs none, unless the copy has no time.
fn is_same(known: Option<&LocalStateItem>, own: Option<&LocalStateItem>) -> bool {
    let content =
        |item: &LocalStateItem| (item.files.clone(), item.storage.clone(), item.changed.is_some(), item.deleted);
    known.map(content) == own.map(content)
}

fn migrates(assigned: &Assigned) -> bool {
    assigned.state == ServiceState::Migrating
}

/// Whether the VM is running here, and its snapshot and checkpoint metadata has yet to be restored in libvirt.
fn lacks_snapshots(assigned: &Assigned) -> bool {
    let lacks = assigned.local_state.as_ref().is_some_and(|own| !own.has_snapshots);
    lacks && assigned.mine && assigned.state == ServiceState::Started
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::agent::FaultKind;

    fn web1() -> ServiceName {
        ServiceName::vm("web1").unwrap()
    }

    fn part(text: &str) -> LocalStateItem {
        LocalStateItem::new(Ok(text.to_owned().into()))
    }

    fn assignments(epoch: u64, local_state: Option<AssignedLocalState>) -> Arc<Assignments> {
        let assigned =
            Assigned { local_state, ..Assigned::new(web1(), OwnershipEpoch(epoch), ServiceState::Started, true) };
        Arc::new(Assignments { services: [assigned].into_iter().collect(), ..Assignments::default() })
    }

    fn has(carried: &[(Part, LocalStateItem)], has_snapshots: bool) -> Option<AssignedLocalState> {
        Some(AssignedLocalState { carried: carried.iter().cloned().collect(), has_snapshots })
    }

    fn told(reports: &mut LocalStateReports) -> Vec<(u64, Part, Option<LocalStateItem>)> {
        let told = reports.reports().into_iter().map(|what| match what {
            EntryPayload::Carried { epoch, part, carried, .. } => (epoch.0, part, carried),
            other => unreachable!("{other:?}"),
        });
        told.collect()
    }

    #[test]
    fn only_the_host_that_had_a_vm_last_reports_and_once() {
        let mut reports = LocalStateReports::new("vm");
        reports.changed("web1", Part::Tpm, Some(part("one")));
        reports.assign(assignments(1, None));
        assert_eq!(told(&mut reports), []);
        reports.assign(assignments(2, has(&[], true)));
        assert_eq!(told(&mut reports), [(2, Part::Tpm, Some(part("one")))]);
        reports.changed("web1", Part::Tpm, Some(part("one")));
        assert_eq!(told(&mut reports), [], "it is on its way");
        reports.changed("web1", Part::Tpm, Some(part("two")));
        assert_eq!(told(&mut reports), [(2, Part::Tpm, Some(part("two")))]);
        reports.assign(assignments(3, has(&[(Part::Tpm, part("one"))], true)));
        assert_eq!(told(&mut reports), [(3, Part::Tpm, Some(part("two")))], "the report was too late for its epoch");
        reports.changed("web1", Part::Tpm, None);
        assert_eq!(told(&mut reports), [], "libvirt's file is gone, and the cluster's copy stays");
    }

    #[test]
    fn the_last_host_of_a_stopped_vm_reports_only_a_file_that_is_newer_than_the_clusters() {
        let at = |text, time| LocalStateItem { changed: Some(belay_proto::Timestamp(time)), ..part(text) };
        let local_state = has(&[(Part::Tpm, at("known", 5))], true);
        let stopped = Assigned::new(web1(), OwnershipEpoch(1), ServiceState::Disabled, false);
        let services = [Assigned { local_state: local_state.clone(), ..stopped }].into_iter().collect();
        let mut reports = LocalStateReports::new("vm");
        reports.assign(Arc::new(Assignments { services, ..Assignments::default() }));
        for (own, count) in [(at("restored", 4), 0), (at("unflushed", 5), 0), (at("known", 6), 0), (at("edited", 6), 1)]
        {
            reports.changed("web1", Part::Tpm, Some(own.clone()));
            assert_eq!(told(&mut reports).len(), count, "{own:?}");
        }
        reports.assign(assignments(2, local_state));
        reports.changed("web1", Part::Tpm, Some(at("after the clock was set back", 1)));
        assert_eq!(told(&mut reports).len(), 1, "the guest runs");
    }

    #[test]
    fn a_host_that_lacks_the_snapshots_gets_them_before_it_reports_any() {
        let mut reports = LocalStateReports::new("vm");
        reports.changed("web1", Part::Snapshots, None);
        reports.assign(assignments(1, has(&[(Part::Snapshots, part("monday")), (Part::Tpm, part("keys"))], false)));
        assert_eq!(told(&mut reports), []);
        assert!(reports.next(|_| false).is_none(), "a job works on it");
        let carried = BTreeMap::from([(Part::Snapshots, part("monday"))]);
        let call = |reports: &mut LocalStateReports| reports.next(|_| true).map(|(_, call)| call);
        assert_eq!(call(&mut reports), Some(CallKind::PutBack { name: "web1".into(), carried }));
        assert_eq!(call(&mut reports), None, "one call at a time");

        let refused = || Err(Fault { kind: FaultKind::Failed, message: "no such disk".into() });
        let (vm, epoch) = (web1(), OwnershipEpoch(1));
        let trouble = Some("no such disk".to_owned());
        assert_eq!(reports.answered(refused()), Some(EntryPayload::PutBack { vm: vm.clone(), epoch, trouble }));
        assert_eq!(call(&mut reports), None);
        reports.retry_restores();
        assert!(call(&mut reports).is_some());
        assert_eq!(reports.answered(refused()), None, "the cluster knows it");
        reports.retry_restores();
        assert!(call(&mut reports).is_some());
        assert_eq!(reports.answered(Ok(Answer::PutBack)), Some(EntryPayload::PutBack { vm, epoch, trouble: None }));
    }
}

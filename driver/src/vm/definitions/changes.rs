//! Protects changes that an administrator made in libvirt, and has not yet adopted or reverted.
//!
//! Such a change can disappear in two ways. The administrator may undo it, and then the cluster can forget it. Or it is
//! lost, because the domain exits (a live change) or a start overwrites the definition. The driver then reports
//! `SetAside`, and the cluster keeps a copy that can still be adopted. In case of doubt, a change is treated as lost.

use super::baseline::{Baseline, with_changed_disks};
use super::files::first_baseline;
use super::{Definitions, is_running_here};
use belay_config::definition::{Comparison, Domain, replaced_image, with_cpu_of, with_known_disks};
use belay_engine::work::{Assigned, AssignedDefinition};
use belay_proto::agent::DomainDefinition;
use belay_proto::entry::EntryPayload;
use belay_proto::{DefinitionText, OwnershipEpoch, ServiceName, ServiceState};

/// A definition in libvirt that an administrator has changed.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) text: DefinitionText,
    /// It lacks something that the active version has.
    pub(super) is_outdated: bool,
    /// It is an edit that the cluster adopts by itself.
    pub(super) takes_effect: bool,
    /// Only the running domain has it, and it ends with that domain, as in libvirt.
    pub(super) is_temporary: bool,
}

impl Change {
    /// A change that waits for an administrator.
    pub(super) fn undecided(text: DefinitionText) -> Self {
        Self { text, is_outdated: false, takes_effect: false, is_temporary: false }
    }
}

#[derive(Debug, Default)]
pub(super) struct ChangeRecord {
    /// When this host last saw the change: the VM's epoch, and whether the domain ran.
    seen: Option<(OwnershipEpoch, bool)>,
    /// The change that the last comparison has found.
    pub(super) latest: Option<DefinitionText>,
    /// Whether the whole change was in the persistent definition, which survives the domain's exit.
    is_persistent: bool,
    /// For a definition in a file: libvirt's text before any change.
    unchanged: Option<DefinitionText>,
    /// For such a definition: libvirt's text now, if it differs in a way that is an edit only if the file confirms that.
    unconfirmed: Option<DefinitionText>,
    /// The running domain, if it was started from a file.
    running_from_file: Option<DefinitionText>,
}

impl Definitions {
    /// The report for the change that a comparison has found, or for its disappearance, unless the cluster knows
    /// already.
    pub(super) fn report_of_change(
        &mut self,
        assigned: &Assigned,
        stored: &AssignedDefinition,
        domain: &DomainDefinition,
        change: Option<&Change>,
    ) -> Option<EntryPayload> {
        let found = change.map(|change| &change.text);
        if let Some(record) = self.changes.get_mut(&assigned.service) {
            record.latest = None;
        }
        let is_known = match (&stored.found, found) {
            (None, None) => return None,
            // The XML of a running domain changes with its memory use, so compare a transient one by meaning.
            (Some(known), Some(found)) => {
                known == found || domain.persistent.is_none() && Comparison::Hardware.matches(known, found)
            }
            _ => false,
        };
        let (vm, now) = (assigned.service.clone(), Some((assigned.epoch, domain.running.is_some())));
        let record = self.changes.entry(vm.clone()).or_default();
        record.latest = found.cloned();
        let has_undecided_change = stored.sets_aside
            && stored.found.is_some()
            && !stored.reverted
            && (stored.in_file || stored.text.is_some());
        let has_ended = record.seen.is_some_and(|(_, ran)| ran) && domain.running.is_none();
        // Work that waits for this comparison has a new epoch, but has discarded nothing yet.
        let precedes_work = record.seen.is_some() && self.holds.contains_key(&vm);
        let is_edited_again = found.is_some() && (has_ended && record.is_persistent || precedes_work);
        // The reported change is gone. If the epoch or the domain's running state differs from when it was last seen, a
        // start or an exit may have discarded it, so the cluster must keep it.
        if has_undecided_change
            && !is_known
            && !is_edited_again
            && record.seen != now
            && stored.found != domain.persistent
        {
            return Some(EntryPayload::SetAside { vm, text: None });
        }
        if found.is_some() {
            (record.seen, record.is_persistent) = (now, found == domain.persistent.as_ref());
        }
        if found.is_none() {
            self.forget_edits(&vm);
        }
        let version = stored.version;
        (!is_known).then(|| match change {
            Some(Change { text, takes_effect: true, .. }) => {
                EntryPayload::Edited { vm, version, text: text.clone(), claims: None }
            }
            _ => EntryPayload::FoundDefinition {
                vm,
                version,
                text: found.cloned(),
                outdated: change.is_some_and(|change| change.is_outdated),
                live: change.is_some_and(|change| change.is_temporary),
            },
        })
    }

    /// Handles a start or a `Define` that has overwritten libvirt's definition (`before`) with a new one (`now`).
    ///
    /// An administrator may have edited `before` since the last comparison, in which case it is set aside. `now`
    /// becomes the baseline, because they may also edit that before the next comparison.
    pub(in crate::vm) fn replaced(
        &mut self,
        domain: &str,
        before: &DefinitionText,
        now: &DefinitionText,
    ) -> Option<EntryPayload> {
        let vm = ServiceName::of_kind(&self.kind, domain).ok()?;
        self.forget_edits(&vm);
        let record = self.changes.entry(vm.clone()).or_default();
        // Record the baseline first. Until the first start from a file, the cluster has no data about the definition,
        // and the next line returns.
        let from_file = record.unchanged.replace(now.clone());
        let stored = self.assignments.services.get(&vm)?.definition.as_ref()?;
        let unchanged = if stored.in_file {
            from_file?
        } else {
            record.unchanged = None;
            let write = self.writes.get_mut(&vm)?;
            write.is_read_back = true;
            let baseline = Baseline::new(write.version, write.text.clone(), Some(now.clone()));
            self.baselines.insert(vm.clone(), baseline)?.rendered?
        };
        let is_known =
            [Some(now), Some(&unchanged), stored.text.as_ref(), stored.found.as_ref()].contains(&Some(before));
        if !stored.sets_aside
            || is_known
            || Comparison::WithoutImages.matches(&unchanged, before)
                && (stored.in_file || Comparison::Hardware.matches(now, before))
        {
            return None;
        }
        let text = with_changed_disks(before, &unchanged, now);
        (text.len() <= DefinitionText::MAX_BYTES).then_some(EntryPayload::SetAside { vm, text: Some(text) })
    }

    /// Notes that the domain is being started anew, which ends its live changes.
    pub(super) fn forget_last_run(&mut self, vm: &ServiceName) {
        if let Some(record) = self.changes.get_mut(vm) {
            (record.seen, record.running_from_file) = (None, None);
        }
    }

    /// The definition of a domain that was started from a file, if the cluster has begun to store its definition since.
    ///
    /// The cluster never had that text. Without it, the running domain would look like a new change that undoes the one
    /// that was adopted.
    pub(super) fn started_from_file(
        &mut self,
        name: &ServiceName,
        stored: &AssignedDefinition,
        domain: &DomainDefinition,
    ) -> Option<DefinitionText> {
        if stored.in_file || stored.text.is_none() {
            return None;
        }
        let record = self.changes.get_mut(name)?;
        if stored.file.is_some() {
            // The cluster has stored that file as a version of its own.
            self.baselines.extend(record.unchanged.take().map(|text| (name.clone(), first_baseline(stored, text))));
            record.running_from_file = None;
        }
        let started = record.running_from_file.as_ref()?;
        if let Some(unchanged) = record.unchanged.take() {
            self.baselines.insert(name.clone(), Baseline::outdated(unchanged));
        }
        if !domain.running.as_ref().is_some_and(|running| Comparison::Hardware.matches(started, running)) {
            record.running_from_file = None;
        }
        record.running_from_file.clone()
    }

    /// libvirt's definition of a VM that starts from a file, if an administrator has changed it.
    pub(super) fn changed_besides_file(
        &mut self,
        assigned: &Assigned,
        stored: &AssignedDefinition,
        domain: &DomainDefinition,
    ) -> Option<Change> {
        let is_here = stored.sets_aside && stored.define && assigned.state != ServiceState::Migrating;
        let (Some(persistent), true) = (&domain.persistent, is_here) else {
            self.changes.remove(&assigned.service);
            return None;
        };
        let record = self.changes.entry(assigned.service.clone()).or_default();
        record.running_from_file.clone_from(&domain.running);
        if record.unchanged.is_none() && stored.found.as_ref() == Some(persistent) {
            // The change was reported before the daemon restarted, so this text must not become the baseline.
            return stored.found.clone().map(Change::undecided);
        }
        // This daemon may have missed an edit, which the running domain then lacks. But so it does a live change.
        let can_read_file = stored.file.as_ref().is_some_and(|file| file.source.is_some());
        let is_first_look = record.unchanged.is_none() && can_read_file;
        let lacks_edit =
            domain.running.as_ref().filter(|it| is_first_look && !Comparison::Hardware.matches(it, persistent));
        let unchanged = record.unchanged.get_or_insert_with(|| lacks_edit.unwrap_or(persistent).clone());
        // The cluster follows the disks only while the VM runs. After `belay vm use-disk`, libvirt's are merely older.
        let known = stored.disks.as_deref().unwrap_or_default();
        let is_moved = stored.has_rested
            && known.iter().all(|disk| !disk.facts.chosen)
            && replaced_image(Some(unchanged), known, persistent).is_some();
        let is_certain = is_moved || !Comparison::WithoutImages.matches(unchanged, persistent);
        let is_edited = if stored.adopts_edits { unchanged != persistent } else { is_certain };
        // libvirt changes the disks by itself too, and the cluster follows those.
        record.unconfirmed = (lacks_edit.is_some() || !is_certain).then(|| persistent.clone());
        let text = if !is_edited {
            let running = if is_running_here(assigned) { domain.running.as_ref() } else { None };
            with_cpu_of(
                unchanged,
                running.filter(|running| !Comparison::HardwareWithoutDisks.matches(unchanged, running))?,
            )
            .into()
        } else if let Some(running) = &domain.running {
            with_changed_disks(persistent, unchanged, running)
        } else {
            let last = stored.disks.as_ref().and_then(|disks| with_known_disks(persistent, disks));
            last.map_or_else(|| persistent.clone(), DefinitionText::from)
        };
        Some(Change { is_temporary: stored.adopts_edits && !is_edited, ..Change::undecided(text) })
    }

    /// Forgets a difference that the VM's file has not confirmed to be an edit. Returns false for a certain edit.
    pub(super) fn drop_unless_edit(&mut self, vm: &ServiceName) -> bool {
        let Some(record) = self.changes.get_mut(vm).filter(|record| record.unconfirmed.is_some()) else { return false };
        (record.unchanged, record.latest) = (record.unconfirmed.take(), None);
        self.due.insert(vm.clone());
        true
    }

    /// libvirt's text of a VM that starts from a file, before any change.
    pub(super) fn unchanged(&self, vm: &ServiceName) -> Option<&DefinitionText> {
        self.changes.get(vm)?.unchanged.as_ref()
    }
}

/// Whether the definition of a running domain (`live`) lacks something that the active version has gained since the
/// domain was started. It need not, because that version may itself be a live change that was adopted.
pub(super) fn lacks_active_version(stored: &AssignedDefinition, live: &str) -> bool {
    let (Some(active), Some(older)) = (&stored.text, &stored.started_with) else { return false };
    let [Ok(active), Ok(older), Ok(live)] = [active, older, live].map(Domain::parse) else { return false };
    active.has_gained_over(&older, &live)
}

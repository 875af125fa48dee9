//! Remembers what libvirt's persistent definition of each VM is when nobody has edited it.
//!
//! libvirt rewrites the XML that it is given, so a comparison with the cluster's text would always find a change. An edit
//! is therefore a difference from the *baseline*: libvirt's own rendering of one of the cluster's versions.

use super::Definitions;
use belay_config::definition::{Comparison, disk_changes, with_known_disks};
use belay_engine::work::{Assigned, AssignedDefinition};
use belay_proto::agent::DomainDefinition;
use belay_proto::disks::KnownDisk;
use belay_proto::{DefinitionText, ServiceName};

/// How many former texts and reported edits are remembered for each VM. A script may change a VM in a loop.
const REMEMBERED: usize = 8;

/// A text of the cluster, and libvirt's rendering of it.
#[derive(Clone, Debug, Default)]
pub(super) struct Baseline {
    /// The version of `given`. 0 if it is not known, or if libvirt has to get the active version again.
    pub(super) version: u64,
    /// Empty if libvirt's definition came from elsewhere.
    pub(super) given: DefinitionText,
    /// `None` until it has been read back.
    pub(super) rendered: Option<DefinitionText>,
    /// `rendered` names an image that the running domain has left. libvirt normally changes its definition then, but not
    /// if an edit has renamed the disk, or if libvirt dies at that moment.
    pub(super) has_left_image: bool,
}

impl Baseline {
    pub(super) fn new(version: u64, given: DefinitionText, rendered: Option<DefinitionText>) -> Self {
        Self { version, given, rendered, has_left_image: false }
    }

    /// A definition that is no edit, but that libvirt must not keep either.
    pub(super) fn outdated(rendered: DefinitionText) -> Self {
        Self { rendered: Some(rendered), ..Self::default() }
    }

    fn active(stored: &AssignedDefinition, rendered: &DefinitionText) -> Self {
        let given = stored.text.clone().unwrap_or_default();
        Self::new(stored.version, given, Some(rendered.clone()))
    }

    fn follow(&mut self, disks: &[KnownDisk]) {
        if let Some(newer) = with_known_disks(&self.given, disks) {
            self.given = newer.into();
        }
        let switches = Vec::from_iter(disks.iter().filter(|disk| disk.was.is_some() && disk.now.is_some()).cloned());
        self.has_left_image |= self.rendered.as_ref().is_some_and(|text| with_known_disks(text, &switches).is_some());
    }
}

/// Gives an edit of the definition `before` the disks that were attached, detached or replaced between that and `now`.
pub(super) fn with_changed_disks(edit: &DefinitionText, before: &str, now: &str) -> DefinitionText {
    let changed = disk_changes(before, now);
    changed.and_then(|changed| with_known_disks(edit, &changed)).map_or_else(|| edit.clone(), DefinitionText::from)
}

/// What may become the baseline of a VM.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    /// The edits that this host has reported since it last defined the VM, for the case that the cluster adopts one.
    /// The version of each is 0 until then.
    edits: Vec<Baseline>,
    /// The cluster's texts before the active one. A migration may bring any of them.
    former: Vec<DefinitionText>,
    /// The VM has come by migration, and has not been compared since.
    has_arrived: bool,
}

fn remember<T>(list: &mut Vec<T>, newest: T) {
    list.insert(0, newest);
    list.truncate(REMEMBERED);
}

impl Definitions {
    /// Takes note of a VM's new version, and of its arrival by migration.
    pub(super) fn note_assignment(&mut self, before: &Assigned, now: &Assigned) {
        let (Some(older), Some(stored)) = (&before.definition, &now.definition) else { return };
        if stored.text.is_none() {
            self.candidates.remove(&now.service);
            return;
        }
        if let Some(former) = &older.text
            && older.text != stored.text
        {
            let candidates = self.candidates.entry(now.service.clone()).or_default();
            remember(&mut candidates.former, former.clone());
            // Mark an adopted edit now, because another version may follow before the next comparison.
            let adopted = candidates.edits.iter_mut().filter(|edit| Some(&edit.given) == stored.text.as_ref());
            adopted.for_each(|edit| edit.version = stored.version);
        }
        if super::runs_here(now) && !before.mine && !older.is_last_host {
            self.candidates.entry(now.service.clone()).or_default().has_arrived = true;
        }
    }

    /// Notes that `persistent` is being reported as the edit `text`.
    pub(super) fn note_edit(&mut self, vm: &ServiceName, text: &DefinitionText, persistent: &DefinitionText) {
        let edits = &mut self.candidates.entry(vm.clone()).or_default().edits;
        edits.retain(|edit| edit.given != *text);
        remember(edits, Baseline::new(0, text.clone(), Some(persistent.clone())));
    }

    /// Forgets the reported edits, because libvirt no longer has them.
    pub(super) fn forget_edits(&mut self, vm: &ServiceName) {
        self.candidates.get_mut(vm).into_iter().for_each(|candidates| candidates.edits.clear());
    }

    /// Notes a report of changed disks. The version that the cluster makes of it needs no `Define` if libvirt
    /// updates its own definition, and a `Define` during a snapshot could crash it.
    pub(super) fn note_disks(&mut self, vm: &ServiceName, disks: &[KnownDisk]) {
        self.baselines.get_mut(vm).into_iter().for_each(|baseline| baseline.follow(disks));
        let Some(Candidates { edits, .. }) = self.candidates.get_mut(vm) else { return };
        if let Some(mut newest) = edits.first().cloned() {
            newest.follow(disks);
            if edits.iter().all(|edit| edit.given != newest.given) {
                remember(edits, newest);
            }
        }
    }

    /// Brings the baseline up to date with the cluster's version, and with what libvirt has done by itself.
    pub(super) fn update_baseline(
        &mut self,
        assigned: &Assigned,
        stored: &AssignedDefinition,
        domain: &DomainDefinition,
    ) {
        let vm = &assigned.service;
        let arrival = self.candidates.get_mut(vm).and_then(|it| std::mem::take(&mut it.has_arrived).then_some(it));
        let (Some(persistent), Some(text)) = (&domain.persistent, &stored.text) else {
            self.baselines.remove(vm);
            return;
        };
        if let Some(Candidates { former, edits, .. }) = arrival {
            // The migration has overwritten the definition with that of its source, which may be an older version. Only
            // a change that is undecided, or that has other devices than all versions, is an administrator's.
            let mut versions = [text].into_iter().chain(&stored.started_with).chain(&*former);
            let is_own = versions.any(|version| Comparison::Hardware.matches(version, persistent))
                && !stored.undecided.iter().any(|change| Comparison::Whole.matches(change, persistent));
            self.baselines.insert(vm.clone(), Baseline::outdated(if is_own { persistent } else { text }.clone()));
            edits.clear();
        }
        let is_outdated = self.baselines.get(vm).is_none_or(|baseline| baseline.version != stored.version);
        if is_outdated
            && let Some(Candidates { edits, .. }) = self.candidates.get_mut(vm)
            && let Some(adopted) = edits.iter().position(|edit| edit.version != 0 || edit.given == *text)
        {
            // Forget it and all older ones. If the cluster returns to that text later, libvirt has to get it again.
            self.baselines.extend(edits.drain(adopted..).next().map(|edit| (vm.clone(), edit)));
        }
        let Some(baseline) = self.baselines.get_mut(vm) else {
            // Usually this host has started the VM before the daemon was restarted, or before the VM was protected.
            let is_active = || match stored.started_with.is_none() && (assigned.mine || stored.is_last_host) {
                true => Comparison::Hardware.matches(text, persistent),
                false => Comparison::Whole.matches(text, persistent),
            };
            if stored.define && stored.found.as_ref() != Some(persistent) && is_active() {
                self.baselines.insert(vm.clone(), Baseline::active(stored, persistent));
            }
            return;
        };
        if baseline.given == *text {
            baseline.version = stored.version;
        }
        let is_active = baseline.version == stored.version;
        let rendered = baseline.rendered.get_or_insert_with(|| persistent.clone());
        if is_active && rendered == persistent {
            return;
        }
        // If edits are adopted, libvirt's own changes of the disks are too, in all their details.
        let has_followed_disks = || {
            !stored.adopts_edits
                && Comparison::WithoutImages.matches(rendered, persistent)
                && Comparison::Hardware.matches(text, persistent)
        };
        if is_active && has_followed_disks() || Comparison::Whole.matches(text, persistent) {
            *baseline = Baseline::active(stored, persistent);
        }
    }
}

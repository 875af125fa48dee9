//! Tells a change that an administrator took back from one that libvirt lost at the end or the start of a domain. The cluster
//! sets the second kind aside. In doubt a change counts as lost.

use super::{Definitions, runs_here, same, same_apart_from_disks, with_running_disks};
use belay_config::definition::{differ_only_in_disks, with_cpu_of, with_known_disks};
use belay_engine::work::{Assigned, AssignedDefinition};
use belay_proto::agent::DomainDefinition;
use belay_proto::entry::What;
use belay_proto::{DefinitionText, OwnershipEpoch, ServiceName, ServiceState};

#[derive(Debug, Default)]
pub(super) struct Memory {
    /// When this host last saw the change: the VM's epoch, and whether the domain ran.
    seen: Option<(OwnershipEpoch, bool)>,
    /// Whether all of the change was in the definition for the next start, which outlasts the domain.
    is_persistent: bool,
    /// For a definition in a file: libvirt's text before any change.
    unchanged: Option<DefinitionText>,
    /// The running domain, if it was started from a file.
    running_from_file: Option<DefinitionText>,
}

impl Definitions {
    /// The report about what a look has `found`, unless the cluster knows it.
    pub(super) fn news(
        &mut self,
        assigned: &Assigned,
        own: &AssignedDefinition,
        domain: &DomainDefinition,
        found: Option<&DefinitionText>,
    ) -> Option<What> {
        let is_known = match (&own.found, found) {
            (None, None) => return None,
            // The text of a running domain changes with its use of memory.
            (Some(known), Some(found)) => known == found || domain.persistent.is_none() && same(known, found),
            _ => false,
        };
        let (vm, now) = (assigned.service.clone(), Some((assigned.epoch, domain.running.is_some())));
        let memory = self.changes.entry(vm.clone()).or_default();
        let is_open = own.sets_aside && own.found.is_some() && !own.reverted && (own.in_file || own.text.is_some());
        let has_ended = memory.seen.is_some_and(|(_, ran)| ran) && domain.running.is_none();
        let is_edited_again = has_ended && memory.is_persistent && found.is_some();
        if is_open && !is_known && !is_edited_again && memory.seen != now && own.found != domain.persistent {
            return Some(What::SetAside { vm, text: None });
        }
        if found.is_some() {
            (memory.seen, memory.is_persistent) = (now, found == domain.persistent.as_ref());
        }
        (!is_known).then(|| What::FoundDefinition { vm, version: own.version, text: found.cloned() })
    }

    /// A start has written libvirt's definition. An administrator may have changed the former one since the last look, and may change
    /// this one before the next.
    pub(in crate::vm) fn replaced(
        &mut self,
        domain: &str,
        before: &DefinitionText,
        now: &DefinitionText,
    ) -> Option<What> {
        let vm = ServiceName::of_kind(&self.kind, domain).ok()?;
        let memory = self.changes.entry(vm.clone()).or_default();
        (memory.seen, memory.running_from_file) = (None, None);
        // Before the first start from a file, the cluster says nothing about the definition.
        let from_file = memory.unchanged.replace(now.clone());
        let own = self.assignments.services.get(&vm)?.definition.as_ref()?;
        let unchanged = if own.in_file {
            from_file?
        } else {
            // A newer version may have come during the start.
            let (version, given) = match &own.started_with {
                Some(older) => (0, older.clone()),
                None => (own.version, own.text.clone()?),
            };
            self.written.insert(vm.clone(), (version, given, Some(now.clone())))?.2?
        };
        let is_known = [Some(now), Some(&unchanged), own.text.as_ref(), own.found.as_ref()].contains(&Some(before));
        if !own.sets_aside || is_known || differ_only_in_disks(&unchanged, before) && (own.in_file || same(now, before))
        {
            return None;
        }
        let text = with_running_disks(before.clone(), Some(&unchanged), Some(now));
        (text.len() <= DefinitionText::MAX_BYTES).then_some(What::SetAside { vm, text: Some(text) })
    }

    /// What a domain was started with, if the cluster has taken over from its file since. The cluster never had that text.
    /// Without it, the domain would look like a change that undoes the one that was adopted.
    pub(super) fn started_from_file(
        &mut self,
        name: &ServiceName,
        own: &AssignedDefinition,
        domain: &DomainDefinition,
    ) -> Option<DefinitionText> {
        if own.in_file || own.text.is_none() {
            return None;
        }
        let memory = self.changes.get_mut(name)?;
        let started = memory.running_from_file.as_ref()?;
        if let Some(unchanged) = memory.unchanged.take() {
            self.written.insert(name.clone(), (0, unchanged.clone(), Some(unchanged)));
        }
        if !domain.running.as_ref().is_some_and(|running| same(started, running)) {
            memory.running_from_file = None;
        }
        memory.running_from_file.clone()
    }

    /// libvirt's definition of a VM that starts from a file, if an administrator has changed it.
    pub(super) fn changed_besides_file(
        &mut self,
        assigned: &Assigned,
        own: &AssignedDefinition,
        domain: &DomainDefinition,
    ) -> Option<DefinitionText> {
        let is_here = own.sets_aside && own.define && assigned.state != ServiceState::Migrating;
        let (Some(persistent), true) = (&domain.persistent, is_here) else {
            self.changes.remove(&assigned.service);
            return None;
        };
        let memory = self.changes.entry(assigned.service.clone()).or_default();
        memory.running_from_file.clone_from(&domain.running);
        if memory.unchanged.is_none() && own.found.as_ref() == Some(persistent) {
            // An earlier daemon has found it.
            return own.found.clone();
        }
        let unchanged = memory.unchanged.get_or_insert_with(|| persistent.clone());
        let text = if differ_only_in_disks(unchanged, persistent) {
            let running = if runs_here(assigned) { domain.running.as_ref() } else { None };
            with_cpu_of(unchanged, running.filter(|running| !same_apart_from_disks(unchanged, running))?).into()
        } else if domain.running.is_some() {
            with_running_disks(persistent.clone(), Some(unchanged), domain.running.as_deref())
        } else {
            let last = own.disks.as_ref().and_then(|disks| with_known_disks(persistent, disks));
            last.map_or_else(|| persistent.clone(), DefinitionText::from)
        };
        (text.len() <= DefinitionText::MAX_BYTES).then_some(text)
    }
}

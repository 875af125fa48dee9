//! Compares what libvirt has of one VM with what the cluster has, and chooses the next step.

use super::baseline::{Baseline, with_changed_disks};
use super::changes::{Change, lacks_active_version};
use super::{Definitions, Next, is_running_here, mobility, runs_here};
use belay_config::definition::{Comparison, Disk, VmDefinition, with_cpu_of};
use belay_engine::work::{Assigned, AssignedDefinition};
use belay_proto::agent::{CallKind, DomainDefinition};
use belay_proto::entry::EntryPayload;
use belay_proto::{DefinitionText, ServiceState};

impl Definitions {
    /// Returns the first thing to do for a VM: report what is new about its running domain, rename it, or compare its XML.
    pub(super) fn examine(
        &mut self,
        assigned: &Assigned,
        stored: &AssignedDefinition,
        mut domain: DomainDefinition,
    ) -> Next {
        let name = &assigned.service;
        match domain.running.as_ref().map(|running| running.contains("<on_reboot>destroy</on_reboot>")) {
            Some(true) => drop(self.exit_at_reboot.insert(name.clone())),
            Some(false) => drop(self.exit_at_reboot.remove(name)),
            None => {}
        }
        let started_with = self.started_from_file(name, stored, &domain).or_else(|| stored.started_with.clone());
        let stored = &AssignedDefinition { started_with, ..stored.clone() };
        if let Some(text) = started_before_protection(assigned, stored, &domain) {
            return Next::Report(EntryPayload::StartedWith { vm: name.clone(), text });
        }
        if !stored.in_file {
            self.update_baseline(assigned, stored, &domain);
        }
        if is_running_here(assigned)
            && let Some(disks) = self.changed_disks(name, stored, &mut domain)
        {
            self.note_disks(name, &disks);
            return Next::Report(EntryPayload::Disks { vm: name.clone(), disks });
        }
        if let (Some(known), Some(claims)) = (&stored.claims, domain.claims.take())
            && runs_here(assigned)
            && *known != claims
        {
            return Next::Report(EntryPayload::DisksInUse { vm: name.clone(), claims });
        }
        if let Some(seen) = mobility::news(assigned, stored, &domain) {
            return Next::Report(EntryPayload::Observation { service: name.clone(), epoch: assigned.epoch, seen });
        }
        if let Some(choices) = self.new_choices(assigned, stored, &domain) {
            return Next::Report(EntryPayload::Choices { vm: name.clone(), choices });
        }
        if let (Some(former), Some(uuid)) = (&stored.former_name, &assigned.uuid)
            && self.to_rename.contains(name)
        {
            let (name, former) = (name.name().to_owned(), former.name().to_owned());
            return Next::Call(CallKind::Rename { name, former, uuid: uuid.clone() });
        }
        self.compare(assigned, stored, &domain)
    }

    /// Reports a change by an administrator, or else defines or undefines the domain to match the cluster.
    fn compare(&mut self, assigned: &Assigned, stored: &AssignedDefinition, domain: &DomainDefinition) -> Next {
        let name = &assigned.service;
        if domain.persistent.is_none() && !stored.in_file {
            self.defined.remove(name);
        }
        let change = match stored.in_file {
            true => self.changed_besides_file(assigned, stored, domain),
            false => self.edit(assigned, stored, domain).or_else(|| live_change(assigned, stored, domain)),
        };
        let change =
            change.filter(|it| stored.text.as_ref() != Some(&it.text) && it.text.len() <= DefinitionText::MAX_BYTES);
        if let Some(news) = self.report_of_change(assigned, stored, domain, change.as_ref()) {
            let is_edit = change.is_some_and(|it| it.takes_effect || stored.in_file && !it.is_temporary);
            return match news {
                EntryPayload::Edited { .. } | EntryPayload::FoundDefinition { .. } if is_edit => {
                    self.report_edit(name, stored, news)
                }
                _ => Next::Report(news),
            };
        }
        // Leave an administrator's change in place until they adopt or revert it. A migration writes the definitions on
        // both of its hosts.
        let is_undecided = change.is_some_and(|change| !change.is_temporary) && !stored.reverted;
        if is_undecided || assigned.state == ServiceState::Migrating {
            return Next::Nothing;
        }
        // A definition that this host should not have is removed, unless libvirt would delete something of value with
        // it, such as a saved state.
        let is_stale = domain.persistent.is_some() && !stored.define && domain.extras(stored.lists_are_old).is_none();
        // Undefined, a second copy would be transient, and libvirt would delete its TPM when it ends. On shared storage
        // that is also the TPM of the copy that survives.
        if is_stale && domain.running.is_some() && !assigned.mine {
            return Next::Nothing;
        }
        if is_stale && (stored.in_file || stored.text.is_some()) {
            return Next::Call(CallKind::Undefine { name: name.name().to_owned(), lists: stored.lists_are_old });
        }
        let (Some(text), true) = (&stored.text, stored.define || domain.persistent.is_some()) else {
            return Next::Nothing;
        };
        let is_active =
            |it: &Baseline| it.version == stored.version && it.rendered == domain.persistent && !it.has_left_image;
        // A `Define` also switches autostart off.
        if self.baselines.get(name).is_some_and(is_active) && !domain.autostart {
            return Next::Nothing;
        }
        let replaces = domain.persistent.clone();
        Next::Call(CallKind::Define { name: name.name().to_owned(), xml: text.clone(), replaces })
    }

    /// libvirt's persistent definition, if an administrator has edited it.
    fn edit(&mut self, assigned: &Assigned, stored: &AssignedDefinition, domain: &DomainDefinition) -> Option<Change> {
        let (vm, persistent) = (&assigned.service, domain.persistent.as_ref()?);
        let Some(text) = &stored.text else { return Some(Change::undecided(persistent.clone())) };
        let texts = || [text].into_iter().chain(&stored.started_with);
        let change = match self.baselines.get(vm) {
            Some(baseline) if baseline.rendered.as_ref() == Some(persistent) => return None,
            Some(Baseline { version, rendered: Some(rendered), .. }) if *version == stored.version => Change {
                takes_effect: stored.adopts_edits && stored.is_last_host,
                ..Change::undecided(with_changed_disks(persistent, rendered, text))
            },
            _ if texts().any(|text| text == persistent) => return None,
            Some(baseline) => {
                Change { is_outdated: !baseline.given.is_empty(), ..Change::undecided(persistent.clone()) }
            }
            None => {
                // Tell an edit from a definition that is merely outdated. A host that was away still has an old version,
                // and edits are not expected on a host that does not run the VM. A host that the VM has left has the
                // disks of that time, whose later changes the cluster knows already.
                let was_away = stored.define && !is_running_here(assigned) && !stored.ended_here;
                let comparison = if stored.define { Comparison::Hardware } else { Comparison::HardwareWithoutDisks };
                if stored.found.as_ref() != Some(persistent)
                    && (was_away || texts().any(|it| comparison.matches(it, persistent)))
                {
                    return None;
                }
                Change::undecided(persistent.clone())
            }
        };
        self.note_edit(vm, &change.text, persistent);
        Some(change)
    }

    /// Lets the agent resolve the disks of an edit first if it adds a writable one, so that the cluster can refuse one that another
    /// VM is using.
    pub(super) fn with_check_of_new_disks(&mut self, stored: &AssignedDefinition, news: EntryPayload) -> Next {
        let (EntryPayload::Edited { vm, text, .. }, Some(own)) = (&news, &stored.text) else {
            return Next::Report(news);
        };
        let (Ok(own), Ok(edited)) = (VmDefinition::read(own), VmDefinition::read(text)) else {
            return Next::Report(news);
        };
        if edited.nvram == own.nvram && edited.disks.iter().all(|disk| !disk.writable || own.disks.contains(disk)) {
            return Next::Report(news);
        }
        let call =
            CallKind::Validate { name: vm.name().to_owned(), xml: text.clone(), witness: stored.witness.clone() };
        self.unchecked_edit = Some(news);
        Next::Call(call)
    }
}

/// The running domain of a VM that has just been protected, if it lacks an earlier edit. That is no change to the running
/// domain, and must not undo the edit.
fn started_before_protection(
    assigned: &Assigned,
    stored: &AssignedDefinition,
    domain: &DomainDefinition,
) -> Option<DefinitionText> {
    let is_first_look = runs_here(assigned) && stored.takes_started_with && stored.started_with.is_none();
    if !is_first_look {
        return None;
    }
    let (text, running) = (stored.text.as_ref()?, domain.running.as_ref()?);
    let (own, live) = (VmDefinition::read(text).ok()?, VmDefinition::read(running).ok()?);
    // A cluster that asks about edits keeps the disks that were attached to the running domain.
    let is_attached = |disk: &Disk| disk.writable && own.disks.iter().all(|own| own.target != disk.target);
    let is_kept = !stored.adopts_edits && live.disks.iter().any(is_attached);
    // Without disks, each look would seem to be the first.
    if live.disks.is_empty() || is_kept || Comparison::Hardware.matches(text, running) {
        return None;
    }
    let running = DefinitionText::from(with_cpu_of(text, running));
    (Comparison::Whole.matches(text, domain.persistent.as_ref()?) && running.len() <= DefinitionText::MAX_BYTES)
        .then_some(running)
}

/// The definition of the running domain, if its devices or sizes were changed since it was started.
fn live_change(assigned: &Assigned, stored: &AssignedDefinition, domain: &DomainDefinition) -> Option<Change> {
    let (Some(running), true) = (&domain.running, is_running_here(assigned)) else { return None };
    let Some(text) = &stored.text else { return Some(Change::undecided(running.clone())) };
    if [text].into_iter().chain(&stored.started_with).any(|text| Comparison::Hardware.matches(text, running)) {
        return None;
    }
    let live = with_cpu_of(stored.started_with.as_ref().unwrap_or(text), running);
    let is_outdated = lacks_active_version(stored, &live);
    Some(Change { is_outdated, is_temporary: stored.adopts_edits, ..Change::undecided(live.into()) })
}

//! Tracks the current disks of each VM (invariant S15).
//!
//! Snapshots, block jobs and administrators change a VM's disks while it runs. Restarting it with the disks of its
//! previous start would lose everything written since, and could corrupt the newer images.

use super::DefinitionEditor;
use crate::life::Phase;
use crate::state::journal::Cause;
use belay_config::definition::{with_file, with_known_disks, with_known_disks_by_name};
use belay_proto::backup::SavedService;
use belay_proto::disks::{DiskFacts, KnownDisk, KnownDisks};
use belay_proto::history::EventName;
use belay_proto::text::word;
use belay_proto::{Code, DefinitionText, FeatureGate, NodeId, Protocol, RequestId, ServiceName};
use std::collections::BTreeSet;

impl DefinitionEditor<'_> {
    /// Applies a report of a VM's disks from the host that runs it. The host that last ran it is accepted too, because
    /// its report may arrive after the VM has stopped.
    pub(in crate::state) fn apply_disks(&mut self, from: NodeId, vm: &ServiceName, disks: &KnownDisks) {
        let ran_there = self.services.get(vm).is_some_and(|record| record.host_history.ran_on == Some(from));
        let host_name = self.context.node_name(from);
        if !ran_there || !self.take_disks(&host_name, vm, disks) {
            return;
        }
        let changes: Vec<String> = disks.iter().filter(|disk| disk.was != disk.now).map(describe).collect();
        if !changes.is_empty() {
            let text = format!("it has other disks now: {}", changes.join(", "));
            self.change(vm, |service| service.observe(from, EventName::DisksChanged, text, Cause::Before));
        }
    }

    /// Restores a VM's disks and libvirt's choices for it from a backup.
    pub(in crate::state) fn restore_machine(&mut self, by: &str, vm: &ServiceName, saved: &SavedService) {
        self.restore_file(vm, saved.definition.as_ref().and(saved.file.as_ref()));
        // Forget the identity of the storage. Restored storage has a new one, and every start would reject it as a
        // copy.
        let anywhere = |disk: &KnownDisk| KnownDisk {
            facts: DiskFacts { storage: None, chosen: false, ..disk.facts.clone() },
            ..disk.clone()
        };
        self.take_disks(by, vm, &saved.disks.iter().map(anywhere).collect::<Vec<_>>().into());
        self.definitions.records.entry(vm.clone()).or_default().choices = saved.choices.clone();
    }

    /// Stores a VM's disks and updates its definition to match. Returns whether anything changed.
    fn take_disks(&mut self, by: &str, vm: &ServiceName, disks: &KnownDisks) -> bool {
        self.update_changes(vm, disks);
        let protocol = self.context.protocol;
        let record = self.definitions.records.entry(vm.clone()).or_default();
        // A definition in a file cannot be updated, so keep the changes, for each start to apply to its text.
        let known = if record.text.is_some() { named(disks) } else { disks.clone() };
        let text = record.text.as_ref().and_then(|text| up_to_date(protocol, text, disks));
        if text.is_none() && record.disks == known {
            return false;
        }
        let is_elsewhere = storage(&record.disks) != storage(&known);
        record.disks = known;
        if is_elsewhere {
            // Have all hosts check that they see the same storage.
            self.checks.begin(self.context);
        } else {
            self.checks.note_new_disks(self.context, vm);
        }
        if text.is_some() {
            (record.text, record.version) = (text, record.version + 1);
            (record.by, record.since, record.set) = (by.to_owned(), self.context.time, self.context.index);
            self.definitions.changed = self.context.index;
            record.compare_set_aside(protocol, None);
            self.services.disks_changed(vm, |text| up_to_date(protocol, text, disks));
        }
        self.services.refresh_on_hosts(vm);
        true
    }

    /// An administrator chooses the file that a VM uses for one of its disks.
    pub(in crate::state) fn use_disk(
        &mut self,
        id: &RequestId,
        by: &str,
        vm: &ServiceName,
        target: &str,
        (file, format): (&str, Option<&str>),
    ) {
        let Some(service) = self.services.get(vm) else {
            return self.answer(id, Code::NoService, format!("there is no service {vm}"));
        };
        if !file.starts_with('/') {
            return self.answer(id, Code::Invalid, format!("{file} is no path from the root folder"));
        }
        if let Phase::Started { owner } | Phase::Starting { owner } = service.phase {
            let reason = format!(
                "it runs on {}, with the disks that it has there: disable it first",
                self.context.node_name(owner)
            );
            return self.answer(id, Code::Running, reason);
        }
        let known = self.definitions.disks(vm);
        if known.is_empty() {
            return self.answer(
                id,
                Code::Invalid,
                "the cluster has not seen its disks yet: name the file in its definition",
            );
        }
        let Some(present) = known.iter().find(|disk| disk.target == target) else {
            let targets: Vec<&str> = known.iter().map(|disk| disk.target.as_str()).collect();
            let reason = format!("the cluster knows no disk {target} of it, but these: {}", targets.join(", "));
            return self.answer(id, Code::Invalid, reason);
        };
        let is_device = file.starts_with("/dev/") && !file.starts_with("/dev/shm/");
        let now = format!("{} {file}", if is_device { "block" } else { "file" });
        // Resetting the facts also lets an administrator accept storage that was restored from a backup.
        let facts = DiskFacts { chosen: true, ..DiskFacts::default() };
        let element = present.element.as_ref().and_then(|element| with_file(element, &now, format));
        let (element, format) = (element.map(DefinitionText::from), format.map(str::to_owned));
        let chosen = KnownDisk { now: Some(now), element, format, facts, ..present.clone() };
        let disks: Vec<KnownDisk> =
            known.iter().map(|disk| if disk.target == target { chosen.clone() } else { disk.clone() }).collect();
        let disks = KnownDisks::from(disks);
        let text = self.definitions.text(vm);
        if present.now != chosen.now
            && text.is_some_and(|text| up_to_date(self.context.protocol, text, &disks).is_none())
        {
            let name = word(vm.name());
            let reason =
                format!("its definition names no file and format for {target}: change it with belay vm edit {name}");
            return self.answer(id, Code::Invalid, reason);
        }
        let former = present.now.clone().unwrap_or_else(|| "nothing".to_owned());
        self.take_disks(by, vm, &disks);
        self.services.search_again(vm);
        let text = format!("{by} chose {file} as its disk {target}, instead of {former}");
        self.change(vm, |service| service.note(EventName::DiskChosen, text, Cause::Before));
        self.answer(id, Code::Success, format!("it starts with {file} as its disk {target}"));
    }
}

fn storage(disks: &KnownDisks) -> BTreeSet<&String> {
    disks.iter().filter_map(|disk| disk.facts.storage.as_ref()).collect()
}

pub(super) fn up_to_date(protocol: Protocol, text: &DefinitionText, disks: &KnownDisks) -> Option<DefinitionText> {
    let update =
        if protocol.has(FeatureGate::DisksAreTheirImages) { with_known_disks } else { with_known_disks_by_name };
    update(text, disks).map(DefinitionText::from)
}

/// The disks as they are stored once the definition has been updated, with no changes left to apply.
pub(super) fn named(disks: &KnownDisks) -> KnownDisks {
    let present = disks.iter().filter(|disk| disk.now.is_some());
    let named = present.map(|disk| KnownDisk { was: disk.now.clone(), element: None, format: None, ..disk.clone() });
    named.collect::<Vec<_>>().into()
}

fn describe(disk: &KnownDisk) -> String {
    let target = &disk.target;
    match (disk.was.as_deref(), disk.now.as_deref()) {
        (Some(was), None) => format!("{target} ({was}) was detached"),
        (None, Some(now)) => format!("{target} ({now}) was attached"),
        (_, Some("")) => format!("{target} is empty"),
        (was, now) => {
            format!(
                "{target} is {} instead of {}",
                now.unwrap_or_default(),
                was.filter(|was| !was.is_empty()).unwrap_or("nothing")
            )
        }
    }
}

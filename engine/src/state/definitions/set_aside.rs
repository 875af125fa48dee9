//! Preserves changes to a VM that libvirt loses before an administrator has adopted or reverted them.
//!
//! A start overwrites libvirt's definition, and a hot-plugged device disappears when the domain stops. The cluster
//! keeps the changed text and its alarm, so that `belay vm adopt` still works.
//!
//! Adopting such a text later must not give the VM outdated disks (invariant S15), so every disk change is applied to
//! these texts as well.

use super::disks::up_to_date;
use super::{Definition, DefinitionEditor, FoundDefinition, Missed, check_text, differences};
use crate::life::Phase;
use crate::state::journal::Cause;
use belay_config::definition::{VmDefinition, known_disks, replaced_image};
use belay_proto::disks::KnownDisks;
use belay_proto::history::EventName;
use belay_proto::text::word;
use belay_proto::{DefinitionText, NodeId, Protocol, ReplayRule, ServiceName};
use std::collections::BTreeMap;

/// How many lost changes are kept per VM. A limit is needed because a script may change a VM after every start.
const KEPT: usize = 4;

impl Definition {
    /// The changes that an administrator has yet to adopt or revert. For each host, the newest comes first.
    pub fn undecided(&self) -> impl Iterator<Item = (NodeId, &FoundDefinition)> {
        let found = self.found.iter().filter(|(_, found)| !found.reverted && !found.is_temporary);
        found.map(|(host, found)| (*host, found)).chain(self.set_aside.iter().map(|(host, found)| (*host, found)))
    }

    /// Updates the lost changes after a new definition has replaced `former`: drops any that it equals, and applies its
    /// disk changes to the rest.
    pub(super) fn compare_set_aside(&mut self, protocol: Protocol, former: Option<&DefinitionText>) {
        let Some(text) = &self.text else { return };
        self.set_aside.retain(|(_, found)| found.text != *text);
        for (_, found) in &mut self.set_aside {
            if let Some(disks) = former.and_then(|former| known_disks(Some(former), &[], text, &BTreeMap::new())) {
                found.follow(protocol, &disks.into());
            }
            found.differences = differences(text, &found.text);
        }
    }
}

impl FoundDefinition {
    /// Whether two texts are the same change. A migration carries a change along, and libvirt on another host may
    /// format it differently, so texts from different hosts are compared loosely.
    pub(super) fn is_same(&self, other: &Self, on_other_host: bool) -> bool {
        let devices = |found: &Self| VmDefinition::read(&found.text).ok();
        let lines = |found: &Self| found.text.lines().count();
        self.text == other.text || on_other_host && lines(self) == lines(other) && devices(self) == devices(other)
    }

    fn follow(&mut self, protocol: Protocol, disks: &KnownDisks) {
        if let Some(newer) = up_to_date(protocol, &self.text, disks) {
            self.text = newer;
        }
    }
}

impl DefinitionEditor<'_> {
    /// Whether the definition of a VM is in a file, and hosts report its changes in libvirt.
    pub(super) fn keeps_changes_besides_file(&self, vm: &ServiceName) -> bool {
        self.context.has(ReplayRule::VmsComeBackAsTheyWere) && self.has_file(vm) && self.definitions.file(vm).is_none()
    }

    pub(super) fn can_be_found(&self, vm: &ServiceName, text: &DefinitionText) -> bool {
        if self.keeps_changes_besides_file(vm) {
            return check_text(vm, text).is_ok();
        }
        self.context.cluster().is_some_and(|config| self.definitions.check(config, vm, text).is_ok())
    }

    /// A host reports that libvirt has lost a change: `text` if given, and otherwise the one that it reported earlier.
    pub(in crate::state) fn apply_set_aside(&mut self, from: NodeId, vm: &ServiceName, text: Option<&DefinitionText>) {
        if text.is_some_and(|text| !self.can_be_found(vm, text)) {
            return;
        }
        let reported = self.definitions.records.get_mut(vm).and_then(|record| record.found.remove(&from));
        if reported.is_some() {
            self.services.refresh_on_hosts(vm);
        }
        let reported = reported.filter(|found| !found.is_temporary);
        let text = text.or(reported.as_ref().map(|found| &found.text));
        let is_reverted = |text| reported.as_ref().is_some_and(|found| found.reverted && found.text == text);
        if let Some(text) = text.filter(|text| !is_reverted((*text).clone())) {
            let mut missed = reported.as_ref().map(|found| found.missed).unwrap_or_default();
            // The report may arrive after the outcome of the start that has overwritten the change.
            missed.start |= self.context.has(ReplayRule::LeftImagesHoldStarts)
                && self.services.get(vm).is_some_and(|record| matches!(record.phase, Phase::Started { .. }));
            self.set_aside(from, vm, text, missed);
        }
    }

    fn set_aside(&mut self, from: NodeId, vm: &ServiceName, text: &DefinitionText, missed: Missed) {
        let record = self.definitions.records.entry(vm.clone()).or_default();
        let differences = record.text.as_ref().map_or_else(String::new, |own| differences(own, text));
        let lost = FoundDefinition { text: text.clone(), differences, reverted: false, missed, is_temporary: false };
        if record.text.as_ref() == Some(text)
            || record.undecided().any(|(host, other)| other.is_same(&lost, host != from))
        {
            return;
        }
        self.keep_lost_change(from, vm, lost);
    }

    pub(super) fn keep_lost_change(&mut self, from: NodeId, vm: &ServiceName, lost: FoundDefinition) {
        let record = self.definitions.records.entry(vm.clone()).or_default();
        record.set_aside.insert(0, (from, lost));
        record.set_aside.truncate(KEPT);
        self.services.refresh_on_hosts(vm);
        let (host_name, name) = (self.context.node_name(from), word(vm.name()));
        let note = format!(
            "it starts without the change that was made on {host_name}; to get that back: belay vm adopt {name}"
        );
        self.change(vm, |service| service.observe(from, EventName::DefinitionSetAside, note, Cause::Before));
    }

    /// Applies a VM's new disks to the changes that have not been adopted or reverted yet.
    pub(super) fn update_changes(&mut self, vm: &ServiceName, disks: &KnownDisks) {
        if !self.context.has(ReplayRule::VmsComeBackAsTheyWere) {
            return;
        }
        let protocol = self.context.protocol;
        let ran_on = self.services.get(vm).and_then(|service| service.host_history.ran_on);
        let Some(record) = self.definitions.records.get_mut(vm) else { return };
        // If someone has started the VM with libvirt, from the image that an edit names, a revert would lose its writes.
        let before_edits = record.before_edits.take().map(|text| up_to_date(protocol, &text, disks).unwrap_or(text));
        record.before_edits = before_edits.filter(|text| replaced_image(record.text.as_deref(), disks, text).is_none());
        for (_, found) in &mut record.set_aside {
            found.follow(protocol, disks);
            self.services.refresh_on_hosts(vm);
        }
        let mut elsewhere = Vec::new();
        for (host, found) in record.found.iter_mut().filter(|(_, found)| !found.reverted && !found.is_temporary) {
            let Some(newer) = up_to_date(protocol, &found.text, disks) else { continue };
            if ran_on == Some(*host) {
                found.text = newer;
            } else {
                // libvirt on that host still has the old disks. Have it discard its definition, and keep an updated
                // copy.
                found.reverted = true;
                elsewhere.push((*host, newer, found.missed));
            }
            self.services.refresh_on_hosts(vm);
        }
        elsewhere.iter().for_each(|(host, text, missed)| self.set_aside(*host, vm, text, *missed));
    }
}

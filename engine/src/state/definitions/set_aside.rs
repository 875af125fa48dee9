//! Changes that libvirt has lost before an administrator decided about them. A start replaces libvirt's definition, and what was
//! attached to a running domain ends with it. The cluster keeps the text and its alarm, so that `belay vm adopt` still works.
//!
//! What must never happen here: an administrator adopts such a text, and the VM gets older disks with it (invariant S15).

use super::disks::up_to_date;
use super::{Definition, FoundDefinition, State, check, check_text, differences, in_cluster};
use crate::state::journal::Cause;
use belay_config::definition::{VmDefinition, known_disks};
use belay_proto::disks::KnownDisks;
use belay_proto::history::EventName;
use belay_proto::text::word;
use belay_proto::{DefinitionText, NodeId, Rule, ServiceName};
use std::collections::BTreeMap;

/// How many the cluster keeps of each VM. A script may change a VM after each start.
const KEPT: usize = 4;

impl Definition {
    /// The changes about which an administrator has to decide. Of each host, the newest is the first.
    pub fn undecided(&self) -> impl Iterator<Item = (NodeId, &FoundDefinition)> {
        let found = self.found.iter().filter(|(_, found)| !found.reverted).map(|(host, found)| (*host, found));
        found.chain(self.set_aside.iter().map(|(host, found)| (*host, found)))
    }

    /// A new text has replaced `former`.
    pub(super) fn compare_set_aside(&mut self, former: Option<&DefinitionText>) {
        let Some(text) = &self.text else { return };
        self.set_aside.retain(|(_, found)| found.text != *text);
        for (_, found) in &mut self.set_aside {
            if let Some(disks) = former.and_then(|former| known_disks(Some(former), &[], text, &BTreeMap::new())) {
                found.follow(&disks.into());
            }
            found.differences = differences(text, &found.text);
        }
    }
}

impl FoundDefinition {
    /// A migration takes a change along, and libvirt `on_other_host` may write it in other words.
    pub(super) fn is_same(&self, other: &Self, on_other_host: bool) -> bool {
        let devices = |found: &Self| VmDefinition::read(&found.text).ok();
        let lines = |found: &Self| found.text.lines().count();
        self.text == other.text || on_other_host && lines(self) == lines(other) && devices(self) == devices(other)
    }

    fn follow(&mut self, disks: &KnownDisks) {
        if let Some(newer) = up_to_date(&self.text, disks) {
            self.text = newer;
        }
    }
}

impl State {
    /// Whether the definition of a VM is in a file, and hosts report its changes in libvirt.
    pub(super) fn keeps_changes_besides_file(&self, vm: &ServiceName) -> bool {
        let service = self.context.cluster().and_then(|config| config.services.get(vm));
        self.context.has(Rule::VmsComeBackAsTheyWere)
            && service.is_some_and(|service| service.kind.vm().is_some() && in_cluster(service).is_none())
    }

    pub(super) fn can_be_found(&self, vm: &ServiceName, text: &DefinitionText) -> bool {
        if self.keeps_changes_besides_file(vm) {
            return check_text(vm, text).is_ok();
        }
        self.context.cluster().is_some_and(|config| check(config, vm, text).is_ok())
    }

    /// libvirt on a host has lost this text, or else the one that the host has reported.
    pub(in crate::state) fn apply_set_aside(&mut self, from: NodeId, vm: &ServiceName, text: Option<&DefinitionText>) {
        if text.is_some_and(|text| !self.can_be_found(vm, text)) {
            return;
        }
        let reported = self.definitions.records.get_mut(vm).and_then(|record| record.found.remove(&from));
        if reported.is_some() {
            self.services.tell(vm);
        }
        let text = text.or(reported.as_ref().map(|found| &found.text));
        let is_reverted = |text| reported.as_ref().is_some_and(|found| found.reverted && found.text == text);
        if let Some(text) = text.filter(|text| !is_reverted((*text).clone())) {
            self.set_aside(from, vm, text);
        }
    }

    fn set_aside(&mut self, from: NodeId, vm: &ServiceName, text: &DefinitionText) {
        let record = self.definitions.records.entry(vm.clone()).or_default();
        let differences = record.text.as_ref().map_or_else(String::new, |own| differences(own, text));
        let lost = FoundDefinition { text: text.clone(), differences, reverted: false };
        if record.text.as_ref() == Some(text)
            || record.undecided().any(|(host, other)| other.is_same(&lost, host != from))
        {
            return;
        }
        record.set_aside.insert(0, (from, lost));
        record.set_aside.truncate(KEPT);
        let (place, name) = (self.context.node_name(from), word(vm.name()));
        let note =
            format!("it starts without the change that was made on {place}; to get that back: belay vm adopt {name}");
        self.change(vm, |service| service.observe(from, EventName::DefinitionSetAside, note, Cause::Before));
    }

    /// Puts the VM's new disks into the changes that wait for a decision.
    pub(super) fn update_changes(&mut self, vm: &ServiceName, disks: &KnownDisks) {
        if !self.context.has(Rule::VmsComeBackAsTheyWere) {
            return;
        }
        let ran_on = self.services.get(vm).and_then(|service| service.ran_on);
        let Some(record) = self.definitions.records.get_mut(vm) else { return };
        record.set_aside.iter_mut().for_each(|(_, found)| found.follow(disks));
        let mut elsewhere = Vec::new();
        for (host, found) in record.found.iter_mut().filter(|(_, found)| !found.reverted) {
            let Some(newer) = up_to_date(&found.text, disks) else { continue };
            if ran_on == Some(*host) {
                found.text = newer;
            } else {
                // libvirt there still has the old disks, so the host is to drop its copy.
                found.reverted = true;
                elsewhere.push((*host, newer));
            }
            self.services.tell(vm);
        }
        elsewhere.iter().for_each(|(host, text)| self.set_aside(*host, vm, text));
    }
}

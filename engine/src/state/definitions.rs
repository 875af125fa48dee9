//! The libvirt domain definitions that the cluster stores, and drift between those and what libvirt has on each host.
//!
//! Hosts start a VM from its active definition. An administrator can still change a VM directly in libvirt. The host
//! then reports the differing definition, and either the cluster adopts it (`definitions/edits.rs`), or the
//! administrator adopts or reverts it. Belay also follows the changes of a VM's disks (`definitions/disks.rs`), and
//! imports the definition of a running VM for which the cluster has none.

mod disks;
mod edits;
mod files;
mod losses;
mod rename;
mod set_aside;

use super::State;
use super::checks::Checks;
use super::context::Context;
use super::journal::Cause;
use super::membership::Membership;
use super::requests::Requests;
use super::services::Services;
use super::services::managed::ManagedService;
use crate::life::Phase;
use crate::reason::RoutineEvent;

use belay_config::Cluster;
use belay_config::definition::VmDefinition;
use belay_config::model::{Definition as Place, Service, Vm};

use belay_proto::definition::Choices;
use belay_proto::disks::KnownDisks;
use belay_proto::history::EventName;
use belay_proto::text::word;
use belay_proto::{Code, DefinitionText, Index, NodeId, ReplayRule, RequestId, ServiceName, Since, Timestamp};
pub use losses::Missed;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// All definitions by VM.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Definitions {
    /// Removed VMs keep a record without a text. If one is added again, its version numbers continue, because hosts
    /// still have the old versions on disk.
    records: BTreeMap<ServiceName, Definition>,
    /// The index of the entry that last created a version.
    changed: Index,
}

/// The definition of a VM.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Definition {
    /// The active version, or 0 if there has been none.
    pub version: u64,
    /// The active domain XML.
    pub text: Option<DefinitionText>,
    /// The user who set it, or the host that had it.
    pub by: String,
    /// When it took effect.
    pub since: Timestamp,
    /// The index of the entry that activated it.
    pub(crate) set: Index,
    /// The definitions in libvirt that differ from the active one, by host.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub found: BTreeMap<NodeId, FoundDefinition>,
    /// The VM's disks as last reported. Tracked even if its definition is in a file.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    disks: KnownDisks,
    /// Changes that libvirt lost before an administrator adopted or reverted them, with their hosts, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub set_aside: Vec<(NodeId, FoundDefinition)>,
    /// The values that libvirt chose where the definition leaves them open, such as the machine type. Tracked even if
    /// the definition is in a file.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub choices: Choices,
    /// Its name before a rename, which libvirt on some hosts may still be using.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_name: Option<ServiceName>,
    /// The text before the edits that the cluster has adopted by itself. `belay vm revert` goes back to it, until an
    /// administrator sets a version or the VM is started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before_edits: Option<DefinitionText>,
    /// For an edited VM with a file, the text of that file (`definitions/files.rs`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<DefinitionText>,
}

/// What a host says about a differing definition that it reports.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ChangeScope {
    pub(super) is_outdated: bool,
    pub(super) is_live: bool,
}

/// A definition in libvirt that differs from the active one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FoundDefinition {
    /// Its text.
    pub text: DefinitionText,
    /// What differs, in words.
    pub differences: String,
    /// An administrator has reverted it. The host discards it, at the latest when the VM stops.
    pub reverted: bool,
    /// What has happened since it was made.
    #[serde(default, skip_serializing_if = "Missed::is_nothing")]
    pub missed: Missed,
    /// Only the running domain has it. It needs no decision and ends with that domain, but it can be adopted until then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_temporary: bool,
}

impl Definitions {
    pub(crate) fn get(&self, name: &ServiceName) -> Option<&Definition> {
        self.records.get(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ServiceName, &Definition)> {
        self.records.iter()
    }

    /// The disks of a VM as last reported.
    pub(crate) fn disks(&self, name: &ServiceName) -> KnownDisks {
        self.records.get(name).map(|record| record.disks.clone()).unwrap_or_default()
    }

    /// The last reported disks of all VMs.
    pub(crate) fn all_disks(&self) -> BTreeMap<ServiceName, KnownDisks> {
        self.records.iter().map(|(name, record)| (name.clone(), record.disks.clone())).collect()
    }

    /// The active domain XML of a VM.
    pub(crate) fn text(&self, name: &ServiceName) -> Option<&DefinitionText> {
        self.records.get(name)?.text.as_ref()
    }

    /// The active domain XML of all VMs.
    pub(crate) fn texts(&self) -> BTreeMap<ServiceName, DefinitionText> {
        self.records.iter().filter_map(|(name, record)| Some((name.clone(), record.text.clone()?))).collect()
    }

    /// Whether a text can become the next version of this VM.
    fn check(&self, config: &Cluster, vm: &ServiceName, text: &DefinitionText) -> Result<(), (Code, String)> {
        if self.file(vm).is_some() { check_text(vm, text) } else { check(config, vm, text) }
    }

    /// Whether all versions are committed, given the commit index.
    pub(crate) fn is_committed(&self, committed: Index) -> bool {
        self.changed <= committed
    }

    /// Drops the texts of VMs that were removed, or whose definition is now in a file. The hosts still have all
    /// versions on disk.
    pub(super) fn drop_unused(&mut self, config: &Cluster, keeps_changes: bool) {
        for (name, record) in &mut self.records {
            let service = config.services.get(name);
            record.file.take_if(|_| service.is_none_or(|service| in_cluster(service).is_some()));
            let stays_in_file = keeps_changes && service.is_some() && record.text.is_none() || record.file.is_some();
            if service.and_then(in_cluster).is_none() && !stays_in_file {
                (record.text, record.found, record.set_aside) = (None, BTreeMap::new(), Vec::new());
                record.before_edits = None;
            }
            if service.is_none() {
                record.disks = KnownDisks::default();
                (record.choices, record.former_name) = (Choices::default(), None);
            }
        }
    }
}

impl State {
    /// The definition of a VM, if the cluster keeps it or a host has one.
    #[must_use]
    pub fn definition(&self, name: &ServiceName) -> Option<&Definition> {
        self.definitions.records.get(name)
    }

    /// Whether a VM is running with a definition that has been replaced since its start.
    #[must_use]
    pub fn runs_with_older_definition(&self, name: &ServiceName) -> bool {
        self.services.get(name).is_some_and(|record| record.started_with.is_some() && record.phase.owner().is_some())
    }

    /// The index of the entry that last created a version of any definition.
    #[must_use]
    pub fn definitions_changed(&self) -> Index {
        self.definitions.changed
    }

    /// The definitions that took effect after this entry.
    pub fn definitions_since(&self, index: Index) -> impl Iterator<Item = (&ServiceName, u64, &DefinitionText)> {
        let newer = self.definitions.records.iter().filter(move |(_, record)| record.set > index);
        newer.filter_map(|(name, record)| Some((name, record.version, record.text.as_ref()?)))
    }

    pub(super) fn edit_definitions(&mut self) -> DefinitionEditor<'_> {
        let Self { definitions, checks, context, membership, services, requests, .. } = self;
        DefinitionEditor { definitions, checks, context, membership, services, requests }
    }
}

/// The definitions, with the other parts of the state that a change to one of them affects: the VM's record and its
/// events, the host checks, which must be repeated, and the request that is answered.
pub(super) struct DefinitionEditor<'a> {
    definitions: &'a mut Definitions,
    checks: &'a mut Checks,
    context: &'a mut Context,
    membership: &'a mut Membership,
    services: &'a mut Services,
    requests: &'a mut Requests,
}

impl DefinitionEditor<'_> {
    fn change<R>(&mut self, vm: &ServiceName, change: impl FnOnce(&mut ManagedService<'_>) -> R) -> Option<R> {
        self.services.change_managed(vm, self.context, self.membership, self.requests, change)
    }

    fn answer(&mut self, id: &RequestId, code: Code, reason: impl Into<String>) {
        self.requests.answer(self.context, id, code, reason, None);
    }

    /// Replaces a definition at an administrator's request. This fails unless `replaces` is still the active version.
    pub(super) fn define(&mut self, id: &RequestId, by: &str, vm: &ServiceName, text: &DefinitionText, replaces: u64) {
        let Some(config) = self.context.cluster() else {
            return self.answer(id, Code::NoService, "there are no services");
        };
        if let Err((code, reason)) = self.definitions.check(config, vm, text) {
            return self.answer(id, code, reason);
        }
        let record = self.definitions.records.get(vm);
        let present = record.map_or(0, |record| record.version);
        let name = word(vm.name());
        if present != replaces {
            let reason = format!(
                "another administrator was faster: version {present} of its definition is in force, and this one was made \
                 for version {replaces}. See what changed: belay vm diff {name} {replaces} {present}"
            );
            return self.answer(id, Code::Again, reason);
        }
        let uuid = |text: &str| VmDefinition::read(text).ok().and_then(|definition| definition.uuid);
        let former = record.and_then(|record| record.text.as_ref());
        if let (Some(former), Some(new)) = (former.and_then(|text| uuid(text)), uuid(text))
            && former != new
        {
            let reason = format!("its UUID is {former}, not {new}: a VM keeps it, so correct the definition");
            return self.answer(id, Code::Invalid, reason);
        }
        if former == Some(text) {
            self.definitions.records.get_mut(vm).into_iter().for_each(|record| record.before_edits = None);
            return self.answer(id, Code::Success, format!("version {present} has this text already"));
        }
        let is_found = record.is_some_and(|record| record.found.values().any(|found| found.text == *text));
        let version = self.set_definition(vm, text, by);
        let runs_with_another = !is_found && self.services.get(vm).is_some_and(|record| record.started_with.is_some());
        let from = if runs_with_another { "; the VM uses it from its next start" } else { "" };
        self.answer(id, Code::Success, format!("version {version} is in force{from}"));
    }

    /// Rejects the changes that were made in libvirt, and keeps the active definition.
    pub(super) fn revert_definition(&mut self, id: &RequestId, by: &str, vm: &ServiceName) {
        let in_file = self.keeps_changes_besides_file(vm);
        let can_revert = |record: &&mut Definition| {
            record.before_edits.is_some()
                || !record.set_aside.is_empty()
                || !record.found.is_empty() && (record.text.is_some() || in_file)
        };
        let Some(record) = self.definitions.records.get_mut(vm).filter(can_revert) else {
            let reason = "no host has reported another definition than the one in force";
            return self.answer(id, Code::Success, reason);
        };
        // An administrator who answers an alarm means that change, and not the edits that took effect before it.
        let has_alarm = record.undecided().next().is_some();
        record.found.values_mut().for_each(|found| found.reverted = true);
        record.set_aside.clear();
        let mut reason = String::new();
        if let Some(text) = record.before_edits.take_if(|_| !has_alarm) {
            let before = record.version;
            let (now, name) = (self.set_definition(vm, &text, by), word(vm.name()));
            reason = format!("version {now} takes back the edits in libvirt; see: belay vm diff {name} {before} {now}");
        }
        let waits = self.services.get(vm).is_some_and(|service| service.needs_host());
        if waits && self.context.has(ReplayRule::LeftImagesHoldStarts) {
            // The change may be the reason why its starts have failed.
            self.services.search_again(vm);
        }
        self.services.refresh_on_hosts(vm);
        let text = format!("{by} decided to keep the definition in force");
        self.change(vm, |service| service.note(EventName::DefinitionReverted, text, Cause::Before));
        self.answer(id, Code::Success, reason);
    }

    /// A host reports that libvirt has a definition which differs from the active one. `None` means that it no longer
    /// does.
    pub(super) fn apply_found_definition(
        &mut self,
        from: NodeId,
        vm: &ServiceName,
        version: u64,
        text: Option<&DefinitionText>,
        scope: ChangeScope,
    ) {
        let present = self.definitions.records.get(vm).map_or(0, |record| record.version);
        // Ignore a comparison with an outdated version. The host compares again once it has the current one.
        if version != present || text.is_some_and(|text| !self.can_be_found(vm, text)) {
            return;
        }
        let Some(text) = text else {
            let record = self.definitions.records.get_mut(vm);
            if record.and_then(|record| record.found.remove(&from)).is_some() {
                self.services.refresh_on_hosts(vm);
            }
            return;
        };
        let reported = self.definitions.records.get(vm).and_then(|record| record.found.get(&from));
        if reported.is_some_and(|found| found.text == *text) {
            return;
        }
        let host_name = self.context.node_name(from);
        let runs_there = self.services.get(vm).is_some_and(|record| record.phase == (Phase::Started { owner: from }));
        let in_force = self.definitions.text(vm);
        let in_file = self.keeps_changes_besides_file(vm);
        if in_force.is_none() && runs_there && !in_file {
            let version = self.set_definition(vm, text, &host_name);
            let note = format!("the cluster keeps its definition now, version {version}, as it runs on {host_name}");
            self.change(vm, |service| service.observe(from, EventName::DefinitionKept, note, Cause::Before));
            return;
        }
        let differences = in_force.map_or_else(String::new, |own| differences(own, text));
        let note = match in_force {
            Some(_) => format!("on {host_name}, libvirt has another definition: {differences}"),
            None if in_file => format!("on {host_name}, libvirt has another definition than its file"),
            None => format!("libvirt on {host_name} has a definition, and the cluster has none"),
        };
        let is_temporary = scope.is_live && self.context.adopts_edits();
        let mut found = FoundDefinition {
            text: text.clone(),
            differences,
            reverted: false,
            missed: Missed::default(),
            is_temporary,
        };
        let record = self.definitions.records.entry(vm.clone()).or_default();
        // The text continues an earlier change if it was edited again on the same host, or if a migration brought it.
        let edited_again = record.found.get(&from).filter(|older| !older.reverted && !older.is_temporary);
        let moved = || record.undecided().find(|(host, older)| older.is_same(&found, *host != from));
        found.missed = edited_again.or_else(|| Some(moved()?.1)).map(|older| older.missed).unwrap_or_default();
        found.missed.version |= scope.is_outdated;
        record.set_aside.retain(|(host, older)| !older.is_same(&found, *host != from));
        record.found.insert(from, found);
        self.services.refresh_on_hosts(vm);
        if !is_temporary {
            self.change(vm, |service| service.observe(from, EventName::DefinitionDiffers, note, Cause::Before));
        }
    }

    /// Records the values that libvirt chose for a VM, as reported by the host that runs it.
    pub(super) fn apply_choices(&mut self, from: NodeId, vm: &ServiceName, choices: &Choices) {
        let bytes: usize = choices.iter().map(|(key, chosen)| key.len() + chosen.len()).sum();
        if bytes <= DefinitionText::MAX_BYTES
            && self.services.get(vm).is_some_and(|record| record.host_history.ran_on == Some(from))
        {
            self.definitions.records.entry(vm.clone()).or_default().choices = choices.clone();
            // Other hosts may lack this machine type or firmware.
            self.checks.begin(self.context);
            self.services.refresh_on_hosts(vm);
        }
    }

    /// Activates a definition, and returns its version.
    pub(super) fn set_definition(&mut self, vm: &ServiceName, text: &DefinitionText, by: &str) -> u64 {
        let record = self.definitions.records.entry(vm.clone()).or_default();
        let former = record.text.replace(text.clone());
        record.version += 1;
        record.before_edits = None;
        (record.by, record.since, record.set) = (by.to_owned(), self.context.time, self.context.index);
        let owner = self.services.get(vm).and_then(|service| service.phase.owner());
        // Older members assume that a text from the owner's libvirt is the one that the VM is running with. It may in
        // fact be the one for the next start.
        let runs_with_it = !self.context.has(ReplayRule::NewDefinitionsAreNotRunning)
            && owner.and_then(|owner| record.found.get(&owner)).is_some_and(|found| found.text == *text);
        record.found.retain(|_, found| found.text != *text);
        record.compare_set_aside(self.context.protocol, former.as_ref());
        if self.context.has(ReplayRule::LeftImagesHoldStarts) {
            record.note_missed_version(self.context.protocol, former.as_ref());
        }
        let version = record.version;
        self.definitions.changed = self.context.index;
        self.checks.begin(self.context);
        self.membership.forget_failed_starts(vm, |_| true);
        let mut size = VmDefinition::read(text).ok().and_then(|definition| definition.size);
        size.drop_newer_fields(self.context.protocol);
        self.services.definition_changed(vm, size, former, runs_with_it || owner.is_none());
        if self.context.has(ReplayRule::VmsAreKnownByUuid) {
            super::renamed::note_definition(self.services, vm, text);
        }
        self.services.refresh_on_hosts(vm);
        let note = RoutineEvent::DefinitionActive { version, by: by.to_owned() };
        self.change(vm, |service| service.note(EventName::DefinitionInForce, note, Cause::Before));
        version
    }
}

/// The VM, if the cluster keeps its definition.
pub(crate) fn in_cluster(service: &Service) -> Option<&Vm> {
    service.kind.vm().filter(|vm| vm.definition == Place::InCluster)
}

/// Whether a text can be the definition of this VM.
pub(super) fn check(config: &Cluster, vm: &ServiceName, text: &DefinitionText) -> Result<(), (Code, String)> {
    let Some(service) = config.services.get(vm) else {
        return Err((Code::NoService, format!("there is no service {vm}")));
    };
    if in_cluster(service).is_none() {
        let reason = format!("cluster.conf says where the definition of {vm} is (path or xmlfile), so that one counts");
        return Err((Code::Invalid, reason));
    }
    check_text(vm, text)
}

pub(super) fn check_text(vm: &ServiceName, text: &DefinitionText) -> Result<(), (Code, String)> {
    if text.len() > DefinitionText::MAX_BYTES {
        let reason = format!("the definition has {} bytes, and {} are allowed", text.len(), DefinitionText::MAX_BYTES);
        return Err((Code::Invalid, reason));
    }
    VmDefinition::read_of(vm.name(), text).map(drop).map_err(|error| (Code::Invalid, error.to_string()))
}

fn differences(own: &str, found: &str) -> String {
    let (Ok(own), Ok(found)) = (VmDefinition::read(own), VmDefinition::read(found)) else { return String::new() };
    let differences = own.differences(&found);
    if differences.is_empty() { "details differ".to_owned() } else { differences.join(", ") }
}

belay_proto::since! {
    struct Definitions { FIRST: records, changed; }
    struct Definition { FIRST: version, text, by, since, set, found; LOCAL_STATE: disks; V0_3: set_aside, choices, former_name; V0_5: before_edits; V0_6: file; }
    struct FoundDefinition { FIRST: text, differences, reverted; V0_5: missed, is_temporary; }
}

//! Replicates the state that libvirt keeps on a VM's host: its TPM state, UEFI variables, and snapshot and checkpoint
//! metadata.
//!
//! libvirt normally keeps these in local files, which another host could not read after a failover. They therefore
//! travel through the log:
//!
//! 1. The host that runs the VM, or last ran it, reports each part when it changes (`LocalStateItem`).
//! 2. The order to start the VM on another host includes the TPM state and the UEFI variables.
//! 3. Once the VM is running there, that host restores the snapshots and checkpoints in libvirt (`PutBack`). If the VM
//!    has any, that host's reports about them are accepted only after this.
//!
//! Two mistakes must be avoided. A stale part must not replace a newer one, so reports are accepted only from the VM's
//! latest host and in the current epoch. And snapshots must not be forgotten just because libvirt on a new host does
//! not know them yet, which is the reason for step 3.

use super::State;
use belay_proto::backup::{SavedService, SavedServices};

use super::journal::Cause;
use super::services::record::ServiceRecord;
use crate::life::Phase;

use belay_config::Cluster;

use belay_proto::local_state::{LocalStateItem, PackedFiles, Part};

use belay_proto::history::EventName;
use belay_proto::{NodeId, OwnershipEpoch, ReplayRule, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The limit on the local state of all VMs together, in bytes. It is needed because a joining member receives the whole
/// state.
const MAX_BYTES: usize = 64 * 1024 * 1024;

/// The parts of all VMs that have any.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AllLocalState {
    parts: BTreeMap<ServiceName, BTreeMap<Part, LocalStateItem>>,
    /// The last replicated TPM state and UEFI variables of VMs whose current ones exist only on their host. They are
    /// kept in case that host's disk fails for good.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    older: BTreeMap<ServiceName, BTreeMap<Part, PackedFiles>>,
    /// The VMs whose snapshots or checkpoints libvirt has refused to restore on their current host, with its error.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    refused: BTreeMap<ServiceName, String>,
    /// A restore that is being uploaded. It is as secret as `parts`, and any configuration change drops it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    prepared: Option<PreparedRestore>,
}

/// The parts of a backup that have arrived so far. They have no effect yet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct PreparedRestore {
    backup: String,
    services: SavedServices,
}

impl AllLocalState {
    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.refused.is_empty() && self.prepared.is_none()
    }

    pub(crate) fn of(&self, name: &ServiceName) -> BTreeMap<Part, LocalStateItem> {
        self.parts.get(name).cloned().unwrap_or_default()
    }

    /// The last replicated files of those parts of a VM whose current files exist only on its host.
    pub(crate) fn older_of(&self, name: &ServiceName) -> BTreeMap<Part, PackedFiles> {
        self.older.get(name).cloned().unwrap_or_default()
    }

    /// Each part of each VM.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ServiceName, Part, &LocalStateItem)> {
        self.parts.iter().flat_map(|(vm, parts)| parts.iter().map(move |(part, carried)| (vm, *part, carried)))
    }

    /// The VMs whose snapshots or checkpoints libvirt has refused to restore, with its error.
    pub(crate) fn refused(&self) -> impl Iterator<Item = (&ServiceName, &String)> {
        self.refused.iter()
    }

    /// Whether a VM has snapshots or checkpoints.
    pub(crate) fn has_snapshots(&self, name: &ServiceName) -> bool {
        self.parts.get(name).is_some_and(|parts| parts.keys().any(|part| !part.precedes_start()))
    }

    /// Whether a VM's TPM state is on storage that other hosts may share.
    pub(crate) fn has_shared_tpm(&self, name: &ServiceName) -> bool {
        self.parts.get(name).and_then(|parts| parts.get(&Part::Tpm)).is_some_and(|tpm| tpm.storage.is_some())
    }

    /// Gives a VM the parts that it had under another name.
    pub(super) fn inherit(&mut self, name: &ServiceName, parts: BTreeMap<Part, LocalStateItem>) {
        for (part, carried) in parts {
            self.set(name, part, Some(carried), MAX_BYTES);
        }
    }

    /// Adds these services to the upload of a backup. An unfinished upload of a different backup is discarded.
    pub(super) fn prepare(&mut self, backup: &str, services: &SavedServices) {
        let mut all = self.take_prepared(backup);
        all.extend(services.clone());
        self.prepared = Some(PreparedRestore { backup: backup.to_owned(), services: all });
    }

    /// Takes the services that have been uploaded for this backup, and clears the upload.
    pub(super) fn take_prepared(&mut self, backup: &str) -> SavedServices {
        self.prepared.take().filter(|it| it.backup == backup).map(|it| it.services).unwrap_or_default()
    }

    /// Gives a VM the parts in its backup.
    pub(super) fn restore(&mut self, name: &ServiceName, saved: &SavedService) {
        // Set the older files first. `set` moves them back to `older` if the current ones are not in the backup.
        let older = saved.older.iter().map(|(part, files)| (*part, LocalStateItem::new(Ok(files.clone()))));
        self.inherit(name, older.collect());
        self.inherit(name, saved.carried.clone());
    }

    /// Replaces a part, and returns the previous one. If that would take the total over `at_most` bytes, the files are
    /// not replicated, and remain only on their host.
    fn set(
        &mut self,
        name: &ServiceName,
        part: Part,
        carried: Option<LocalStateItem>,
        at_most: usize,
    ) -> Option<LocalStateItem> {
        let older = self.older.get(name).and_then(|older| older.get(&part)).map_or(0, |files| files.text().len());
        let others = self.bytes() - older - self.parts.get(name).and_then(|parts| parts.get(&part)).map_or(0, bytes);
        let carried = carried.map(|mut carried| {
            if others + bytes(&carried) > at_most {
                let mib = at_most >> 20;
                carried.files = Err(format!("the cluster carries {mib} MiB for all VMs, and that is used up"));
            }
            carried
        });
        let parts = self.parts.entry(name.clone()).or_default();
        let former = match carried {
            Some(carried) => parts.insert(part, carried),
            None => parts.remove(&part),
        };
        let older = self.older.entry(name.clone()).or_default();
        if part.precedes_start() && parts.get(&part).is_some_and(|present| present.files.is_err()) {
            older.extend(former.as_ref().and_then(|former| Some((part, former.files.clone().ok()?))));
        } else {
            older.remove(&part);
        }
        if older.is_empty() {
            self.older.remove(name);
        }
        if parts.is_empty() {
            self.parts.remove(name);
        }
        former
    }

    fn bytes(&self) -> usize {
        let older = self.older.values().flat_map(BTreeMap::values).map(|files| files.text().len());
        self.parts.values().flat_map(BTreeMap::values).map(bytes).chain(older).sum()
    }

    /// Drops the local state of VMs that were removed from the configuration.
    pub(super) fn drop_unused(&mut self, config: &Cluster) {
        self.prepared = None;
        self.parts.retain(|name, _| config.services.contains_key(name));
        self.older.retain(|name, _| config.services.contains_key(name));
        self.refused.retain(|name, _| config.services.contains_key(name));
    }
}

impl State {
    /// Makes VMs prefer their previous host if that has rebooted before they started elsewhere.
    ///
    /// The host may have newer local state than the cluster, because it could not report changes while it had no
    /// quorum, for example as the last host of a cluster shutdown.
    pub(super) fn prefer_for_local_state(&mut self, host: NodeId) {
        if !self.context.has(ReplayRule::RestartedHostsKeepTheirVms) {
            return;
        }
        for name in self.local_state.parts.keys() {
            if self
                .services
                .get(name)
                .is_some_and(|record| record.needs_host() && record.host_history.ran_on == Some(host))
            {
                self.services.prefer(name, host);
            }
        }
    }

    /// Applies a host's report of one part of a VM's local state.
    pub(super) fn apply_local_state(
        &mut self,
        from: NodeId,
        vm: &ServiceName,
        epoch: OwnershipEpoch,
        part: Part,
        carried: Option<&LocalStateItem>,
    ) {
        let has_snapshots = self.local_state.has_snapshots(vm);
        let has_it = |record: &&ServiceRecord| record.epoch == epoch && record.kept_on() == Some(from);
        let Some(record) = self.services.get(vm).filter(has_it) else { return };
        let migrates = matches!(record.phase, Phase::Migrating { .. });
        let counts = match part {
            Part::Tpm | Part::Variables => true,
            // A backup may have created a checkpoint just before the migration, so accept additions. Ignore an empty
            // list, because the source deletes its whole list once the VM has left.
            Part::Checkpoints if migrates => carried.is_some(),
            // libvirt cannot migrate a VM that has snapshots, so their metadata is absent during a migration, and on
            // the new host until it is restored. An empty list at those times does not mean that they were deleted.
            Part::Checkpoints | Part::Snapshots => !migrates && knows_snapshots(record, from, has_snapshots),
        };
        if !counts {
            return;
        }
        if !part.precedes_start() && !migrates {
            self.services.snapshots_are_on(vm, from);
        }
        let former = self.local_state.set(vm, part, carried.cloned(), MAX_BYTES);
        self.services.refresh_on_hosts(vm);
        let present = self.local_state.parts.get(vm).and_then(|parts| parts.get(&part));
        if let Some(why) = present.and_then(why_not_replicated)
            && former.as_ref().and_then(why_not_replicated).is_none()
        {
            let text = format!("its {} cannot follow it to another host: {why}", part.describe());
            self.change(vm, |service| service.observe(from, EventName::StateCannotFollow, text, Cause::Before));
        }
    }

    /// The VM's new host reports that it has restored the snapshot and checkpoint metadata, or why it could not.
    pub(super) fn apply_snapshot_metadata_restored(
        &mut self,
        from: NodeId,
        vm: &ServiceName,
        epoch: OwnershipEpoch,
        trouble: Option<&String>,
    ) {
        let runs_there =
            |record: &ServiceRecord| record.phase == (Phase::Started { owner: from }) && record.epoch == epoch;
        if !self.services.get(vm).is_some_and(runs_there) {
            return;
        }
        let Some(why) = trouble else {
            self.local_state.refused.remove(vm);
            self.services.snapshots_are_on(vm, from);
            return self.services.refresh_on_hosts(vm);
        };
        if self.local_state.refused.insert(vm.clone(), why.clone()).as_ref() != Some(why) {
            let text = format!("libvirt does not take its snapshots and checkpoints: {why}");
            self.change(vm, |service| service.observe(from, EventName::SnapshotsRefused, text, Cause::Before));
        }
    }
}

fn bytes(carried: &LocalStateItem) -> usize {
    carried.files.as_ref().map_or(0, |files| files.text().len())
}

/// Whether libvirt on this host has the VM's current snapshot and checkpoint metadata. `some` says whether the cluster
/// knows of any. A host that ran the VM earlier may still have a stale list.
pub(crate) fn knows_snapshots(record: &ServiceRecord, host: NodeId, some: bool) -> bool {
    record.host_history.snapshots_on.map_or(!some, |on| on == host)
}

/// If a part exists only on the VM's host, the reason why it could not be replicated.
pub(crate) fn why_not_replicated(carried: &LocalStateItem) -> Option<&str> {
    match &carried.files {
        Err(why) if carried.storage.is_none() => Some(why),
        _ => None,
    }
}

belay_proto::since! {
    struct AllLocalState { LOCAL_STATE: parts, older, refused; V0_3: prepared; }
    struct PreparedRestore { V0_3: backup, services; }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_would_exceed_the_limit_stays_on_its_host_until_there_is_room() {
        let mut all = AllLocalState::default();
        let [a, b] = ["a", "b"].map(|name| ServiceName::vm(name).unwrap());
        let part = |size| Some(LocalStateItem::new(Ok("x".repeat(size).into())));
        let mut fits = |name: &ServiceName, size| {
            all.set(name, Part::Tpm, part(size), 10);
            all.of(name).values().all(|carried| carried.files.is_ok())
        };
        assert!(fits(&a, 6) && fits(&a, 10), "the new content replaces the old one");
        assert!(!fits(&b, 1));
        assert!(fits(&a, 9) && fits(&b, 1));
    }
}

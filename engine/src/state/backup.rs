//! Disaster recovery: creates a backup of the cluster state, and restores one into a new cluster.
//!
//! The services of a backup are first uploaded with `PrepareRestore` requests, which have no effect yet. A single entry
//! then restores everything. Wherever the command is interrupted, no VM can therefore start without its TPM state, or
//! although it was disabled.

use super::State;
use super::definitions::check_text;
use super::journal::Cause;
use super::services::record::ServiceRecord;
use crate::life::{AfterStop, Phase, StartWhen};
use belay_proto::backup::{SavedCluster, SavedService, SavedServices};
use belay_proto::entry::ServiceRequest;
use belay_proto::history::EventName;
use belay_proto::{Code, RequestId, ServiceName};

const NOT_NEW: &str = "the cluster has VMs or services, and a backup can only be restored into one without any";

impl State {
    /// A backup of the current state.
    #[must_use]
    pub fn backup(&self) -> SavedCluster {
        let saved = |name: &ServiceName, record: &ServiceRecord| SavedService {
            enabled: self.is_meant_to_run(record),
            frozen: record.frozen,
            definition: self.definitions.text(name).cloned(),
            file: self.definitions.file(name).cloned(),
            disks: self.definitions.disks(name),
            choices: self.definitions.get(name).map(|definition| definition.choices.clone()).unwrap_or_default(),
            carried: self.local_state.of(name),
            older: self.local_state.older_of(name),
        };
        SavedCluster {
            time: self.context.time,
            config: self.config_text().to_owned(),
            locked: self.context.locked,
            services: self.services.iter().map(|(name, record)| (name.clone(), saved(name, record))).collect(),
            witnesses: self.witnesses(),
        }
    }

    /// Whether a restore should start the service. A pending stop or disable already counts as done.
    fn is_meant_to_run(&self, record: &ServiceRecord) -> bool {
        let mut requests = record.request.iter().chain(&record.queue).filter_map(|id| self.requests.about_service(id));
        let is_to_stop = requests.any(|it| matches!(it, ServiceRequest::Disable { .. } | ServiceRequest::Stop { .. }));
        let stays_off = match &record.phase {
            Phase::Disabled | Phase::Failed { .. } | Phase::Stopped { wanted: StartWhen::AtNextView } => true,
            Phase::Stopping { then, .. } | Phase::Locating { then: Some(then), .. } => {
                matches!(then, AfterStop::Stop | AfterStop::Disable { .. })
            }
            _ => record.resource_group.is_tested,
        };
        // A cluster that has lost its state does not know whether the service was disabled.
        !is_to_stop && !stays_off && !record.is_unknown()
    }

    pub(super) fn prepare_restore(&mut self, id: &RequestId, backup: &str, services: &SavedServices) {
        if self.services.iter().next().is_some() {
            return self.answer(id, Code::Invalid, NOT_NEW);
        }
        self.local_state.prepare(backup, services);
        self.answer(id, Code::Success, "");
    }

    pub(super) fn restore_backup(
        &mut self,
        id: &RequestId,
        by: &str,
        (backup, text): (&str, &str),
        replaces: u64,
        locked: bool,
    ) {
        let saved = self.local_state.take_prepared(backup);
        if self.services.iter().next().is_some() {
            return self.answer(id, Code::Invalid, NOT_NEW);
        }
        let config = belay_config::read_for(self.context.protocol, "cluster.conf", text).cluster;
        let is_whole = config.is_none_or(|config| config.services.keys().eq(saved.keys()));
        if !is_whole || self.context.config().map_or(0, |config| config.version) != replaces {
            return self.answer(id, Code::Again, "another administrator has changed the cluster meanwhile: try again");
        }
        let (edited, others): (Vec<_>, Vec<_>) = saved.iter().partition(|(_, saved)| saved.file.is_some());
        let unfit = |(vm, saved): (&ServiceName, &SavedService)| {
            check_text(vm, saved.definition.as_ref()?).err().map(|(_, reason)| format!("{vm}: {reason}"))
        };
        if let Some(why) = edited.into_iter().find_map(unfit) {
            return self.answer(id, Code::Invalid, why);
        }
        let definitions = others.into_iter().filter_map(|(vm, saved)| Some((vm.clone(), saved.definition.clone()?)));
        if let Err(why) = self.take_config(text, &definitions.collect()) {
            return self.answer(id, Code::Invalid, why);
        }
        saved.iter().for_each(|(name, saved)| self.restore_service(by, name, saved));
        if locked {
            self.set_locked(id, by, true);
        }
        self.answer(id, Code::Success, "");
    }

    fn restore_service(&mut self, by: &str, name: &ServiceName, saved: &SavedService) {
        self.services.restore(name, saved);
        if let Some(text) = &saved.definition {
            self.edit_definitions().set_definition(name, text, by);
        }
        if !name.is_resource_group() {
            self.edit_definitions().restore_machine(by, name, saved);
            self.local_state.restore(name, saved);
        }
        let state = match (saved.enabled, saved.frozen) {
            (false, _) => "it stays disabled",
            (true, true) => "it stays frozen",
            (true, false) => "it is to be started",
        };
        let text = format!("{by} restored it from a backup; {state}");
        self.change(name, |service| service.note(EventName::Restored, text, Cause::Before));
    }
}

//! What a service's thread knows, and how it keeps its record.

use super::monitor::Monitor;
use super::record::{self, Record, Stage};
use crate::agent::Agent;
use crate::log;
use crate::step::StepResult;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fs, io};

pub(super) struct Service {
    pub(super) agent: Arc<Agent>,
    pub(super) name: String,
    /// Whether the service has a record. Otherwise `record` is empty.
    pub(super) is_recorded: bool,
    pub(super) record: Record,
    /// By resource.
    pub(super) monitors: BTreeMap<String, Monitor>,
    /// Set during a test: the errors of stops that failed although their resources are gone.
    pub(super) unclean_stops: Option<Vec<String>>,
}

impl Service {
    pub(super) fn is_running(&self) -> bool {
        self.is_recorded && self.record.stage == Stage::Running
    }

    pub(super) fn has_remains(&self) -> bool {
        matches!(self.record.stage, Stage::Remains(_) | Stage::Damaged(_))
    }

    /// Writes the record and publishes it. After an error, a start must abort, because the next agent would not know
    /// what to stop. A stop continues.
    pub(super) fn save(&mut self) -> StepResult {
        self.is_recorded = true;
        let written = self.record.write(&self.agent.folder, &self.name);
        self.agent.status.set_record(&self.name, Some(&self.record));
        written.map_err(|error| format!("cannot write to {}: {error}", self.agent.folder.display()))
    }

    pub(super) fn set_stage(&mut self, stage: Stage) -> StepResult {
        self.record.stage = stage;
        self.save()
    }

    pub(super) fn drop_record(&mut self) {
        let path = record::path(&self.agent.folder, &self.name);
        if let Some(error) = fs::remove_file(&path).err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            log::warn(format_args!("cannot remove {}: {error}", path.display()));
        }
        (self.is_recorded, self.record, self.unclean_stops) = (false, Record::default(), None);
        self.agent.status.set_record(&self.name, None);
        self.agent.programs_changed.wake();
    }
}

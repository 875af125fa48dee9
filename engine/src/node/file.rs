//! This host's `cluster.conf`: offers it to the cluster, and tells the administrator if it has no effect.

use super::large::too_large_for_older_members;
use super::{Action, Node, Now};
use crate::state::config::{FileRefusal, contradiction};
use belay_config::Validated;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::entry::What;
use belay_proto::history::Severity;
use belay_proto::{Index, Term};

/// What to do with an edited file.
const EDITED_HINT: &str =
    "see belay config diff, then put it into force with belay config apply, or take it back with belay config revert";

/// What the node knows about the file.
#[derive(Debug, Default)]
pub(super) struct ConfigFile {
    /// The last valid file.
    pub(super) version: u64,
    text: String,
    /// The same, as a model. A member without a state counts votes with it.
    pub(super) config: Option<Validated>,
    offered_in: Option<Term>,
    refusal: Option<FileRefusal>,
    /// The version in force that this host was last told to keep.
    kept: u64,
    /// An administrator has changed the file since it was last read. An editor may not have finished with it, so it is not
    /// offered to the cluster.
    pub(super) edited: bool,
}

impl FileRefusal {
    /// What a host says that goes on with another configuration.
    fn words(&self, in_force: Option<&Validated>) -> String {
        let Self { problem, detail } = self;
        let stays = in_force.map_or_else(
            || "there is no configuration in force yet".to_owned(),
            |config| format!("the configuration of version {} stays in force", config.version),
        );
        format!("{problem}; {stays}; {detail}. Correct the file, then run: belay config apply")
    }
}

impl Node {
    /// The local file changed, and is valid.
    pub(super) fn file_changed(&mut self, version: u64, text: String) {
        let in_force = self.state.config();
        let same = in_force.filter(|_| self.state.config_text() == text).cloned();
        let config = same.or_else(|| belay_config::read("cluster.conf", &text).cluster);
        if let Some(refusal) = in_force.zip(config.as_ref()).and_then(|(old, new)| contradiction(old, new)) {
            return self.file_refused(refusal);
        }
        let kept = self.file.kept;
        self.file = ConfigFile { version, text, config, kept, ..ConfigFile::default() };
    }

    /// The local file cannot be used. The last valid one still counts.
    pub(super) fn file_refused(&mut self, refusal: FileRefusal) {
        self.log(Severity::Error, refusal.words(self.state.config()));
        (self.file.refusal, self.file.edited) = (Some(refusal), false);
    }

    /// Offers the local file to the cluster once per term, if it is newer than the configuration in force.
    pub(super) fn offer_config(&mut self, now: Now) {
        if self.file.config.is_none() || !self.quorate || self.file.offered_in == Some(self.state.term()) {
            return;
        }
        let newer = self.state.config().is_none_or(|config| self.file.version > config.version);
        let first = self.file.offered_in.replace(self.state.term()).is_none();
        if newer && let Some(detail) = too_large_for_older_members(&self.file.text, self.state.protocol()) {
            self.file_refused(FileRefusal { problem: "cluster.conf is too large".to_owned(), detail });
            // Otherwise the file would come into force by itself after the upgrade, and undo the changes made since.
            if self.state.config().is_some() {
                (self.file.version, self.file.text) = (0, String::new());
            }
        } else if newer {
            let text = self.file.text.clone();
            self.send(now, What::Config { text });
        } else if first && let Some(text) = self.ignored_edit().or_else(|| self.outdated_file()) {
            self.log(Severity::Warning, text);
        }
    }

    /// Keeps the configuration in force on this host once it is committed, also in `cluster.conf` if that is older.
    pub(super) fn keep_config(&mut self) {
        let Some(version) = self.state.config().map(|config| config.version).filter(|v| *v > self.file.kept) else {
            return;
        };
        let (text, configured) = self.state.config_in_force();
        if self.quorate && configured <= self.commit.committed {
            let text = text.to_owned();
            self.file.kept = version;
            // An administrator may be about to correct a file with errors. It is replaced when the cluster has a newer version.
            let in_work = self.file.refusal.is_some() && version == self.found_version;
            let replace_file = self.file.version < version && !in_work;
            self.actions.push(Action::KeepConfig { version, text, replace_file });
        }
    }

    /// Keeps the new definitions of VMs on this host once they are committed.
    pub(super) fn keep_definitions(&mut self) {
        let changed = (self.commit.history, self.state.definitions_changed());
        if changed == self.kept_definitions || !self.quorate || changed.1 > self.commit.committed {
            return;
        }
        // Another history may have other versions with the same numbers.
        let since = if changed.0 == self.kept_definitions.0 { self.kept_definitions.1 } else { Index(0) };
        for (vm, version, text) in self.state.definitions_since(since) {
            self.actions.push(Action::KeepDefinition { vm: vm.clone(), version, text: text.clone() });
        }
        self.kept_definitions = changed;
    }

    /// The last valid text of this host's `cluster.conf`.
    #[must_use]
    pub fn config_file(&self) -> &str {
        &self.file.text
    }

    /// What the status of this host says about its file.
    pub(super) fn file_alarm(&self) -> Option<Alarm> {
        let refusal =
            self.file.refusal.as_ref().map(|refusal| (AlarmKind::ConfigRefused, refusal.words(self.state.config())));
        let edited = || format!("cluster.conf was edited on this host and is not in force: {EDITED_HINT}");
        let edit = |text| (AlarmKind::ConfigEdited, text);
        let (kind, text) =
            self.file.edited.then(edited).map(edit).or(refusal).or_else(|| self.ignored_edit().map(edit))?;
        Some(self.own_alarm(kind, text))
    }

    /// The file was edited, but not its version, so the cluster cannot know that it is newer.
    fn ignored_edit(&self) -> Option<String> {
        let (file, in_force) = (self.file.config.as_ref()?, self.state.config()?);
        // The cluster may follow an older protocol, and read the same text without its services.
        (file.version == in_force.version && self.file.text != self.state.config_text() && file != in_force).then(|| {
            format!(
                "cluster.conf differs from the configuration in force, but has the same config_version {}: {EDITED_HINT}",
                file.version
            )
        })
    }

    /// This is no alarm: the administrator may change the file on one host only.
    fn outdated_file(&self) -> Option<String> {
        let (file, in_force) = (self.file.config.as_ref()?.version, self.state.config()?.version);
        (file < in_force).then(|| {
            format!(
                "cluster.conf has config_version {file}, so it has no effect: version {in_force} is in force and replaces it"
            )
        })
    }
}

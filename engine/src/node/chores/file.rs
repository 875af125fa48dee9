//! This host's `cluster.conf`: offers it to the cluster, and tells the administrator if it has no effect.

use crate::node::limits::too_large_for_older_members;
use crate::node::{Action, Replica, Step};
use crate::state::State;
use crate::state::config::{FileRefusal, contradiction};
use belay_config::Validated;
use belay_proto::Term;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::entry::What;
use belay_proto::history::Severity;

/// What to do with an edited file.
const EDITED_HINT: &str =
    "see belay config diff, then put it into force with belay config apply, or take it back with belay config revert";

/// The pause after a failed write. The heartbeats wake the node often enough for it.
const RETRY_AFTER_MS: u64 = 5000;

/// What the node knows about the file. The replica has the last valid one as a model, because it counts votes with it.
#[derive(Debug, Default)]
pub(crate) struct ConfigFile {
    /// The last valid file.
    version: u64,
    text: String,
    /// The term in which it was offered, and how many hosts were online at the last look.
    offered_in: Option<(Term, usize)>,
    refusal: Option<FileRefusal>,
    /// An administrator has changed the file since it was last read. An editor may not have finished with it, so it is not
    /// offered to the cluster.
    edited: bool,
    /// The version in force that this host was last told to keep.
    kept: u64,
    /// The alarm, if the last attempt to keep it has failed.
    unwritten: Option<String>,
    /// When to try again. None while an attempt is under way, so a disk that hangs gets only one.
    retry_at_ms: Option<u64>,
    /// The version in the store when the daemon started.
    found: u64,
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

impl ConfigFile {
    pub(super) fn new(stored: &State) -> Self {
        Self { found: stored.config().map_or(0, |config| config.version), ..Self::default() }
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn set_edited(&mut self, edited: bool) {
        self.edited = edited;
    }

    /// The file changed, and is valid by itself. Returns its model, unless it contradicts the configuration in force.
    pub(crate) fn read(
        &mut self,
        replica: &Replica,
        version: u64,
        text: String,
    ) -> Result<Option<Validated>, FileRefusal> {
        let in_force = replica.state().config();
        let config = match in_force {
            Some(same) if replica.state().config_text() == text => Some(same.clone()),
            _ => belay_config::read("cluster.conf", &text).cluster,
        };
        if let Some(refusal) = in_force.zip(config.as_ref()).and_then(|(old, new)| contradiction(old, new)) {
            return Err(refusal);
        }
        *self = Self { version, text, offered_in: None, refusal: None, edited: false, ..std::mem::take(self) };
        Ok(config)
    }

    /// The local file cannot be used. The last valid one still counts.
    pub(crate) fn refuse(&mut self, replica: &Replica, step: &mut Step, refusal: FileRefusal) {
        step.log(Severity::Error, refusal.words(replica.state().config()));
        (self.refusal, self.edited) = (Some(refusal), false);
    }

    /// Offers the local file to the cluster, if it is newer than the configuration in force: once per term, and again when a host
    /// answers again, because a change of votes may need that host.
    pub(crate) fn offer(&mut self, replica: &Replica, step: &mut Step) {
        if replica.own_file().is_none() || !replica.quorate() {
            return;
        }
        let (term, online) = (replica.state().term(), replica.state().online().count());
        let before = self.offered_in.replace((term, online));
        if before.is_some_and(|(offered, were_online)| offered == term && were_online >= online) {
            return;
        }
        let newer = replica.state().config().is_none_or(|config| self.version > config.version);
        let first = before.is_none();
        if newer && let Some(detail) = too_large_for_older_members(&self.text, replica.state().protocol()) {
            self.refuse(replica, step, FileRefusal { problem: "cluster.conf is too large".to_owned(), detail });
            // Otherwise the file would come into force by itself after the upgrade, and undo the changes made since.
            if replica.state().config().is_some() {
                (self.version, self.text) = (0, String::new());
            }
        } else if newer {
            let text = self.text.clone();
            replica.send(step, What::Config { text });
        } else if first && let Some(text) = self.ignored_edit(replica).or_else(|| self.outdated_file(replica)) {
            step.log(Severity::Warning, text);
        }
    }

    /// Keeps the configuration in force on this host once it is committed, also in `cluster.conf` if that is older.
    pub(crate) fn keep_config(&mut self, replica: &Replica, step: &mut Step) {
        let retries = self.retry_at_ms.is_some_and(|at| at <= step.now.mono_ms);
        let is_due = |version: &u64| *version > self.kept || retries && *version == self.kept;
        let Some(version) = replica.state().config().map(|config| config.version).filter(is_due) else {
            return;
        };
        let (text, configured) = replica.state().config_in_force();
        if replica.quorate() && replica.is_committed(configured) {
            let text = text.to_owned();
            (self.kept, self.retry_at_ms) = (version, None);
            // An administrator may be about to correct a file with errors. It is replaced when the cluster has a newer version.
            let in_work = self.refusal.is_some() && version == self.found;
            let replace_file = self.version < version && !in_work;
            step.push(Action::KeepConfig { version, text, replace_file });
        }
    }

    /// Takes the outcome of [`Self::keep_config`].
    pub(crate) fn was_kept(&mut self, step: &mut Step, outcome: Result<(), String>) {
        let unwritten =
            outcome.err().map(|why| format!("{why}; free space there or make it writable, and Belay tries again"));
        if let Some(text) = &unwritten
            && unwritten != self.unwritten
        {
            step.log(Severity::Error, text.clone());
        }
        self.retry_at_ms = unwritten.is_some().then_some(step.now.mono_ms + RETRY_AFTER_MS);
        self.unwritten = unwritten;
    }

    /// What the status of this host says about its file.
    pub(crate) fn alarm(&self, replica: &Replica) -> Option<Alarm> {
        let refusal =
            self.refusal.as_ref().map(|refusal| (AlarmKind::ConfigRefused, refusal.words(replica.state().config())));
        let edited = || format!("cluster.conf was edited on this host and is not in force: {EDITED_HINT}");
        let edit = |text| (AlarmKind::ConfigEdited, text);
        // This one comes first, because the commands of the others need the disk too.
        let unwritten = self.unwritten.clone().map(|text| (AlarmKind::ConfigNotWritten, text));
        let (kind, text) = unwritten
            .or_else(|| self.edited.then(edited).map(edit))
            .or(refusal)
            .or_else(|| self.ignored_edit(replica).map(edit))?;
        Some(replica.own_alarm(kind, text))
    }

    /// The file was edited, but not its version, so the cluster cannot know that it is newer.
    fn ignored_edit(&self, replica: &Replica) -> Option<String> {
        let (file, in_force) = (replica.own_file()?, replica.state().config()?);
        // The cluster may follow an older protocol, and read the same text without its services.
        (file.version == in_force.version && self.text != replica.state().config_text() && file != in_force).then(|| {
            format!(
                "cluster.conf differs from the configuration in force, but has the same config_version {}: {EDITED_HINT}",
                file.version
            )
        })
    }

    /// This is no alarm: the administrator may change the file on one host only.
    fn outdated_file(&self, replica: &Replica) -> Option<String> {
        let (file, in_force) = (replica.own_file()?.version, replica.state().config()?.version);
        let will_be_written = self.kept < in_force || self.unwritten.is_some();
        let next =
            if will_be_written { " and replaces it" } else { "; write it to the file with: belay config revert" };
        (file < in_force).then(|| {
            format!("cluster.conf has config_version {file}, so it has no effect: version {in_force} is in force{next}")
        })
    }
}

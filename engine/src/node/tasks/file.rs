//! Keeps this host's `cluster.conf` and the active configuration in step, in both directions.
//!
//! A file with a higher `config_version` is proposed to the cluster. A committed configuration is saved on this host,
//! and replaces an older file. A file that has no effect causes an alarm or a log message.

use crate::node::{Action, Replica, Step};
use crate::state::State;
use crate::state::config::{FileRefusal, contradiction};
use belay_config::Validated;
use belay_proto::Term;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::entry::EntryPayload;
use belay_proto::history::Severity;

/// What to do with an edited file.
const EDITED_HINT: &str = "run belay config diff to see the edit, then belay config apply to apply it, or belay config \
                           revert to discard it";

/// The delay before a failed write is retried. It needs no timer, because heartbeats wake the node often enough.
const RETRY_AFTER_MS: u64 = 5000;

/// How long the other hosts of a new cluster wait for the first host's file. The next heartbeat ends the wait.
const FIRST_FILE_WITHIN_MS: u64 = 3000;

/// What the node knows about the file. The parsed form of the last valid one is in the replica, which needs its votes.
#[derive(Debug, Default)]
pub(crate) struct ConfigFile {
    /// The `config_version` of the last valid file, whose content is in `text`.
    version: u64,
    text: String,
    /// The term in which the file was last considered for a proposal, and how many hosts were online then.
    offered_in: Option<(Term, usize)>,
    /// When this host began to wait for the first host's file.
    waits_since_ms: Option<u64>,
    refusal: Option<FileRefusal>,
    /// The file has changed since it was last read. The edit may be incomplete, so it is not proposed automatically.
    edited: bool,
    /// The last active version that the daemon was asked to save.
    kept: u64,
    /// The text of the alarm, if the last attempt to save it has failed.
    unwritten: Option<String>,
    /// When to retry. `None` while an attempt is in progress, so that attempts do not pile up on a disk that hangs.
    retry_at_ms: Option<u64>,
    /// The version in the store when the daemon started.
    found: u64,
}

impl FileRefusal {
    /// The message that says why the file was refused, and which configuration stays active.
    fn describe(&self, in_force: Option<&Validated>) -> String {
        let Self { problem, detail } = self;
        let stays = in_force.map_or_else(
            || "there is no active configuration yet".to_owned(),
            |config| format!("configuration version {} stays active", config.version),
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

    /// Takes a changed file that is valid in itself. Returns it parsed, unless it conflicts with the active
    /// configuration.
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

    /// Records that the local file cannot be used. The last valid one remains this host's file.
    pub(crate) fn refuse(&mut self, replica: &Replica, step: &mut Step, refusal: FileRefusal) {
        step.log(Severity::Error, refusal.describe(replica.state().config()));
        (self.refusal, self.edited) = (Some(refusal), false);
    }

    /// Proposes the local file if it is newer than the active configuration.
    ///
    /// This happens once per term, and again whenever another host comes online, because a change of votes may have
    /// been refused for lack of that host.
    pub(crate) fn offer(&mut self, replica: &Replica, step: &mut Step) {
        if replica.own_file().is_none() || !replica.term_is_open() {
            return;
        }
        // The file is offered once in each term. If it removes a lost host, it would be refused while the members are
        // still reading that host's heartbeat.
        if replica.state().overview().awaits_readings() || self.waits_for_first_host(replica, step) {
            return;
        }
        let (term, online) = (replica.state().term(), replica.state().online().count());
        let before = self.offered_in.replace((term, online));
        if before.is_some_and(|(offered, were_online)| offered == term && were_online >= online) {
            return;
        }
        let newer = replica.state().config().is_none_or(|config| self.version > config.version);
        let first = before.is_none();
        if newer {
            let text = self.text.clone();
            replica.send(step, EntryPayload::Config { text });
        } else if first && let Some(text) = self.ignored_edit(replica).or_else(|| self.outdated_file(replica)) {
            step.log(Severity::Warning, text);
        }
    }

    /// The hosts of a new cluster nearly always have the same file, and a copy from each would fill the log. So the
    /// first host goes first.
    ///
    /// The drivers of the others wait too. A newer file then comes before its host's inventory, which first starts wait
    /// for, and no service starts under an outdated file.
    pub(crate) fn waits_for_first_host(&mut self, replica: &Replica, step: &Step) -> bool {
        let (state, now_ms) = (replica.state(), step.now.mono_ms);
        state.config().is_none()
            && state.online().any(|host| host < replica.me())
            && now_ms < *self.waits_since_ms.get_or_insert(now_ms) + FIRST_FILE_WITHIN_MS
    }

    /// Saves the active configuration on this host once it is committed, and replaces `cluster.conf` if that is older.
    pub(crate) fn keep_config(&mut self, replica: &Replica, step: &mut Step) {
        let retries = self.retry_at_ms.is_some_and(|at| at <= step.now.mono_ms);
        let is_due = |version: &u64| *version > self.kept || retries && *version == self.kept;
        let Some(version) = replica.state().config().map(|config| config.version).filter(is_due) else {
            return;
        };
        let (text, configured) = replica.state().config_in_force();
        if replica.term_is_open() && replica.is_committed(configured) {
            let text = text.to_owned();
            (self.kept, self.retry_at_ms) = (version, None);
            // Do not overwrite a refused file that an administrator may be about to correct. It is replaced only when
            // the cluster has a newer version than at the daemon's start.
            let may_be_edited = self.refusal.is_some() && version == self.found;
            let replace_file = self.version < version && !may_be_edited;
            step.push(Action::SaveConfig { version, text, replace_file });
        }
    }

    /// Takes the outcome of [`Self::keep_config`].
    pub(crate) fn was_kept(&mut self, step: &mut Step, outcome: Result<(), String>) {
        let unwritten =
            outcome.err().map(|why| format!("{why}; free some space or make the file writable; Belay keeps retrying"));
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
            self.refusal.as_ref().map(|refusal| (AlarmKind::ConfigRefused, refusal.describe(replica.state().config())));
        let edited =
            || format!("cluster.conf was edited on this host, but the edit has not been applied: {EDITED_HINT}");
        let edit = |text| (AlarmKind::ConfigEdited, text);
        // A failed write takes precedence, because the commands that the other alarms suggest need the disk too.
        let unwritten = self.unwritten.clone().map(|text| (AlarmKind::ConfigNotWritten, text));
        let (kind, text) = unwritten
            .or_else(|| self.edited.then(edited).map(edit))
            .or(refusal)
            .or_else(|| self.ignored_edit(replica).map(edit))?;
        Some(replica.own_alarm(kind, text))
    }

    /// A warning if the file was edited without raising `config_version`, so that the cluster ignores the edit.
    fn ignored_edit(&self, replica: &Replica) -> Option<String> {
        let (file, in_force) = (replica.own_file()?, replica.state().config()?);
        // Compare the texts as well as the parsed forms. Under an older protocol, the cluster parses the same text
        // without its services, and that difference is not an edit.
        (file.version == in_force.version && self.text != replica.state().config_text() && file != in_force).then(
            || {
                format!(
                    "cluster.conf differs from the active configuration, but has the same config_version {}: \
                     {EDITED_HINT}",
                    file.version
                )
            },
        )
    }

    /// A log message if the file is older than the active configuration. That is no alarm, because it is normal to
    /// change the file on one host only.
    fn outdated_file(&self, replica: &Replica) -> Option<String> {
        let (file, in_force) = (replica.own_file()?.version, replica.state().config()?.version);
        let will_be_written = self.kept < in_force || self.unwritten.is_some();
        let next = if will_be_written {
            " and will replace the file"
        } else {
            "; to write it to the file, run: belay config revert"
        };
        (file < in_force).then(|| {
            format!("cluster.conf has config_version {file}, so it has no effect: version {in_force} is active{next}")
        })
    }
}

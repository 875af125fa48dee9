//! Keeps libvirt's definitions of VMs (their domain XML) in sync with the versions that the cluster stores.
//!
//! A VM is queued for a comparison when its cluster state changes, when libvirt reports an event for it, and by a
//! periodic sweep. The driver fetches libvirt's definition of one VM at a time, and then acts on what it finds:
//!
//! ```text
//!   changed disks or disk claims, new choices of libvirt ──► report them; the cluster follows by itself
//!   an edit of the active version ─────────────────────────► report it; the cluster follows by itself
//!   any other change by an administrator ──────────────────► report it; wait for `belay vm adopt` or `revert`
//!   no such change, and the VM belongs on this host ───────► Define, unless libvirt has the active version
//!   no such change, and the VM belongs on another host ────► Undefine the stale definition
//! ```
//!
//! This file has the queue, `comparison.rs` the decision, and `baseline.rs` what tells an edit from libvirt's own
//! rewriting of the XML.
//!
//! A change that an administrator made in libvirt must never be lost without their decision. If a stop or a start
//! discards one, the cluster keeps a copy (see `changes.rs`).

mod baseline;
mod before_work;
mod changes;
mod choices;
mod comparison;
mod disks;
mod files;
mod mobility;

use super::Reply;
use super::job::{WorkId, may_have_worked};
use crate::Moment;
use baseline::{Baseline, Candidates};
use before_work::Hold;
use belay_config::model::ServiceKind;
use belay_engine::work::{Assigned, AssignedDefinition, Assignments};
use belay_proto::agent::{Answer, CallKind, Fault, Objections};
use belay_proto::disks::KnownDisks;
use belay_proto::entry::EntryPayload;
use belay_proto::{DefinitionText, ServiceName, ServiceState};
pub(super) use files::report_of_file;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How many VMs each periodic sweep compares. libvirt has events for most changes, but not for all, and events can be
/// lost.
const PER_CHECK: usize = 16;

/// The action that follows from a comparison.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Report(EntryPayload),
    Call(CallKind),
    /// Read the file of this VM, with these settings.
    ReadFile(ServiceName, Box<ServiceKind>),
    /// libvirt refuses to define or undefine the VM.
    Warn(ServiceName, String),
    Nothing,
}

/// The text that the last `Start` or `Define` has passed to libvirt.
#[derive(Debug)]
struct Write {
    /// Its version, or 0 if the cluster had a newer one by then.
    version: u64,
    text: DefinitionText,
    /// The agent has sent libvirt's rendering of it.
    is_read_back: bool,
}

impl Write {
    fn new(version: u64, text: &DefinitionText) -> Self {
        Self { version, text: text.clone(), is_read_back: false }
    }
}

#[derive(Debug, Default)]
pub(super) struct Definitions {
    kind: String,
    assignments: Arc<Assignments>,
    /// The VMs that are queued for a comparison.
    due: BTreeSet<ServiceName>,
    /// The VM that the pending call is about.
    asked: Option<ServiceName>,
    /// The report of an edit whose disks the pending call resolves.
    unchecked_edit: Option<EntryPayload>,
    /// The report of an edit whose VM's file the pending call reads.
    edit_after_file: Option<EntryPayload>,
    /// The work that is waiting for the comparison of its VM.
    holds: BTreeMap<ServiceName, Hold>,
    /// For each VM, the last work whose wait is over.
    compared_for: BTreeMap<ServiceName, WorkId>,
    /// A start of the VM of the pending call has begun since the call was made, so the answer may show the definition
    /// that the start wrote.
    is_overtaken: bool,
    /// The VMs whose last call failed. The next sweep retries them.
    failed: BTreeSet<ServiceName>,
    /// The last refusal for each VM, to warn of it once.
    refused: BTreeMap<ServiceName, String>,
    /// The domains that libvirt defines on this host.
    defined: BTreeSet<ServiceName>,
    writes: BTreeMap<ServiceName, Write>,
    baselines: BTreeMap<ServiceName, Baseline>,
    candidates: BTreeMap<ServiceName, Candidates>,
    /// The definitions from files with which VMs were started here.
    files: BTreeMap<ServiceName, DefinitionText>,
    /// What this host remembers of changes in libvirt.
    changes: BTreeMap<ServiceName, changes::ChangeRecord>,
    /// For each VM, the text for which libvirt's choices have been examined since the VM was started.
    learned: BTreeMap<ServiceName, DefinitionText>,
    /// The VMs whose persistent definition has other choices, such as a MAC address, than the running domain. That
    /// happens if libvirt was given the incomplete text twice.
    chosen_twice: BTreeSet<ServiceName>,
    /// The VMs that libvirt here may still have under their former names.
    to_rename: BTreeSet<ServiceName>,
    /// The VMs whose running domains exit when their guests reboot, as during an installation.
    exit_at_reboot: BTreeSet<ServiceName>,
    /// The VM at which the last sweep stopped.
    checked: Option<ServiceName>,
    check_every: Duration,
    /// When [`Definitions::sweep_if_due`] has something to do.
    next_check: Moment,
}

impl Definitions {
    pub(super) fn new(kind: &str, check_every: Duration, now: Moment) -> Self {
        Self { kind: kind.to_owned(), check_every, next_check: now + check_every, ..Self::default() }
    }

    /// Takes the host's new list of services.
    pub(super) fn assign(&mut self, assignments: Arc<Assignments>) {
        let before = std::mem::replace(&mut self.assignments, assignments);
        let assignments = Arc::clone(&self.assignments);
        let mut changed = assignments.services.changed_since(&before.services);
        changed.retain(|assigned| has_definition(&self.kind, assigned));
        for assigned in changed {
            let name = &assigned.service;
            match before.services.get(name) {
                Some(older) => self.note_assignment(older, assigned),
                None => self.forget(name),
            }
            let choices_and_former_name = |assigned: &Assigned| {
                assigned.definition.as_ref().map(|stored| (stored.choices.clone(), stored.former_name.clone()))
            };
            if before.services.get(name).and_then(choices_and_former_name) != choices_and_former_name(assigned) {
                if assigned.definition.as_ref().is_some_and(|stored| stored.former_name.is_some()) {
                    self.to_rename.insert(name.clone());
                }
                let has_other_choices = self.chosen_twice.remove(name) || !assigned.mine;
                if has_other_choices && let Some(Baseline { version, given, .. }) = self.baselines.get_mut(name) {
                    // libvirt's copy here may have other choices than the cluster's. Mark it as outdated, so that the
                    // next comparison defines the VM again, unless it finds a change by an administrator.
                    (*version, *given) = Default::default();
                }
            }
            let has_news =
                |stored: &AssignedDefinition| stored.define || stored.found.is_some() || stored.former_name.is_some();
            let concerned = runs_here(assigned)
                || self.defined.contains(name)
                || self.holds.contains_key(name)
                || assigned.definition.as_ref().is_some_and(has_news);
            if concerned {
                self.due.insert(name.clone());
            }
        }
    }

    /// Forgets a removed VM whose name is in use again. It may have been changed in any way while it was unprotected.
    fn forget(&mut self, vm: &ServiceName) {
        self.writes.remove(vm);
        self.baselines.remove(vm);
        self.candidates.remove(vm);
        self.compared_for.remove(vm);
    }

    fn stored(&self, vm: &ServiceName) -> Option<&AssignedDefinition> {
        self.assignments.services.get(vm)?.definition.as_ref()
    }

    /// Whether a domain is about to be renamed. Until then, `belay vm check` would mistake it for another domain with
    /// the VM's UUID.
    pub(super) fn is_renaming(&self) -> bool {
        self.to_rename.iter().any(|name| self.due.contains(name) || self.asked.as_ref() == Some(name))
    }

    /// The disk files of other VMs in the same directories as these disks. The agent must not mistake them for newer
    /// images of this VM.
    pub(super) fn files_beside(&self, name: &ServiceName, disks: &KnownDisks) -> Vec<String> {
        fn files(disks: &KnownDisks) -> impl Iterator<Item = &str> {
            disks.iter().filter_map(|disk| disk.now.as_ref()?.strip_prefix("file "))
        }
        fn folder(file: &str) -> Option<&str> {
            file.rsplit_once('/').map(|(folder, _)| folder)
        }
        let folders: BTreeSet<Option<&str>> = files(disks).map(folder).collect();
        if folders.is_empty() {
            return Vec::new();
        }
        let others = self.assignments.services.iter().filter(|other| other.service != *name);
        let others = others.filter_map(|assigned| assigned.definition.as_ref()?.disks.as_ref());
        others.flat_map(files).filter(|file| folders.contains(&folder(file))).map(str::to_owned).collect()
    }

    /// Remembers the definition that a start has read from a file. Returns whether the VM starts from that text, and not
    /// from a version of the cluster.
    pub(super) fn read_from_file(&mut self, name: ServiceName, text: &str) -> bool {
        let has_version = self.stored(&name).is_some_and(|stored| stored.text.is_some());
        self.files.insert(name, text.into());
        !has_version
    }

    /// Notes that a start call for this domain is being sent to the agent.
    pub(super) fn note_start(&mut self, domain: &str, text: &DefinitionText) {
        let Ok(name) = ServiceName::of_kind(&self.kind, domain) else { return };
        let active = self.stored(&name).filter(|stored| stored.text.as_ref() == Some(text));
        self.writes.insert(name.clone(), Write::new(active.map_or(0, |stored| stored.version), text));
        self.learned.remove(&name);
        self.forget_last_run(&name);
        self.is_overtaken |= self.asked == Some(name);
    }

    /// Whether libvirt would report a reboot of this domain's guest as a power-off.
    pub(super) fn exits_at_reboot(&self, domain: &str) -> bool {
        ServiceName::of_kind(&self.kind, domain).is_ok_and(|name| self.exit_at_reboot.contains(&name))
    }

    /// Queues a domain whose definition libvirt on this host has created or changed.
    pub(super) fn redefined(&mut self, domain: &str) {
        let Ok(name) = ServiceName::of_kind(&self.kind, domain) else { return };
        self.due.insert(name.clone());
        self.defined.insert(name);
    }

    /// Queues all VMs that are running here, because the agent has reconnected and may have missed events.
    pub(super) fn queue_running_vms(&mut self) {
        let here = self.assignments.services.iter().filter(|assigned| runs_here(assigned));
        self.due.extend(here.map(|assigned| assigned.service.clone()));
    }

    /// Runs the periodic sweep if it is due, and returns whether it was.
    pub(super) fn sweep_if_due(&mut self, now: Moment) -> bool {
        if now < self.next_check {
            return false;
        }
        self.next_check = now + self.check_every;
        self.due.append(&mut self.failed);
        let last = self.checked.take();
        let rest = self.assignments.services.iter().skip_while(|assigned| Some(&assigned.service) <= last.as_ref());
        let kept = rest.filter(|assigned| has_definition(&self.kind, assigned));
        let next: Vec<ServiceName> = kept.take(PER_CHECK).map(|assigned| assigned.service.clone()).collect();
        // After the last one, the next check begins with the first again.
        self.checked = if next.len() == PER_CHECK { next.last().cloned() } else { None };
        self.due.extend(next);
        true
    }

    /// The next VM to compare. There is one call at a time, and none until the definitions are committed, because
    /// libvirt's copy must not be removed before that.
    pub(super) fn next(&mut self, ready: impl Fn(&Assigned) -> bool) -> Option<Assigned> {
        if self.asked.is_some() || !self.assignments.definitions_settled {
            return None;
        }
        let services = &self.assignments.services;
        let next = loop {
            // The target of a migration is queued again when that has ended.
            let is_arriving = |assigned: &Assigned| assigned.state == ServiceState::Migrating && !assigned.mine;
            let kept = |name| services.get(name).filter(|it| it.definition.is_some() && !is_arriving(it));
            let mut queue = self.holds.keys().filter(|name| self.due.contains(*name)).chain(&self.due);
            let name = queue.find(|name| kept(name).is_none_or(&ready))?.clone();
            let found = kept(&name).cloned();
            self.due.remove(&name);
            if let Some(assigned) = found {
                break assigned;
            }
        };
        self.holds.get_mut(&next.service).into_iter().for_each(|hold| hold.is_asked = true);
        (self.asked, self.is_overtaken) = (Some(next.service.clone()), false);
        Some(next)
    }

    /// Handles the answer to the pending call. `has_job` tells whether a job works on a VM now.
    pub(super) fn answered(&mut self, reply: Reply, has_job: impl Fn(&ServiceName) -> bool) -> Next {
        let Some(name) = self.asked.take() else { return Next::Nothing };
        let next = match (self.edit_after_file.take(), self.unchecked_edit.take()) {
            (Some(edit), _) => self.after_file(&name, reply.definition(), edit),
            (None, Some(edit)) => Next::Report(checked_edit(edit, reply.answer())),
            (None, None) => self.take_answer(name.clone(), reply.answer(), has_job(&name)),
        };
        let is_edit = matches!(
            next,
            Next::ReadFile(..) | Next::Report(EntryPayload::Edited { .. } | EntryPayload::FileRead { .. })
        );
        if self.unchecked_edit.is_some() || is_edit {
            self.prolong_hold(&name);
        }
        match next {
            Next::Call(_) | Next::ReadFile(..) => self.asked = Some(name),
            _ => self.note_comparison(&name, matches!(next, Next::Report(_))),
        }
        next
    }

    fn take_answer(&mut self, name: ServiceName, result: Result<Answer, Fault>, has_job: bool) -> Next {
        let Some(assigned) = self.assignments.services.get(&name).cloned() else { return Next::Nothing };
        let Some(definition) = assigned.definition.as_ref() else { return Next::Nothing };
        match result {
            // The answer may show the start's definition, and hide a change that is newer than the reported one. The
            // start's `Replaced` event has that change, so compare again later.
            Ok(Answer::Definition(_)) if self.is_overtaken => {
                self.due.insert(name);
                Next::Nothing
            }
            Ok(Answer::Definition(domain)) => match self.examine(&assigned, definition, domain) {
                // A job intervenes, so the call would be based on a stale answer. For example, a `Define` during a first
                // start would make libvirt choose a second MAC address. Reports are not held back like this, because
                // after a stop the news about changed disks would be lost.
                Next::Call(call) if self.unchecked_edit.is_none() && (has_job || self.gives_way(&name, &call)) => {
                    self.due.insert(name);
                    Next::Nothing
                }
                next => {
                    if let Next::Call(CallKind::Define { xml, .. }) = &next {
                        self.writes.insert(name, Write::new(definition.version, xml));
                    }
                    next
                }
            },
            Ok(Answer::Defined) => {
                self.refused.remove(&name);
                if let Some(Write { version, text, is_read_back: false }) = self.writes.remove(&name) {
                    self.baselines.insert(name.clone(), Baseline::new(version, text, None));
                    self.forget_edits(&name);
                }
                self.due.insert(name);
                Next::Nothing
            }
            Ok(Answer::Renamed) => {
                self.to_rename.remove(&name);
                self.due.insert(name);
                Next::Nothing
            }
            Ok(_) => Next::Nothing,
            Err(fault) => {
                self.failed.insert(name.clone());
                if may_have_worked(&fault) || self.refused.get(&name) == Some(&fault.message) {
                    return Next::Nothing;
                }
                self.refused.insert(name.clone(), fault.message.clone());
                Next::Warn(name, format!("its definition in libvirt cannot be brought up to date: {}", fault.message))
            }
        }
    }
}

/// Completes the report of an edit with the answer to `Validate`. Like `belay vm adopt`, it goes on without the check if
/// the agent cannot tell, because each start repeats that check.
fn checked_edit(edit: EntryPayload, result: Result<Answer, Fault>) -> EntryPayload {
    match (edit, result) {
        (
            EntryPayload::Edited { vm, version, text, .. },
            Ok(Answer::Validated(Objections { claims, conflict, .. })),
        ) => match conflict {
            Some(_) => EntryPayload::FoundDefinition { vm, version, text: Some(text), outdated: false, live: false },
            None => EntryPayload::Edited { vm, version, text, claims },
        },
        (edit, _) => edit,
    }
}

fn has_definition(kind: &str, assigned: &Assigned) -> bool {
    assigned.service.kind() == kind && assigned.definition.is_some()
}

fn runs_here(assigned: &Assigned) -> bool {
    assigned.mine && assigned.state == ServiceState::Started
}

/// Like [`runs_here`], but also while the VM is being stopped or migrated away.
pub(super) fn is_running_here(assigned: &Assigned) -> bool {
    assigned.mine && matches!(assigned.state, ServiceState::Started | ServiceState::Stopping | ServiceState::Migrating)
}

#[cfg(test)]
mod tests;

//! Keeps libvirt's definitions of VMs (their domain XML) in sync with the versions that the cluster stores.
//!
//! A VM is queued for a comparison when its cluster state changes, when libvirt reports an event for it, and by a
//! periodic sweep. The driver fetches libvirt's definition of one VM at a time, and then acts on what it finds:
//!
//! ```text
//!   changed disks or disk claims, new choices of libvirt ──► report them; the cluster follows by itself
//!   any other change by an administrator ──────────────────► report it; wait for `belay vm adopt` or `revert`
//!   no such change, and the VM belongs on this host ───────► Define, unless libvirt has the active version
//!   no such change, and the VM belongs on another host ────► Undefine the stale definition
//! ```
//!
//! libvirt rewrites the XML that it is given, so a plain comparison of texts would always find a change. The driver
//! therefore remembers libvirt's rendering of what Belay defined last (`Written`), and otherwise compares the parsed
//! devices and sizes (`same_devices_and_sizes`).
//!
//! A change that an administrator made in libvirt must never be lost without their decision. If a stop or a start
//! discards one, the cluster keeps a copy (see `changes.rs`).

mod before_start;
mod changes;
mod choices;
mod mobility;

use super::job::may_have_worked;
use crate::Moment;
use belay_config::definition::{
    VmDefinition, differ_only_in_disks, first_media, known_disks, with_cpu_of, with_drives_of, with_known_disks,
};
use belay_engine::work::{Assigned, AssignedDefinition, Assignments};
use belay_proto::agent::{Answer, CallKind, DomainDefinition, Fault};
use belay_proto::disks::KnownDisks;
use belay_proto::entry::EntryPayload;
use belay_proto::{DefinitionText, ServiceName, ServiceState};
use changes::lacks_active_version;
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
    /// libvirt refuses to define or undefine the VM.
    Warn(ServiceName, String),
    Nothing,
}

/// What Belay has defined last: the version, the text that it passed to libvirt, and libvirt's rendering of that text
/// once it has been read back. Version 0 stands for an outdated one.
type Written = (u64, DefinitionText, Option<DefinitionText>);

#[derive(Debug, Default)]
pub(super) struct Definitions {
    kind: String,
    assignments: Arc<Assignments>,
    /// The VMs that are queued for a comparison.
    due: BTreeSet<ServiceName>,
    /// The VM that the pending call is about.
    asked: Option<ServiceName>,
    /// Those among the queued VMs for which libvirt has announced a change.
    unread: BTreeSet<ServiceName>,
    /// The pending call is about such a VM.
    reads_edit: bool,
    /// The VMs whose start or probe is waiting for their comparison.
    held_back: BTreeSet<ServiceName>,
    /// A start of the VM of the pending call has begun since the call was made, so the answer may show the definition
    /// that the start wrote.
    is_overtaken: bool,
    /// The VMs whose last call failed. The next sweep retries them.
    failed: BTreeSet<ServiceName>,
    /// The last refusal for each VM, to warn of it once.
    refused: BTreeMap<ServiceName, String>,
    /// The domains that libvirt defines on this host.
    defined: BTreeSet<ServiceName>,
    /// What this host has defined last for each VM.
    written: BTreeMap<ServiceName, Written>,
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
    /// The VM at which the last sweep stopped.
    checked: Option<ServiceName>,
    check_every: Duration,
    /// When [`Definitions::sweep_if_due`] has something to do.
    pub(super) next_check: Moment,
}

impl Definitions {
    pub(super) fn new(kind: &str, check_every: Duration, now: Moment) -> Self {
        Self { kind: kind.to_owned(), check_every, next_check: now + check_every, ..Self::default() }
    }

    /// Takes the host's new list of services.
    pub(super) fn assign(&mut self, assignments: Arc<Assignments>) {
        let before = std::mem::replace(&mut self.assignments, assignments);
        let changed = self.assignments.services.changed_since(&before.services);
        for assigned in changed.into_iter().filter(|assigned| has_definition(&self.kind, assigned)) {
            let name = &assigned.service;
            let choices_and_former_name = |assigned: &Assigned| {
                assigned.definition.as_ref().map(|stored| (stored.choices.clone(), stored.former_name.clone()))
            };
            if before.services.get(name).and_then(choices_and_former_name) != choices_and_former_name(assigned) {
                if assigned.definition.as_ref().is_some_and(|stored| stored.former_name.is_some()) {
                    self.to_rename.insert(name.clone());
                }
                let has_other_choices = self.chosen_twice.remove(name) || !assigned.mine;
                if has_other_choices && let Some((version, given, _)) = self.written.get_mut(name) {
                    // libvirt's copy here may have other choices than the cluster's. Mark it as outdated, so that the
                    // next comparison defines the VM again, unless it finds a change by an administrator.
                    (*version, *given) = Default::default();
                }
            }
            let has_news =
                |stored: &AssignedDefinition| stored.define || stored.found.is_some() || stored.former_name.is_some();
            let concerned = runs_here(assigned)
                || self.defined.contains(name)
                || assigned.definition.as_ref().is_some_and(has_news);
            if concerned {
                self.due.insert(name.clone());
            }
        }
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

    /// Remembers the definition that a start has read from a file.
    pub(super) fn read_from_file(&mut self, name: ServiceName, text: &str) {
        self.files.insert(name, text.into());
    }

    /// Notes that a start call for this domain is being sent to the agent.
    pub(super) fn note_start(&mut self, domain: &str) {
        let Ok(name) = ServiceName::of_kind(&self.kind, domain) else { return };
        self.learned.remove(&name);
        self.is_overtaken |= self.asked == Some(name);
    }

    /// Queues a domain whose definition libvirt on this host has created or changed.
    pub(super) fn redefined(&mut self, domain: &str) {
        let Ok(name) = ServiceName::of_kind(&self.kind, domain) else { return };
        self.due.insert(name.clone());
        self.unread.insert(name.clone());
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
            let kept = |name| services.get(name).filter(|assigned| assigned.definition.is_some());
            let mut queue = self.held_back.intersection(&self.due).chain(&self.due);
            let name = queue.find(|name| kept(name).is_none_or(&ready))?.clone();
            let found = kept(&name).cloned();
            self.due.remove(&name);
            self.reads_edit = self.unread.remove(&name);
            if let Some(assigned) = found {
                break assigned;
            }
        };
        (self.asked, self.is_overtaken) = (Some(next.service.clone()), false);
        Some(next)
    }

    /// Handles the answer to the pending call. `has_job` tells whether a job works on a VM now.
    pub(super) fn answered(&mut self, result: Result<Answer, Fault>, has_job: impl Fn(&ServiceName) -> bool) -> Next {
        let Some(name) = self.asked.take() else { return Next::Nothing };
        let Some(assigned) = self.assignments.services.get(&name).cloned() else { return Next::Nothing };
        let Some(definition) = assigned.definition.as_ref() else { return Next::Nothing };
        match result {
            // The answer may show the start's definition, and hide a change that is newer than the reported one. The
            // start's `Replaced` event has that change, so compare again later.
            Ok(Answer::Definition(_)) if self.is_overtaken && definition.found.is_some() => {
                self.due.insert(name);
                Next::Nothing
            }
            Ok(Answer::Definition(domain)) => {
                let next = self.examine(&assigned, definition, domain);
                if let Next::Call(_) = next {
                    if self.is_overtaken || has_job(&name) || self.held_back.contains(&name) {
                        // A job has intervened, so the call would be based on a stale answer. For example, a `Define`
                        // during a first start would make libvirt choose a second MAC address. Reports are not held
                        // back like this, because after a stop the news about changed disks would be lost.
                        self.due.insert(name);
                        return Next::Nothing;
                    }
                    self.asked = Some(name);
                }
                next
            }
            Ok(Answer::Defined) => {
                self.refused.remove(&name);
                let text = definition.text.clone().unwrap_or_default();
                self.written.insert(name.clone(), (definition.version, text, None));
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

    /// The disks of a VM that is running here, if they differ from what the cluster knows.
    ///
    /// Media that the domain has had since its first run, such as an installation ISO, are not a change by an
    /// administrator. So this also removes them from `domain`.
    fn changed_disks(
        &self,
        assigned: &Assigned,
        stored: &AssignedDefinition,
        domain: &mut DomainDefinition,
    ) -> Option<KnownDisks> {
        if !runs_here(assigned) {
            return None;
        }
        let running = domain.running.as_mut()?;
        let before = stored.disks.as_ref()?;
        let started_with = match stored.in_file {
            true => self.files.get(&assigned.service),
            false => Some(stored.started_with.as_ref().or(stored.text.as_ref())?),
        };
        let mut known = known_disks(started_with.map(|text| &**text), before, running, &domain.disks)?;
        if let Some(text) = started_with {
            let media = first_media(text, before, running);
            for disk in known.iter_mut().filter(|disk| media.contains(&disk.target)) {
                (disk.was, disk.element) = (disk.now.clone(), None);
            }
            if let Some(without) = with_drives_of(text, running, &media) {
                *running = without.into();
            }
        }
        (known != **before).then(|| known.into())
    }

    /// Returns the first thing to do for a VM: report what is new about its running domain, rename it, or compare its XML.
    fn examine(&mut self, assigned: &Assigned, stored: &AssignedDefinition, mut domain: DomainDefinition) -> Next {
        let name = &assigned.service;
        let started_with = self.started_from_file(name, stored, &domain).or_else(|| stored.started_with.clone());
        let stored = &AssignedDefinition { started_with, ..stored.clone() };
        if let Some(disks) = self.changed_disks(assigned, stored, &mut domain) {
            return Next::Report(EntryPayload::Disks { vm: name.clone(), disks });
        }
        if let (Some(known), Some(claims)) = (&stored.claims, domain.claims.take())
            && runs_here(assigned)
            && *known != claims
        {
            return Next::Report(EntryPayload::DisksInUse { vm: name.clone(), claims });
        }
        if let Some(seen) = mobility::news(assigned, stored, &domain) {
            return Next::Report(EntryPayload::Observation { service: name.clone(), epoch: assigned.epoch, seen });
        }
        if let Some(choices) = self.new_choices(assigned, stored, &domain) {
            return Next::Report(EntryPayload::Choices { vm: name.clone(), choices });
        }
        if let (Some(former), Some(uuid)) = (&stored.former_name, &assigned.uuid)
            && self.to_rename.contains(name)
        {
            let (name, former) = (name.name().to_owned(), former.name().to_owned());
            return Next::Call(CallKind::Rename { name, former, uuid: uuid.clone() });
        }
        self.compare(assigned, stored, &domain)
    }

    /// Reports a change by an administrator, or else defines or undefines the domain to match the cluster.
    fn compare(&mut self, assigned: &Assigned, stored: &AssignedDefinition, domain: &DomainDefinition) -> Next {
        let name = &assigned.service;
        // A definition that this host should not have is removed, unless libvirt would delete something of value with
        // it, such as a saved state.
        let is_stale = domain.persistent.is_some() && !stored.define && domain.extras(stored.lists_are_old).is_none();
        let undefine = || CallKind::Undefine { name: name.name().to_owned(), lists: stored.lists_are_old };
        if stored.in_file {
            let found = self.changed_besides_file(assigned, stored, domain);
            let otherwise = if is_stale { Next::Call(undefine()) } else { Next::Nothing };
            let news = self.report_of_change(assigned, stored, domain, found.as_ref(), false);
            return news.map_or(otherwise, Next::Report);
        }
        if domain.persistent.is_none() {
            self.defined.remove(name);
            self.written.remove(name);
        }
        match self.written.get_mut(name) {
            // The first comparison after a `Define` records libvirt's rendering.
            Some((_, _, rendered @ None)) => rendered.clone_from(&domain.persistent),
            // If only the disks have changed, libvirt has updated its definition by itself, so accept that as the new
            // version. A `Define` is needless, and during a snapshot it could crash libvirt.
            Some((version, given, Some(rendered))) => {
                if let (Some(text), Some(persistent)) = (&stored.text, &domain.persistent)
                    && differ_only_in_disks(given, text)
                    && differ_only_in_disks(rendered, persistent)
                    && (rendered == persistent || same_devices_and_sizes(text, persistent))
                {
                    (*version, *given, *rendered) = (stored.version, text.clone(), persistent.clone());
                }
            }
            None => {}
        }
        if let (Some(text), Some(persistent), true) =
            (&stored.text, &domain.persistent, stored.define && !domain.autostart)
            && !self.written.contains_key(name)
            && stored.found.as_ref() != Some(persistent)
            && same_devices_and_sizes(text, persistent)
        {
            // The agent defined it when it started the VM.
            self.written.insert(name.clone(), (stored.version, text.clone(), Some(persistent.clone())));
        }
        let written = self.written.get(name);
        let found = other_definition(
            stored,
            domain,
            runs_here(assigned),
            written.and_then(|(_, _, rendered)| rendered.as_ref()),
        );
        let outdated =
            found != domain.persistent && found.as_ref().is_some_and(|live| lacks_active_version(stored, live));
        let rendered = written.and_then(|(_, _, rendered)| rendered.as_deref());
        let found =
            found.map(|text| with_running_disks(text, rendered, domain.running.as_deref().or(stored.text.as_deref())));
        let found = found.filter(|text| stored.text.as_ref() != Some(text) && text.len() <= DefinitionText::MAX_BYTES);
        let up_to_date =
            written.is_some_and(|(version, _, rendered)| *version == stored.version && *rendered == domain.persistent);
        if let Some(news) = self.report_of_change(assigned, stored, domain, found.as_ref(), outdated) {
            return Next::Report(news);
        }
        // Leave an administrator's change in place until they adopt or revert it.
        if found.is_some() && !stored.reverted {
            return Next::Nothing;
        }
        let Some(text) = &stored.text else { return Next::Nothing };
        let domain_name = name.name().to_owned();
        match &domain.persistent {
            Some(_) if is_stale => Next::Call(undefine()),
            None if !stored.define => Next::Nothing,
            // Define it even if libvirt already has the right text, because that also switches autostart off.
            _ if !up_to_date => Next::Call(CallKind::Define { name: domain_name, xml: text.clone() }),
            _ => Next::Nothing,
        }
    }
}

fn has_definition(kind: &str, assigned: &Assigned) -> bool {
    assigned.service.kind() == kind && assigned.definition.is_some()
}

fn runs_here(assigned: &Assigned) -> bool {
    assigned.mine && assigned.state == ServiceState::Started
}

/// libvirt's definition, if it has a change that an administrator must adopt or revert. `written` is libvirt's
/// rendering of the text that Belay defined last.
fn other_definition(
    stored: &AssignedDefinition,
    domain: &DomainDefinition,
    runs_here: bool,
    written: Option<&DefinitionText>,
) -> Option<DefinitionText> {
    let running = if runs_here { domain.running.as_ref() } else { None };
    let Some(text) = &stored.text else { return domain.persistent.as_ref().or(running).cloned() };
    let texts = || [Some(text), stored.started_with.as_ref()].into_iter().flatten();
    let means_the_same = |found: &DefinitionText| texts().any(|text| same_devices_and_sizes(text, found));
    if let Some(persistent) = &domain.persistent {
        // Tell an edit from a definition that is merely outdated. A host that was away still has an old version, and
        // edits are not expected on a host that does not run the VM. A host that the VM has left has the disks of that
        // time, whose later changes the cluster knows already.
        let is_left_over = || !stored.define && texts().any(|text| same_apart_from_disks(text, persistent));
        let was_away = stored.define && !runs_here && !stored.ended_here;
        let old_version = written.is_none()
            && stored.found.as_ref() != Some(persistent)
            && (was_away || means_the_same(persistent) || is_left_over());
        let known = texts().chain(written).any(|text| text == persistent);
        if !known && !old_version {
            return Some(persistent.clone());
        }
    }
    let running = running.filter(|running| !means_the_same(running))?;
    Some(with_cpu_of(stored.started_with.as_ref().unwrap_or(text), running).into())
}

/// The definition with the disks that were attached, detached or replaced while the domain runs. `before` is libvirt's
/// definition before an administrator changed it.
fn with_running_disks(text: DefinitionText, before: Option<&str>, running: Option<&str>) -> DefinitionText {
    let known = before.zip(running).and_then(|(before, now)| known_disks(Some(before), &[], now, &BTreeMap::new()));
    known.and_then(|known| with_known_disks(&text, &known)).map_or(text, DefinitionText::from)
}

fn same_apart_from_disks(own: &str, found: &str) -> bool {
    match (VmDefinition::read(own), VmDefinition::read(found)) {
        (Ok(own), Ok(found)) => own.differences(&VmDefinition { disks: own.disks.clone(), ..found }).is_empty(),
        _ => false,
    }
}

/// Whether two definitions have the same devices and sizes, however they are written.
fn same_devices_and_sizes(own: &str, found: &str) -> bool {
    match (VmDefinition::read(own), VmDefinition::read(found)) {
        (Ok(own), Ok(found)) => own.differences(&found).is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests;

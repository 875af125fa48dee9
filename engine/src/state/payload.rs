//! Applies the payload of an entry, by passing it to the parts of the state that it concerns.
//!
//! This is the first step of [`State::apply`]. The plans and the guards run between [`State::open_entry`] and
//! [`State::close_entry`].

use super::definitions::ChangeScope;
use super::guard::Evidence;
use super::journal::RecordedEvent;
use super::services::record::ServiceRecord;
use super::{ROUNDS_KEPT, State, fencing, membership, renamed, snapshot, view};
use crate::life::Phase;
use crate::mutant::{self, Mutant};
use belay_proto::entry::{Departure, DomainName, Entry, EntryPayload, Observation, Request, SignOfLife, WorkOutcome};
use belay_proto::history::{EventKind, SubjectState};
use belay_proto::{
    BootId, ClusterRequest, Code, FeatureGate, HostFacts, NodeId, ReplayRule, RequestId, ServiceName, Since, Size,
};
use fencing::watchdog;
use std::collections::{BTreeMap, BTreeSet};

impl State {
    /// Begins the next entry, and applies its payload. Returns what the guards need to know about the entry.
    pub(crate) fn open_entry<'a>(&mut self, entry: &'a Entry) -> Evidence<'a> {
        self.log_hash = snapshot::extend_hash(self.log_hash, entry);
        self.context.open(entry.time);
        self.services.open(&entry.what);
        let evidence = Evidence::of(self, entry);
        let voter_set = self.voter_set_before(&entry.what);
        let split = self.overview().split_since();

        // Any entry shows that its proposer is alive.
        self.note_alive(entry.from);
        match &entry.what {
            // The entry needs a newer protocol than the active one, which can happen if its proposer built it from a
            // different state. Older members could not apply it, so all members ignore it.
            _ if !self.context.knows(entry.protocol) => {}
            EntryPayload::View(view) => {
                self.context.witnesses.open_term(self.context.index);
                self.apply_view(view);
                self.provide_migration_keys();
            }
            EntryPayload::Config { text } => self.apply_config(text, entry.from),
            EntryPayload::Request { id, by, request } => self.apply_request(entry.from, id, by, request),
            EntryPayload::Outcome { service, epoch, outcome } => {
                let is_current = |it: &ServiceRecord| it.epoch == *epoch && it.phase.owner() == Some(entry.from);
                let has_started =
                    *outcome == WorkOutcome::Started && self.services.get(service).is_some_and(is_current);
                self.change(service, |service| service.apply_outcome(entry.from, *epoch, outcome));
                if has_started && self.context.has(ReplayRule::LeftImagesHoldStarts) {
                    self.definitions.note_missed_start(service);
                    self.definitions.note_edits_in_use(service);
                    // A report that is sent again in a new term changes nothing else that would refresh the hosts.
                    self.services.refresh_on_hosts(service);
                }
            }
            EntryPayload::Observation { service, epoch, seen: Observation::QemuDidNotStart { error } } => {
                self.note_failed_start(entry.from, service, *epoch, error);
            }
            EntryPayload::Observation { service, epoch, seen } => {
                self.change(service, |service| service.apply_observation(entry.from, *epoch, seen));
            }
            EntryPayload::Inventory { kind, boot, running } => self.apply_inventory(entry.from, kind, boot, running),
            EntryPayload::Store { trouble } => {
                self.membership.note_store(&mut self.context, entry.from, trouble.as_ref())
            }
            EntryPayload::CorosyncFile(file) => {
                if self.context.host(entry.from).is_some() {
                    self.corosync.note_file(&mut self.context, entry.from, file);
                    self.review_corosync();
                    self.provide_migration_keys();
                }
            }
            EntryPayload::CorosyncRead { text, trouble } => {
                self.corosync.note_reload(&mut self.context, *text, trouble.as_ref());
                self.review_corosync();
            }
            EntryPayload::Unresponsive { kind, boot, running, reason } => {
                self.apply_unresponsive(entry.from, kind, boot, running, reason);
            }
            EntryPayload::Facts { kind, host, domains } => self.apply_facts(entry.from, kind, host, domains),
            EntryPayload::StorageHangs { kind, domains, other_files } => {
                self.apply_storage_hangs(entry.from, kind, domains, other_files)
            }
            EntryPayload::Unprotected { domains } => self.membership.note_unmanaged(&self.context, entry.from, domains),
            EntryPayload::UnprotectedDisks { claims } => self.membership.note_unmanaged_disks(entry.from, claims),
            EntryPayload::Addresses(addresses) => self.membership.note_own_addresses(entry.from, addresses),
            EntryPayload::Nfs(client) => self.membership.note_nfs_client(entry.from, client),
            EntryPayload::ResourceAgent { is_dead } => self.membership.note_resource_agent(entry.from, *is_dead),
            EntryPayload::DisksInUse { vm, claims } => self.services.note_disks_in_use(entry.from, vm, claims),
            EntryPayload::Uuids { vms } => renamed::note_uuids(&mut self.services, &self.definitions, entry.from, vms),
            EntryPayload::Health(report) => {
                self.membership.note_health(self.context.time, entry.from, report, |network| {
                    self.services.networks().is_used(network)
                });
            }
            EntryPayload::Networks(domains) => self.services.note_networks(entry.from, domains),
            EntryPayload::TapPutBack(tap) => membership::health::note_tap(&mut self.context, entry.from, tap),
            EntryPayload::Delays(delays) => self.membership.note_delays(entry.from, self.context.time, *delays),
            EntryPayload::FoundDefinition { vm, version, text, outdated, live } => {
                let scope = ChangeScope { is_outdated: *outdated, is_live: *live };
                self.edit_definitions().apply_found_definition(entry.from, vm, *version, text.as_ref(), scope);
            }
            EntryPayload::Edited { vm, version, text, claims } => {
                self.apply_edit(entry.from, vm, *version, text, claims.as_ref());
            }
            EntryPayload::FileRead { vm, text } => self.edit_definitions().apply_file(entry.from, vm, text),
            EntryPayload::StartedWith { vm, text } => self.apply_started_with(entry.from, vm, text),
            EntryPayload::SetAside { vm, text } => {
                self.edit_definitions().apply_set_aside(entry.from, vm, text.as_ref())
            }
            EntryPayload::Choices { vm, choices } => self.edit_definitions().apply_choices(entry.from, vm, choices),
            EntryPayload::Disks { vm, disks } => self.edit_definitions().apply_disks(entry.from, vm, disks),
            EntryPayload::Carried { vm, epoch, part, carried } => {
                self.apply_local_state(entry.from, vm, *epoch, *part, carried.as_ref());
            }
            EntryPayload::PutBack { vm, epoch, trouble } => {
                self.apply_snapshot_metadata_restored(entry.from, vm, *epoch, trouble.as_ref())
            }
            EntryPayload::DevicesChecked { problems, version } => {
                self.fencing.verify_outlets(&self.context, entry.from, problems, *version);
                fencing::protection::note_devices_checked(&mut self.membership, entry.from, problems);
                fencing::methods::false_off::note(&mut self.fencing, &self.context, &self.membership, problems);
                self.find_unheard_hosts_off(entry.from, problems, *version);
            }
            EntryPayload::Checked { round, found } => self.apply_check(entry.from, *round, found.as_ref()),
            EntryPayload::FenceOutcome { victim, attempt, outcome } => {
                self.apply_fence_outcome(entry.from, *victim, *attempt, outcome);
            }
            EntryPayload::SignOfLife { victim, attempt, sign } => {
                if matches!(sign, SignOfLife::PoweredOn { .. }) {
                    self.renew_grace(*victim, *attempt);
                }
                self.fencing.note_sign(&mut self.context, &self.membership, entry.from, *victim, *attempt, sign);
            }
            EntryPayload::Watchdog { asked, timeout } => watchdog::note_armed(self, entry.from, *asked, *timeout),
            EntryPayload::WatchdogOutdated { asked } => watchdog::note_outdated(self, entry.from, *asked),
            EntryPayload::WasReset { reason } => watchdog::note_reset(&mut self.context, entry.from, reason),
            EntryPayload::Leave { how } => self.apply_leave(entry.from, *how),
            EntryPayload::RingRuns => self.membership.ring_runs(&mut self.context, entry.from, self.term),
            EntryPayload::Silent { node, incarnation } => self.apply_silent(*node, *incarnation),
            EntryPayload::VotesStored { changed } => self.apply_votes_stored(*changed),
            EntryPayload::WallClock { ahead } => self.apply_wall_clock(entry.from, *ahead),
            EntryPayload::Witness(report) => self.apply_witness_report(entry.from, report),
            EntryPayload::Tick => {}
        }

        self.review_witnesses();
        self.review_grace();
        self.review_excuses();
        self.keep_outgoing_voters(voter_set);
        if self.context.has(ReplayRule::SplitsKeepTheirBeginning) {
            let split_now = self.overview().split_since();
            view::keep_beginning_of_split(&mut self.services, split, split_now);
        }
        self.review_loss(&entry.what);
        evidence
    }

    /// Completes the entry when all decisions about it are final, and returns its events.
    pub(crate) fn close_entry(&mut self) -> Vec<RecordedEvent> {
        self.requests.prune(&self.context);
        while self.rounds.len() > ROUNDS_KEPT {
            self.rounds.pop_first();
        }
        let is_checked = self.services.is_checked_at(self.context.index);
        debug_assert!(!is_checked || self.services.index_is_right(&self.context), "the index of services is wrong");
        let (membership, services) = (&self.membership, &self.services);
        self.context.journal.close(|event| match (event.kind, &event.service, event.node) {
            (EventKind::Service | EventKind::Observation, Some(service), _) => {
                services.get(service).map(|record| SubjectState::Service(record.phase.shown()))
            }
            (EventKind::Member | EventKind::Fence, None, Some(node)) => {
                membership.get(node).map(|record| SubjectState::Host(record.node_state.shown()))
            }
            _ => None,
        })
    }

    /// Applies an administrator's request. A client that retries uses the same id, so a known id is ignored (S12).
    fn apply_request(&mut self, via: NodeId, id: &RequestId, by: &str, request: &Request) {
        if self.knows_request(id) && !mutant::is(Mutant::RepeatedRequestRunsAgain) {
            return;
        }
        self.requests.receive(&self.context, via, id, by, request);
        // These come from programs, and change nothing that a host must not forget.
        if !matches!(request, Request::Cluster(ClusterRequest::CheckVms {} | ClusterRequest::AwaitDown { .. })) {
            self.note_request();
        }
        match request {
            Request::Cluster(request) => self.apply_cluster_request(id, (via, by), request),
            Request::Service(request) => {
                let name = request.service();
                if let Some(reason) = self.reboot_refusal(request) {
                    self.answer(id, Code::Failure, reason);
                } else if self.change(name, |service| service.accept_or_queue(id, request)).is_none() {
                    self.answer(id, Code::NoService, format!("there is no service {name}"));
                }
            }
        }
    }

    /// Records that an administrator has changed something in this term, if a host could do that alone.
    pub(super) fn note_request(&mut self) {
        if self.context.two_node()
            && (self.context.has(FeatureGate::DefaultsAreSafe) || mutant::is(Mutant::NewFieldsComeEarly))
        {
            self.context.last_request = Some(self.term);
        }
    }

    fn apply_leave(&mut self, host: NodeId, how: Departure) {
        let is_new = self.node(host).is_some_and(|node| node.shutdown_began.is_none());
        self.membership.leaves(&mut self.context, host, how);
        if is_new && how == Departure::ShutDown && self.context.has(ReplayRule::ShutdownsMigrateAnew) {
            self.services.forget_failed_moves(host);
        }
    }

    /// Applies an inventory: a host's list of all services of one kind that are running on it.
    ///
    /// Each kind has its own inventory, because each driver sees only one kind. The list is complete, so a service of
    /// that kind that is not listed is not running on the host. This detects crashes whose event was missed, and copies
    /// that the state does not know about.
    fn apply_inventory(&mut self, from: NodeId, kind: &str, boot: &BootId, running: &[DomainName]) {
        let running = self.services_of(kind, running);
        if !self.membership.note_inventory(&mut self.context, from, kind, boot, &running) {
            return;
        }
        self.membership.review_ready(&self.context);
        // Most services are where the state expects them, and need no change. Both lists are sorted by name, so one
        // merge pass finds the exceptions.
        let mut listed = running.iter().peekable();
        let is_news = |(name, record): &(&ServiceName, &ServiceRecord)| {
            while listed.next_if(|other| other < name).is_some() {}
            !record.agrees_with_inventory(from, listed.peek() == Some(name)) && name.kind() == kind
        };
        let names: Vec<ServiceName> = self.services.iter().filter(is_news).map(|(name, _)| name.clone()).collect();
        for name in names {
            self.change(&name, |service| {
                if running.contains(&name) { service.listed_on(from) } else { service.missing_on(from) }
            });
        }
    }

    /// Converts domain names to service names. Skips names that are not valid for a service, and those that members
    /// with an older protocol could not read in the state. Belay does not manage such domains.
    fn services_of(&self, kind: &str, domains: &[DomainName]) -> BTreeSet<ServiceName> {
        let names = domains.iter().filter_map(|domain| ServiceName::of_kind(kind, domain).ok());
        names.filter(|name| self.context.knows(name.since())).collect()
    }

    /// A host reports that its hypervisor is unresponsive. `running` lists only what the host can see without the
    /// hypervisor, so unlike an inventory it does not show that a started service has gone.
    fn apply_unresponsive(&mut self, from: NodeId, kind: &str, boot: &BootId, running: &[DomainName], reason: &str) {
        let running = self.services_of(kind, running);
        if !self.membership.note_unresponsive(&mut self.context, from, boot, &running, reason) {
            return;
        }
        // This report counts as the host's answer for services that are being located. The exception is a VM that
        // libvirt says was migrated away: it is probably running somewhere, so only a definite answer will do.
        let migrated =
            |record: &ServiceRecord| matches!(record.phase, Phase::Locating { left, .. } if left.may_run_elsewhere());
        let awaits_answer = |record: &ServiceRecord| record.unanswered.contains(&from) && !migrated(record);
        let unanswered = self.services.names_where(awaits_answer).into_iter().filter(|name| name.kind() == kind);
        for name in unanswered.chain(running.iter().cloned()).collect::<BTreeSet<_>>() {
            self.change(&name, |service| {
                if running.contains(&name) { service.found_on(from) } else { service.not_found_on(from) }
            });
        }
    }

    /// A host reports its own size, and the sizes of its domains of one kind.
    fn apply_facts(&mut self, from: NodeId, kind: &str, host: &HostFacts, domains: &BTreeMap<DomainName, Size>) {
        if let Some(former) = self.node(from).and_then(|node| node.cpu())
            && host.cpu.as_ref().is_some_and(|cpu| !cpu.is_like(former))
        {
            self.services.remember_cpus_on(from, &former.clone());
        }
        let differed = self.membership.cpus_differ();
        self.membership.note_facts(from, host);
        if self.membership.cpus_differ() != differed {
            // Hosts report the CPU models of their guests only while that matters.
            self.services.refresh_all_on_hosts();
        }
        for (domain, size) in domains {
            let Ok(name) = ServiceName::of_kind(kind, domain) else { continue };
            self.services.note_size(&name, *size);
        }
    }
}

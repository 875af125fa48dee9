//! Random entries: plausible ones, impossible ones, and mixtures.
//!
//! Most random entries change nothing, because they do not fit the state. So half of them answer the work that the
//! state wants done, as a driver would, with successes and failures. Only such sequences reach all phases.

mod hosts;
pub(crate) mod kinds;
mod resource_groups;
mod witness;

use super::written::{Dice, NONSENSE, file};
use belay_engine::state::State;
use belay_engine::work::WorkKind;
use belay_proto::DefinitionText;
use belay_proto::disk_lock::{HeldLock, LockNews};
use belay_proto::disks::{DiskFacts, KnownDisk};
use belay_proto::entry::{
    Entry, EntryPayload, FenceOutcome, GoneReason, Member, Observation, SignOfLife, View, WorkOutcome,
};
use belay_proto::guest::{Doubt, Hang, Hung};
use belay_proto::local_state::{LocalStateItem, Part};
use belay_proto::migration::Transfer;
use belay_proto::patch::{PatchChoice, PatchOptions, PatchOrder, PatchTask};
use belay_proto::renewal::{Progress, RenewalStep};
use belay_proto::ring::{RingId, RoundId};
use belay_proto::{
    BootId, ClusterRequest, Incarnation, Index, NodeId, NodeMode, OwnershipEpoch, Protocol, Request, RequestId,
    ServiceName, ServiceRequest, ServiceState, Span, Term, Timestamp,
};
use resource_groups::file_with_resource_groups;

/// The members of the simplest configuration, an unknown one, and numbers at the limits.
const NODES: [u32; 10] = [1, 2, 3, 1, 2, 3, 4, 5, 9, 0];

const SERVICES: [&str; 17] = [
    "vm:a",
    "vm:b",
    "vm:c",
    "vm:a",
    "vm:b",
    "vm:c",
    "vm:d",
    "vm:e",
    "vm:f",
    "vm:g",
    "vm:h",
    "vm:nobody",
    "service:a",
    "service:a",
    "service:b",
    "vm:i",
    "x:ä€😀",
];

/// Texts that an attacker could write into an entry.
const HOSTILE: [&str; 8] = [
    "",
    "\0",
    "line\nbreak\r\n",
    "\u{1b}[31mred",
    "\u{202e}gnp.exe",
    "{\"json\":[",
    "a:b:c",
    "'; drop table history; --",
];

/// Generates one entry after another.
pub(crate) struct EntryGenerator<'w, 'd> {
    pub(crate) dice: &'w mut Dice<'d>,
    pub(crate) clock: u64,
    pub(crate) version: u64,
    pub(crate) round: u64,
}

impl<'w, 'd> EntryGenerator<'w, 'd> {
    pub(crate) fn new(dice: &'w mut Dice<'d>) -> Self {
        Self { dice, clock: 1_000_000, version: 1, round: 0 }
    }

    /// The first entries: a view of three members, a configuration, and their inventories.
    pub(crate) fn first_entries(&mut self) -> Vec<Entry> {
        let written = file_with_resource_groups(self.dice, 1);
        let usable = belay_config::read("cluster.conf", &written).cluster.is_some();
        // Without a valid configuration there would be nothing to decide.
        let config = EntryPayload::Config { text: if usable { written } else { file(&mut Dice::new(&[]), 1) } };
        let member = |node| Member::new(NodeId(node), boot("boot"), Incarnation(1));
        let members: Vec<Member> = (1..=3).map(member).collect();
        let hosts = members.iter().map(|member| member.node).collect();
        let view = EntryPayload::View(View {
            round: self.round(),
            ring: RingId::default(),
            term: Term(1),
            members,
            hosts,
            ..View::default()
        });
        let inventory =
            |kind: &str| EntryPayload::Inventory { kind: kind.into(), boot: boot("boot"), running: Vec::new() };
        let inventories = (1..=3).flat_map(|node| ["vm", "service"].map(|kind| (node, inventory(kind))));
        let said = [(1, view), (1, config)].into_iter().chain(inventories);
        let time = Timestamp(self.clock);
        said.map(|(from, what)| Entry::new(NodeId(from), time, what)).collect()
    }

    /// The next entry.
    pub(crate) fn next(&mut self, state: &State) -> Entry {
        let (from, what) = match self.dice.below(30) {
            0 if self.dice.once_in(2) => (self.node(), self.votes_stored(state)),
            0 if self.dice.once_in(3) => {
                (self.node(), EntryPayload::WallClock { ahead: [i64::MIN, -9000, 0, i64::MAX][self.dice.below(4)] })
            }
            0 => (self.node(), EntryPayload::Tick),
            1..=11 => self.answer(state),
            12 => self.inventory(state),
            13 | 14 => (self.node(), self.view(state)),
            15 => (self.node(), self.config()),
            16 if self.dice.once_in(3) => (self.node(), self.local_state(state)),
            16..=18 => (self.node(), self.request(state)),
            19 => (self.node(), self.outcome(state)),
            20 if self.dice.once_in(3) => (self.node(), self.found_definition(state)),
            20 if self.dice.once_in(3) => (self.node(), self.disks()),
            20 | 24 => (self.node(), self.observation(state)),
            21 if self.dice.once_in(3) => (self.node(), self.trouble()),
            21 if self.dice.once_in(3) => (self.node(), self.checked()),
            21 if self.dice.once_in(3) => (self.node(), self.devices_checked()),
            21 => (self.node(), self.facts()),
            22 => (self.node(), self.fence_outcome()),
            23 => (self.node(), self.leave_or_silence(state)),
            25 if self.dice.once_in(2) => (self.node(), self.witness_report(state)),
            _ => self.about_a_resource_group(state),
        };
        let mut entry = Entry::new(from, self.time(), what);
        if self.dice.once_in(8) {
            entry.protocol = Protocol(u16::MAX);
        }
        entry
    }

    /// Time usually advances. A member's clock may also be far behind, or rarely have any value.
    fn time(&mut self) -> Timestamp {
        match self.dice.below(40) {
            36 => return Timestamp(0),
            37 => self.clock = self.clock.saturating_add(86_400_000),
            38 => self.clock = self.clock.saturating_add(660_000),
            39 if self.dice.once_in(20) => return Timestamp(u64::MAX),
            step => self.clock = self.clock.saturating_add(step as u64 * 400),
        }
        Timestamp(self.clock)
    }

    /// Usually a recent entry, which may have changed the votes.
    fn votes_stored(&mut self, state: &State) -> EntryPayload {
        EntryPayload::VotesStored { changed: Index(state.index().0.saturating_sub(self.dice.below(12) as u64)) }
    }

    fn node(&mut self) -> NodeId {
        if self.dice.once_in(50) { NodeId(u32::MAX) } else { NodeId(NODES[self.dice.below(NODES.len())]) }
    }

    fn service(&mut self) -> ServiceName {
        self.dice.pick(&SERVICES).parse().unwrap()
    }

    fn text(&mut self) -> String {
        match self.dice.below(4) {
            0 | 1 => "a reason".to_owned(),
            2 => self.dice.pick(&HOSTILE).to_owned(),
            _ => self.dice.pick(&NONSENSE).repeat(1 + 100 * self.dice.below(3)),
        }
    }

    fn domain(&mut self) -> String {
        if self.dice.once_in(5) { self.text() } else { self.service().name().to_owned() }
    }

    fn incarnation(&mut self) -> Incarnation {
        Incarnation([1, 1, 1, 2, 3, u64::MAX][self.dice.below(6)])
    }

    fn round(&mut self) -> RoundId {
        self.round += 1;
        RoundId { initiator: NodeId(1), incarnation: Incarnation(1), serial: self.round }
    }

    /// Usually the present epoch of the service.
    fn epoch(&mut self, state: &State, service: &ServiceName) -> OwnershipEpoch {
        let statuses = state.service_statuses();
        let present = statuses.iter().find(|status| status.name == *service).map_or(0, |status| status.epoch.0);
        OwnershipEpoch(match self.dice.below(8) {
            5 => present.saturating_sub(1),
            6 => present.saturating_add(1),
            7 => [0, u64::MAX][self.dice.below(2)],
            _ => present,
        })
    }

    /// A member reports the outcome of its work.
    fn answer(&mut self, state: &State) -> (NodeId, EntryPayload) {
        let first = self.dice.below(5);
        for offset in 0..5 {
            let node = NodeId(1 + (first + offset) as u32 % 5);
            let work = state.assignments(node, state.index()).work;
            if !work.is_empty() {
                let which = self.dice.below(work.len());
                return (node, self.report(&work[which].what));
            }
        }
        (self.node(), EntryPayload::Tick)
    }

    fn report(&mut self, work: &WorkKind) -> EntryPayload {
        let bad = self.dice.once_in(4);
        let (vm, outcome) = match work {
            WorkKind::RestartStoppedResources(vm) => {
                (vm, WorkOutcome::Convalesced { trouble: bad.then(|| self.text()) })
            }
            WorkKind::Start(vm) if bad && vm.name.is_resource_group() && self.dice.once_in(2) => {
                (vm, WorkOutcome::StopFailed { reason: self.text() })
            }
            WorkKind::Start(vm) if bad && self.dice.once_in(2) => {
                (vm, WorkOutcome::NeedsDisks { claims: self.claims() })
            }
            WorkKind::Start(vm) if bad && self.dice.once_in(3) => {
                let image = self.dice.once_in(2).then(|| self.text());
                (vm, WorkOutcome::DiskLocked(HeldLock { image, error: self.text() }))
            }
            WorkKind::Start(vm) if bad => (vm, WorkOutcome::StartFailed { reason: self.text() }),
            WorkKind::Start(vm) => (vm, WorkOutcome::Started),
            WorkKind::Stop(vm) if bad && self.dice.once_in(3) => {
                (vm, WorkOutcome::StopNotDelivered { reason: self.text() })
            }
            WorkKind::Stop(vm) if bad => (vm, WorkOutcome::StopFailed { reason: self.text() }),
            WorkKind::Stop(vm) if self.dice.once_in(5) => (vm, WorkOutcome::Killed),
            WorkKind::Stop(vm) => (vm, WorkOutcome::Stopped),
            WorkKind::Migrate { service: vm, .. } if bad && self.dice.once_in(2) => (
                vm,
                WorkOutcome::MigrationPostponed { job: belay_proto::migration::ForeignJob::Backup, aborted: false },
            ),
            WorkKind::Migrate { service: vm, .. } => (vm, WorkOutcome::MigrateEnded { ok: !bad, reason: self.text() }),
            WorkKind::Probe(vm) if bad => (vm, WorkOutcome::Received { ran: self.dice.once_in(2) }),
            WorkKind::Probe(vm) => (vm, WorkOutcome::Looked { running: self.dice.once_in(2) }),
            WorkKind::StopStray(vm) => (vm, WorkOutcome::StrayStopped),
            WorkKind::Fence(fence) if self.dice.once_in(5) => {
                let powered = SignOfLife::PoweredOn { device: self.text() };
                let sign = if bad { powered } else { SignOfLife::Links { up: vec![1], down: vec![0] } };
                return EntryPayload::SignOfLife { victim: fence.victim, attempt: fence.attempt, sign };
            }
            WorkKind::Fence(fence) => {
                let outcome = if bad {
                    FenceOutcome::Failed { reason: self.text(), faults: Vec::new() }
                } else if fence.may_be_off && self.dice.once_in(2) {
                    FenceOutcome::FoundOff { method: "1".to_owned() }
                } else {
                    let switch_on = if self.dice.once_in(2) { vec![0] } else { Vec::new() };
                    FenceOutcome::Confirmed { method: "1".to_owned(), switch_on }
                };
                return EntryPayload::FenceOutcome { victim: fence.victim, attempt: fence.attempt, outcome };
            }
            WorkKind::SwitchOn(on) | WorkKind::Unfence(on) => {
                let outcome =
                    if bad { FenceOutcome::StaysOff { reason: self.text() } } else { FenceOutcome::SwitchedOn };
                return EntryPayload::FenceOutcome { victim: on.victim, attempt: on.attempt, outcome };
            }
        };
        EntryPayload::Outcome { service: vm.name.clone(), epoch: vm.epoch, outcome }
    }

    /// Usually what the member should run, sometimes with a domain missing or added.
    fn inventory(&mut self, state: &State) -> (NodeId, EntryPayload) {
        let node = self.node();
        let present = state.view().and_then(|view| view.members.iter().find(|member| member.node == node));
        let boot = if self.dice.once_in(8) { boot("other") } else { present.map_or(boot("boot"), |m| m.boot.clone()) };
        let statuses = state.service_statuses();
        let kind = if self.dice.once_in(3) { ServiceName::RESOURCE_GROUP } else { ServiceName::VM };
        let here = statuses.iter().filter(|status| status.owner == Some(node) && status.state == ServiceState::Started);
        let here = here.filter(|status| status.name.kind() == kind);
        let mut running: Vec<String> = here.map(|status| status.name.name().to_owned()).collect();
        running.retain(|_| !self.dice.once_in(6));
        while self.dice.once_in(4) {
            let stranger = self.domain();
            running.push(stranger);
        }
        (node, EntryPayload::Inventory { kind: kind.into(), boot, running })
    }

    /// Members join and leave, usually in an orderly way.
    fn view(&mut self, state: &State) -> EntryPayload {
        let mut members = Vec::new();
        let mut hosts = Vec::new();
        let mut cannot_follow = Vec::new();
        for node in 1..=5 {
            let before = state.view().and_then(|view| view.members.iter().find(|member| member.node == NodeId(node)));
            let mut member = before.cloned().unwrap_or(Member::new(NodeId(node), boot("boot"), self.incarnation()));
            match self.dice.below(8) {
                4 => {
                    member.boot = boot(self.dice.pick(&["boot2", "boot3"]));
                    member.incarnation = Incarnation(member.incarnation.0.saturating_add(1));
                }
                5 => member.incarnation = self.incarnation(),
                6 => member.diverged = true,
                7 => {
                    if self.dice.once_in(2) {
                        hosts.push(member.node);
                        cannot_follow.extend(self.dice.once_in(3).then_some(member));
                    }
                    continue;
                }
                _ => {}
            }
            if node <= 3 || self.dice.once_in(3) {
                hosts.push(member.node);
                members.push(member);
            }
        }
        if self.dice.once_in(10) {
            members.reverse();
            members.extend(members.first().cloned());
            hosts.clear();
        }
        let ring = RingId { representative: self.node(), sequence: self.round };
        let term = Term(if self.dice.once_in(10) { u64::MAX } else { self.round });
        EntryPayload::View(View {
            round: self.round(),
            ring,
            term,
            members,
            hosts,
            cannot_follow,
            after_outage: self.dice.once_in(4),
        })
    }

    fn config(&mut self) -> EntryPayload {
        self.version += 1;
        let version = if self.dice.once_in(6) { 0 } else { self.version };
        let text = if self.dice.once_in(10) { self.text() } else { file_with_resource_groups(self.dice, version) };
        EntryPayload::Config { text }
    }

    fn request(&mut self, state: &State) -> EntryPayload {
        let service = self.service();
        let node = self.node();
        let target = if self.dice.once_in(2) { Some(node) } else { None };
        let span = Span([60_000, 0, u64::MAX][self.dice.below(3)]);
        let request: Request = match self.dice.below(27) {
            0 | 1 => ServiceRequest::Enable { service, target, by_domain: self.dice.once_in(3) }.into(),
            2 => ServiceRequest::Disable { service }.into(),
            3 => ServiceRequest::Stop { service }.into(),
            4 => ServiceRequest::Restart { service }.into(),
            5 => ServiceRequest::Relocate { service, target }.into(),
            6 => ServiceRequest::Test { service, target: node }.into(),
            7 | 8 => ServiceRequest::Migrate { service, target: node }.into(),
            9 => ServiceRequest::Freeze { service }.into(),
            10 => ServiceRequest::Unfreeze { service }.into(),
            11 => ServiceRequest::Convalesce { service }.into(),
            12 => ClusterRequest::Lock {}.into(),
            13 => ClusterRequest::Unlock {}.into(),
            14 | 15 => {
                let mode = [NodeMode::Active, NodeMode::Maintenance, NodeMode::Standby][self.dice.below(3)];
                ClusterRequest::SetMode { node, mode, reason: self.text() }.into()
            }
            16 if self.dice.once_in(2) => ClusterRequest::Disarm { span, reason: self.text() }.into(),
            16 => ClusterRequest::Arm {}.into(),
            17 if self.dice.once_in(3) => {
                let (target, file) = ("vda".to_owned(), format!("/vms/{}", self.dice.below(4)));
                ClusterRequest::UseDisk { vm: service, target, file, format: Some("raw".to_owned()) }.into()
            }
            17 => ClusterRequest::RevertDefinition { vm: service }.into(),
            18 => {
                let text = self.definition(&service);
                ClusterRequest::Define { vm: service, text, replaces: self.dice.below(3) as u64 }.into()
            }
            19 if node == NodeId(1) => ClusterRequest::ShutDown {}.into(),
            19 if node == NodeId(2) => ClusterRequest::CancelShutdown {}.into(),
            19 if self.dice.once_in(2) => ClusterRequest::Renew {}.into(),
            19 if self.dice.once_in(2) => {
                let step = [RenewalStep::Ready, RenewalStep::Uses, RenewalStep::Done][self.dice.below(3)];
                let trouble = self.dice.once_in(4).then(|| "a full disk".to_owned());
                ClusterRequest::ReportRenewal { round: 1, progress: Progress { step, trouble, ..Progress::default() } }
                    .into()
            }
            19 => ClusterRequest::WriteCorosync {}.into(),
            20 if self.dice.once_in(2) => ClusterRequest::Trust { node }.into(),
            20 => ClusterRequest::CheckVms {}.into(),
            21 => ClusterRequest::Fence { node }.into(),
            22 => ClusterRequest::Unfence { node }.into(),
            23 => ClusterRequest::AwaitDown { node, failed_ago: span }.into(),
            24 | 25 => self.planned_work(state, service, span).into(),
            _ => {
                let storage_cut_off =
                    state.protocol().has(belay_proto::ReplayRule::RingMembersAreNotOff) && node.0 % 2 == 1;
                ClusterRequest::AcknowledgeFence { node, storage_cut_off, ignore_ping: false }.into()
            }
        };
        // Sometimes an id that was used before.
        let id = if self.dice.once_in(5) {
            "again".to_owned()
        } else {
            format!("r-{}-{}", self.clock, self.dice.below(1000))
        };
        EntryPayload::Request { id: id.parse::<RequestId>().unwrap(), by: self.text(), request }
    }

    fn planned_work(&mut self, state: &State, vm: ServiceName, watch: Span) -> ClusterRequest {
        let unknown = PatchOrder { number: state.index(), time: state.time(), task: PatchTask::Ready };
        match self.dice.below(5) {
            0 if self.dice.once_in(3) => ClusterRequest::ClearAlarm { vm },
            0 => ClusterRequest::CancelMigration { vm },
            1 => {
                let hosts = (0..self.dice.below(3)).map(|_| self.node()).collect();
                ClusterRequest::Patch(PatchOptions { hosts, reboot: true, restart_vms: true, watch })
            }
            2 => ClusterRequest::SteerPatch {
                node: self.dice.once_in(3).then(|| self.node()),
                choice: [PatchChoice::Resume, PatchChoice::Skip, PatchChoice::Abort][self.dice.below(3)],
            },
            _ => {
                let order = state.online().find_map(|host| state.patch_order(host)).unwrap_or(unknown);
                ClusterRequest::ReportPatch { order, failure: self.dice.once_in(4).then(|| self.text()) }
            }
        }
    }

    fn outcome(&mut self, state: &State) -> EntryPayload {
        let service = self.service();
        let epoch = self.epoch(state, &service);
        let outcome = match self.dice.below(9) {
            0 => WorkOutcome::Started,
            1 => WorkOutcome::StartFailed { reason: self.text() },
            2 if self.dice.once_in(3) => WorkOutcome::NothingToStop,
            2 => WorkOutcome::Stopped,
            3 => WorkOutcome::StopFailed { reason: self.text() },
            4 => WorkOutcome::MigrateEnded { ok: self.dice.once_in(2), reason: self.text() },
            5 => WorkOutcome::Looked { running: self.dice.once_in(2) },
            6 => WorkOutcome::Received { ran: self.dice.once_in(2) },
            7 => WorkOutcome::Convalesced { trouble: self.dice.once_in(2).then(|| self.text()) },
            _ => WorkOutcome::StrayStopped,
        };
        EntryPayload::Outcome { service, epoch, outcome }
    }

    fn observation(&mut self, state: &State) -> EntryPayload {
        let service = self.service();
        let epoch = self.epoch(state, &service);
        let seen = match self.dice.below(16) {
            0 if self.dice.once_in(4) => Observation::Gone { why: GoneReason::Saved },
            0 => Observation::Gone { why: GoneReason::Died },
            1 => Observation::Gone { why: GoneReason::GuestShutdown },
            2 => Observation::Gone { why: GoneReason::Missing },
            3 => Observation::Gone { why: GoneReason::Migrated },
            4 if self.dice.once_in(4) => Observation::HaltedCopy,
            4 => Observation::Running,
            5 => Observation::Paused { why: self.text().into() },
            6 => Observation::Resumed,
            7 if self.dice.once_in(2) => Observation::QemuDidNotStart { error: self.text() },
            7 => Observation::Rebooted,
            8 if self.dice.once_in(2) => Observation::DiskLock(LockNews::Released),
            8 => Observation::IoError { detail: self.text().into() },
            9 => Observation::Gone { why: GoneReason::Interrupted },
            10 => Observation::Gone { why: GoneReason::Halted },
            11 => Observation::Panicked { restarted: self.dice.once_in(2) },
            12 => {
                let what = if self.dice.once_in(2) { Hung::Qemu } else { Hung::Guest };
                let hang = Hang { what, doubt: self.dice.once_in(3).then_some(Doubt::Early) };
                Observation::Health { hang: (!self.dice.once_in(4)).then_some(hang), screenshot: Some(self.text()) }
            }
            13 => Observation::Transfers(Transfer { left_bytes: u64::MAX, ..Transfer::default() }),
            14 if self.dice.once_in(2) => self.mobility(),
            14 => Observation::Switched { pause: Span(u64::MAX) },
            _ => Observation::Unknown { reason: self.text() },
        };
        EntryPayload::Observation { service, epoch, seen }
    }

    fn definition(&mut self, vm: &ServiceName) -> DefinitionText {
        if self.dice.once_in(5) {
            return self.text().into();
        }
        let memory = self.dice.below(4);
        format!("<domain><name>{}</name><memory>{memory}000</memory></domain>", vm.name()).into()
    }

    fn found_definition(&mut self, state: &State) -> EntryPayload {
        let vm = self.service();
        let version = state.definition(&vm).map_or(0, |definition| definition.version);
        let version = if self.dice.once_in(5) { u64::MAX } else { version };
        let text = if self.dice.once_in(3) { None } else { Some(self.definition(&vm)) };
        match self.dice.below(5) {
            0 if self.dice.once_in(3) => EntryPayload::FileRead { vm, text: text.unwrap_or_default() },
            0 => EntryPayload::SetAside { vm, text },
            1 => EntryPayload::Choices { vm, choices: std::sync::Arc::new([(self.text(), self.text())].into()) },
            2 if version % 4 == 3 => EntryPayload::StartedWith { vm, text: text.unwrap_or_default() },
            2 => EntryPayload::Edited { vm, version, text: text.unwrap_or_default(), claims: None },
            _ => {
                EntryPayload::FoundDefinition { vm, version, text, outdated: version % 3 == 2, live: version % 2 == 1 }
            }
        }
    }

    fn disks(&mut self) -> EntryPayload {
        let vm = self.service();
        let file = |number: usize| format!("file /vms/{number}");
        let element = |now: &str| format!("<disk type='file'><source file='{now}'/><target dev='vda'/></disk>").into();
        let [was, now] = [(); 2].map(|()| Some(self.dice.below(4)).filter(|number| *number > 0).map(file));
        let element = if was == now { None } else { now.as_deref().map(element) };
        let disk = KnownDisk { target: "vda".to_owned(), was, now, element, format: None, facts: DiskFacts::default() };
        EntryPayload::Disks { vm, disks: if self.dice.once_in(4) { Vec::new() } else { vec![disk] }.into() }
    }

    fn local_state(&mut self, state: &State) -> EntryPayload {
        let vm = self.service();
        let epoch = self.epoch(state, &vm);
        if self.dice.once_in(3) {
            let trouble = if self.dice.once_in(2) { None } else { Some(self.text()) };
            return EntryPayload::PutBack { vm, epoch, trouble };
        }
        let part = [Part::Tpm, Part::Variables, Part::Snapshots, Part::Checkpoints][self.dice.below(4)];
        let files = if self.dice.once_in(4) { Err(self.text()) } else { Ok(self.text().into()) };
        let storage = if self.dice.once_in(4) { Some(self.text()) } else { None };
        let carried = if self.dice.once_in(5) {
            None
        } else {
            Some(LocalStateItem { files, storage, changed: None, deleted: false })
        };
        EntryPayload::Carried { vm, epoch, part, carried }
    }
}

fn boot(name: &str) -> BootId {
    name.parse().unwrap()
}

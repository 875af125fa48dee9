//! Computes the keys under which the [index](super::index) lists a service. Most services are simply running or
//! stopped, and have only a few.

use super::guest_cpu::GuestCpu;
use super::record::{Moves, ServiceRecord};
use super::resources::ResourceGroupRecord;
use super::stored_reasons::MoveWait;
use crate::abilities::Abilities;
use crate::life::{Phase, StartWhen};
use crate::overview::size_of;
use crate::placement::Demand;
use crate::reason::StartBlocker;
use crate::state::context::Context;
use crate::state::guard::PlacedDemand;
use belay_config::model::Policy;
use belay_proto::disk_claims::DiskClaims;
use belay_proto::guest::Hang;
use belay_proto::migration::Unmigratable;
use belay_proto::{NodeId, OwnershipEpoch, ReplayRule, ServiceName, ServiceState, Span, Timestamp};

/// A reason why a plan or a host may need to find a service that the current entry does not mention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum IndexKey {
    /// It may run on this host.
    On(NodeId),
    /// This host may have work on it.
    Work(NodeId),
    /// A shutdown would wait for it.
    ToStop,
    /// A request for it is in progress or queued.
    Requests,
    /// It has extra copies.
    Copies,
    /// A host other than its owner may have it, and that needs to be resolved.
    InDoubt,
    /// A guard has frozen it.
    InvariantViolation,
    /// It is failed.
    Failed,
    /// It is a VM that hangs.
    Hangs,
    /// It is a resource group that its host failed to stop.
    NotStopped,
    /// A request stops it when its dependants have stopped.
    DependantsFirst,

    /// It should be running, and is waiting to be placed.
    NeedsHost,
    /// It needs a host, and would like this one.
    Prefers(NodeId),
    /// It needs a host, but other services leave no capacity for it.
    NeedsRoom,
    /// It needs a host, and is exclusive.
    NeedsEmptyHost,
    /// It needs a host, and the rest of its affinity group is moving to one where it can start.
    Meets,

    /// It is being migrated.
    Migrates,
    /// It has a home, may be misplaced, or has a pending or failed migration.
    HasMoves,
    /// An administrator asked for its migration.
    AskedToMove,
    /// It may violate a placement rule, or is following its affinity group.
    Misplaced,
    /// Its migration has not begun.
    MoveWaits,
    /// Its migration is blocked by something other than the lack of a free slot.
    MoveBlocked,
    /// It still has migration state, although it is no longer running.
    OldMoves,
    /// It runs on this host, which is its home.
    AtHome(NodeId),
    /// It runs on another host than this one, which is its home.
    AwayFrom(NodeId),
    /// Its failover domain does not allow its home.
    HomeForbidden,
    /// This host is one of its failback targets.
    Better(NodeId),
}

/// The order in which services start.
///
/// Exclusive services come first, by importance, because they need an empty host. The others follow by priority, where
/// a service inherits the priority of a more urgent dependant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    shares_host: bool,
    importance: Option<u32>,
    priority: u32,
}

impl Rank {
    pub(crate) const FIRST: Self = Self { shares_host: false, importance: None, priority: 0 };
    pub(crate) const LAST: Self = Self { shares_host: true, importance: Some(u32::MAX), priority: u32::MAX };

    pub(crate) fn of(context: &Context, name: &ServiceName, policy: Option<&Policy>) -> Self {
        let (exclusive, own) = policy.map_or((None, 0), |policy| (policy.exclusive, policy.priority));
        let inherited = if context.has(ReplayRule::DependantsLendPriority) {
            context.rules().priority_of_dependants(name)
        } else {
            None
        };
        let importance = exclusive.and_then(|_| context.rules().importance(name));
        Self { shares_host: importance.is_none(), importance, priority: inherited.unwrap_or(own).min(own) }
    }
}

/// A queue of migrations that share a source and the same constraints on their target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lane {
    pub(crate) from: NodeId,
    /// The target that a group or an administrator has named.
    named: Option<NodeId>,
    home: Option<NodeId>,
}

/// All keys of one service.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct IndexKeys {
    pub(super) keys: Vec<IndexKey>,
    /// The host that is starting it, and the time after which the start no longer occupies a start slot.
    pub(super) start: Option<(NodeId, Timestamp)>,
    /// The host on which it waits for a start slot.
    pub(super) queue: Option<(NodeId, Rank)>,
    /// When its next round of starts begins.
    pub(super) start_retry: Option<Timestamp>,
    /// Where it waits for a migration slot, and its priority.
    pub(super) lane: Option<(Lane, u32)>,
    /// When its next round of migrations begins.
    pub(super) move_retry: Option<Timestamp>,
    /// Until when it waits for the reboot of a host.
    pub(super) returns: Option<(Timestamp, NodeId)>,
    /// The host that runs it, and how long a shutdown of that host may wait before it stops the service.
    pub(super) running: Option<(NodeId, Span)>,
    /// The hosts on which it uses capacity.
    pub(super) hosts: Vec<NodeId>,
    pub(super) demand: Demand,
    pub(super) claim: PlacedDemand,
    /// The disks of a VM, unless it has none.
    pub(super) disks: Option<DiskClaims>,
    pub(super) host_view: Option<HostView>,
}

/// The facts about a service that every host is given. When they change, hosts refresh the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HostView {
    epoch: OwnershipEpoch,
    state: ServiceState,
    hosts: [Option<NodeId>; 2],
    owner: Option<NodeId>,
    /// The host on which it ran last.
    ran_on: Option<NodeId>,
    has_rested: bool,
    /// Since when it has been running nowhere. Its last host has seen every definition from before that time.
    rests_since: Option<Timestamp>,
    /// The only host where libvirt may start it without Belay.
    manual_start_host: Option<NodeId>,
    frozen: bool,
    /// Whether its guest is paused.
    paused: bool,
    hang: Option<Hang>,
    awaits_pass: bool,
    has_cpu_model: bool,
    unmigratable: Option<Unmigratable>,
    tree: Option<Box<ResourceGroupRecord>>,
}

impl IndexKeys {
    pub(super) fn of(context: &Context, name: &ServiceName, policy: Option<&Policy>, record: &ServiceRecord) -> Self {
        let (phase, moves) = (&record.phase, &record.moves);
        let mut mark = Self {
            keys: keys_of(context, name, policy, record),
            queue: match record.queued_on() {
                Some(host) if !record.waits_for_lock() => Some((host, Rank::of(context, name, policy))),
                _ => None,
            },
            start_retry: record.retry_at(),
            move_retry: if phase.counts_as_started() { moves.retry_at } else { None },
            demand: Demand {
                size: size_of(policy, record),
                exclusive: policy.is_some_and(|policy| policy.exclusive.is_some()),
            },
            claim: PlacedDemand::of(policy, record),
            disks: (!record.claims.is_empty()).then(|| record.claims.clone()),
            host_view: Some(HostView {
                epoch: record.epoch,
                state: phase.shown(),
                hosts: phase.hosts(),
                owner: phase.owner(),
                ran_on: record.host_history.ran_on,
                has_rested: record.host_history.has_rested,
                rests_since: if phase.owner().is_none() {
                    record.host_history.ran_on.and(record.transition)
                } else {
                    None
                },
                manual_start_host: record.manual_start_host(),
                frozen: record.frozen,
                paused: record.guest_pause().is_some(),
                hang: record.hang(),
                awaits_pass: record.guest.awaits_pass,
                has_cpu_model: record.guest_cpu.as_ref().is_some_and(GuestCpu::is_model),
                unmigratable: record.unmigratable,
                tree: Abilities::of(name).stops_in_part.then(|| Box::new(record.resource_group.clone())),
            }),
            ..Self::default()
        };
        record.each_host(|host| mark.hosts.push(host));
        if phase.counts_as_started() && !record.frozen {
            mark.running = phase.owner().map(|owner| (owner, context.time_before_stop_with(policy)));
        }
        match *phase {
            Phase::Starting { owner } => {
                mark.start = record.transition.zip(policy).map(|(began, policy)| (owner, began + policy.start_timeout));
            }
            Phase::Started { owner } if matches!(moves.waits, Some(MoveWait::Turn(_))) => {
                let lane = Lane { from: owner, named: moves.follows.or(moves.asked), home: record.home };
                mark.lane = Some((lane, policy.map_or(0, |policy| policy.priority)));
            }
            Phase::Stopped { wanted: StartWhen::OnReturn { of, until } } => mark.returns = Some((until, of)),
            _ => {}
        }
        mark
    }

    /// The hosts on which it uses capacity, or has reserved it while it is queued.
    pub(super) fn booked(&self) -> impl Iterator<Item = NodeId> {
        self.hosts.iter().copied().chain(self.queue.map(|(host, _)| host))
    }

    /// Whether the change to `after` frees capacity on any host.
    pub(super) fn frees_room(&self, after: &Self) -> bool {
        let (was, is) = (self.demand.size, after.demand.size);
        let shrinks = is.memory_mib < was.memory_mib || is.vcpus < was.vcpus || is.huge_pages_mib != was.huge_pages_mib;
        self.booked().any(|host| shrinks || after.booked().all(|other| other != host))
    }
}

fn keys_of(context: &Context, name: &ServiceName, policy: Option<&Policy>, record: &ServiceRecord) -> Vec<IndexKey> {
    let (phase, moves) = (&record.phase, &record.moves);
    let (needs_host, migrates) = (record.needs_host(), matches!(phase, Phase::Migrating { .. }));
    let has_copies = !record.extra_copies.is_empty();
    let is_asked = !record.unanswered.is_empty()
        || !record.resource_group.is_clear()
        || needs_host && !record.resource_group.held_by_programs.is_empty();
    let is_doubted = has_copies || is_asked || !record.suspects.is_empty() && is_busy(record);
    let forbidden = |home| !policy.is_some_and(|policy| context.allows(policy, home));
    let plain = [
        (IndexKey::ToStop, record.is_to_stop()),
        (IndexKey::Requests, record.has_requests()),
        (IndexKey::Copies, has_copies),
        (IndexKey::InDoubt, is_doubted),
        (IndexKey::InvariantViolation, record.violation.is_some()),
        (IndexKey::NotStopped, matches!(phase, Phase::Failed { .. }) && Abilities::of(name).stops_in_part),
        (IndexKey::Failed, matches!(phase, Phase::Failed { .. })),
        (IndexKey::Hangs, record.hang().is_some()),
        (IndexKey::DependantsFirst, record.resource_group.dependants_first),
        (IndexKey::NeedsHost, needs_host),
        (IndexKey::NeedsRoom, needs_host && record.blocker().is_some_and(StartBlocker::is_about_room)),
        (IndexKey::NeedsEmptyHost, needs_host && policy.is_some_and(|policy| policy.exclusive.is_some())),
        (IndexKey::Meets, needs_host && record.attempts.meets_at.is_some()),
        (IndexKey::Migrates, migrates),
        (IndexKey::HasMoves, record.has_moves()),
        (IndexKey::AskedToMove, moves.asked.is_some()),
        (IndexKey::Misplaced, record.misplaced || moves.follows.is_some()),
        (IndexKey::MoveWaits, moves.waits.is_some()),
        (IndexKey::MoveBlocked, matches!(moves.waits, Some(MoveWait::Blocked(_)))),
        (IndexKey::OldMoves, !phase.counts_as_started() && !migrates && *moves != Moves::default()),
        (IndexKey::HomeForbidden, record.home.is_some_and(forbidden)),
    ];
    let mut all: Vec<IndexKey> = plain.into_iter().filter_map(|(key, holds)| holds.then_some(key)).collect();
    let hosts = || phase.hosts().into_iter().flatten();
    all.extend(hosts().map(IndexKey::On));
    let has_work = has_copies || record.resource_group.convalesces.is_some() || record.retries_stop_on().is_some();
    all.extend(hosts().filter(|host| has_work || phase.task(*host).is_some()).map(IndexKey::Work));
    all.extend(record.extra_copies.keys().copied().map(IndexKey::Work));
    if record.transition.is_some() {
        all.extend(record.unanswered.iter().copied().map(IndexKey::Work));
    }
    if needs_host {
        all.extend(record.attempts.prefer.map(IndexKey::Prefers));
    }
    all.extend(record.failback_targets.iter().copied().map(IndexKey::Better));
    if let Some(home) = record.home
        && phase.counts_as_started()
    {
        all.push(if phase.owner() == Some(home) { IndexKey::AtHome(home) } else { IndexKey::AwayFrom(home) });
    }
    all
}

/// Whether any work on the service is pending. If not, a copy that a failed stop may have left is no reason to fence a
/// host.
fn is_busy(record: &ServiceRecord) -> bool {
    let is_idle = match record.phase {
        Phase::Stopped { wanted } => matches!(wanted, StartWhen::AtNextView | StartWhen::WhenArmed),
        Phase::Disabled | Phase::Failed { .. } | Phase::Started { .. } | Phase::EndedFrozen { .. } => true,
        Phase::Starting { .. } | Phase::Locating { .. } | Phase::Stopping { .. } | Phase::Migrating { .. } => false,
    };
    !is_idle || !record.queue.is_empty() || !record.failback_targets.is_empty() || record.has_moves()
}

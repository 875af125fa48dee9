//! Fencing (STONITH): proving that a lost host runs nothing before its services start elsewhere (invariant S2).
//!
//! A host that stops responding may only be partitioned from the others, with its VMs still writing to shared storage.
//! Recovery therefore takes these steps:
//!
//! 1. If anything is waiting for the lost host, the host becomes a [`Victim`] (`lost_hosts.rs`). It is given time to
//!    return (`grace.rs`), which cancels the fencing. A host that has left on purpose is spared (`excused.rs`).
//! 2. One member makes an attempt: it tries the victim's fence methods in order, and also waits for the victim's
//!    watchdog if that is armed (`watchdog.rs`, `revocation.rs`). If the attempt fails or the member leaves, another
//!    attempt follows, with the members taking turns (`plan/fencing.rs`). There is no limit on attempts, and other
//!    hosts' services are not held up.
//! 3. A reported success is checked against signs of life (`silence.rs`, `veto.rs`), and becomes a [`FencedProof`].
//!    Every way to obtain one is a constructor in [`proof`].
//! 4. The proof releases the victim's services for placement. Powering the host on again is separate work
//!    (`switch_on.rs`), which no service waits for.
//!
//! If the attempts fail and the victim still reaches the storage, it is asked to stop its services (`hand_over.rs`).
//!
//! Reports can arrive arbitrarily late, so attempts are numbered per host and a number is never reused. Suppose that
//! attempts 1 and 2 belong to an earlier loss, after which the host rejoined and started VMs. When it is lost again,
//! `first_attempt` is 3, so a delayed "off" from attempt 2 proves nothing. A success from attempt 3 is valid even after
//! attempt 4 has replaced it, because the host has not been a member since.
//!
//! A device can report "off" although the host is running, for example because of swapped cables or a mistyped address.
//! `methods/` decides which fence methods can be trusted.

mod acknowledgement;
pub(crate) mod awaited;
pub(crate) mod blocklist;
pub(crate) mod checks;
mod excused;
pub(crate) mod faults;
pub mod grace;
pub mod hand_over;
mod late_off;
mod lost_hosts;
pub(crate) mod methods;
pub mod nfs_locks;
mod on_request;
pub mod proof;
pub(crate) mod protection;
mod refusals;
mod removal;
pub mod revocation;
mod signs;
pub(super) mod silence;
mod switch_on;
pub(crate) mod switch_on_request;
mod unfencing;
mod unheard;
mod veto;
pub mod victim;
pub mod watchdog;

use super::context::Context;
use super::journal::node_event;
use super::membership::Membership;
use super::membership::record::{NodeRecord, NodeState};
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::reason::{Absence, FenceMeans, RoutineEvent};
use silence::{Claim, NoSignOfLife};

use awaited::Awaited;

use belay_proto::entry::FenceOutcome;
use belay_proto::fence_fault::MethodFault;
use belay_proto::history::{EventId, EventName};
use belay_proto::{NodeId, ReplayRule, RequestId, Span, Timestamp};
use methods::wrong_devices::{self, MiswiringEvidence, WrongDevices};
use on_request::FenceRequest;
use proof::FencedProof;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
pub use switch_on::SWITCH_ON_ATTEMPTS;
pub(crate) use switch_on::devices as switch_on_devices;
use victim::SwitchOn;
pub use victim::{Attempt, Victim};

/// The delay before a failed attempt is retried (`override_time` in the Red Hat Cluster Suite).
const RETRY_AFTER: Span = Span::seconds(3);

/// How long to wait for a crashed daemon on a running host, if there is no configuration to set `daemon_grace`. systemd
/// restarts the daemon immediately, and an upgrade takes only seconds.
pub const DAEMON_GRACE: Span = Span::seconds(30);

/// The hosts that must be fenced, and the fenced hosts that must be powered on again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Fencing {
    victims: BTreeMap<NodeId, Victim>,
    switch_ons: BTreeMap<NodeId, SwitchOn>,
    /// The hosts that are being fenced on request: an administrator's, or the cluster's own (`on_request.rs`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    asked: BTreeMap<NodeId, FenceRequest>,
    /// The highest attempt number used for each host, across all its losses. Numbers are never reused, so a late report
    /// about an earlier loss cannot be mistaken for one about the current loss.
    attempts: BTreeMap<NodeId, u32>,
    /// Requests from lock managers that are waiting for a host to be proven down.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    awaited: BTreeMap<RequestId, Awaited>,
    #[serde(default, skip_serializing_if = "WrongDevices::is_empty")]
    wrong_devices: WrongDevices,
    /// The methods, by host and name, that have not reported "on" since their outlets changed (`methods/new_outlets.rs`).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    unverified: BTreeSet<(NodeId, String)>,
    /// The confirmations of administrators that wait for the host's heartbeat to stop (`veto.rs`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    held_acknowledgements: BTreeMap<RequestId, veto::HeldAcknowledgement>,
    /// The hosts that have returned during an attempt, each with the time until which its "off" may still take effect.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    late_offs: BTreeMap<NodeId, Timestamp>,
}

impl Fencing {
    pub(crate) fn victims(&self) -> impl Iterator<Item = (NodeId, &Victim)> {
        self.victims.iter().map(|(id, victim)| (*id, victim))
    }

    pub(crate) fn victim(&self, node: NodeId) -> Option<&Victim> {
        self.victims.get(&node)
    }

    /// The highest attempt number used for a host so far.
    pub(crate) fn attempts(&self, node: NodeId) -> u32 {
        self.attempts.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn next_attempt(&mut self, node: NodeId) -> u32 {
        let attempts = self.attempts.entry(node).or_default();
        *attempts = attempts.saturating_add(1);
        *attempts
    }

    /// Makes all future attempt numbers for these hosts exceed `attempts`. After a split brain, this skips the numbers
    /// that the other side may have used (`state/split.rs`).
    pub(super) fn skip_numbers_to(&mut self, attempts: u32, nodes: impl Iterator<Item = NodeId>) {
        for node in nodes {
            let known = self.attempts.entry(node).or_default();
            *known = attempts.max(*known);
        }
    }

    /// Forgets hosts that have been removed from the configuration.
    pub(super) fn drop_removed(&mut self, is_configured: impl Fn(NodeId) -> bool, membership: &Membership) {
        self.victims.retain(|id, _| is_configured(*id));
        self.late_offs.retain(|id, _| is_configured(*id));
        self.switch_ons.retain(|id, _| membership.get(*id).is_some());
        self.attempts.retain(|id, _| membership.get(*id).is_some());
    }

    /// The lost hosts that are neither proven down nor victims yet.
    ///
    /// With `clean_start`, this includes hosts that have never joined, which are then assumed to be off. Without it,
    /// such hosts are left alone, because they may be about to join.
    pub(crate) fn not_accounted_for(&self, overview: Overview<'_>) -> Vec<NodeId> {
        let Overview { context, membership, .. } = overview;
        let clean_start = context.cluster().is_some_and(|config| config.fence_daemon.clean_start);
        let absent = |id, node_state: &NodeState| match node_state {
            NodeState::Unknown => clean_start && NoSignOfLife::of(context, membership, id, Claim::Off).is_some(),
            NodeState::Lost { .. } => !self.is_excused(overview, id),
            _ => false,
        };
        let nodes =
            membership.iter().filter(|(id, record)| absent(*id, &record.node_state) && !self.victims.contains_key(id));
        nodes.map(|(id, _)| id).collect()
    }

    /// Makes an absent host a victim, to be fenced after a delay.
    ///
    /// `joins` says that other members are joining. The absent host may then be about to join too, and gets at least
    /// `post_join_delay`, so that a booting cluster does not fence its slowest host. If the host was never seen and
    /// `clean_start` is set, this returns a proof instead.
    pub(super) fn add_victim(
        &mut self,
        context: &mut Context,
        membership: &Membership,
        node: NodeId,
        joins: bool,
    ) -> Option<FencedProof> {
        let record = membership.get(node)?;
        let name = context.node_name(node);
        let config = context.config()?.clone();
        if record.node_state == NodeState::Unknown && config.fence_daemon.clean_start {
            let silence = NoSignOfLife::of(context, membership, node, Claim::Off)?;
            let text = format!("{name} is assumed to be off, as clean_start says");
            let id = context.note(node_event(EventName::HostAssumedOff, node, text), None);
            return FencedProof::clean_start(silence, &config, &record.node_state, id);
        }
        if context.disarmed.is_some() && !mutant::is(Mutant::DisarmedIsForgotten) {
            return None;
        }
        let delay = delay(context, record, joins);
        let absence = match record.node_state {
            NodeState::Lost { host_alive: true } if record.spared_until.is_some_and(|until| until > context.time) => {
                Absence::DaemonStillSilent
            }
            NodeState::Lost { host_alive: true } => Absence::DaemonGone,
            _ if record.announced.is_some() && self.is_awaited_by_lock_manager(node) => Absence::LeftWithLocks,
            _ if record.announced.is_some() => Absence::LeftWithVms,
            _ => Absence::Vanished,
        };
        let wait = self.wait_for(context, membership, node, delay);
        let text = RoutineEvent::FencingDecided { host: name, absence, wait };
        let id = context.note(node_event(EventName::FencingDecided, node, text), record.last_event);
        let first_attempt = self.attempts(node).saturating_add(1);
        let victim = Victim::new(context.time, first_attempt, id);
        self.victims.insert(node, Victim { not_before: context.time + delay, ..victim });
        None
    }

    /// The victim has left the ring, so more than its daemon has failed. Replaces the daemon's grace period with the
    /// delay for a lost host, if that expires sooner.
    pub(super) fn shorten_grace(&mut self, context: &Context, membership: &Membership, node: NodeId) {
        let delay = membership.get(node).map_or(Span::ZERO, |record| delay(context, record, false));
        if let Some(victim) = self.victims.get_mut(&node) {
            victim.not_before = victim.not_before.min(context.time + delay);
        }
    }

    /// A request to fence the victim immediately has ended, so the normal delay applies again.
    fn restore_delay(&mut self, context: &Context, membership: &Membership, node: NodeId) {
        let delay = membership.get(node).map_or(Span::ZERO, |record| delay(context, record, false));
        if let Some(victim) = self.victims.get_mut(&node) {
            victim.not_before = victim.not_before.max(context.time + delay);
        }
    }

    /// Abandons the current attempt on a victim and restarts its delay, using the delay for joining hosts.
    fn begin_again(&mut self, context: &Context, membership: &Membership, node: NodeId) {
        if let Some((victim, record)) = self.victims.get_mut(&node).zip(membership.get(node)) {
            (victim.attempt, victim.revocation) = (None, None);
            victim.not_before = context.time + delay(context, record, true);
        }
    }

    /// Cancels the fencing of a victim. Returns whether an attempt had already begun, in which case a fence agent may
    /// have acted.
    fn cancel(&mut self, context: &mut Context, node: NodeId, cause: EventId, why: &str) -> bool {
        let Some(victim) = self.victims.remove(&node) else { return false };
        let text = format!("fencing of {} is averted: {why}", context.node_name(node));
        context.note(node_event(EventName::FencingAverted, node, text), Some(cause));
        self.attempts(node) >= victim.first_attempt
    }

    /// A host is proven down, so it is no longer a victim. If a fence device powered it off, the caller then schedules
    /// the power-on with [`Fencing::order_switch_on`].
    pub(super) fn end(&mut self, node: NodeId) {
        self.victims.remove(&node);
        self.switch_ons.remove(&node);
    }

    /// A host has joined with a new boot id, which makes fencing unnecessary. Returns whether an attempt had begun.
    pub(super) fn end_for_new_boot(&mut self, context: &Context, node: NodeId) -> bool {
        self.wrong_devices.note_boot_after_request(context, node);
        let Some(victim) = self.victims.remove(&node) else { return false };
        self.wrong_devices.note_new_boot(context, node, &victim);
        self.attempts(node) >= victim.first_attempt
    }

    /// Withdraws all attempts because the cluster has been disarmed. An agent that is already running may still report
    /// success, and that remains a valid proof.
    pub(super) fn hold(&mut self, context: &Context) {
        for victim in self.victims.values_mut() {
            victim.attempt = None;
        }
        self.hold_switching_on(context.time);
    }

    /// Restarts the delays of all victims when the cluster is armed again.
    pub(super) fn resume(&mut self, context: &Context, membership: &Membership) {
        for (node, victim) in &mut self.victims {
            let record = if mutant::is(Mutant::ArmedWithoutDelay) { None } else { membership.get(*node) };
            victim.not_before = context.time + record.map_or(Span::ZERO, |record| delay(context, record, false));
        }
    }

    /// Retries the victims that had no fence method, because a new configuration may have added one.
    pub(super) fn look_for_methods(&mut self) {
        for victim in self.victims.values_mut() {
            victim.no_method = false;
        }
    }

    /// Assigns the next attempt on a victim to the member `by`. Returns a proof only under a mutant, which forges one.
    pub(super) fn begin_attempt(
        &mut self,
        context: &mut Context,
        membership: &Membership,
        node: NodeId,
        (by, head_start): (NodeId, Option<Span>),
        cause: Option<EventId>,
    ) -> Option<FencedProof> {
        let number = self.next_attempt(node);
        let grace = self.grace_until(context, membership, node);
        let follows_outage = membership.get(node).is_some_and(|record| record.quorum_grace == grace);
        let is_requested = self.is_requested(node);
        let victim = self.victims.get_mut(&node)?;
        let (name, by_name) = (context.node_name(node), context.node_name(by));
        let waits = head_start.map_or_else(String::new, |delay| {
            format!(", in {delay} unless {name} is off: if the hosts have lost each other, {name} is to survive")
        });
        let methods = format!("(attempt {}): {}", victim.nth(number), describe_methods(context, membership, node));
        let text = match grace.map(|until| until.since(context.time)) {
            Some(grace) if follows_outage => format!(
                "the quorum has just returned, so {name} has {grace} to rejoin unless it is off; then {by_name} fences \
                 {name} {methods}"
            ),
            Some(_) => format!("unless {name} is off or rejoins in time, {by_name} fences {name} {methods}{waits}"),
            None => format!("{by_name} fences {name} {methods}{waits}"),
        };
        let id = context.note_step(node_event(EventName::FencingAttempted, node, text), is_requested, cause);
        victim.no_method = false;
        victim.was_on |= context.has(ReplayRule::SlowDevicesAreVerified)
            && membership.node_state(node) == Some(&NodeState::Lost { host_alive: true });
        victim.cause = Some(id);
        let needs_no_revocation = membership.get(node).filter(|record| !record.watchdog.reads_witness());
        let reset_at = needs_no_revocation.and_then(watchdog::reset_within).map(|within| context.time + within);
        let (decided, since) = (context.index, context.time);
        victim.attempt = Some(Attempt { number, by, decided, since, reset_at, head_start });
        FencedProof::forged(Mutant::StartBeforeFenced, id)
    }

    /// Records that a victim has neither a fence method nor an armed watchdog, and tells the administrator once.
    pub(super) fn lacks_methods(&mut self, context: &mut Context, node: NodeId, cause: Option<EventId>) {
        let Some(victim) = self.victims.get_mut(&node) else { return };
        victim.attempt = None;
        if !std::mem::replace(&mut victim.no_method, true) {
            let name = context.node_name(node);
            let text = format!(
                "{name} has no fence method: its services stay down until it returns, or until you make sure that it is \
                 off and run: belay ack-fence {name}"
            );
            context.note(node_event(EventName::NoFenceMethod, node, text), cause);
        }
    }

    /// Withdraws the current attempt on a victim without counting it as a failure.
    pub(super) fn drop_attempt(&mut self, node: NodeId) {
        if let Some(victim) = self.victims.get_mut(&node) {
            victim.attempt = None;
        }
    }

    /// Handles a reported success, and returns the proof if the report is valid.
    ///
    /// Any attempt since the current loss qualifies, even one that has since been replaced by another member's.
    /// `silence` is `None` if the host shows a sign of life, which turns the success into a failure.
    pub(super) fn confirmed(
        &mut self,
        context: &mut Context,
        from: NodeId,
        node: NodeId,
        number: u32,
        outcome: &FenceOutcome,
        silence: Option<NoSignOfLife>,
    ) -> Option<FencedProof> {
        let victim = self.victims.get(&node)?;
        let tried = self.attempts(node);
        let earlier = number < victim.first_attempt && !mutant::is(Mutant::LateFenceOutcomeProves);
        if earlier || number > tried {
            return None;
        }
        if let FenceOutcome::Confirmed { method, .. } | FenceOutcome::FoundOff { method } = outcome
            && victim.methods_survived.contains(method)
        {
            // The host has already been seen alive after this method reported "off". That the reporting member cannot
            // reach the host now does not make the method trustworthy.
            self.failed(
                context,
                from,
                node,
                number,
                &format!("method {method}: the host still answered after it"),
                &[],
            );
            return None;
        }
        let (name, by, took) = (context.node_name(node), context.node_name(from), context.time.since(victim.since));
        let Some(silence) = silence else {
            let proof = if *outcome == FenceOutcome::WatchdogFired {
                "its watchdog should have reset it; if it has rebooted, start belayd there"
            } else {
                "its device says that it is off"
            };
            self.failed(context, from, node, number, &format!("{name} is in the corosync ring, although {proof}"), &[]);
            return None;
        };
        let is_blocklisted = blocklist::method_of(context, node, outcome).is_some();
        let means = match outcome {
            _ if is_blocklisted => FenceMeans::Blocklist,
            FenceOutcome::WatchdogFired => FenceMeans::Watchdog,
            FenceOutcome::FoundOff { method } => FenceMeans::FoundOff(method.clone()),
            FenceOutcome::Confirmed { method, .. } => FenceMeans::Method(method.clone()),
            FenceOutcome::Failed { .. } | FenceOutcome::SwitchedOn | FenceOutcome::StaysOff { .. } => return None,
        };
        let text = RoutineEvent::HostFenced { host: name, by, means, took };
        let id = context.note(node_event(EventName::HostFenced, node, text), victim.cause);
        let proof = FencedProof::confirmed(silence, victim, tried, number, outcome, is_blocklisted, id);
        proof.or_else(|| FencedProof::forged(Mutant::LateFenceOutcomeProves, id))
    }

    /// Records a failed attempt and schedules a retry. Ignores reports about any attempt but the current one.
    pub(super) fn failed(
        &mut self,
        context: &mut Context,
        from: NodeId,
        node: NodeId,
        number: u32,
        reason: &str,
        faults: &[MethodFault],
    ) {
        let Some(victim) = self.victims.get_mut(&node) else { return };
        if victim.attempt.as_ref().map(|attempt| attempt.number) != Some(number) {
            return;
        }
        let (name, by) = (context.node_name(node), context.node_name(from));
        let has_output = faults.iter().any(|fault| matches!(fault, MethodFault::Device { .. }));
        let why = if has_output { faults::describe(context, node, faults) } else { reason.to_owned() };
        let retry_at = victim.is_blocked_until(faults, context.time).unwrap_or(context.time + RETRY_AFTER);
        let pause = retry_at.since(context.time).rounded_up();
        let text = format!("{by} could not fence {name}, trying again in {pause}: {why}");
        let id = context.note(node_event(EventName::FencingFailed, node, text), victim.cause);
        if has_output {
            faults::note_output(context, node, reason, id);
        }
        victim.faults = faults.to_vec();
        victim.attempt = None;
        victim.failures = victim.failures.saturating_add(1);
        victim.not_before = retry_at;
        victim.last_failure = Some(reason.to_owned());
        victim.cause = Some(id);
    }

    /// Rolls back a fencing decision that a guard has rejected. If the host is absent, it remains a victim and is
    /// retried.
    pub(super) fn roll_back(&mut self, context: &Context, node: NodeId, present: bool) {
        if present {
            self.victims.remove(&node);
        } else if let Some(victim) = self.victims.get_mut(&node) {
            victim.attempt = None;
            victim.not_before = context.time + RETRY_AFTER;
        }
    }

    /// Reinstates a victim after a guard has rejected the decision that the host is down.
    pub(super) fn restore(&mut self, node: NodeId, victim: Victim) {
        self.victims.insert(node, victim);
    }

    /// Describes the progress of fencing a host, for the status. The causes of failures and their remedies are in the
    /// alarm instead.
    pub(crate) fn describe_victim(
        &self,
        context: &Context,
        membership: &Membership,
        node: NodeId,
        now: Timestamp,
    ) -> Option<String> {
        let victim = self.victims.get(&node)?;
        if victim.no_method {
            return Some("no fence method".to_owned());
        }
        let failed = format!("fencing failed {}", faults::times(victim.failures));
        let (name, left) = (context.node_name(node), |until: Timestamp| until.since(now).rounded_up());
        // An explicit delay can outlast the grace period, and a watchdog can end it.
        let after_revocation = victim.revocation.map(|it| it.expected).filter(|at| *at > now);
        let reset_at = victim.attempt.as_ref().and_then(|attempt| attempt.reset_at).or(after_revocation);
        let grace = self.grace_until(context, membership, node);
        let grace = grace.filter(|until| *until > victim.not_before && reset_at.is_none_or(|at| at > *until));
        let may_be_off = NoSignOfLife::of(context, membership, node, Claim::Off).is_some();
        let confirm = if may_be_off { format!("; if it is off, run: belay ack-fence {name}") } else { String::new() };
        let armed = membership.get(node).filter(|record| watchdog::reset_within(record).is_some());
        let unless =
            if armed.is_some_and(|it| it.watchdog.reads_witness()) { " unless it reads the witness" } else { "" };
        Some(match (&victim.attempt, &victim.last_failure) {
            _ if victim.held.is_some() => "reported as off, but that counts only once its heartbeat stops".to_owned(),
            _ if context.disarmed.is_some() && armed.is_some() => format!(
                "not fenced while the cluster is disarmed, but its own watchdog still resets it{unless}; its VMs then \
                 wait for: belay arm"
            ),
            _ if context.disarmed.is_some() => "not fenced while the cluster is disarmed".to_owned(),
            _ if grace.is_some() => {
                format!("has {} to rejoin; to fence it now, run: belay fence {name}", left(grace.unwrap_or(now)))
            }
            (Some(attempt), _) if reset_at.is_some() => format!(
                "being fenced by {}; its own watchdog resets it in {}{confirm}",
                context.node_name(attempt.by),
                left(reset_at.unwrap_or(now))
            ),
            (Some(attempt), None) => format!("being fenced by {}", context.node_name(attempt.by)),
            (Some(attempt), Some(_)) => format!("{failed}, {} is retrying", context.node_name(attempt.by)),
            (None, Some(_)) => failed,
            (None, None) => format!("to be fenced in {}", victim.not_before.since(now)),
        })
    }
}

/// How long to wait for an absent host before fencing it.
fn delay(context: &Context, record: &NodeRecord, joins: bool) -> Span {
    let Some(daemon) = context.cluster().map(|config| &config.fence_daemon) else { return DAEMON_GRACE };
    // A host that announced its absence keeps the remainder of `daemon_grace`, even if it has left the ring.
    let grace = record.announced.map_or(Span::ZERO, |at| (at + daemon.daemon_grace).since(context.time));
    match record.node_state {
        NodeState::Lost { host_alive: true } if mutant::is(Mutant::NoDaemonGrace) => Span::ZERO,
        // The cluster has decided to fence this host, so its daemon is not expected to return.
        NodeState::Lost { host_alive: true } if record.hanging_storage.fencing_decided().is_some() => Span::ZERO,
        NodeState::Lost { host_alive: true } => daemon.daemon_grace,
        _ if joins => daemon.post_join_delay.max(daemon.post_fail_delay).max(grace),
        _ => daemon.post_fail_delay.max(grace),
    }
}

/// Lists the fence methods in order, followed by the watchdog. The devices are named so that an administrator can find
/// a broken one.
fn describe_methods(context: &Context, membership: &Membership, node: NodeId) -> String {
    let methods = context.host(node).map(|node| &node.methods);
    let words = methods.into_iter().flatten().map(|method| {
        let devices: Vec<&str> = method.devices.iter().map(|device| device.fence_device.as_str()).collect();
        format!("method {} ({})", method.name, devices.join(", "))
    });
    let reset = membership.get(node).and_then(|record| {
        let from = if record.watchdog.reads_witness() { " after its lease is revoked" } else { "" };
        Some(format!("its own watchdog resets it within {}{from}", watchdog::reset_within(record)?.rounded_up()))
    });
    words.chain(reset).collect::<Vec<_>>().join(", then ")
}

belay_proto::since! {
    struct Fencing { FIRST: victims, switch_ons, asked, attempts, awaited; WIRING: wrong_devices; V0_4: unverified, held_acknowledgements; V0_5: late_offs; }
}

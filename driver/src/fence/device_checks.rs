//! Monitors the fence devices of the other hosts, so that a changed password or a broken cable is noticed before a host
//! has to be fenced.
//!
//! A round queries the `status` of one device at a time, and finds two kinds of problem:
//!
//! * The agent fails `TRIES` times. Its metadata is then read, and an agent without a `status` action is excused. A
//!   device that may have refused the login gets fewer tries (`logins.rs`).
//! * The device reports "off". If its host is a member, the device is queried again after corosync would have noticed a
//!   real power loss. A second "off" for a host that has stayed a member shows that the device belongs to another
//!   machine. `off_during` gives the engine what it needs to check that.
//!
//! "Off" for a host that is not a member counts only if that host does not answer ping. It is a proof if a first start is
//! waiting for that host, so the rounds then follow each other closely.
//!
//! The result is reported until the replicated state shows it. Monitoring is suspended while a host has to be fenced,
//! because a device may allow only one session. It also waits while this member has no quorum, because the member has
//! then probably lost its own network, and would blame the devices for that.

use super::attempt::{AttemptContext, AttemptTarget};
use super::logins::{Logins, Permission, Port, is_refusal};
use super::power_cycle::{STATUS, lacks_status, metadata_arguments};
use super::timeouts::extra_timeout;
use super::{FenceAction, NO_ATTEMPT, Purpose, RunEnd, RunId, Silence};
use crate::Moment;
use belay_config::fence_call::{self, with_action};
use belay_engine::work::{DeviceOrder, DeviceTarget};
use belay_proto::NodeId;
use belay_proto::entry::{DeviceProblem, EntryPayload, Presence};
use belay_proto::fence_fault::DeviceFault;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// All members query the same devices, so their first rounds are staggered by this interval.
const MEMBERS_APART: Duration = Duration::from_secs(3);
const AGAIN_AFTER_SUCCESS: Duration = Duration::from_secs(3600);
const AGAIN_AFTER_PROBLEM: Duration = Duration::from_secs(300);
const AGAIN_WHILE_AWAITED: Duration = Duration::from_secs(30);
/// A device may be busy with another member's query, so it takes this many failures in a row to report a problem.
const TRIES: u32 = 3;
const BETWEEN_TRIES: Duration = Duration::from_secs(5);

/// The checks of one member.
#[derive(Debug, Default)]
pub(super) struct DeviceChecks {
    order: Option<Arc<DeviceOrder>>,
    /// The devices that remain in this round, beginning with the current one.
    remaining: VecDeque<DeviceTarget>,
    run: Option<RunId>,
    /// How often the current device has failed in this round.
    failures: u32,
    /// The current device's final error. It is held here while the metadata is read to see if the agent has `status`.
    failure: Option<(Option<DeviceFault>, String)>,
    /// Set if the device's host was a member when the running query began.
    asked_during: Option<Presence>,
    /// Set if the device has reported "off" for a member, and is being queried a second time.
    off_during: Option<Presence>,
    found: Vec<DeviceProblem>,
    /// The result of the last complete round, kept until the replicated state shows it.
    result: Option<Vec<DeviceProblem>>,
    /// That result says that an awaited host is off. The state must get it even if it has the same one from an earlier round.
    is_proof: bool,
    /// The hosts that the last round found switched off while they were not members.
    absent: BTreeSet<NodeId>,
    logins: Logins,
    /// Since this round began, a device that has refused this member may have been repaired.
    may_be_repaired: bool,
    next_at: Moment,
}

impl DeviceChecks {
    /// Sets the devices to monitor, or suspends monitoring with `None`. A new configuration version restarts the round,
    /// and so does a new wait for a host.
    pub(super) fn assign(&mut self, context: &mut AttemptContext<'_>, order: Option<Arc<DeviceOrder>>) {
        let same = |order: &Arc<DeviceOrder>| {
            self.order.as_ref().is_some_and(|old| old.version == order.version && order.awaited.is_subset(&old.awaited))
        };
        if !order.as_ref().is_some_and(same) {
            if let Some(run) = self.run.take() {
                context.stop(run);
            }
            let place = order.as_ref().map_or(0, |order| order.place);
            let (next_at, logins) = (context.now + MEMBERS_APART * (place + 1), std::mem::take(&mut self.logins));
            *self = Self { next_at, logins, ..Self::default() };
        }
        if let Some(new) = &order {
            self.may_be_repaired |= self.logins.review(self.order.as_deref(), new);
        }
        self.order = order;
        self.hurry(context.now);
    }

    /// Brings the next round forward when a device may have been repaired, or a host that was off has rejoined. That host
    /// is about to receive VMs, and if its device still reports "off", the cluster should learn that soon.
    fn hurry(&mut self, now: Moment) {
        let Some(order) = &self.order else { return };
        let has_returned = self.absent.iter().any(|host| order.members.contains_key(host));
        if self.remaining.is_empty() && (has_returned || self.may_be_repaired) {
            self.next_at = self.next_at.min(now + MEMBERS_APART * (order.place + 1));
        }
    }

    /// When to call [`DeviceChecks::resume`].
    pub(super) fn due(&self) -> Option<Moment> {
        let has_targets = self.order.as_ref().is_some_and(|order| !order.targets.is_empty());
        (has_targets && self.run.is_none()).then_some(self.next_at)
    }

    /// Does what is due: reports a result, or asks the next device.
    pub(super) fn resume(&mut self, context: &mut AttemptContext<'_>) {
        while self.due().is_some_and(|at| at <= context.now) {
            self.step(context);
        }
    }

    fn step(&mut self, context: &mut AttemptContext<'_>) {
        let Some(order) = &self.order else { return };
        if let Some(result) = self.result.take() {
            // Under an older protocol, `fault` and `port` are stripped from the report. Ignore them in the comparison,
            // or the report would be repeated forever.
            let without_fault_and_port =
                |problem: &DeviceProblem| DeviceProblem { fault: None, port: None, ..problem.clone() };
            let is_reported = !std::mem::take(&mut self.is_proof)
                && order.reported.as_ref().is_some_and(|reported| {
                    reported.iter().map(without_fault_and_port).eq(result.iter().map(without_fault_and_port))
                });
            let pause = if !order.awaited.is_empty() {
                AGAIN_WHILE_AWAITED
            } else if result.is_empty() {
                AGAIN_AFTER_SUCCESS
            } else {
                AGAIN_AFTER_PROBLEM
            };
            self.next_at = context.now + if is_reported { pause } else { context.settings.report_again };
            if is_reported {
                self.hurry(context.now);
            } else {
                context.out.push(FenceAction::Report(EntryPayload::DevicesChecked {
                    problems: result.clone(),
                    version: Some(order.version),
                }));
                self.result = Some(result);
            }
            return;
        }
        if self.remaining.is_empty() {
            self.remaining = order.targets.iter().cloned().collect();
            self.may_be_repaired = false;
        }
        self.query_current_device(context);
    }

    fn query_current_device(&mut self, context: &mut AttemptContext<'_>) {
        let Some((order, target)) = self.order.as_ref().zip(self.remaining.front()) else { return };
        let DeviceTarget { node, name, device, fence_device, flaw, addresses } = target;
        if let Some(flaw) = flaw {
            return self.finish(context, Some((false, None, flaw.clone())));
        }
        self.asked_during = order.members.get(node).copied();
        if self.failure.is_none() {
            match self.logins.permission(order, &Port::of(order, target), self.failures, context.now) {
                Permission::LogIn => {}
                Permission::Wait(_) if self.failures + 1 < TRIES => {
                    (self.failures, self.next_at) = (self.failures + 1, context.now + BETWEEN_TRIES);
                    return;
                }
                Permission::Wait(problem) | Permission::Refused(problem) => {
                    self.failure = Some((problem.fault, problem.reason))
                }
            }
        }
        match fence_call::arguments(device, fence_device, name) {
            Ok(arguments) => {
                // If the agent has no `status`, reading its metadata at least shows that it is installed.
                let (purpose, arguments) = if !fence_device.known().has_status || self.failure.is_some() {
                    (Purpose::Metadata, metadata_arguments())
                } else {
                    (Purpose::Status { device: fence_device.name.clone() }, with_action(&arguments, STATUS))
                };
                let target = AttemptTarget { victim: *node, name, attempt: NO_ATTEMPT, unfences: false };
                let within = context.settings.time_limit + extra_timeout(device, fence_device);
                let pings = self.asked_during.is_none() && !addresses.is_empty() && purpose != Purpose::Metadata;
                let silence = pings.then(|| Silence {
                    addresses: addresses.clone(),
                    within: order.missed_within.into(),
                    unseen_wait: Duration::ZERO,
                });
                self.run = Some(context.run(target, &fence_device.agent, arguments, within, purpose, silence));
            }
            Err(error) => self.finish(context, Some((false, None, error.to_string()))),
        }
    }

    /// Handles the result of a run. Runs that belong to fencing attempts are ignored.
    pub(super) fn ended(&mut self, context: &mut AttemptContext<'_>, run: RunId, how: &RunEnd) {
        if self.run != Some(run) {
            return;
        }
        self.run = None;
        if let Some((fault, why)) = self.failure.take() {
            let excused = matches!(how, RunEnd::Succeeded { output } if lacks_status(output));
            return self.finish(context, (!excused).then_some((false, fault, why)));
        }
        let Some((order, target)) = self.order.clone().zip(self.remaining.front()) else { return };
        let port = Port::of(&order, target);
        if !matches!(how, RunEnd::Cancelled | RunEnd::NotQuorate) {
            self.logins.note_login(&order, &port, !matches!(how, RunEnd::Failed { .. }));
        }
        let was_refused = self.logins.was_refused(&port);
        match how {
            RunEnd::Succeeded { .. } | RunEnd::FoundAnswering => self.finish(context, None),
            // "Off" for a member is not yet a fault: the host may have lost power a moment ago, and corosync has not
            // noticed. Query again when it would have.
            RunEnd::FoundOff if self.asked_during.is_some() && self.off_during.is_none() => {
                self.off_during = self.asked_during;
                self.next_at =
                    context.now + self.order.as_ref().map_or(Duration::ZERO, |order| order.missed_within.into());
            }
            RunEnd::FoundOff => self.finish(context, Some((true, None, "it says that the host is off".to_owned()))),
            RunEnd::StillAnswers { place } => {
                let reason = format!("it says that the host is off, but the host answers {place}");
                self.finish(context, Some((false, None, reason)));
            }
            RunEnd::Failed { why, fault } if self.failures + 1 >= TRIES || was_refused && is_refusal(*fault) => {
                self.failure = Some((*fault, why.clone()));
            }
            RunEnd::Failed { why, fault } => {
                if self.failures == 0 && is_refusal(*fault) {
                    let first = DeviceProblem { is_unconfirmed: true, ..problem_of(port, *fault, why.clone()) };
                    let problems = order.reported.iter().flatten().cloned().chain([first]).collect();
                    context.out.push(FenceAction::Report(EntryPayload::DevicesChecked { problems, version: None }));
                }
                self.failures += 1;
                self.next_at = context.now + BETWEEN_TRIES;
            }
            RunEnd::Cancelled | RunEnd::NotQuorate => self.next_at = context.now + BETWEEN_TRIES,
        }
    }

    /// Records the result for the current device and moves on. `problem` holds whether the device reported "off", the
    /// agent's fault, and the reason.
    fn finish(&mut self, context: &mut AttemptContext<'_>, problem: Option<(bool, Option<DeviceFault>, String)>) {
        self.failures = 0;
        let off_during = self.off_during.take();
        self.next_at = context.now;
        let Some((order, target)) = self.order.as_ref().zip(self.remaining.pop_front()) else { return };
        let problem = problem.map(|(says_off, fault, reason)| {
            let off_during = if says_off { off_during } else { None };
            DeviceProblem { says_off, off_during, ..problem_of(Port::of(order, &target), fault, reason) }
        });
        self.logins.note_result(order, target, problem.as_ref(), context.now);
        self.found.extend(problem);
        if self.remaining.is_empty() {
            let absent = self.found.iter().filter(|it| it.says_off && it.off_during.is_none());
            self.absent = absent.map(|it| it.node).collect();
            self.is_proof = !self.absent.is_disjoint(&order.awaited);
            self.result = Some(std::mem::take(&mut self.found));
        } else if off_during.is_some() {
            self.report_early(context);
        }
    }

    /// Reports a false "off" without waiting for the end of the round, which can take minutes. The cluster must know
    /// before it relies on that device to fence the host.
    fn report_early(&self, context: &mut AttemptContext<'_>) {
        let reported = self.order.as_ref().and_then(|order| order.reported.as_deref()).unwrap_or_default();
        let is_remaining = |node| self.remaining.iter().any(|target| target.node == node);
        // Keep the previously reported problems of hosts that this round has yet to finish. The state counts problems
        // per host, so a host gets either its old problems or its new ones, never a mixture.
        let older =
            reported.iter().filter(|it| is_remaining(it.node) && self.found.iter().all(|new| new.node != it.node));
        let problems: Vec<_> = self.found.iter().chain(older).cloned().collect();
        let of_members = |all: &[DeviceProblem]| all.iter().filter(|it| it.off_during.is_some()).count();
        if of_members(&problems) > of_members(reported) {
            context.out.push(FenceAction::Report(EntryPayload::DevicesChecked { problems, version: None }));
        }
    }
}

fn problem_of(Port { node, device, number }: Port, fault: Option<DeviceFault>, reason: String) -> DeviceProblem {
    DeviceProblem {
        node,
        device,
        port: number,
        says_off: false,
        off_during: None,
        fault,
        reason,
        is_unconfirmed: false,
    }
}

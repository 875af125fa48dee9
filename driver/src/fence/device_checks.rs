//! Asks the fence devices of the other hosts regularly whether they answer, so that a changed password or a broken cable is
//! known before a host is lost.
//!
//! One device is asked at a time. While a host has to be fenced, nothing is checked: a device may allow one session only.

use super::attempt::{AttemptContext, AttemptTarget};
use super::power_cycle::{STATUS, lacks_status, metadata_arguments, with_action};
use super::{FenceAction, Purpose, RunEnd, RunId, input};
use crate::Moment;
use belay_engine::work::{DeviceOrder, DeviceTarget};
use belay_proto::NodeId;
use belay_proto::entry::{DeviceProblem, Presence, What};
use belay_proto::fence_fault::DeviceFault;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The members begin one after the other, since they all ask the same devices.
const MEMBERS_APART: Duration = Duration::from_secs(3);
const AGAIN_AFTER_SUCCESS: Duration = Duration::from_secs(3600);
const AGAIN_AFTER_PROBLEM: Duration = Duration::from_secs(300);
/// A device may be busy with another member, so one failure says little.
const TRIES: u32 = 3;
const BETWEEN_TRIES: Duration = Duration::from_secs(5);

/// The checks of one member.
#[derive(Debug, Default)]
pub(super) struct DeviceChecks {
    order: Option<Arc<DeviceOrder>>,
    left: VecDeque<DeviceTarget>,
    run: Option<RunId>,
    /// How often the first device that is left has failed in this round.
    failures: u32,
    /// Why it has failed at last, while its metadata is read: the agent may have no `status`.
    failure: Option<(Option<DeviceFault>, String)>,
    /// Set if its host was a member before the question that runs.
    asked_during: Option<Presence>,
    /// Set if it has said "off" of a member, and is asked once more.
    off_during: Option<Presence>,
    found: Vec<DeviceProblem>,
    /// The result of the last complete round, until the state has it.
    result: Option<Vec<DeviceProblem>>,
    /// The hosts that the last round found off while they were no members.
    absent: BTreeSet<NodeId>,
    next_at: Moment,
}

impl DeviceChecks {
    /// Takes the present order; none while a host has to be fenced.
    pub(super) fn assign(&mut self, context: &mut AttemptContext<'_>, order: Option<Arc<DeviceOrder>>) {
        let same = |order: &Arc<DeviceOrder>| self.order.as_ref().is_some_and(|old| old.version == order.version);
        if !order.as_ref().is_some_and(same) {
            if let Some(run) = self.run.take() {
                context.stop(run);
            }
            let place = order.as_ref().map_or(0, |order| order.place);
            *self = Self { next_at: context.now + MEMBERS_APART * (place + 1), ..Self::default() };
        }
        self.order = order;
        self.hurry_after_return(context.now);
    }

    /// A host that was off is about to get VMs, and its device may still say "off".
    fn hurry_after_return(&mut self, now: Moment) {
        let Some(order) = &self.order else { return };
        if self.left.is_empty() && self.absent.iter().any(|host| order.members.contains_key(host)) {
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
            // While an older protocol is in force, the state gets no faults and ports.
            let plain = |problem: &DeviceProblem| DeviceProblem { fault: None, port: None, ..problem.clone() };
            let known =
                order.reported.as_ref().is_some_and(|known| known.iter().map(plain).eq(result.iter().map(plain)));
            let pause = if result.is_empty() { AGAIN_AFTER_SUCCESS } else { AGAIN_AFTER_PROBLEM };
            self.next_at = context.now + if known { pause } else { context.settings.report_again };
            if known {
                self.hurry_after_return(context.now);
            } else {
                context.out.push(FenceAction::Report(What::DevicesChecked {
                    problems: result.clone(),
                    version: Some(order.version),
                }));
                self.result = Some(result);
            }
            return;
        }
        if self.left.is_empty() {
            self.left = order.targets.iter().cloned().collect();
        }
        self.ask(context);
    }

    fn ask(&mut self, context: &mut AttemptContext<'_>) {
        let Some(target) = self.left.front() else { return };
        let DeviceTarget { node, name, device, fence_device, flaw } = target;
        if let Some(flaw) = flaw {
            return self.finish(context, Some((false, None, flaw.clone())));
        }
        self.asked_during = self.order.as_ref().and_then(|order| order.members.get(node)).copied();
        match input::arguments(device, fence_device, name) {
            Ok(arguments) => {
                // The metadata shows at least that the agent is installed.
                let (purpose, arguments) = if !fence_device.known().has_status || self.failure.is_some() {
                    (Purpose::Metadata, metadata_arguments())
                } else {
                    (Purpose::Status { device: fence_device.name.clone() }, with_action(&arguments, STATUS))
                };
                let target = AttemptTarget { victim: *node, name, attempt: 0, unfences: false };
                let within = context.settings.time_limit + input::longer_by(device, fence_device);
                self.run = Some(context.run(target, &fence_device.agent, arguments, within, purpose, None));
            }
            Err(error) => self.finish(context, Some((false, None, error.to_string()))),
        }
    }

    /// Handles the end of a run, if it was one of these.
    pub(super) fn ended(&mut self, context: &mut AttemptContext<'_>, run: RunId, how: &RunEnd) {
        if self.run != Some(run) {
            return;
        }
        self.run = None;
        if let Some((fault, why)) = self.failure.take() {
            let excused = matches!(how, RunEnd::Succeeded { output } if lacks_status(output));
            return self.finish(context, (!excused).then_some((false, fault, why)));
        }
        match how {
            RunEnd::Succeeded { .. } | RunEnd::FoundAnswering => self.finish(context, None),
            // The host may have lost its power a moment ago.
            RunEnd::FoundOff | RunEnd::StillAnswers { .. }
                if self.asked_during.is_some() && self.off_during.is_none() =>
            {
                self.off_during = self.asked_during;
                self.next_at =
                    context.now + self.order.as_ref().map_or(Duration::ZERO, |order| order.missed_within.into());
            }
            RunEnd::FoundOff | RunEnd::StillAnswers { .. } => {
                self.finish(context, Some((true, None, "it says that the host is off".to_owned())))
            }
            RunEnd::Failed { why, fault } if self.failures + 1 >= TRIES => self.failure = Some((*fault, why.clone())),
            RunEnd::Failed { .. } => {
                self.failures += 1;
                self.next_at = context.now + BETWEEN_TRIES;
            }
            RunEnd::Cancelled | RunEnd::NotQuorate => self.next_at = context.now + BETWEEN_TRIES,
        }
    }

    /// A device has answered, or does not.
    fn finish(&mut self, context: &mut AttemptContext<'_>, problem: Option<(bool, Option<DeviceFault>, String)>) {
        self.failures = 0;
        let off_during = self.off_during.take();
        self.next_at = context.now;
        let Some(target) = self.left.pop_front() else { return };
        if let Some((says_off, fault, reason)) = problem {
            let earlier = self.order.iter().flat_map(|order| &order.targets).take_while(|other| **other != target);
            let port = earlier
                .filter(|it| it.node == target.node && it.fence_device == target.fence_device)
                .count()
                .try_into()
                .ok();
            let (device, off_during) = (target.fence_device.name, if says_off { off_during } else { None });
            self.found.push(DeviceProblem { node: target.node, device, port, says_off, off_during, fault, reason });
        }
        if self.left.is_empty() {
            let absent = self.found.iter().filter(|it| it.says_off && it.off_during.is_none());
            self.absent = absent.map(|it| it.node).collect();
            self.result = Some(std::mem::take(&mut self.found));
        } else if off_during.is_some() {
            self.report_early(context);
        }
    }

    /// A false "off" must be known before its host is lost, and the rest of a round can take minutes.
    fn report_early(&self, context: &mut AttemptContext<'_>) {
        let known = self.order.as_ref().and_then(|order| order.reported.as_deref()).unwrap_or_default();
        let is_left = |node| self.left.iter().any(|target| target.node == node);
        // The state counts the problems of a host, so old and new ones must not mix.
        let older = known.iter().filter(|it| is_left(it.node) && self.found.iter().all(|new| new.node != it.node));
        let problems: Vec<_> = self.found.iter().chain(older).cloned().collect();
        let of_members = |all: &[DeviceProblem]| all.iter().filter(|it| it.off_during.is_some()).count();
        if of_members(&problems) > of_members(known) {
            context.out.push(FenceAction::Report(What::DevicesChecked { problems, version: None }));
        }
    }
}

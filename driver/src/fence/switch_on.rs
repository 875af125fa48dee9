//! The state machine for one attempt to switch a fenced host on again, or to unfence this host.
//!
//! It runs `on` for all devices in order, and continues if one fails. A later attempt also repeats the devices that
//! succeeded, which is harmless because `on` is idempotent.

use super::attempt::{Attempt, AttemptContext, AttemptEnd, AttemptTarget};
use super::fence_attempt::REASON_CHARS;
use super::power_cycle;
use super::timeouts::extra_timeout;
use super::{Purpose, QUORUM_POLL, RunEnd, RunId};
use crate::Moment;
use belay_config::fence_call::{self, with_action};
use belay_engine::work::SwitchOnWork;
use belay_proto::entry::FenceOutcome;

#[derive(Debug)]
pub(super) struct SwitchOnAttempt {
    pub(super) work: SwitchOnWork,
    /// Whether the devices restore this host's access to its storage.
    unfences: bool,
    /// How many devices have been tried.
    begun: usize,
    run: Option<RunId>,
    /// When to retry the current device, which was not run because there was no quorum.
    waits_until: Option<Moment>,
    cancelled: bool,
    reasons: Vec<String>,
}

impl SwitchOnAttempt {
    pub(super) fn new(work: SwitchOnWork, unfences: bool) -> Self {
        Self { work, unfences, begun: 0, run: None, waits_until: None, cancelled: false, reasons: Vec::new() }
    }

    fn note_failure(&mut self, why: &str) {
        let device = self.begun.checked_sub(1).and_then(|place| self.work.uses.get(place));
        let device = device.map_or("", |device| device.fence_device.as_str());
        let agent = self.work.devices.get(device).map_or("no agent", |d| d.agent.as_str());
        self.reasons.push(format!("device {device} ({agent}): {why}"));
    }
}

impl Attempt for SwitchOnAttempt {
    fn target(&self) -> AttemptTarget<'_> {
        let SwitchOnWork { victim, victim_name: name, attempt, .. } = &self.work;
        AttemptTarget { victim: *victim, name, attempt: *attempt, unfences: self.unfences }
    }

    fn run(&self) -> Option<RunId> {
        self.run
    }

    fn cancel(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        context.cancel(self.run, &mut self.cancelled)
    }

    fn due(&self) -> Option<Moment> {
        self.waits_until
    }

    fn resume(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        self.waits_until = None;
        self.next(context)
    }

    fn ended(&mut self, context: &mut AttemptContext<'_>, how: RunEnd) -> Option<AttemptEnd> {
        self.run = None;
        if self.cancelled {
            return Some(AttemptEnd::Cancelled);
        }
        match how {
            RunEnd::Succeeded { .. } | RunEnd::FoundOff | RunEnd::FoundAnswering | RunEnd::StillAnswers { .. } => {}
            RunEnd::Failed { why, .. } => self.note_failure(&why),
            RunEnd::Cancelled => self.note_failure("it was stopped"),
            // Only unfencing needs quorum. Without it, the other hosts may be fencing this one right now, and unfencing
            // would undo that. Retry the same device later.
            RunEnd::NotQuorate => {
                self.begun = self.begun.saturating_sub(1);
                self.waits_until = Some(context.now + QUORUM_POLL);
                return None;
            }
        }
        self.next(context)
    }

    fn next(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        loop {
            let Some(device) = self.work.uses.get(self.begun) else {
                let reason: String = self.reasons.join("; ").chars().take(REASON_CHARS).collect();
                return Some(AttemptEnd::Known(if self.reasons.is_empty() {
                    FenceOutcome::SwitchedOn
                } else {
                    FenceOutcome::StaysOff { reason }
                }));
            };
            self.begun += 1;
            let Some(fence_device) = self.work.devices.get(&device.fence_device) else {
                self.note_failure("there is no fencedevice of this name in cluster.conf");
                continue;
            };
            match fence_call::arguments(device, fence_device, &self.work.victim_name) {
                Ok(arguments) => {
                    let arguments = with_action(&arguments, power_cycle::ON);
                    let within = context.settings.time_limit + extra_timeout(device, fence_device);
                    let device = device.fence_device.clone();
                    let purpose =
                        if self.unfences { Purpose::Unfence { device } } else { Purpose::SwitchOn { device } };
                    self.run = Some(context.run(self.target(), &fence_device.agent, arguments, within, purpose, None));
                    return None;
                }
                Err(error) => self.note_failure(&error.to_string()),
            }
        }
    }
}

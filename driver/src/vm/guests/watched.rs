//! One VM that this host watches: the calls that it needs, and what the cluster has to hear.

use super::program::ProgramRuns;
use super::signs::{Signs, Times};
use crate::Moment;
use belay_config::model::GuestHang;
use belay_engine::work::AssignedGuest;
use belay_proto::agent::{Answer, CallKind, Fault};
use belay_proto::entry::Seen;
use belay_proto::guest::{Depth, Doubt, Hang, Hung, Monitor, Vitals};
use belay_proto::{OwnershipEpoch, ServiceState};
use std::time::Duration;

/// A report that the state does not show is repeated after this time.
const TELL_AGAIN: Duration = Duration::from_secs(30);
/// It takes more than 30 s to tell a guest agent that is silent from one that is busy.
const GUEST_AGENT_WITHIN: Duration = Duration::from_secs(45);
/// The alarm waits for the screenshot.
const SCREENSHOT_WITHIN: Duration = Duration::from_secs(10);

/// A call about one VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::vm) enum Question {
    GuestAgent,
    Screenshot,
    Program,
}

/// The other VMs of the host that fell silent at about the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Others {
    Well,
    MayHang,
    /// This lasts until the VM's own hang ends. Otherwise Belay would restart the last one when an administrator has begun with the rest.
    Hang,
}

#[derive(Debug)]
pub(super) struct Watched {
    pub(super) uri: String,
    pub(super) epoch: OwnershipEpoch,
    pub(super) state: ServiceState,
    /// Whether the cluster believes that the guest is paused.
    pub(super) is_paused: bool,
    pub(super) order: AssignedGuest,
    pub(super) signs: Signs,
    pub(super) program: ProgramRuns,
    /// Its last reading.
    read_at: Option<Moment>,
    /// The open calls, each with its beginning. An answer to any other is from before a reboot.
    questions: Vec<(Question, Moment)>,
    /// Set when the present hang needs no further attempt at a screenshot.
    screenshot: Option<Option<String>>,
    pub(super) others: Others,
    told: Option<(Option<Hang>, Moment)>,
}

impl Watched {
    pub(super) fn new(now: Moment, uri: String, order: AssignedGuest, boots: bool) -> Self {
        Self {
            uri,
            epoch: OwnershipEpoch::default(),
            state: ServiceState::Started,
            is_paused: false,
            signs: Signs::new(now, boots, order.hang),
            program: ProgramRuns::new(now, order.hang),
            read_at: None,
            questions: Vec::new(),
            screenshot: order.hang.map(|_| None),
            others: if order.hang.is_some_and(|hang| hang.doubt == Some(Doubt::Several)) {
                Others::Hang
            } else {
                Others::Well
            },
            told: None,
            order,
        }
    }

    pub(super) fn times(&self) -> Times {
        Times(self.order.timeout.into())
    }

    pub(super) fn boots(&mut self, now: Moment) {
        (self.signs, self.program) = (Signs::new(now, true, None), ProgramRuns::new(now, None));
        self.questions.clear();
    }

    pub(super) fn is_ignored(&self) -> bool {
        self.order.action == GuestHang::Ignore
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.signs.is_urgent || self.program.is_unexplained
    }

    /// Another VM with a shorter `hang_timeout` must not make this one look stalled.
    pub(super) fn is_due(&self, next_reading: Moment) -> bool {
        self.read_at.is_none_or(|at| next_reading.since(at) > self.times().read_every())
    }

    pub(super) fn depth(&self, now: Moment) -> Depth {
        if self.program.is_unexplained { self.times().closest_look() } else { self.signs.depth(now, self.times()) }
    }

    pub(super) fn read(&mut self, now: Moment, depth: Depth, vitals: Option<Vitals>) {
        self.read_at = Some(now);
        let Some(vitals) = vitals else {
            self.signs.is_urgent = false;
            return self.cannot_tell(now);
        };
        if self.signs.pid().is_some_and(|pid| pid != vitals.pid) {
            self.boots(now);
        }
        self.signs.read(now, self.times(), depth, vitals);
        if self.state != ServiceState::Started {
            self.cannot_tell(now);
        } else if let Depth::All { .. } = depth {
            self.program.explain(now, matches!(vitals.monitor, Some(Monitor::Answers { .. })));
        }
    }

    pub(super) fn cannot_tell(&mut self, now: Moment) {
        self.signs.cannot_tell(now);
        self.program.explain(now, false);
    }

    pub(super) fn silent_since(&self) -> Option<Moment> {
        self.signs.silent_since().or(self.program.fails_since())
    }

    /// What its silence means for the others.
    pub(super) fn as_other(&self) -> Others {
        let is_certain =
            self.signs.verdict().or(self.program.verdict()).is_some_and(|hang| hang.doubt != Some(Doubt::Early));
        if is_certain { Others::Hang } else { Others::MayHang }
    }

    pub(super) fn verdict(&self) -> Option<Hang> {
        let hang = self.signs.verdict().or(self.program.verdict())?;
        let is_several = self.others != Others::Well && hang.doubt != Some(Doubt::GuestWorks);
        Some(if is_several { Hang { doubt: Some(Doubt::Several), ..hang } } else { hang })
    }

    fn needs_screenshot(&self) -> bool {
        self.screenshot.is_none() && self.verdict().is_some_and(|hang| hang.what != Hung::Qemu)
    }

    /// The next call to make, with its time limit.
    pub(super) fn next_question(
        &mut self,
        now: Moment,
        name: &str,
        folder: &str,
    ) -> Option<(Question, CallKind, Duration)> {
        let (times, name) = (self.times(), || name.to_owned());
        let may = |question| self.questions.iter().all(|(open, _)| *open != question);
        let next = if self.signs.needs_guest_agent() && may(Question::GuestAgent) {
            (Question::GuestAgent, CallKind::AskGuestAgent { name: name() }, GUEST_AGENT_WITHIN)
        } else if self.needs_screenshot() && may(Question::Screenshot) {
            (Question::Screenshot, CallKind::Screenshot { name: name(), folder: folder.to_owned() }, SCREENSHOT_WITHIN)
        } else if let Some(command) = &self.order.program
            && self.state == ServiceState::Started
            && may(Question::Program)
            && self.program.begin_run(now, times)
        {
            // The agent keeps the last 5 s for the end of the program.
            let within = times.0 / 2 + Duration::from_secs(5);
            (Question::Program, CallKind::StatusProgram { name: name(), command: command.clone() }, within)
        } else {
            return None;
        };
        self.questions.push((next.0, now));
        Some(next)
    }

    /// Returns a warning for the log.
    pub(super) fn answered(
        &mut self,
        now: Moment,
        call: (Question, Moment),
        answer: Result<Answer, Fault>,
    ) -> Option<String> {
        let open = self.questions.iter().position(|open| *open == call)?;
        match (self.questions.remove(open).0, answer) {
            (Question::GuestAgent, Ok(Answer::GuestAgent { answers: false })) => self.signs.guest_agent_is_silent(),
            (Question::GuestAgent, _) => self.signs.cannot_tell(now),
            (Question::Screenshot, Ok(Answer::Screenshot { file })) => self.screenshot = Some(Some(file)),
            (Question::Screenshot, answer) => {
                self.screenshot = Some(None);
                return Some(format!("there is no screenshot: {}", answer.err()?));
            }
            (Question::Program, Ok(Answer::ProgramEnded { failure: None })) => self.program.succeeded(),
            // If the guest resumes right afterwards and that event is lost, the next reading would count this failure against it.
            (Question::Program, Ok(Answer::ProgramEnded { .. })) if self.is_paused => {}
            (Question::Program, Ok(Answer::ProgramEnded { failure: Some(failure) })) => {
                return self.program.has_failed(now, self.times()).then(|| format!("status_program fails: {failure}"));
            }
            (Question::Program, answer) => return Some(format!("status_program has no result: {}", answer.err()?)),
        }
        None
    }

    /// What the cluster has to hear now.
    pub(super) fn news(&mut self, now: Moment) -> Option<Seen> {
        let hang = self.verdict();
        if hang.is_none() {
            (self.screenshot, self.others) = (None, Others::Well);
        }
        let is_well = self.state == ServiceState::Started && hang.or(self.order.hang).is_none();
        if is_well && self.order.awaits_pass && self.program.passes() {
            // Each reading repeats this until the state shows it.
            return Some(Seen::ProgramPasses);
        }
        let is_told = self.told.is_some_and(|(told, at)| told == hang && now.since(at) < TELL_AGAIN);
        if hang == self.order.hang || is_told || self.needs_screenshot() || self.state == ServiceState::Stopping {
            return None;
        }
        self.told = Some((hang, now));
        Some(Seen::Health { hang, screenshot: self.screenshot.clone().flatten() })
    }
}

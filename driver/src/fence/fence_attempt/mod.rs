//! The state machine for one attempt to fence one victim (STONITH), with fence methods and watchdog self-fencing.
//!
//! A fence method is a list of devices, like a level in Pacemaker's fencing topology. The attempt tries the methods in
//! order. The first device that fails makes its method fail, and the first method whose devices all succeed completes
//! the attempt. For each device, it does the following:
//!
//! 1. It chooses the action. `reboot` is replaced by `off`, and the outcome lists the devices that must switch the host
//!    on again later (see `power_cycle.rs`). If no action is configured, the agent's metadata gives the default.
//! 2. It queries `status` first if the victim may be off already, or if the device has never been seen to report "on".
//! 3. It waits until the victim's head start in a two-node fence race has expired.
//! 4. It runs the agent. The shell checks quorum immediately before that, and the attempt retries while there is none.
//!
//! `off` also succeeds if the victim was off already, so its success alone shows neither that the device belongs to the
//! victim nor that Belay may power the victim on again. That is what the query is for, and it therefore gets the
//! device's full timeout. `status_failed` says what happens without an answer.
//!
//! A false success would let a VM run on two hosts, and a device with a wrong address or port reports success after
//! switching off another machine. So a method that cuts the power succeeds only if the victim also stops answering on
//! its networks, and has left the corosync ring. The engine passes further restrictions in `FenceChecks`.
//!
//! If the victim has an armed watchdog, the attempt also succeeds when that must have reset it, even if every method has
//! failed (`watchdog.rs`). `rounds.rs` says when the attempt only reads the devices, and when it goes through the methods again.

mod rounds;
mod watchdog;

use super::attempt::{Attempt, AttemptContext, AttemptEnd, AttemptTarget};
use super::power_cycle;
use super::progress::{Call, MethodProgress, RoundProgress, Stage, Watchdog};
use super::timeouts::extra_timeout;
use super::{Purpose, QUORUM_POLL, RunEnd, RunId, Silence};
use crate::Moment;
use belay_config::fence_call::{self, InputError, with_action};
use belay_config::model::{Device, FenceDevice, FenceEffect, Method, OffStatus};
use belay_engine::mutant::{self, Mutant};
use belay_engine::work::FenceWork;
use belay_proto::entry::{FenceOutcome, SignOfLife};
use belay_proto::fence_fault::{DeviceFault, MethodFault};
use belay_proto::history::Severity;
use std::collections::BTreeSet;
use std::time::Duration;

/// The timeout for reading an agent's metadata.
const METADATA_WITHIN: Duration = Duration::from_secs(10);
/// How long a `status` query without a result may delay the next step, where that step need not wait for it.
const SHORT_QUERY: Duration = Duration::from_secs(5);
/// The maximum length, in characters, of a failure reason in the replicated history. The errors of eight methods fit.
pub(super) const REASON_CHARS: usize = 4000;

/// Why a device failed.
#[derive(Debug, thiserror::Error)]
enum DeviceError {
    #[error("it names no device: add one in cluster.conf")]
    None,
    #[error("there is no fencedevice of this name in cluster.conf")]
    NotConfigured,
    #[error(
        "it says that the host is off, but it has not reported \"on\" since its settings were changed, so it may \
         belong to another machine"
    )]
    NeverOn,
    #[error(transparent)]
    Input(#[from] InputError),
    #[error(
        "the fence device says that {name} is off, but {name} still answers {place}: correct the address or the port of the \
         device, which may belong to another machine"
    )]
    StillAnswers { name: String, place: String },
    #[error("{0}")]
    Failed(String),
    #[error("{0}")]
    Agent(String, DeviceFault),
}

impl DeviceError {
    fn of_run(why: String, fault: Option<DeviceFault>) -> Self {
        match fault {
            Some(fault) => Self::Agent(why, fault),
            None => Self::Failed(why),
        }
    }
}

#[derive(Debug)]
pub(super) struct FenceAttempt {
    pub(super) work: FenceWork,
    /// The cluster has withdrawn this attempt, which now only waits for its running agent to exit.
    cancelled: bool,
    /// The victim's methods or devices were reconfigured during the attempt, which continues with the old ones.
    /// Evidence against an old device must not be held against its replacement.
    outdated: bool,
    /// When the victim's head start expires. In a two-node cluster, this delay lets the preferred host win a fence
    /// race.
    may_fence_at: Moment,
    watchdog: Watchdog,
    /// Why the watchdog timer is running although it has expired.
    extension: Option<watchdog::Extension>,
    rounds: rounds::Rounds,
    /// The methods are tried for the first time since the loss or, with `only_ask`, since this member began to poll.
    is_first_round: bool,
    /// The devices that have reported "on".
    seen_on: BTreeSet<String>,
    round: RoundProgress,
    method: MethodProgress,
    stage: Option<Stage>,
}

impl FenceAttempt {
    pub(super) fn new(work: FenceWork) -> Self {
        Self {
            is_first_round: work.may_be_off || work.only_ask,
            work,
            cancelled: false,
            outdated: false,
            may_fence_at: Moment::default(),
            watchdog: Watchdog::NotRunning,
            extension: None,
            rounds: rounds::Rounds::default(),
            seen_on: BTreeSet::new(),
            round: RoundProgress::default(),
            method: MethodProgress::default(),
            stage: None,
        }
    }

    /// Starts the next device, moving on to the next method as needed. Returns the outcome once there is one.
    fn next_device(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        loop {
            let Some(method) = self.work.methods.get(self.method.position) else {
                return self.end_round(context);
            };
            if method.devices.is_empty() {
                self.method_failed("", &DeviceError::None);
                continue;
            }
            // The engine has barred this method from switching, for example because it may be wired to another host. If
            // it is `readable`, an "off" from `status` is still valid proof, so it gets as far as that query.
            if let Some(refusal) = self.refusal()
                && !self.work.checks.readable.contains(&self.method.position)
            {
                self.method_failed("", &refusal);
                continue;
            }
            let (done, remaining) = method.devices.split_at(self.method.device.min(method.devices.len()));
            let only_on = |device: &Device| self.only_switches_on(device);
            // The method is complete when the remaining devices only switch the victim on, which is separate work. At
            // least one other device must have run, because a method that never switches off proves nothing.
            if remaining.iter().all(only_on) && !done.iter().all(only_on) {
                // A device that has never reported "on" may point at an unused outlet, which is always off.
                if self.is_unverified() && !self.method.found_on {
                    self.method_failed("", &DeviceError::NeverOn);
                    continue;
                }
                // A host without power drops out of the ring. `update` continues here when it has, and `resume` fails
                // the method if that takes too long.
                if self.work.checks.in_ring && !self.power_devices().is_empty() {
                    self.stage =
                        Some(Stage::WaitsForRing(context.now + Duration::from(self.work.checks.silent_within)));
                    return self.cancelled.then_some(AttemptEnd::Cancelled);
                }
                if !self.method.switched_off {
                    return Some(AttemptEnd::Known(FenceOutcome::FoundOff { method: method.name.clone() }));
                }
                let rest = self.method.device..method.devices.len();
                self.method.switch_on.extend(rest.filter_map(|place| u32::try_from(place).ok()));
                let (method, switch_on) = (method.name.clone(), std::mem::take(&mut self.method.switch_on));
                return Some(AttemptEnd::Known(FenceOutcome::Confirmed { method, switch_on }));
            }
            match self.build_call(context) {
                // A condition (`fence_heuristics_*`) says nothing about the victim's power, so polling skips it.
                Ok(call) if self.only_reads() && call.known().effect == FenceEffect::Condition => {
                    self.round.has_skipped = true;
                    self.method.device += 1;
                }
                Ok(call) if self.work.only_ask && !call.known().has_status => {
                    self.method_failed("", &DeviceError::Failed("its agent cannot report the power status".into()));
                }
                Ok(call) => match self.refusal() {
                    Some(refusal) if !call.known().has_status => self.method_failed("", &refusal),
                    Some(_) => return self.fence(context, Call { queries_status_first: true, ..call }),
                    None => return self.choose_action(context, call),
                },
                Err(error) => self.method_failed(&self.device_label(), &error),
            }
        }
    }

    fn is_unverified(&self) -> bool {
        self.work.checks.unverified.contains(&self.method.position)
    }

    /// The reason why the engine has barred the current method from switching anything, if it has.
    fn refusal(&self) -> Option<DeviceError> {
        self.work.checks.refused.get(&self.method.position).cloned().map(DeviceError::Failed)
    }

    /// Chooses the agent's action and runs it. A power cycle is split into off and on, unless the agent cannot do that.
    fn choose_action(&mut self, context: &mut AttemptContext<'_>, mut call: Call) -> Option<AttemptEnd> {
        let known = call.known();
        if matches!(known.effect, FenceEffect::Dumps | FenceEffect::Condition) {
            // `fence_kdump` and conditions do not cut the power, so there is nothing to switch on again.
            call.arguments = with_action(&call.arguments, power_cycle::OFF);
        } else if known.off_status == OffStatus::BeforeReset && !self.work.only_ask {
            // `fence_sbd` reports "off" as soon as its message is on the disk, before the victim has reset. Only a
            // power cycle always waits until the victim has read the message.
            call.arguments = with_action(&call.arguments, power_cycle::REBOOT);
            call.arguments.push(("method".to_owned(), "cycle".to_owned()));
            call.queries_status_first = false;
        } else if !known.only_cycles {
            return self.split_power_cycle(context, call);
        }
        self.fence(context, call)
    }

    fn only_switches_on(&self, device: &Device) -> bool {
        let Some(fence_device) = self.work.devices.get(&device.fence_device) else { return false };
        let arguments = fence_call::arguments(device, fence_device, &self.work.victim_name);
        arguments.is_ok_and(|arguments| fence_call::action(&arguments) == Some(power_cycle::ON))
    }

    fn build_call(&self, context: &AttemptContext<'_>) -> Result<Call, DeviceError> {
        let device = self.current_device().ok_or(DeviceError::None)?;
        let fence_device = self.work.devices.get(&device.fence_device).ok_or(DeviceError::NotConfigured)?;
        if self.work.checks.resting.contains(&fence_device.name) {
            let why = "it has refused the login, and further tries could lock its account".to_owned();
            return Err(DeviceError::Agent(why, DeviceFault::Refused));
        }
        let arguments = fence_call::arguments(device, fence_device, &self.work.victim_name)?;
        let within = context.settings.time_limit + extra_timeout(device, fence_device);
        let needs_status =
            self.work.may_be_off || self.only_reads() || self.is_unverified() || self.work.checks.is_behind_outage;
        let asks_first = needs_status && fence_device.known().has_status;
        let agent = fence_device.agent.clone();
        Ok(Call {
            agent,
            arguments,
            within,
            skipped_power_wait: Duration::ZERO,
            queries_status_first: asks_first,
            is_power_cycle: false,
        })
    }

    /// Runs the device, with `off` in place of `reboot`. If no action is configured, the agent's default applies. That
    /// is read from the agent's metadata and cached for all attempts.
    fn split_power_cycle(&mut self, context: &mut AttemptContext<'_>, call: Call) -> Option<AttemptEnd> {
        let is_cycle = match fence_call::action(&call.arguments) {
            Some(action) => action == power_cycle::REBOOT,
            None => match context.default_actions.get(&call.agent) {
                Some(default) => default.as_deref() == Some(power_cycle::REBOOT),
                None if self.cancelled => return Some(AttemptEnd::Cancelled),
                None if context.metadata_requested.contains(&call.agent) => {
                    self.stage = Some(Stage::WaitsForMetadata(call));
                    return None;
                }
                None => {
                    let arguments = power_cycle::metadata_arguments();
                    let run =
                        context.run(self.target(), &call.agent, arguments, METADATA_WITHIN, Purpose::Metadata, None);
                    self.stage = Some(Stage::ReadsMetadata(call, run));
                    return None;
                }
            },
        };
        if !is_cycle {
            return self.fence(context, call);
        }
        let arguments = with_action(&call.arguments, power_cycle::OFF);
        self.fence(context, Call { arguments, is_power_cycle: true, ..call })
    }

    /// Starts the agent for the current device, after the `status` query and the delays, if there are any.
    fn fence(&mut self, context: &mut AttemptContext<'_>, call: Call) -> Option<AttemptEnd> {
        if self.cancelled {
            return Some(AttemptEnd::Cancelled);
        }
        let device = self.current_device().map(|device| device.fence_device.clone()).unwrap_or_default();
        if call.queries_status_first {
            let purpose = Purpose::Status { device };
            let arguments = with_action(&call.arguments, power_cycle::STATUS);
            let within = self.status_timeout(&call);
            let run = context.run(self.target(), &call.agent, arguments, within, purpose, self.silence(&call));
            self.stage = Some(Stage::QueriesStatus(call, run, context.now));
            return None;
        }
        self.spare_if_reset_is_near(context.now);
        if self.only_reads() {
            return self.skip_method(context);
        }
        // The wait has ended during this round. The methods and conditions that it has skipped must come first.
        if self.round.has_skipped {
            return self.begin_round(context);
        }
        if context.now < self.may_fence_at && !mutant::is(Mutant::NoHeadStart) {
            self.stage = Some(Stage::Waits(call, self.may_fence_at));
            return None;
        }
        let method = self.current_method().map(|method| method.name.clone()).unwrap_or_default();
        let purpose = Purpose::Fence { method, device };
        let run =
            context.run(self.target(), &call.agent, call.arguments.clone(), call.within, purpose, self.silence(&call));
        self.stage = Some(Stage::Fences(call, run));
        None
    }

    /// A query has the timeout of its device, with one exception. If the method may only be read, a dead device would
    /// hold up the methods after it for nothing, so the first round passes over it quickly. A device that is merely
    /// slow gets its time in the next round.
    fn status_timeout(&self, call: &Call) -> Duration {
        let only_reads = self.work.only_ask || self.refusal().is_some();
        let is_last = self.method.position + 1 >= self.work.methods.len();
        if only_reads && self.is_first_round && !is_last { call.within.min(SHORT_QUERY) } else { call.within }
    }

    /// The positions of the devices that cut the power in the current method. Empty if the method uses `fence_kdump`,
    /// because a host that runs its crash kernel still answers on the network.
    fn power_devices(&self) -> Vec<usize> {
        let devices = self.devices();
        let effect = |device: &Device| self.work.devices.get(&device.fence_device).map(FenceDevice::effect);
        if devices.iter().any(|device| effect(device) == Some(FenceEffect::Dumps)) {
            return Vec::new();
        }
        let cuts_power = |device: &Device| {
            effect(device) == Some(FenceEffect::Power)
                && !self.work.checks.storage_devices.contains(&device.fence_device)
                && !self.only_switches_on(device)
        };
        devices.iter().enumerate().filter(|(_, device)| cuts_power(device)).map(|(at, _)| at).collect()
    }

    /// The check that the victim stops answering. It applies only to the method's last power device, because a host
    /// with redundant power supplies keeps running until the last one is off.
    fn silence(&self, call: &Call) -> Option<Silence> {
        let checks = &self.work.checks;
        (self.power_devices().last() == Some(&self.method.device)).then(|| Silence {
            addresses: checks.addresses.clone(),
            within: checks.silent_within.into(),
            unseen_wait: call.skipped_power_wait,
        })
    }

    /// Fails the method because the victim is alive although its devices report "off", and reports that evidence.
    fn fail_as_still_answering(
        &mut self,
        context: &mut AttemptContext<'_>,
        place: String,
        sign: fn(String) -> SignOfLife,
    ) -> Option<AttemptEnd> {
        if let Some(method) = self.current_method()
            && !self.outdated
        {
            context.note_sign(self.target(), sign(method.name.clone()));
        }
        self.device_failed(context, DeviceError::StillAnswers { name: self.work.victim_name.clone(), place })
    }

    /// Decides whether the device is switched although its `status` has failed. Usually it is, because the failure may
    /// be transient, or the agent may have no `status`. In these cases the method fails instead:
    ///
    /// * The method is unverified. `off` would succeed at a wrong outlet that is off, and after it a correct outlet
    ///   could never report "on".
    /// * The query took long, as it does at a dead BMC. Agents begin `off` with the same query, so the next method
    ///   would wait for that timeout twice.
    /// * The device has refused the login, and would count a second one against its account.
    /// * The device is out of reach during an outage. `off` would succeed if the outage ended meanwhile.
    fn status_failed(
        &mut self,
        context: &mut AttemptContext<'_>,
        call: Call,
        since: Moment,
        error: DeviceError,
    ) -> Option<AttemptEnd> {
        let checks = &self.work.checks;
        let needs_on = self.is_unverified() && !self.method.found_on && call.known().effect != FenceEffect::Condition;
        let took_long = context.now > since + SHORT_QUERY;
        let is_refused = matches!(error, DeviceError::Agent(_, DeviceFault::Refused));
        let is_out_of_reach = checks.is_behind_outage
            && matches!(error, DeviceError::Agent(_, DeviceFault::Silent | DeviceFault::NoAccess));
        if self.only_reads() || is_refused || is_out_of_reach || !checks.is_test && (needs_on || took_long) {
            // A failure while the device may only be read must not cost it its turn to switch.
            self.round.has_skipped |= self.only_reads();
            return self.device_failed(context, error);
        }
        self.fence(context, Call { queries_status_first: false, ..call })
    }

    /// Continues with the real action after a `status` query that reported "on".
    fn device_is_on(&mut self, context: &mut AttemptContext<'_>, mut call: Call, how: &RunEnd) -> Option<AttemptEnd> {
        self.method.found_on |= call.known().effect != FenceEffect::Condition;
        if let Some((used, device)) = self.current_device().zip(self.current_fence_device()) {
            // "On" from a power device is a sign of life. From Ceph's blocklist it only means "not blocklisted", and
            // such a host may well be dead.
            let is_known = self.seen_on.contains(&device.name) && !self.work.checks.is_behind_outage;
            let news = (!device.is_blocklist() && !is_known).then(|| device.name.clone());
            // `fence_ipmilan` sleeps for 2 s after "off", in case the BMC reports it too early. If the victim is
            // answering right now and is switched off without delay, the shell can see when it really stops. So skip
            // the sleep to shorten the failover, unless the administrator has configured the timing.
            let can_see_power_off = *how == RunEnd::FoundAnswering && context.now >= self.may_fence_at;
            let has_configured_timing =
                ["power_wait", "delay"].iter().any(|name| device.parameter(used, name).is_some());
            let stays_off = fence_call::action(&call.arguments) == Some(power_cycle::OFF);
            if can_see_power_off
                && stays_off
                && device.known().off_status == OffStatus::AfterShortWait
                && !has_configured_timing
            {
                call.arguments.push(("power_wait".to_owned(), "0".to_owned()));
                call.skipped_power_wait = OffStatus::SHORT_WAIT;
            }
            if let Some(device) = news {
                self.round.has_seen_outage_end |= self.work.checks.is_behind_outage;
                self.seen_on.insert(device.clone());
                context.note_sign(self.target(), SignOfLife::PoweredOn { device });
            }
        }
        call.queries_status_first = false;
        self.fence(context, call)
    }

    /// The device was off already. If the victim has been on since it was lost, an earlier attempt or the member that
    /// this one helps has switched it off, so it must be switched on again. Otherwise somebody else has done that,
    /// and the victim stays off. The same holds while members may only read the device.
    fn device_is_off(&mut self, context: &mut AttemptContext<'_>, call: &Call) -> Option<AttemptEnd> {
        let checks = &self.work.checks;
        let is_by_belay = (checks.is_late_off || checks.was_on && !checks.only_reads) && self.refusal().is_none();
        self.method.switched_off |= is_by_belay;
        self.method.device_is_done(call.is_power_cycle && is_by_belay);
        self.next_device(context)
    }

    fn device_succeeded(&mut self, context: &mut AttemptContext<'_>, call: &Call) -> Option<AttemptEnd> {
        let effect = call.known().effect;
        self.method.switched_off |= effect != FenceEffect::Condition;
        self.method.found_on |= effect != FenceEffect::Condition;
        self.method.device_is_done(call.is_power_cycle);
        // A host in its crash kernel runs no VMs. Skip the remaining devices, which would interrupt its dump.
        if effect == FenceEffect::Dumps {
            self.method.device = self.devices().len();
        }
        self.next_device(context)
    }

    fn device_failed(&mut self, context: &mut AttemptContext<'_>, error: DeviceError) -> Option<AttemptEnd> {
        self.method_failed(&self.device_label(), &error);
        self.next_device(context)
    }

    /// Records the error, and moves on to the next method.
    fn method_failed(&mut self, what: &str, error: &DeviceError) {
        let name = self.current_method().map_or("", |method| method.name.as_str());
        let why = format!("method {name}: {what}{error}");
        self.round.faults.push(match (error, self.current_device()) {
            (DeviceError::Agent(_, fault), Some(used)) => {
                MethodFault::Device { device: used.fence_device.clone(), fault: *fault }
            }
            _ => MethodFault::Unusable { why: why.chars().take(REASON_CHARS).collect() },
        });
        self.round.reasons.push(why);
        self.method = self.method.next();
    }

    fn current_method(&self) -> Option<&Method> {
        self.work.methods.get(self.method.position)
    }

    /// The devices of the current method.
    fn devices(&self) -> &[Device] {
        self.current_method().map_or(&[], |method| &method.devices)
    }

    fn current_device(&self) -> Option<&Device> {
        self.devices().get(self.method.device)
    }

    fn current_fence_device(&self) -> Option<&FenceDevice> {
        self.work.devices.get(&self.current_device()?.fence_device)
    }

    fn device_label(&self) -> String {
        let Some(device) = self.current_device() else { return String::new() };
        let agent = self.work.devices.get(&device.fence_device).map_or("no agent", |d| d.agent.as_str());
        format!("device {} ({agent}): ", device.fence_device)
    }
}

impl Attempt for FenceAttempt {
    fn target(&self) -> AttemptTarget<'_> {
        let FenceWork { victim, victim_name: name, attempt, .. } = &self.work;
        AttemptTarget { victim: *victim, name, attempt: *attempt, unfences: false }
    }

    fn next(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        self.rounds.began = context.now;
        self.may_fence_at = context.now + self.work.head_start.map_or(Duration::ZERO, Duration::from);
        if self.is_reset_already() {
            return self.watchdog_expired(context);
        }
        self.start_watchdog_timer(context.now);
        if self.work.methods.is_empty() && self.work.watchdog.is_none() {
            let victim = &self.work.victim_name;
            let reason = format!(
                "{victim} has no fence method: make sure that it is off and run 'belay ack-fence {victim}', \
                 or give it a <method> in cluster.conf"
            );
            return Some(AttemptEnd::Known(FenceOutcome::Failed { reason, faults: Vec::new() }));
        }
        self.next_device(context)
    }

    fn cancel(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        if mutant::is(Mutant::FencingGoesOn) {
            return None;
        }
        context.cancel(self.run(), &mut self.cancelled)
    }

    fn update(&mut self, context: &mut AttemptContext<'_>, work: &FenceWork) -> Option<AttemptEnd> {
        if work.attempt != self.work.attempt {
            return None;
        }
        self.outdated = work.methods != self.work.methods || work.devices != self.work.devices;
        if !self.outdated {
            // Restrictions can only get stricter during an attempt.
            self.work.checks.refused.extend(work.checks.refused.clone());
            self.work.checks.readable.retain(|position| work.checks.readable.contains(position));
            // The exception is a method that an earlier round has verified, by finding its devices on.
            self.work.checks.unverified.retain(|position| work.checks.unverified.contains(position));
        }
        let only_read = self.only_reads();
        self.work.checks.still_writes = work.checks.still_writes;
        self.work.checks.is_behind_outage = work.checks.is_behind_outage;
        self.work.checks.resting.clone_from(&work.checks.resting);
        if std::mem::replace(&mut self.work.checks.only_reads, work.checks.only_reads) {
            // In a two-node cluster, the grace period expires on both hosts at the same time. A head start that ran
            // during it would be used up by then, so it starts afresh.
            self.may_fence_at = context.now + self.work.head_start.map_or(Duration::ZERO, Duration::from);
        }
        self.work.checks.in_ring = work.checks.in_ring;
        // The member that fences knows which devices it has switched itself. "On" from one power supply must not make
        // it switch on another one, which it has found off.
        self.work.checks.was_on |= self.work.only_ask && work.checks.was_on;
        if self.ends_wait_for_watchdog(context.now, work.checks.revocation) {
            return self.watchdog_expired(context);
        }
        if only_read && !self.only_reads() && !matches!(self.stage, Some(Stage::WaitsForRing(_))) {
            return self.stop_reading(context);
        }
        self.stage.take_if(|stage| matches!(stage, Stage::WaitsForRing(_)) && !work.checks.in_ring)?;
        self.next_device(context)
    }

    fn run(&self) -> Option<RunId> {
        match &self.stage {
            Some(Stage::ReadsMetadata(_, run) | Stage::QueriesStatus(_, run, _) | Stage::Fences(_, run)) => Some(*run),
            _ => None,
        }
    }

    fn reads_metadata_of(&self) -> Option<&str> {
        match &self.stage {
            Some(Stage::ReadsMetadata(call, _)) => Some(&call.agent),
            _ => None,
        }
    }

    fn waits_for_metadata_of(&self) -> Option<&str> {
        match &self.stage {
            Some(Stage::WaitsForMetadata(call)) => Some(&call.agent),
            _ => None,
        }
    }

    fn due(&self) -> Option<Moment> {
        let of_stage = match &self.stage {
            Some(Stage::Waits(_, until) | Stage::Pauses(until) | Stage::WaitsForRing(until)) => Some(*until),
            _ => None,
        };
        of_stage.into_iter().chain(self.watchdog.due()).min()
    }

    fn resume(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        if self.watchdog.due().is_some_and(|at| at <= context.now) {
            let end = self.watchdog_expired(context);
            // The stage may be due at the same moment.
            let is_due = end.is_none() && self.due().is_some_and(|at| at <= context.now);
            return if is_due { self.resume(context) } else { end };
        }
        match self.stage.take() {
            Some(Stage::Waits(call, _)) => self.fence(context, call),
            Some(Stage::WaitsForMetadata(call)) => self.split_power_cycle(context, call),
            Some(Stage::Pauses(_)) => self.begin_round(context),
            Some(Stage::WaitsForRing(_)) => self.fail_as_still_answering(context, "in the ring".to_owned(), |method| {
                SignOfLife::StayedInRing { method }
            }),
            other => {
                self.stage = other;
                None
            }
        }
    }

    fn ended(&mut self, context: &mut AttemptContext<'_>, how: RunEnd) -> Option<AttemptEnd> {
        if self.watchdog == Watchdog::HasReset {
            let known = AttemptEnd::Known(FenceOutcome::WatchdogFired);
            return Some(if self.cancelled { AttemptEnd::Cancelled } else { known });
        }
        if let (RunEnd::Failed { fault: Some(DeviceFault::Refused), .. }, Some(used)) = (&how, self.current_device())
            && !self.outdated
        {
            context.note_sign(self.target(), SignOfLife::LoginRefused { device: used.fence_device.clone() });
        }
        match (self.stage.take(), how) {
            (Some(Stage::ReadsMetadata(call, _)), RunEnd::Succeeded { output }) => {
                context.default_actions.insert(call.agent.clone(), power_cycle::default_action_in_metadata(&output));
                self.split_power_cycle(context, call)
            }
            // An agent whose metadata cannot be read may still be able to fence, so run it as configured. The failure
            // is not cached, and the next attempt reads the metadata again.
            (Some(Stage::ReadsMetadata(call, _)), _) => self.fence(context, call),
            (Some(Stage::QueriesStatus(..)), _) if self.cancelled => Some(AttemptEnd::Cancelled),
            (Some(Stage::QueriesStatus(..)), RunEnd::Cancelled) if self.round.is_cut_short => self.begin_round(context),
            (Some(Stage::QueriesStatus(..) | Stage::Fences(..)), RunEnd::StillAnswers { place }) => {
                self.fail_as_still_answering(context, place, |method| SignOfLife::Outlived { method })
            }
            (Some(Stage::QueriesStatus(call, ..) | Stage::Fences(call, _)), RunEnd::FoundOff) => {
                self.device_is_off(context, &call)
            }
            (Some(Stage::QueriesStatus(..)), RunEnd::Failed { why, fault }) if self.work.only_ask => {
                self.device_failed(context, DeviceError::of_run(why, fault))
            }
            (Some(Stage::QueriesStatus(..)), how) if self.work.only_ask => {
                self.work.checks.was_on |= matches!(how, RunEnd::Succeeded { .. } | RunEnd::FoundAnswering);
                self.device_failed(context, DeviceError::Failed("it does not say that the host is off".into()))
            }
            (Some(Stage::QueriesStatus(call, _, since)), how) => match (self.refusal(), how) {
                (Some(refusal), _) => {
                    self.method_failed("", &refusal);
                    self.next_device(context)
                }
                (None, RunEnd::Failed { why, fault }) => {
                    self.status_failed(context, call, since, DeviceError::of_run(why, fault))
                }
                (None, how @ (RunEnd::Succeeded { .. } | RunEnd::FoundAnswering)) => {
                    self.device_is_on(context, call, &how)
                }
                (None, _) => Some(AttemptEnd::Cancelled),
            },
            (Some(Stage::Fences(..)), RunEnd::Failed { .. }) if mutant::is(Mutant::FailedAgentConfirms) => {
                self.method.device += 1;
                self.next_device(context)
            }
            (Some(Stage::Fences(call, _)), RunEnd::Succeeded { .. }) => self.device_succeeded(context, &call),
            (Some(Stage::Fences(..)), RunEnd::Failed { why, fault }) => {
                self.device_failed(context, DeviceError::of_run(why, fault))
            }
            (Some(Stage::Fences(..)), RunEnd::Cancelled) => Some(AttemptEnd::Cancelled),
            (Some(Stage::Fences(..)), RunEnd::NotQuorate) if self.cancelled => Some(AttemptEnd::Cancelled),
            (Some(Stage::Fences(call, _)), RunEnd::NotQuorate) => {
                if !std::mem::replace(&mut self.method.reported_wait, true) {
                    let text = format!("fencing {} waits for quorum", self.work.victim_name);
                    context.log(self.target(), Severity::Warning, text);
                }
                self.stage = Some(Stage::Waits(call, context.now + QUORUM_POLL));
                None
            }
            (other, _) => {
                self.stage = other;
                None
            }
        }
    }
}

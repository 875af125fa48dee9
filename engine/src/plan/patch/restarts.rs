//! Keeps `--restart-vms` from taking down two replicas of one application, such as etcd or Galera, which could then
//! lose its own quorum.
//!
//! There are two safeguards:
//!
//! * A host's turn does not end until every VM that the run shut down is working again. So the run never proceeds to
//!   the next host while a replica is still down, even if Belay does not know that the VMs are replicas because only a
//!   host device or a restricted failover domain ties them to their hosts.
//! * An anti-affinity rule tells Belay which VMs are replicas of each other. The run shuts none of them down while
//!   another one is down, whatever the reason.

use super::{HostUpdate, SETTLES_WITHIN, StepResult, pause_for, wait_for};
use crate::life::{Phase, StartWhen};
use crate::state::stored_text;
use belay_proto::{ReplayRule, ServiceName, Span, Timestamp};

/// The time that a restarted VM gets on top of `--watch` to start and to pass its `status_program`.
const BOOTS_WITHIN: Span = Span::seconds(600);

impl<'a> HostUpdate<'a> {
    /// Waits until a VM that the run has shut down has run for `--watch`, and has passed its `status_program`.
    pub(super) fn await_restart(self, name: &ServiceName) -> StepResult {
        let Some(record) = self.state.service(name) else { return Ok(()) };
        pause_for(self.crash(name))?;
        if matches!(record.phase, Phase::Disabled | Phase::Stopped { wanted: StartWhen::AtNextView }) {
            // An administrator has disabled or stopped the VM, so it is not expected to come back.
            return Ok(());
        }
        let (now, watch) = (self.state.time(), self.run.options.watch);
        let vm = self.state.overview().context.cluster().and_then(|config| config.services.get(name)?.kind.vm());
        let has_program = !record.frozen && vm.is_some_and(|vm| vm.status_program.is_some());
        let reason = if let Some(outage) = self.outage(name) {
            outage
        } else if has_program && record.guest.awaits_pass {
            format!("{name} was restarted: its status_program has not succeeded yet")
        } else if record.transition.is_some_and(|started| now < started + watch) {
            format!("{name} was restarted: it has not run for {watch} yet")
        } else {
            return Ok(());
        };
        let has_no_host = record.needs_host() && record.queued_on().is_none() && self.has_lasted(SETTLES_WITHIN);
        if has_no_host || self.last_restart_deadline() <= now {
            pause_for(Some(reason))
        } else {
            wait_for(Some(reason))
        }
    }

    /// Waits until the other VMs in this VM's anti-affinity rules are working, so that it can be shut down. The run
    /// pauses if one is still down after `SETTLES_WITHIN`.
    pub(super) fn await_replicas(self, name: &ServiceName) -> StepResult {
        let missing = self.missing_replica(name);
        if self.has_lasted(SETTLES_WITHIN) {
            pause_for(missing)?
        } else {
            wait_for(missing)?
        }
        let mut restarted = self.replicas(name).filter(|(_, other)| self.run.restarted.contains(*other));
        restarted.try_for_each(|(_, other)| self.await_restart(other))
    }

    /// Why a VM that is pinned to the host must not be shut down now. This is checked before the drain, which would
    /// otherwise move all other VMs for nothing.
    pub(super) fn lack_of_replicas(self) -> Option<String> {
        let overview = self.state.overview();
        let input = if self.run.options.restart_vms { overview.placement_input()? } else { return None };
        let mut pinned = overview.services.on(self.host).filter(|(name, _)| overview.pinned(name, &input).is_some());
        pinned.find_map(|(name, _)| self.missing_replica(name))
    }

    /// The times at which the result of [`Self::await_restart`] can change without a new entry.
    pub(super) fn restart_deadlines(self) -> impl Iterator<Item = Timestamp> {
        let starts = self.run.restarted.iter().filter_map(move |name| self.state.service(name)?.transition);
        starts.flat_map(move |started| [started + self.run.options.watch, self.last_restart_deadline()])
    }

    fn last_restart_deadline(self) -> Timestamp {
        self.run.since + self.run.options.watch + BOOTS_WITHIN
    }

    /// The other VMs in this VM's anti-affinity rules, as pairs of rule name and VM.
    fn replicas(self, name: &ServiceName) -> impl Iterator<Item = (&'a String, &'a ServiceName)> {
        let context = self.state.overview().context;
        let config = if context.has(ReplayRule::PatchWaitsForRestartedVms) { context.cluster() } else { None };
        let rules =
            context.rules().of_service(name).rules.iter().filter_map(move |at| config?.placement.affinities.get(*at));
        let all = rules.filter(|rule| !rule.together).flat_map(|rule| rule.vms.iter().map(move |vm| (&rule.name, vm)));
        all.filter(move |(_, other)| *other != name)
    }

    /// Describes a replica of this VM that is down. A disabled replica counts too, because the application's own quorum
    /// does not depend on why a replica is down.
    fn missing_replica(self, name: &ServiceName) -> Option<String> {
        let (rule, outage) = self.replicas(name).find_map(|(rule, other)| Some((rule, self.outage(other)?)))?;
        Some(format!("{name} is not shut down while another VM of rule {rule} is down: {outage}"))
    }

    /// Describes why a VM is not working. `None` if it is.
    fn outage(self, name: &ServiceName) -> Option<String> {
        let record = self.state.service(name)?;
        let why = match record.phase.owner() {
            Some(_) if record.hang().is_some() => "it hangs, or fails its status_program".to_owned(),
            Some(owner) if record.phase.serves() => {
                record.fault().map(stored_text::of_fault).or_else(|| self.offline_reason(owner))?
            }
            _ => match &record.waiting {
                Some(wait) => wait.stored_text(self.state.overview().context),
                None => format!("it is {}", record.phase.shown()),
            },
        };
        Some(format!("{name} is not working: {why}"))
    }

    fn crash(self, name: &ServiceName) -> Option<String> {
        let crashes = self.state.service(name)?.guest.crashes?;
        (crashes.last >= self.run.since).then(|| format!("{name} was restarted: it has crashed since"))
    }
}

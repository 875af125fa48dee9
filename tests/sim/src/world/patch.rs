//! Stands in for `belay-patch.service`, checks that its updates and reboots are safe (S14), and runs a rolling update
//! at the end of some seeds.

use crate::checks::excuses::Excuse;
use crate::scenario::rules::{Operation, Outcome};
use crate::seed::CONVERGES_WITHIN_MS;
use crate::sim::{HostEvent, Sim};
use belay_engine::node::Event;
use belay_proto::entry::Request;
use belay_proto::history::EventName;
use belay_proto::patch::{PatchChoice, PatchOptions, PatchOrder, PatchState, PatchStatus, PatchStep, PatchTask};
use belay_proto::{ClusterRequest, NodeId, Span};
use std::collections::BTreeMap;

/// A step may take this long, because VMs can wait long for a host that has repeatedly been unhealthy. After an hour,
/// the update pauses by itself.
const STEP_ENDS_WITHIN_MS: u64 = 3_700_000;

#[derive(Debug, Default)]
pub(crate) struct Patching {
    /// A rolling update was requested. From then on, checks of VMs are answered, and modes change without a request.
    pub(crate) was_asked: bool,
    /// The last order of each host and boot.
    units: BTreeMap<(NodeId, u32), Unit>,
    reboots: BTreeMap<NodeId, u32>,
}

#[derive(Debug)]
struct Unit {
    order: PatchOrder,
    ends: u64,
    fails: bool,
}

impl Sim {
    /// Runs when the daemon starts the unit, and again when its hook exits.
    pub(crate) fn patch_unit_runs(&mut self, host: NodeId) {
        let order = self.daemon(host).and_then(|daemon| daemon.node.status(self.now_of(host)).patch?.order);
        let Some(key) = self.hosts.get(&host).map(|h| (host, h.boots)) else { return };
        // The unit reports its hook's result even if the order has vanished from the status, as it does during a pause.
        let ended = self.patching.units.get(&key).filter(|unit| unit.ends == self.now).map(|unit| unit.order);
        let Some(order) = order.or(ended) else { return };
        match self.patching.units.get(&key) {
            Some(unit) if unit.ends > self.now => {}
            Some(unit) if unit.order == order => {
                let request =
                    ClusterRequest::ReportPatch { order, failure: unit.fails.then(|| "it failed".to_owned()) }.into();
                if let Ok(id) = format!("patch-{host}-{}", self.now).parse() {
                    self.node_event(host, Event::Submit { id, by: "root".to_owned(), request });
                }
            }
            _ => {
                let outcome = self.rules.of_vm(Operation::Patch(order.task), host, "");
                let takes = if let Some(Outcome::Takes(ms)) = outcome { ms } else { self.rng.range(10, 2000) };
                self.patching
                    .units
                    .insert(key, Unit { order, ends: self.now + takes, fails: outcome == Some(Outcome::Fails) });
                self.host_after(host, takes, HostEvent::PatchUnit);
                self.trace.note(self.now, host, || format!("belay-patch.service: {}", order.task.word()));
                if matches!(order.task, PatchTask::Update | PatchTask::Reboot) {
                    self.check_that_it_can_go(host);
                }
                if order.task == PatchTask::Reboot {
                    *self.patching.reboots.entry(host).or_default() += 1;
                    self.shut_down(host, Some(20_000));
                }
            }
        }
    }

    /// Checks that a host is empty before its update or reboot, and that no other host is being updated or rebooted
    /// (S14).
    fn check_that_it_can_go(&mut self, host: NodeId) {
        let skipped = self.patch_run().map(|run| run.skipped).unwrap_or_default();
        let is_out = |((other, boot), unit): &(&(NodeId, u32), &Unit)| {
            let is_at_work =
                unit.order.task == PatchTask::Reboot || unit.order.task == PatchTask::Update && unit.ends > self.now;
            *other != host
                && !skipped.contains(other)
                && is_at_work
                && self.hosts.get(other).is_some_and(|h| h.boots == *boot)
        };
        let other = self.patching.units.iter().find(is_out).map(|((other, _), _)| format!("node{other} is out"));
        let left = self.shape.all().find(|vm| self.places(&vm.name).contains(&host.0));
        let left = left.map(|vm| format!("{} runs there", vm.name));
        if let Some(what) = other.or(left).or_else(|| self.still_down_for_patch(host)) {
            self.report_violation("S14", format!("node{host} is patched while {what}"));
        }
    }

    /// Describes a VM that was shut down for the update of an earlier host, and is still down.
    fn still_down_for_patch(&self, host: NodeId) -> Option<String> {
        let mut requests = self.facts.requests.values().map(|asked| &asked.request);
        if requests
            .any(|it| matches!(it, Request::Cluster(ClusterRequest::SteerPatch { choice: PatchChoice::Skip, .. })))
        {
            // With `--skip`, the administrator may have told the update not to wait for it.
            return None;
        }
        let state = self.daemon(host)?.node.state();
        let done = state.patch_status(None)?.done;
        let (name, _) = state.services().find(|(name, record)| {
            // The cause chain also has the events of a dependency, which may have been stopped for the current host.
            let own = record.cause_chain.iter().filter(|event| event.service.as_ref() == Some(*name));
            let mut names = own.rev().filter_map(|event| event.name);
            let last = names.find(|name| matches!(name, EventName::StopsForPatch | EventName::Started));
            last == Some(EventName::StopsForPatch)
                && record.down_since.is_some()
                && record.host_history.ran_on.is_some_and(|former| done.contains(&former))
        })?;
        Some(format!("{name} is still down"))
    }

    fn patch_run(&self) -> Option<PatchStatus> {
        self.member()?.1.patch_status(None)
    }

    /// How often the hosts have booted, not counting the reboots that a rolling update has ordered.
    fn boots_without_patch(&self) -> u32 {
        let boots: u32 = self.hosts.values().map(|host| host.boots).sum();
        boots.saturating_sub(self.patching.reboots.values().sum())
    }

    /// Runs a rolling update of all hosts, and kills daemons at random meanwhile.
    ///
    /// The update must complete with exactly one reboot of each host (S12), or say what blocks it (L3).
    pub(crate) fn live_with_patch(&mut self) -> bool {
        let Some((host, _)) = self.member() else { return true };
        let options = PatchOptions { hosts: Vec::new(), reboot: true, restart_vms: true, watch: Span::seconds(5) };
        let boots_before = self.boots_without_patch();
        self.ask_with_new_id(host, &ClusterRequest::Patch(options).into());
        let (ids, mut last, mut since, mut has_killed) = (self.ids(), None, self.now, false);
        if !self.run_for(5000) {
            return false;
        }
        while self.run_for(500) {
            self.look_after_hosts();
            let run = self.patch_run();
            let step = run.as_ref().map(|run| (run.host(), run.step));
            let lacks = |run: &PatchStatus| {
                let has_no_place =
                    ["room", "quorum", "cannot be started", "is down"].iter().any(|word| run.detail.contains(word));
                run.step == PatchStep::Wait && has_no_place
                    || run.state == PatchState::Paused
                        && run.detail.contains(": ")
                        && (!run.detail.contains("has taken") || run.detail.contains("cannot return"))
            };
            match run {
                // The update was refused because a VM is in the way: it is frozen, or was started by hand.
                None if last.is_none() => return true,
                Some(run) if run.state == PatchState::Done => {
                    if ids.iter().any(|id| self.patching.reboots.get(id) != Some(&1)) {
                        self.report_violation(
                            "S12",
                            format!("the reboots of belay patch: {:?}", self.patching.reboots),
                        );
                    }
                    return self.settle(CONVERGES_WITHIN_MS);
                }
                Some(run) if self.excuse(Excuse::PatchIsBlocked, lacks(&run)) => return true,
                // Killing a daemon while another host reboots can cost a host: the reboot's announcement is lost, or a
                // third host has no majority for longer than its watchdog waits. S11 and L5 judge whether that was
                // necessary. The update then has to pause for the administrator.
                Some(run)
                    if run.state == PatchState::Paused
                        && run.detail.contains("was lost")
                        && self.boots_without_patch() > boots_before
                        && self.excuse(Excuse::PatchHasLostHost, has_killed) =>
                {
                    return self.settle(CONVERGES_WITHIN_MS);
                }
                _ if step.is_some() && step != last => {
                    (last, since) = (step, self.now);
                    if let Some(victim) = self.rng.maybe_pick(&ids, 30) {
                        has_killed = true;
                        self.kill_daemon(victim);
                    }
                }
                _ if self.now > since + STEP_ENDS_WITHIN_MS => {
                    self.report_violation("L3", format!("belay patch stands still: {run:?}"))
                }
                _ => {}
            }
        }
        false
    }
}

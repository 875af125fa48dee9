//! Starts and stops resources in their order, and keeps the record in step with their parts.
//!
//! The *record* is the service's file with everything that may be running here (`record.rs`). A *part* is one concrete
//! thing that a resource consists of on this host. Most resources have one, but Samba has `smbd` and `nmbd`.
//!
//! Several services can share a part, such as a unit or a shared mount. The records then act as a reference count: the
//! first service starts the part, and only the last one stops it.

use super::monitor;
use super::record::RecordedPart;
use super::state::Service;
use crate::host::program::Runner;
use crate::log;
use crate::parts::actions::{Spared, StopContext};
use crate::parts::{Part, is_on_mount_of};
use crate::step::{StepResult, limit};
use belay_proto::tree::{Claim, Resource, ResourceKind};
use belay_system::Waker;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

/// A key in `PartLocks` that is no part's identity. All services take this lock to add a part to their record.
const RECORDS_LOCK: &str = "the records";
/// The owner of the programs that resolve a resource into parts, which run before any part has an identity.
const SEARCH_OWNER: &str = "search";

/// Gives the daemons of a shared script or OCF resource that has failed its check the chance to exit cleanly, before
/// the start kills what is left of them.
fn stop_failed_shared_part(resource: &Resource, part: &Part, runner: &Runner) {
    if !part.owns_processes() || runner.kept().members().is_empty() {
        return;
    }
    let context = StopContext { started: true, keeps_nfs_locks: true, ..StopContext::default() };
    if let Err(error) = part.stop(&runner.with_fresh_timeout(limit(resource.stop_timeout)), context) {
        log::warn(format_args!(
            "{} did not stop before its restart, so its processes are killed: {error}",
            resource.id
        ));
    }
}

impl Service {
    /// Starts these resources in order, and returns at the first failure.
    pub(super) fn start_these(&mut self, positions: &BTreeSet<usize>) -> StepResult {
        for position in positions {
            let Some(resource) = self.record.tree.resources.get(*position).cloned() else { continue };
            let began = Instant::now();
            self.start_resource(&resource).map_err(|error| format!("{} did not start: {error}", resource.id))?;
            log::info(format_args!("service:{}: started {} in {:.0?}", self.name, resource.id, began.elapsed()));
        }
        Ok(())
    }

    fn start_resource(&mut self, resource: &Resource) -> StepResult {
        let (agent, limit) = (self.agent.clone(), limit(resource.start_timeout));
        for part in Part::all_of(&self.name, resource, &Runner::new(&agent.folder, SEARCH_OWNER, limit))? {
            let identity = part.identity();
            agent
                .locks
                .with(&identity, || self.start_part(resource, &part, &Runner::new(&agent.folder, &identity, limit)))?;
        }
        Ok(())
    }

    fn start_part(&mut self, resource: &Resource, part: &Part, runner: &Runner) -> StepResult {
        // A part with a claim (an address or an unshared device) is exclusive, so it is never shared with another
        // record. If it exists already, `ensure_startable` refuses it.
        let shared =
            if part.claim().is_none() { self.agent.status.parts_with_identity(&part.identity()).pop() } else { None };
        // For a shared script or OCF resource, reuse the part that is already recorded, because an OCF agent keeps its
        // state under the name of the instance that started it.
        let mut part = shared.as_ref().filter(|it| it.owns_processes()).unwrap_or(part).clone();
        let check = monitor::lightest_check(resource);
        let is_already_running = shared.is_some() && part.check(runner, check).is_ok();
        if !is_already_running {
            part.ensure_startable(runner)?;
            if shared.is_some() {
                stop_failed_shared_part(resource, &part, runner);
            }
            // This may stop an instance that is running already, so it needs the stop timeout, and must know which
            // units of other services to spare.
            part.prepare(
                limit(check.timeout),
                limit(resource.stop_timeout),
                &self.mounts_and_units_of_others(),
                runner,
            )?;
        }
        self.record_part(&resource.id, RecordedPart { part: part.clone(), started: is_already_running })?;
        // The start gets its full timeout, however long the check and the preparation have taken.
        let runner = &runner.with_fresh_timeout(runner.limit);
        if is_already_running {
            return Ok(());
        }
        // Kill the daemons that an earlier start of this script or OCF resource has left, because nothing would track
        // them once the new start has replaced their note. A shared part gets here only if it has just failed its
        // check, and is then restarted for all services that use it.
        part.kill_kept_processes(runner)?;
        part.start(runner).inspect_err(|_| {
            // For these parts, the last program that was run is the start itself. If that could not be launched,
            // nothing was started.
            if part.owns_processes() && runner.could_not_launch() {
                self.forget_newest_part(&resource.id);
            }
        })?;
        self.mark_started(&resource.id);
        self.save()?;
        match &part {
            Part::Script(script) if !resource.checks.is_empty() => {
                script.wait_until_ready(limit(check.timeout), runner)
            }
            _ => Ok(()),
        }
    }

    fn mounts_and_units_of_others(&self) -> Vec<Spared> {
        let is_own = |part: &Part| self.record.held.values().flatten().any(|held| held.part == *part);
        let spared = |part: &Part| match part {
            Part::Unit(unit) => Some(Spared::Unit(unit.name.clone())),
            _ => part.mountpoint().map(|point| Spared::Mountpoint(point.to_owned())),
        };
        self.agent.status.parts(|part| spared(part).is_some() && !is_own(part)).iter().filter_map(spared).collect()
    }

    /// Adds a part to the record. Fails if an OCF agent would confuse it with another recorded instance, such as two
    /// MySQL servers with the same pid file. `RECORDS_LOCK` makes that check atomic with the insertion.
    fn record_part(&mut self, id: &str, held: RecordedPart) -> StepResult {
        let agent = self.agent.clone();
        agent.locks.with(RECORDS_LOCK, || {
            if let Part::Ocf(own) = &held.part {
                let ensure_distinguishable = |other: &Part| {
                    if let Part::Ocf(other) = other { own.ensure_distinguishable_from(other) } else { Ok(()) }
                };
                agent
                    .status
                    .parts(|other| ensure_distinguishable(other).is_err())
                    .iter()
                    .try_for_each(ensure_distinguishable)?;
            }
            self.record.held.entry(id.to_owned()).or_default().push(held);
            self.save().inspect_err(|_| self.forget_newest_part(id))
        })
    }

    /// Runs each check of each resource once.
    pub(super) fn check_all(&self) -> StepResult {
        for resource in &self.record.tree.resources {
            for RecordedPart { part, .. } in self.record.held.get(&resource.id).into_iter().flatten() {
                if let Part::Script(script) = part
                    && !resource.checks.is_empty()
                {
                    script.ensure_checkable()?;
                }
                for check in &resource.checks {
                    let runner = Runner::new(&self.agent.folder, &part.identity(), limit(check.timeout));
                    part.check(&runner, *check)
                        .map_err(|error| format!("{} has started, and then failed: {error}", resource.id))?;
                }
            }
        }
        Ok(())
    }

    /// Whether the locks of NFS clients must survive the stop of the resource `id`. With `unlock_on_stop`, the
    /// `exportfs` agent drops them on the whole file system, which is right only if that file system or the whole
    /// service stops. So this is true if `stopping` is just a part of the service, and leaves the exported directories
    /// mounted.
    fn keeps_nfs_locks(&self, id: &str, stopping: &BTreeSet<usize>) -> bool {
        let parts = |id: &str| self.record.held.get(id).into_iter().flatten().map(|held| &held.part);
        let resources = &self.record.tree.resources;
        let leaving = stopping.iter().filter_map(|at| resources.get(*at));
        let leaving: Vec<Resource> = leaving.filter(|it| it.kind.is_storage()).cloned().collect();
        let stays = |folder: &str| !is_on_mount_of(&leaving, folder);
        let is_partial_stop = stopping.len() < resources.len();
        is_partial_stop && parts(id).all(|part| matches!(part, Part::Ocf(ocf) if ocf.exports().all(stays)))
    }

    /// Removes a part whose start never began from the record, without stopping it. Whatever prevented the start would
    /// make the stop fail too, and a failed stop can get the host fenced.
    fn forget_newest_part(&mut self, id: &str) {
        if let Some(parts) = self.record.held.get_mut(id) {
            parts.pop();
        }
        self.record.held.retain(|_, parts| !parts.is_empty());
        self.save().unwrap_or_else(log::warn);
    }

    fn mark_started(&mut self, id: &str) {
        if let Some(held) = self.record.held.get_mut(id).and_then(|parts| parts.last_mut()) {
            held.started = true;
        }
    }

    /// The positions of all resources in stop order. Any that `stop_order` omits are appended in reverse start order.
    fn stop_order(&self) -> Vec<usize> {
        let (tree, mut seen) = (&self.record.tree, BTreeSet::new());
        let listed = tree.stop_order.iter().copied().chain((0..tree.resources.len()).rev());
        listed.filter(|at| *at < tree.resources.len() && seen.insert(*at)).collect()
    }

    /// Stops these resources in stop order. Continues after a failure, but leaves in place any storage that a resource
    /// which failed to stop may still be using.
    pub(super) fn stop_these(&mut self, positions: &BTreeSet<usize>) -> StepResult {
        for id in positions.iter().filter_map(|at| self.record.tree.resources.get(*at)).map(|it| &it.id) {
            self.monitors.remove(id);
        }
        let (mut errors, mut still_running, mut unclean_stops) = (Vec::new(), Vec::new(), Vec::new());
        for position in self.stop_order().into_iter().filter(|at| positions.contains(at)) {
            let resource = self.record.tree.resources[position].clone();
            if !self.record.held.contains_key(&resource.id) {
                continue;
            }
            if still_running.iter().any(|upper| self.may_provide_storage_for(position, *upper)) {
                errors.push(format!(
                    "{} was not stopped, because a resource that failed to stop may still need it",
                    resource.id
                ));
                still_running.push(position);
                continue;
            }
            let (began, keeps_nfs_locks) = (Instant::now(), self.keeps_nfs_locks(&resource.id, positions));
            let stop = |part: &Part, context: StopContext, folder: &Path| {
                stop_part(&resource, part, StopContext { keeps_nfs_locks, ..context }, folder)
                    .map(|text| unclean_stops.extend(text))
            };
            match self.release_parts(&resource, stop) {
                Ok(()) => {
                    log::info(format_args!("service:{}: stopped {} in {:.0?}", self.name, resource.id, began.elapsed()))
                }
                Err(error) => {
                    errors.push(format!("{} did not stop: {error}", resource.id));
                    still_running.push(position);
                }
            }
        }
        // A stop that failed although its part is gone counts as an error only after the order `Test`.
        if let Some(stops) = &mut self.unclean_stops {
            stops.extend(unclean_stops);
        }
        if errors.is_empty() { Ok(()) } else { Err(errors.join(". ")) }
    }

    /// Whether stopping `lower` could pull the storage from under `upper`, which has failed to stop.
    fn may_provide_storage_for(&self, lower: usize, upper: usize) -> bool {
        let tree = &self.record.tree;
        let (Some(below), Some(above)) = (tree.resources.get(lower), tree.resources.get(upper)) else { return false };
        match &below.kind {
            kind if matches!(kind.claim(), Some(Claim::Address(_))) => false,
            kind if kind.is_storage() && tree.path_up(upper).any(|it| it.id == below.id) => true,
            // Trying to unmount is safe, because the kernel refuses while the file system is in use. Any other earlier
            // resource might, for example, log out of the iSCSI target below a mount.
            ResourceKind::Mount(_) => false,
            _ => lower < upper && above.kind.is_storage(),
        }
    }

    /// Probes all parts without stopping any, and removes those that are gone from the record. Returns whether none is
    /// left.
    pub(super) fn release_what_is_gone(&mut self, cancel: Option<&Waker>) -> bool {
        for position in self.stop_order() {
            let resource = self.record.tree.resources[position].clone();
            let _ = self.release_parts(&resource, |part, context, folder| {
                let runner = Runner::new(folder, &part.identity(), limit(monitor::lightest_check(&resource).timeout));
                part.confirm_gone(&runner.cancelled_by(cancel), context)
            });
        }
        self.record.held.is_empty()
    }

    /// Removes a resource's parts from the record, in reverse order, each only if `ensure_gone` succeeds for it. A part
    /// that another resource shares is removed without calling `ensure_gone`.
    fn release_parts(
        &mut self,
        resource: &Resource,
        mut ensure_gone: impl FnMut(&Part, StopContext, &Path) -> StepResult,
    ) -> StepResult {
        let (agent, id) = (self.agent.clone(), &resource.id);
        let mut outcome = Ok(());
        let parts = self.record.held.get(id).cloned().unwrap_or_default();
        for (at, RecordedPart { part, started }) in parts.into_iter().enumerate().rev() {
            let identity = part.identity();
            let others = self.record.held.iter().filter(|(other, _)| *other != id).flat_map(|(_, parts)| parts);
            // Different parts can have the same claim, such as two subvolumes of one device. That device is released
            // only with the last of them.
            let claim_still_needed =
                others.filter_map(|other| other.part.claim()).any(|claim| Some(claim) == part.claim());
            let released = agent.locks.with(&identity, || {
                if agent.status.parts_with_identity(&identity).len() <= 1 {
                    ensure_gone(
                        &part,
                        StopContext {
                            started,
                            claim_still_needed,
                            others: &self.mounts_and_units_of_others(),
                            ..StopContext::default()
                        },
                        &agent.folder,
                    )?;
                }
                if let Some(parts) = self.record.held.get_mut(id) {
                    parts.remove(at);
                }
                self.record.held.retain(|_, parts| !parts.is_empty());
                self.save().unwrap_or_else(log::warn);
                Ok(())
            });
            outcome = outcome.and(released);
        }
        outcome
    }
}

/// Stops a part, and then probes whether it is gone. The probe decides the result, whatever the stop has returned.
/// Returns a warning if the part is gone although its stop failed.
fn stop_part(resource: &Resource, part: &Part, mut context: StopContext, folder: &Path) -> StepResult<Option<String>> {
    let runner = Runner::new(folder, &part.identity(), limit(resource.stop_timeout));
    // A start that was interrupted or timed out may have mounted the file system nevertheless.
    context.started |= matches!(part, Part::Mount(_)) && part.quick_check(&runner).is_ok();
    let stopped = part.stop(&runner, context);
    context.has_stopped = stopped.is_ok();
    let runner = runner.with_fresh_timeout(limit(monitor::lightest_check(resource).timeout));
    let gone = part
        .kill_kept_processes(&runner)
        .and_then(|()| part.confirm_gone(&runner.with_fresh_timeout(runner.limit), context));
    match (stopped, gone) {
        (Err(cause), Err(probe_error)) => Err(format!("{cause}; {probe_error}")),
        (Err(cause), Ok(())) => {
            let text = format!("{} is gone, although its stop failed: {cause}", resource.id);
            log::warn(&text);
            Ok(Some(text))
        }
        (Ok(()), gone) => gone.map(|()| None),
    }
}

//! The orders for a service, and the stage in which each leaves its record.
//!
//! An order that starts or stops resources first sets the stage to `Busy`. It finishes in one of three ways: with
//! `Running`; by dropping the record, if all resources are confirmed gone; or with `Remains`, if some may be left. The
//! daemon takes a missing record as proof that the service is not on this host, so a record is never dropped while it
//! holds a part.

use super::monitor::Monitor;
use super::record::{self, Record, Stage};
use super::state::Service;
use crate::host::program::Runner;
use crate::host_snapshot::HostSnapshot;
use crate::step::{self, StepResult};
use crate::{check, log, unmanaged};
use belay_proto::resources::Order;
use belay_proto::tree::ResourceGroup;
use belay_system::Waker;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a test lets the resources run before it checks them. Many programs exit soon after an apparently successful
/// start.
const TEST_RUNS_FOR: Duration = Duration::from_secs(3);

impl Service {
    pub(super) fn execute(&mut self, order: Order) -> StepResult {
        match order {
            Order::Start { tree, .. } => self.start(tree),
            Order::Test { tree, .. } => self.test(tree),
            Order::Stop { .. } => self.stop(),
            Order::Look { .. } => {
                self.probe();
                Ok(())
            }
            _ if !self.is_running() => Err("the service does not run on this host".to_owned()),
            Order::Change { .. } => self.change(),
            Order::Restart { resource, .. } => self.restart(&resource),
            Order::LeaveStopped { resource, .. } => self.leave_stopped(&resource),
            Order::Convalesce { .. } => self.convalesce(),
            Order::Watch { .. } | Order::Check { .. } => Err("this is no order for a service".to_owned()),
        }
    }

    fn start(&mut self, tree: ResourceGroup) -> StepResult {
        if self.is_running() {
            return Ok(());
        }
        ensure_valid(&tree)?;
        if let Some(found) = unmanaged::scan(&self.agent, Some(&self.name)) {
            return Err(unmanaged_error(&found));
        }
        if self.is_recorded {
            // Stop the remains of an earlier order. Keep the record meanwhile, so that the service is never reported as
            // absent during its start.
            self.stop_all()?;
        }
        if let Err(error) = self.ensure_claims_free(&tree) {
            self.drop_record();
            return Err(error);
        }
        self.record = Record { tree, ..Record::default() };
        let started = self.set_stage(Stage::Busy("start".to_owned())).and_then(|()| self.start_these(&self.all()));
        self.finish_or_roll_back(started)
    }

    /// Finishes a start. After an error, rolls it back by stopping all resources.
    fn finish_or_roll_back(&mut self, started: StepResult) -> StepResult {
        let Err(error) = started else {
            self.mark_running();
            return Ok(());
        };
        match self.stop_these(&self.all()) {
            Ok(()) => {
                self.drop_record();
                Err(error)
            }
            Err(stop_error) => self.fail_with_remains(format!("{error}. After that, {stop_error}")),
        }
    }

    fn test(&mut self, tree: ResourceGroup) -> StepResult {
        self.start(tree)?;
        self.unclean_stops = Some(Vec::new());
        // Stop the monitors, because two checks of one resource must not run concurrently.
        self.monitors.clear();
        self.begin("test");
        std::thread::sleep(TEST_RUNS_FOR);
        let checked = self.check_all();
        self.finish_or_roll_back(checked)
    }

    /// Fails if an address or a device of `tree` is already in use on this host. `unmanaged::scan` is not enough,
    /// because it covers the watched definition, and that of a start may differ.
    fn ensure_claims_free(&self, tree: &ResourceGroup) -> StepResult {
        let view = HostSnapshot::default();
        for resource in tree.resources.iter().filter(|resource| !self.record.held.contains_key(&resource.id)) {
            let Some(claim) = resource.kind.claim() else { continue };
            let own = self.agent.status.mountpoints(&self.name);
            let runner = Runner::new(&self.agent.folder, "survey", step::limit(resource.start_timeout));
            if let Some(found) = view.find(&claim, &own, &runner)? {
                return Err(unmanaged_error(&found));
            }
        }
        Ok(())
    }

    fn stop(&mut self) -> StepResult {
        if self.is_recorded {
            self.stop_all()?;
            let unclean = self.unclean_stops.take().unwrap_or_default();
            self.drop_record();
            if !unclean.is_empty() {
                // The record is gone, so the daemon treats the service as stopped, and shows this error as a warning.
                return Err(unclean.join(". "));
            }
        }
        Ok(())
    }

    fn stop_all(&mut self) -> StepResult {
        if let Stage::Damaged(text) = &self.record.stage {
            return if self.file_exists() { Err(text.clone()) } else { Ok(()) };
        }
        self.begin("stop");
        self.stop_these(&self.all()).or_else(|stop_error| self.fail_with_remains(stop_error))
    }

    fn probe(&mut self) {
        let asked: Vec<_> = self.monitors.values().map(Monitor::check_now).collect();
        for done in asked {
            let _ = done.recv();
        }
        if self.has_remains() {
            self.probe_remains(None);
        }
    }

    /// Probes the remains without stopping anything, and drops the record if they are all gone, for example because an
    /// administrator has removed them.
    pub(super) fn probe_remains(&mut self, cancel: Option<&Waker>) {
        let is_gone = match self.record.stage {
            Stage::Damaged(_) => !self.file_exists(),
            _ => self.release_what_is_gone(cancel),
        };
        if is_gone {
            log::info(format_args!("service:{}: none of its resources is left on this host", self.name));
            self.drop_record();
            unmanaged::scan(&self.agent, Some(&self.name));
        }
    }

    fn change(&mut self) -> StepResult {
        let Some(new) = self.agent.status.watched(&self.name).filter(|new| *new != self.record.tree) else {
            return Ok(());
        };
        ensure_valid(&new)?;
        let old = self.record.tree.clone();
        let changes = old.changes_to(&new);
        let stays = |id: &String| !changes.contains(id);
        // Check the new resources before stopping anything, so that a typo does not take a working service down.
        let obstacle = check::first_obstacle(&self.agent.folder, &new, |resource| !stays(&resource.id));
        obstacle.map_or(Ok(()), Err)?;
        let differing = |tree: &ResourceGroup| -> BTreeSet<usize> {
            tree.resources.iter().enumerate().filter(|(_, resource)| !stays(&resource.id)).map(|(at, _)| at).collect()
        };
        self.begin("change");
        self.stop_these(&differing(&old)).or_else(|stop_error| self.fail_with_remains(stop_error))?;
        self.record.stopped.retain(stays);
        self.record.failed_restarts.retain(|id, _| stays(id));
        self.record.tree = new.clone();
        // If a resource was left stopped, its newly added children stay stopped too.
        for id in self.record.stopped.clone() {
            self.mark_stopped(&id);
        }
        let mut starting = differing(&new);
        starting.retain(|at| !self.record.is_off(*at));
        self.ensure_claims_free(&new)
            .and_then(|()| self.start_these(&starting))
            .or_else(|error| self.fail_with_remains(error))?;
        self.mark_running();
        Ok(())
    }

    fn restart(&mut self, id: &str) -> StepResult {
        let position = self.position(id)?;
        if self.record.stopped.contains(id) || self.parent_is_off(position) {
            return Err(format!("{id} or a resource that contains it is stopped"));
        }
        let mut subtree = self.record.subtree(id);
        self.begin(&format!("restart of {id}"));
        self.stop_these(&subtree).or_else(|stop_error| self.fail_with_remains(stop_error))?;
        self.forget_failed_restarts(&subtree);
        subtree.retain(|at| !self.record.is_off(*at));
        let started = self.start_these(&subtree);
        if let Err(error) = &started {
            self.stop_these(&subtree)
                .or_else(|stop_error| self.fail_with_remains(format!("{error}. After that, {stop_error}")))?;
            self.record.failed_restarts.insert(id.to_owned(), error.clone());
        }
        self.mark_running();
        started
    }

    fn leave_stopped(&mut self, id: &str) -> StepResult {
        self.position(id)?;
        let subtree = self.record.subtree(id);
        self.begin(&format!("stop of {id}"));
        let stopped = self.stop_these(&subtree);
        self.forget_failed_restarts(&subtree);
        self.mark_stopped(id);
        self.mark_running();
        stopped
    }

    fn convalesce(&mut self) -> StepResult {
        let is_top = |id: &&String| self.record.tree.position(id).is_some_and(|at| !self.parent_is_off(at));
        let ids = self.record.tree.resources.iter().map(|resource| &resource.id);
        let tops: Vec<String> = ids.filter(|id| self.record.stopped.contains(*id)).filter(is_top).cloned().collect();
        if tops.is_empty() {
            return Ok(());
        }
        self.begin("start of its stopped resources");
        let mut errors = Vec::new();
        for id in tops {
            let subtree = self.record.subtree(&id);
            // Stop the subtree again first, because the earlier stop may have failed and left something running.
            match self.stop_these(&subtree).and_then(|()| self.start_or_undo(&subtree)) {
                Ok(()) => self.ids(&subtree).iter().for_each(|id| _ = self.record.stopped.remove(id)),
                Err(error) => errors.push(error),
            }
        }
        self.mark_running();
        if errors.is_empty() { Ok(()) } else { Err(errors.join(". ")) }
    }

    fn start_or_undo(&mut self, positions: &BTreeSet<usize>) -> StepResult {
        self.start_these(positions).map_err(|error| match self.stop_these(positions) {
            Ok(()) => error,
            Err(stop_error) => format!("{error}. After that, {stop_error}"),
        })
    }

    fn begin(&mut self, what: &str) {
        self.set_stage_or_warn(Stage::Busy(what.to_owned()));
    }

    fn mark_running(&mut self) {
        // Update the monitors before publishing, so that the condition has no stale failures of resources that have
        // changed.
        self.record.stage = Stage::Running;
        self.monitor_all();
        self.set_stage_or_warn(Stage::Running);
    }

    /// Sets the stage to `Remains`, and returns the text as an error.
    fn fail_with_remains(&mut self, text: String) -> StepResult {
        self.set_stage_or_warn(Stage::Remains(text.clone()));
        Err(text)
    }

    fn set_stage_or_warn(&mut self, stage: Stage) {
        if let Err(error) = self.set_stage(stage) {
            log::warn(error);
        }
    }

    fn mark_stopped(&mut self, id: &str) {
        let ids = self.ids(&self.record.subtree(id));
        self.record.stopped.extend(ids);
    }

    fn forget_failed_restarts(&mut self, positions: &BTreeSet<usize>) {
        let ids = self.ids(positions);
        self.record.failed_restarts.retain(|id, _| !ids.contains(id));
    }

    fn all(&self) -> BTreeSet<usize> {
        self.record.positions(|_| true)
    }

    fn ids(&self, positions: &BTreeSet<usize>) -> Vec<String> {
        positions.iter().filter_map(|at| self.record.tree.resources.get(*at)).map(|it| it.id.clone()).collect()
    }

    fn position(&self, id: &str) -> StepResult<usize> {
        self.record.tree.position(id).ok_or_else(|| format!("the running service has no resource {id}"))
    }

    fn parent_is_off(&self, position: usize) -> bool {
        self.record.tree.resources.get(position).and_then(|it| it.parent).is_some_and(|at| self.record.is_off(at))
    }

    fn file_exists(&self) -> bool {
        record::path(&self.agent.folder, &self.name).symlink_metadata().is_ok()
    }
}

fn ensure_valid(tree: &ResourceGroup) -> StepResult {
    if let Some(flaw) = &tree.flaw {
        return Err(format!("{flaw}; correct cluster.conf"));
    }
    match tree.resources.iter().enumerate().find(|(at, resource)| tree.position(&resource.id) != Some(*at)) {
        Some((_, resource)) => Err(format!("the service has {} twice; correct cluster.conf", resource.id)),
        None => Ok(()),
    }
}

fn unmanaged_error(found: &str) -> String {
    format!("{found}, and Belay did not start that for this service; remove it by hand")
}

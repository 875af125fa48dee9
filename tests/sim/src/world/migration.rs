//! Migrations that complete in one step: those that Belay orders, and quick ones with `virsh`.
//!
//! They may fail, never converge, or misreport their result. `virsh_migration.rs` models libvirt's individual steps.

use crate::scenario::rules::{Operation, Outcome, ScriptedOutcome};
use crate::sim::{HostEvent, Sim};
use crate::world::hypervisor::{Caller, HypervisorEvent, OngoingCall, Origin};
use crate::world::vm_executor::done;
use belay_proto::NodeId;
use belay_proto::agent::{Answer, FaultKind};
use belay_proto::entry::GoneReason;
use belay_proto::guest::Hung;
use belay_proto::local_state::LocalStateItem;
use belay_proto::migration::{ForeignJob, Transfer};

/// How long a migration that does not converge takes for one more round through the guest's memory.
pub(crate) const ROUND_MS: u64 = 500;

impl Sim {
    pub(crate) fn call_migrate(
        &mut self,
        host: NodeId,
        name: &str,
        to: NodeId,
        snapshots: Option<&LocalStateItem>,
        caller: Caller,
    ) {
        if self.silent(host, &caller) {
            return;
        }
        if self.hosts.get(&host).is_some_and(|h| h.hypervisor.backups.contains(name)) {
            return self.reply(host, 5, &caller, done(Answer::Busy(ForeignJob::Backup)));
        }
        if !self.forget_known_snapshots(host, name, snapshots) {
            return self.failed(host, 20, &caller, FaultKind::Failed, "cannot migrate domain with 1 snapshots");
        }
        let busy = self.hosts.get(&host).is_some_and(|h| h.hypervisor.ongoing.contains_key(name));
        let pid = if busy { None } else { self.pid_of(host, name) };
        let Some(pid) = pid else {
            return self.failed(host, 20, &caller, FaultKind::Failed, "the domain is not running or is busy");
        };
        let op = self.next_number();
        if let Some(h) = self.hosts.get_mut(&host) {
            h.hypervisor.ongoing.insert(name.to_owned(), OngoingCall::Migrating(op));
        }
        let outcome = self.rules.of_vm(Operation::Migration, host, name);
        let mut takes = self.rng.range(400, 5000) + self.extra_time();
        if let Some(Outcome::Takes(ms)) = outcome {
            takes = ms;
        }
        let hangs = outcome == Some(Outcome::Hangs) || self.hangs(host, &caller);
        let answer = (!hangs).then_some(caller);
        self.host_after(
            host,
            takes,
            HostEvent::Hypervisor(HypervisorEvent::Migrated {
                name: name.to_owned(),
                pid,
                op,
                to,
                boot: self.boot_of(to),
                answer,
            }),
        );
    }

    /// Answers a call that reads a migration's progress, and may raise its allowed downtime.
    ///
    /// Only slow migrations report progress. A busy guest completes one round of memory copying per second, whatever
    /// its size.
    pub(crate) fn call_steer(&mut self, host: NodeId, name: &str, pause_ms: Option<u64>, caller: &Caller) {
        const SPEED: u64 = 100 << 20;
        if self.libvirt_is_silent(host) || self.hung(host, name) == Some(Hung::Qemu) {
            return;
        }
        let (rule, seconds) = (self.rules.of_vm(Operation::Migration, host, name), self.now / 1000);
        let (Some(OngoingCall::Migrating(op)), Some(h)) = (self.ongoing(host, name), self.hosts.get_mut(&host)) else {
            return self.reply(host, 1, caller, done(Answer::Transfers(None)));
        };
        h.hypervisor.allowed_pauses.extend(pause_ms.map(|pause| (op, pause)));
        let round_and_ms = match rule {
            Some(Outcome::NeedsPause(ms)) => Some((seconds, ms)),
            _ if rule == Some(Outcome::NeverConverges) || h.hypervisor.busy.contains(name) => {
                Some((seconds, 3_600_000))
            }
            Some(Outcome::Takes(ms)) => Some((1, ms)),
            _ => None,
        };
        let transfer = round_and_ms.map(|(round, ms)| {
            let (left_bytes, sent_bytes) = (ms * SPEED / 1000, seconds * SPEED);
            Transfer {
                round,
                total_bytes: left_bytes,
                left_bytes,
                sent_bytes,
                bytes_per_second: SPEED,
                throttle_percent: 0,
            }
        });
        self.reply(host, 1, caller, done(Answer::Transfers(transfer)));
    }

    pub(crate) fn call_cancel(&mut self, host: NodeId, name: &str, caller: Caller) {
        if self.silent(host, &caller) {
            return;
        }
        match self.cancel_migration(host, name) {
            Ok(()) => self.reply(host, 5, &caller, done(Answer::Cancelled)),
            Err(Outcome::Hangs) => {}
            Err(_) => self.failed(host, 500, &caller, FaultKind::Failed, "the monitor does not answer"),
        }
    }

    pub(crate) fn set_backup(&mut self, host: NodeId, name: &str, runs: bool) {
        let Some(h) = self.hosts.get_mut(&host) else { return };
        if runs {
            h.hypervisor.backups.insert(name.to_owned())
        } else {
            h.hypervisor.backups.remove(name)
        };
    }

    pub(crate) fn call_abort(&mut self, host: NodeId, name: &str, caller: &Caller) {
        if self.hosts.get(&host).is_some_and(|h| h.shuts_down.is_none()) {
            self.report_violation(
                "L5",
                format!("node{host} aborts the backup of {name}, although it is not shutting down"),
            );
        }
        if !self.silent(host, caller) {
            self.set_backup(host, name, false);
            self.reply(host, 5, caller, done(Answer::Cancelled));
        }
    }

    pub(super) fn cancel_migration(&mut self, host: NodeId, name: &str) -> Result<(), Outcome> {
        let ongoing = self.ongoing(host, name).filter(|call| matches!(call, OngoingCall::Migrating(_)));
        match self.rules.of_vm(Operation::Cancellation, host, name) {
            _ if self.hung(host, name) == Some(Hung::Qemu) => return Err(Outcome::Hangs),
            Some(outcome @ (Outcome::Fails | Outcome::Hangs)) if ongoing.is_some() => return Err(outcome),
            // The cancellation comes after QEMU has sent the last page. libvirt reports success, but the migration
            // completes.
            Some(Outcome::ReportsSuccess) if ongoing.is_some() => {
                let (operation, vm, outcome) = (Operation::Migration, Some(name.to_owned()), Outcome::Works);
                self.rules.add(ScriptedOutcome { operation, vm, host: Some(host), by: None, outcome });
            }
            _ if self.cancel_virsh(host, name) || ongoing.is_none() => {}
            _ => self.set_ongoing(host, name, None),
        }
        Ok(())
    }

    /// From now on no migration of this guest converges on this host.
    pub(crate) fn guest_gets_busy(&mut self, host: NodeId, name: String) {
        self.trace.fault(self.now, &format!("{name} on node{host} is too busy to migrate"));
        if let Some(h) = self.hosts.get_mut(&host) {
            h.hypervisor.busy.insert(name);
        }
    }

    /// Whether a migration needs another round of memory copying, because it has not converged.
    pub(crate) fn needs_another_round(&self, host: NodeId, name: &str, op: u64, to: NodeId) -> bool {
        let (Some(source), Some(target)) = (self.hosts.get(&host), self.hosts.get(&to)) else { return false };
        let is_busy = source.hypervisor.busy.contains(name)
            || self.hung(host, name) == Some(Hung::Qemu)
            || match self.rules.of_vm(Operation::Migration, host, name) {
                Some(Outcome::NeedsPause(ms)) => source.hypervisor.allowed_pauses.get(&op) < Some(&ms),
                rule => rule == Some(Outcome::NeverConverges),
            };
        let connected = target.powered && target.partition == source.partition;
        is_busy && connected && self.ongoing(host, name) == Some(OngoingCall::Migrating(op))
    }

    pub(super) fn boot_of(&self, host: NodeId) -> Option<String> {
        self.hosts.get(&host).filter(|h| h.powered).map(crate::sim::Host::boot_id)
    }

    pub(super) fn migrated(
        &mut self,
        host: NodeId,
        name: &str,
        pid: u32,
        op: u64,
        to: Option<NodeId>,
    ) -> Result<(), &'static str> {
        let Some(h) = self.hosts.get_mut(&host) else { return Err("no host") };
        if h.hypervisor.ongoing.get(name) != Some(&OngoingCall::Migrating(op)) {
            return Err("cancelled");
        }
        h.hypervisor.ongoing.remove(name);
        if self.pid_of(host, name) != Some(pid) {
            return Err("the domain died");
        }
        let Some(to) = to else { return Err("the connection to the target is lost") };
        let apart = self.hosts.get(&host).map(|h| h.partition) != self.hosts.get(&to).map(|h| h.partition);
        let there = self.hosts.get(&to).is_some_and(|h| h.powered && h.held_events.is_none());
        let taken = self.hosts.get(&to).is_some_and(|h| h.hypervisor.has(&name.to_owned()));
        if apart || !there || taken || self.libvirt_is_silent(to) || self.cannot_open_disks(to) {
            return Err("the target does not take it");
        }
        let wrong_result = match self.rules.of_vm(Operation::Migration, host, name) {
            Some(Outcome::Fails | Outcome::Hangs | Outcome::NeverConverges) => {
                return Err("the target does not take it");
            }
            Some(Outcome::ReportsSuccess) => 0,
            Some(Outcome::ReportsFailure) => 1,
            Some(Outcome::LeavesTwo) => 2,
            Some(Outcome::LeavesNone) => 3,
            None if self.rng.chance(self.failure_rates.migration_misreported) => self.rng.range(0, 3),
            Some(Outcome::Works | Outcome::Takes(_) | Outcome::SwitchesLate(_) | Outcome::NeedsPause(_)) | None => {
                self.moves(host, name, to);
                return Ok(());
            }
        };
        self.trace.note(self.now, host, || format!("the migration of {name} goes wrong"));
        // 0: reports success, but the VM stays. 1: reports failure, but it has moved. 2: two copies. 3: none.
        match wrong_result {
            0 => Ok(()),
            1 => {
                self.moves(host, name, to);
                Err("connection reset")
            }
            2 => {
                self.definition_moves(host, name, to);
                self.starts_from_leftovers(to, name);
                self.create(to, name, Origin::Other);
                Err("the target did not confirm")
            }
            _ => {
                self.end_domain(host, name, GoneReason::Migrated);
                Err("qemu crashed")
            }
        }
    }

    /// Migrates a domain as an administrator does with `virsh`.
    pub fn virsh_migrate(&mut self, host: NodeId, name: &str, to: NodeId) {
        // Only a VM can move while it runs.
        if name.starts_with("process:") {
            return;
        }
        let takes = |h: &&crate::sim::Host| h.powered && h.held_events.is_none() && !h.hypervisor.has(&name.to_owned());
        let runs = self.pid_of(host, name).is_some() && !self.has_snapshots(host, name) && !self.refuses_migrations(to);
        let idle =
            self.hosts.get(&host).is_some_and(|h| h.held_events.is_none() && !h.hypervisor.ongoing.contains_key(name));
        if runs && idle && self.hosts.get(&to).filter(takes).is_some() {
            self.trace.fault(self.now, &format!("{name} is migrated with virsh to node{to}"));
            self.facts.moved_by_hand += 1;
            self.definition_moves(host, name, to);
            self.end_domain(host, name, GoneReason::Migrated);
            self.create(to, name, Origin::Other);
            self.goes_on(name);
        }
    }

    /// Undoes the start that [`Sim::create`] has counted, since a migration is not a start.
    fn goes_on(&mut self, name: &str) {
        self.facts.starts_of.entry(name.to_owned()).and_modify(|count| *count = count.saturating_sub(1));
    }

    fn moves(&mut self, host: NodeId, name: &str, to: NodeId) {
        let origin = self.hosts.get(&host).and_then(|h| h.hypervisor.domains.get(name)).map(|domain| domain.origin);
        let ailing = self.ailing(host, name);
        self.definition_moves(host, name, to);
        self.end_domain(host, name, GoneReason::Migrated);
        self.create(to, name, origin.unwrap_or(Origin::Belay));
        self.guest_fault_arrives(to, name, ailing);
        self.goes_on(name);
    }

    /// Migrates a domain with `virsh` to a host outside of the cluster.
    pub fn virsh_migrate_away(&mut self, host: NodeId, name: &str) {
        // Only a VM can move while it runs.
        if name.starts_with("process:") {
            return;
        }
        self.trace.fault(self.now, &format!("{name} is migrated with virsh to a host outside of the cluster"));
        self.end_domain(host, name, GoneReason::Migrated);
    }
}

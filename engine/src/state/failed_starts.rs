//! Starts that have failed, as evidence that a VM cannot run on a host.
//!
//! The checks know only what somebody has thought of, and some causes, such as a wrong passphrase, show only in a real
//! start. So a failure counts like a finding of that host's checks, until one of these happens:
//!
//! - The VM starts on that host, or migrates there.
//! - It starts on another host that had failed with the same error, so the cause was common to both and is gone.
//! - The host's checks find a cause. They follow it from then on, and notice when it is repaired.
//! - Its definition changes, or an administrator runs `belay vm clear-alarm`.

use super::State;
use super::membership::Membership;
use crate::life::{MigrationStage, Phase};
use belay_proto::check::{Finding, FindingKind, NAME};
use belay_proto::{NodeId, OwnershipEpoch, ServiceName};
use serde::{Deserialize, Serialize};

/// The last attempt to start a VM's QEMU on one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailedStart {
    pub(crate) finding: Finding,
    /// The round of checks at that time. Only a later one can have found the cause.
    pub(crate) round: u64,
}

impl FailedStart {
    /// The error without its digits, because QEMU puts the time in it.
    fn cause(&self) -> impl Iterator<Item = char> {
        self.finding.text.chars().filter(|letter| !letter.is_ascii_digit())
    }
}

impl State {
    /// The owner of a VM reports that libvirt could not start its QEMU, there or on the target of its migration.
    pub(super) fn note_failed_start(&mut self, from: NodeId, vm: &ServiceName, epoch: OwnershipEpoch, error: &str) {
        let Some(record) = self.services.get(vm).filter(|record| record.epoch == epoch) else { return };
        let has_sent_memory = record.transfer.is_some_and(|(transfer, _)| transfer.sent_bytes > 0);
        // A migration says nothing about the next start if the running domain has another definition.
        let differs = record.started_with.is_some() || self.definitions.get(vm).is_some_and(|it| !it.found.is_empty());
        let (host, what) = match record.phase {
            Phase::Starting { owner } if owner == from => (owner, "its last start failed"),
            Phase::Migrating { from: source, to, stage: MigrationStage::Moving }
                if source == from && !has_sent_memory && !differs =>
            {
                (to, "its QEMU did not start for a migration")
            }
            _ => return,
        };
        if vm.kind() == ServiceName::VM && self.overview().missing_need(vm, host).is_none() {
            let finding = Finding::new(FindingKind::FailedStart, format!("{what}: {error}"))
                .fixed_by(format!("belay vm clear-alarm {NAME}  # after you have removed the cause"));
            self.membership.note_failed_start(host, vm, FailedStart { finding, round: self.checks.round() });
            self.checks.hurry();
        }
    }
}

/// Forgets the failures that a successful start on this host has disproved.
pub(super) fn note_success(membership: &mut Membership, vm: &ServiceName, host: NodeId) {
    if let Some(overcome) = membership.get(host).and_then(|record| record.check.failed_starts.get(vm)).cloned() {
        membership.forget_failed_starts(vm, |failure| failure.cause().eq(overcome.cause()));
    }
}

belay_proto::since! {
    struct FailedStart { V0_5: finding, round; }
}

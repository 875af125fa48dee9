//! Disk claims, which prevent a VM from starting on a disk that another VM is using.
//!
//! Only a host can tell what a path resolves to, and only the replicated state can serialise two starts. The two
//! therefore work together:
//!
//! 1. The order to start a VM carries the claims that the VM holds. The libvirt agent starts it only if they cover its
//!    disks.
//! 2. Otherwise the host reports the claims that it needs.
//! 3. The state grants them and repeats the order in a new epoch, or fails the start if they conflict with another
//!    VM's.
//!
//! A VM keeps its claims when it stops, so a failover needs no extra round trip. It loses them if it is about to start
//! while another VM may be using one of those disks. A refused VM holds no claims, so two refused VMs cannot deadlock.
//! It is retried like any failed start, which resolves its paths again, because the cluster does not notice when a file
//! or a symlink is corrected.
//!
//! Hosts also report the disks of running domains, which covers adopted and unmanaged VMs, snapshots and hot-plugged
//! disks. Such a report states a fact, so it is never refused and never stops a VM.

use super::Services;
use super::managed::ManagedService;
use super::record::ServiceRecord;
use crate::life::{Phase, StartWhen};
use crate::state::State;
use belay_config::definition::{Drive, Layer, VmDefinition};
use belay_proto::disk_claims::{DiskClaim, DiskClaims};
use belay_proto::{NodeId, ServiceName};

impl ServiceRecord {
    /// Whether it is stopped, and Belay will start it as soon as that is possible.
    pub(crate) fn awaits_start(&self) -> bool {
        matches!(self.phase, Phase::Stopped { wanted } if wanted != StartWhen::AtNextView)
    }

    /// One of the hosts on which it may be running.
    pub(crate) fn possible_host(&self) -> Option<NodeId> {
        let doubted = self.extra_copies.keys().chain(&self.suspects).chain(&self.unanswered).copied();
        self.phase.hosts().into_iter().flatten().chain(doubted).next()
    }
}

impl Services {
    /// The host that runs a VM has resolved its disks.
    pub(in crate::state) fn note_disks_in_use(&mut self, from: NodeId, vm: &ServiceName, claims: &DiskClaims) {
        if self.get(vm).is_some_and(|record| record.phase == Phase::Started { owner: from }) {
            self.change(vm, |record| record.claims = claims.clone());
        }
    }
}

impl ManagedService<'_> {
    /// Grants or refuses the claims that the owner needs in order to start the VM.
    pub(super) fn needs_disks(&mut self, owner: NodeId, claims: &DiskClaims) {
        if self.record.phase != (Phase::Starting { owner }) {
            return;
        }
        let conflict = self.overview().disk_conflicts(self.name, &self.record.claims, claims.iter()).next();
        if let Some((claim, reason)) = conflict.map(|it| (it.claim.clone(), it.refusal(self.context))) {
            (self.record.claims, self.record.refused_claim) = (DiskClaims::default(), Some(claim));
            return self.start_failed(owner, &reason);
        }
        // Fail the start if the host asks for nothing new, because granting that would loop forever. Also fail it if
        // the VM was frozen or an extra copy was found in the meantime.
        let is_new = claims.iter().any(|claim| !claim.is_covered_by(&self.record.claims));
        if !is_new || self.record.frozen || !self.record.extra_copies.is_empty() {
            return self.start_failed(owner, "the start was interrupted while the cluster compared its disks");
        }
        (self.record.claims, self.record.refused_claim) = (claims.clone(), None);
        // The host has finished its work for the old epoch, so the repeated order needs a new one. It receives that
        // order once the claims are committed.
        (self.record.epoch, self.record.decided) = (self.record.epoch.next(), self.context.index);
    }

    /// Called before the VM enters `phase`. If it is about to start and its claims are contested, it loses them and has
    /// to request them again.
    pub(super) fn review_claims(&mut self, phase: &Phase) {
        let held = &self.record.claims;
        let is_contested = || self.overview().disk_conflicts(self.name, held, held.iter()).next().is_some();
        match phase {
            Phase::Starting { .. } if is_contested() => self.record.claims = DiskClaims::default(),
            Phase::Starting { .. } | Phase::Stopped { .. } => {}
            _ => self.record.refused_claim = None,
        }
    }
}

impl State {
    /// The witness's device, if this new definition of a VM must be checked against it. A definition that adds no disk is
    /// not, so that an existing conflict does not block unrelated changes.
    #[must_use]
    pub fn witness_to_spare(&self, domain: &str, definition: &str) -> Option<&str> {
        let device = self.config()?.witness_device()?;
        let present = ServiceName::vm(domain).ok().and_then(|vm| self.definitions.text(&vm));
        let present = present.map(|text| Drive::all(text)).unwrap_or_default();
        Drive::all(definition)
            .iter()
            .any(|new| present.iter().all(|old| old.location != new.location))
            .then_some(device)
    }

    /// Why a VM must not be given this definition, whose disks resolve to `claims`: it adds a disk that another VM is
    /// using.
    ///
    /// Disks that the VM already has are not checked, so that an existing conflict does not block unrelated changes.
    #[must_use]
    pub fn disk_refusal(&self, domain: &str, definition: &str, claims: &DiskClaims) -> Option<String> {
        let vm = ServiceName::vm(domain).ok()?;
        let unprotected = self.membership.iter().flat_map(|(_, node)| node.unmanaged.disks.iter());
        let running = unprotected.filter(|(_, name)| name == domain).map(|(claim, _)| claim);
        let granted = self.services.get(&vm).into_iter().flat_map(|record| record.claims.iter());
        let held = DiskClaims::new(running.chain(granted).cloned().collect());
        let present = self.definitions.text(&vm).map(|text| named_paths(text)).unwrap_or_default();
        let adds_a_path = named_paths(definition).iter().any(|path| !present.contains(path));
        let is_added = |claim: &&DiskClaim| {
            // Marking a disk as shareable adds nothing, and is one way to resolve a conflict.
            let has_it = present.iter().any(|(path, writes)| *path == claim.path && (*writes || !claim.writes));
            adds_a_path && !claim.is_covered_by(&held) && !has_it
        };
        // A conflict with a VM of the same UUID means that this is a rename. Leave that to the configuration check,
        // which has a more helpful message.
        let uuid = VmDefinition::read(definition).ok()?.uuid;
        let is_itself = |other| uuid.is_some() && self.services.get(other).is_some_and(|record| record.uuid == uuid);
        let conflicts: Vec<_> = self.overview().disk_conflicts(&vm, &held, claims.iter().filter(is_added)).collect();
        conflicts.iter().find(|it| !it.protected.as_ref().is_some_and(is_itself)).map(|it| it.refusal(&self.context))
    }
}

/// The paths that a definition claims, each with whether the VM writes to it.
fn named_paths(xml: &str) -> Vec<(String, bool)> {
    let variables = VmDefinition::read(xml).ok().and_then(|definition| Some((definition.nvram?, true)));
    Layer::of_exclusive_disks(xml).into_iter().map(|layer| (layer.source.name, layer.writes)).chain(variables).collect()
}

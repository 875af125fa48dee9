//! Keeps a witness on the shared file systems that hold the disks of VMs, without any setting, and offers keys.
//!
//! The engine knows only the directories of the disks. The service finds out which of them are on a suitable file
//! system. Every member takes part, because a host may not mount all of them, and the state accepts the first report.

use super::{order, send};
use crate::life::Phase;
use crate::node::{Replica, Step};
use crate::overview::Overview;
use crate::state::witness::AUTOMATIC_MAX;
use belay_proto::witness::service::Order;
use belay_proto::witness::{Fault, Report, Witness, WitnessId};
use belay_proto::{FeatureGate, Span};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

/// How often the disks of all VMs are examined.
const SURVEY_EVERY: Span = Span::seconds(5);
/// A witness that no member can find or recognise is replaced after this long, during which it raises an alarm.
const REPLACE_AFTER: Span = Span::seconds(300);
/// How many directories the service gets to choose from.
const FOLDERS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Upkeep {
    surveyed_ms: Option<u64>,
    /// The directories with disks, and the hash of the log for which they were counted.
    folders: (u64, BTreeMap<String, u32>),
    /// The witnesses that this member has offered or retired, and when. It deletes those that the cluster does not use.
    doubtful: Vec<(Witness, u64)>,
    lost_since_ms: BTreeMap<WitnessId, u64>,
}

impl Upkeep {
    pub(super) fn offer(&mut self, replica: &Replica, step: &mut Step, witness: Witness) {
        self.doubtful.push((witness.clone(), step.now.mono_ms));
        send(replica, step, Report::Created(witness));
    }

    pub(super) fn run(&mut self, replica: &Replica, step: &mut Step) {
        let overview = replica.state().overview();
        if overview.needs_witness_key() {
            order(step, Order::MakeKey);
        }
        if self.surveyed_ms.is_some_and(|at| step.now.ms_since(at) < SURVEY_EVERY.0) {
            return;
        }
        self.surveyed_ms = Some(step.now.mono_ms);
        if self.folders.0 != replica.state().log_hash() {
            self.folders = (replica.state().log_hash(), folders_with_disks(overview));
        }
        self.delete_unused(replica, step);
        self.retire(replica, step);
        self.create(replica, step);
    }

    fn delete_unused(&mut self, replica: &Replica, step: &mut Step) {
        let witnesses = &replica.state().overview().context.witnesses;
        if !replica.term_is_committed() || !replica.is_committed(witnesses.changed) {
            return;
        }
        let now = step.now;
        for (witness, _) in self.doubtful.extract_if(.., |(_, since)| now.ms_since(*since) >= SURVEY_EVERY.0) {
            if !witnesses.automatic.contains(&witness) {
                order(step, Order::Delete(witness));
            }
        }
    }

    /// Hosts keep a witness open, so it must go with the last disk, or its file system could not be unmounted.
    fn retire(&mut self, replica: &Replica, step: &mut Step) {
        let witnesses = &replica.state().overview().context.witnesses;
        let is_lost = |witness: &&Witness| {
            let faults = Vec::from_iter(witnesses.access.values().filter_map(|it| Some(&it.get(&witness.id)?.fault)));
            faults.iter().all(|fault| fault.is_some())
                && faults.iter().any(|fault| matches!(fault, Some(Fault::Missing | Fault::Damaged)))
        };
        let since = |id| self.lost_since_ms.get(&id).copied().unwrap_or(step.now.mono_ms);
        self.lost_since_ms = witnesses.automatic.iter().filter(is_lost).map(|it| (it.id, since(it.id))).collect();
        // A host that is cut off would not learn of a new witness, so the old one stays while it may be writing there.
        let overview = replica.state().overview();
        // The absent host of a pair has to find out there that it has missed a request, such as the last VM's stop.
        let is_one_of_pair = overview.context.two_node()
            && overview.context.has(FeatureGate::DefaultsAreSafe)
            && replica.state().online().count() < 2;
        let is_needed = |witness: &Witness| {
            overview.context.allows_witnesses()
                && (self.folders.1.keys().any(|folder| is_on(witness, folder))
                    || replica.state().victims().next().is_some()
                    || is_one_of_pair)
        };
        for witness in &witnesses.automatic {
            let lost_for = self.lost_since_ms.get(&witness.id).map_or(0, |since| step.now.ms_since(*since));
            if lost_for >= REPLACE_AFTER.0 || !is_needed(witness) {
                self.doubtful.push((witness.clone(), step.now.mono_ms));
                send(replica, step, Report::Retired(witness.id));
            }
        }
    }

    fn create(&self, replica: &Replica, step: &mut Step) {
        let overview = replica.state().overview();
        let automatic = &overview.context.witnesses.automatic;
        if automatic.len() >= AUTOMATIC_MAX || !self.doubtful.is_empty() || overview.needs_no_heartbeat(replica.me()) {
            return;
        }
        let uncovered = self.folders.1.iter().filter(|(folder, _)| !automatic.iter().any(|it| is_on(it, folder)));
        let mut folders = Vec::from_iter(uncovered.map(|(folder, disks)| (folder.clone(), *disks)));
        folders.sort_by_key(|(_, disks)| Reverse(*disks));
        folders.truncate(FOLDERS_MAX);
        if !folders.is_empty() {
            let place = replica.state().online().take_while(|member| *member != replica.me()).count() as u64;
            order(
                step,
                Order::Create { folders: folders.into_iter().collect(), after: Span(2 * place * SURVEY_EVERY.0) },
            );
        }
    }
}

fn is_on(witness: &Witness, folder: &str) -> bool {
    witness.mount.as_ref().is_some_and(|mount| Path::new(folder).starts_with(mount))
}

/// Counts the image files to which enabled VMs write, by directory. A single host has nobody to write heartbeats for.
fn folders_with_disks(Overview { context, services, membership }: Overview<'_>) -> BTreeMap<String, u32> {
    let mut folders = BTreeMap::<&str, u32>::new();
    let Some(config) = context.cluster() else { return BTreeMap::new() };
    if !context.allows_witnesses() || membership.iter().nth(1).is_none() {
        return BTreeMap::new();
    }
    let enabled = services.iter().filter(|(_, record)| record.phase != Phase::Disabled);
    for claim in enabled.flat_map(|(_, record)| record.claims.iter()).filter(|claim| claim.writes) {
        claim.folder().into_iter().for_each(|folder| *folders.entry(folder).or_default() += 1);
    }
    // The configured witness serves its own directory.
    let configured = config.witness.configured.as_ref().map(|witness| Path::new(&witness.path));
    let is_served = |folder: &Path| configured == Some(folder);
    let is_free = |folder: &str| config.service_mounting(Path::new(folder)).is_none() && !is_served(Path::new(folder));
    folders
        .into_iter()
        .filter(|(folder, _)| is_free(folder))
        .map(|(folder, disks)| (folder.to_owned(), disks))
        .collect()
}

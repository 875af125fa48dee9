//! The table from which each service's `Condition` is derived and sent to the clients.
//!
//! Each change is queued for the clients immediately, under the table's lock. Conditions therefore arrive in the order
//! of the changes, and before the answer to the order that caused them.
//!
//! Scans for unmanaged claims run outside of the lock, with optimistic concurrency control: each scan gets a number,
//! and its result is discarded if the service has changed since it began (`begin_scan`, `end_scan`).

use crate::parts::Part;
use crate::reply::Client;
use crate::service::record::{Record, Stage};
use belay_proto::resources::{Condition, Failure, Message, Presence, Running};
use belay_proto::tree::{Claim, ResourceGroup};
use belay_system::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

/// A program that runs without its service.
pub(crate) struct UnmanagedProgram {
    pub(crate) text: String,
    /// False for a script whose `status` might always exit with 0.
    pub(crate) is_certain: bool,
}

#[derive(Default)]
pub(crate) struct StatusTable(Mutex<Contents>);

#[derive(Default)]
struct Contents {
    services: BTreeMap<String, Entry>,
    clients: BTreeMap<u64, Client>,
    /// The number of scans that have begun.
    scans: u64,
}

#[derive(Default)]
struct Entry {
    /// The definition from the last `Watch`.
    watched: Option<ResourceGroup>,
    record: Option<Record>,
    /// The reason of each failed health check, by resource.
    failed: BTreeMap<String, String>,
    /// Why the monitors cannot launch their checks, by resource.
    unchecked: BTreeMap<String, String>,
    unmanaged: Option<String>,
    unmanaged_program: Option<UnmanagedProgram>,
    lacks_link: bool,
    /// The number of the scan that produced `unmanaged`.
    scanned: u64,
    /// The number of the last scan that began before the record or the watched definition changed. Results up to this
    /// number are stale.
    changed: u64,
    sent: Condition,
}

impl StatusTable {
    /// Takes and releases the lock, as a liveness check. If a thread hangs while holding it, this never returns, and
    /// systemd's watchdog restarts the agent.
    pub(crate) fn wait_for_lock(&self) {
        drop(lock(&self.0));
    }

    pub(crate) fn watch(&self, mut trees: BTreeMap<String, ResourceGroup>) {
        let mut contents = lock(&self.0);
        let names: BTreeSet<String> = contents.services.keys().chain(trees.keys()).cloned().collect();
        let scans = contents.scans;
        for name in names {
            contents.change(&name, |entry| {
                entry.watched = trees.remove(&name);
                entry.changed = scans;
            });
        }
    }

    /// Sends all current conditions to a client, and from now on each change.
    pub(crate) fn subscribe(&self, number: u64, client: &Client) {
        let mut contents = lock(&self.0);
        for (name, entry) in &contents.services {
            client.send(Message::Condition { name: name.clone(), condition: entry.sent.clone() });
        }
        contents.clients.insert(number, client.clone());
    }

    pub(crate) fn has_client(&self, number: u64) -> bool {
        lock(&self.0).clients.contains_key(&number)
    }

    pub(crate) fn unsubscribe(&self, number: u64) {
        lock(&self.0).clients.remove(&number);
    }

    pub(crate) fn watched(&self, name: &str) -> Option<ResourceGroup> {
        lock(&self.0).services.get(name)?.watched.clone()
    }

    /// The watched definition of a service, provided that it has no record on this host.
    pub(crate) fn watched_and_absent(&self, name: &str) -> Option<ResourceGroup> {
        lock(&self.0).services.get(name).filter(|entry| entry.record.is_none())?.watched.clone()
    }

    pub(crate) fn set_unmanaged_program(&self, name: &str, found: Option<UnmanagedProgram>) {
        lock(&self.0).change(name, |entry| entry.unmanaged_program = found);
    }

    pub(crate) fn set_record(&self, name: &str, record: Option<&Record>) {
        let mut contents = lock(&self.0);
        let scans = contents.scans;
        contents.change(name, |entry| {
            entry.record = record.cloned();
            entry.changed = scans;
        });
    }

    pub(crate) fn set_health(&self, name: &str, resource: &str, failure: Option<String>) {
        lock(&self.0).change(name, |entry| {
            match failure {
                Some(reason) => entry.failed.insert(resource.to_owned(), reason),
                None => entry.failed.remove(resource),
            };
        });
    }

    pub(crate) fn set_unchecked(&self, name: &str, resource: &str, reason: Option<String>) {
        lock(&self.0).change(name, |entry| {
            match reason {
                Some(reason) => entry.unchecked.insert(resource.to_owned(), reason),
                None => entry.unchecked.remove(resource),
            };
        });
    }

    /// The parts with this identity in all records.
    pub(crate) fn parts_with_identity(&self, identity: &str) -> Vec<Part> {
        self.parts(|part| part.identity() == identity)
    }

    pub(crate) fn parts(&self, is_wanted: impl Fn(&Part) -> bool) -> Vec<Part> {
        let contents = lock(&self.0);
        let records = contents.services.values().filter_map(|entry| entry.record.as_ref());
        records
            .flat_map(|record| record.held.values().flatten())
            .map(|held| &held.part)
            .filter(|part| is_wanted(part))
            .cloned()
            .collect()
    }

    /// The mountpoints in the record of a service.
    pub(crate) fn mountpoints(&self, name: &str) -> Vec<std::path::PathBuf> {
        let contents = lock(&self.0);
        let record = contents.services.get(name).and_then(|entry| entry.record.as_ref());
        let held = record.iter().flat_map(|record| record.held.values().flatten());
        held.filter_map(|held| held.part.mountpoint().map(ToOwned::to_owned)).collect()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        lock(&self.0).services.keys().cloned().collect()
    }

    /// Begins a scan. Returns its number, and for each service the claims of its watched definition that are not in its
    /// record.
    pub(crate) fn begin_scan(&self, names: &[String]) -> (u64, Vec<Vec<Claim>>) {
        let mut contents = lock(&self.0);
        contents.scans += 1;
        let claims =
            names.iter().map(|name| contents.services.get(name).map(Entry::unrecorded_claims).unwrap_or_default());
        (contents.scans, claims.collect())
    }

    /// Stores the result of a scan. Returns false if the service has changed meanwhile, in which case the scan must be
    /// repeated: it may have found something that the agent itself has just started.
    pub(crate) fn end_scan(&self, scan: u64, name: &str, found: Option<String>, lacks_link: bool) -> bool {
        lock(&self.0).change(name, |entry| {
            let is_valid = scan > entry.changed;
            if is_valid && scan > entry.scanned {
                (entry.unmanaged, entry.lacks_link, entry.scanned) = (found, lacks_link, scan);
            }
            is_valid
        })
    }
}

impl Contents {
    /// Applies a change to an entry, and sends the resulting condition if it differs from the last one.
    fn change<T>(&mut self, name: &str, change: impl FnOnce(&mut Entry) -> T) -> T {
        let entry = self.services.entry(name.to_owned()).or_default();
        let result = change(entry);
        let unmanaged = if entry.watched.is_some() { entry.unmanaged.clone() } else { None };
        if entry.record.is_some() || entry.watched.is_none() {
            entry.unmanaged_program = None;
        }
        let (unmanaged_program, lacks_link) =
            (entry.unmanaged_program.as_ref().map(|it| it.text.clone()), entry.lacks_link);
        let program_is_certain = entry.unmanaged_program.as_ref().is_some_and(|it| it.is_certain);
        let condition =
            Condition { presence: entry.presence(), unmanaged, unmanaged_program, program_is_certain, lacks_link };
        if condition != entry.sent {
            let message = Message::Condition { name: name.to_owned(), condition: condition.clone() };
            self.clients.retain(|_, client| client.send(message.clone()));
            entry.sent = condition;
        }
        if entry.watched.is_none() && entry.record.is_none() {
            self.services.remove(name);
        }
        result
    }
}

impl Entry {
    fn presence(&self) -> Presence {
        let Some(record) = &self.record else { return Presence::Absent };
        match &record.stage {
            Stage::Busy(_) => Presence::Busy,
            Stage::Remains(text) | Stage::Damaged(text) => Presence::Remains(text.clone()),
            Stage::Running => {
                let failure = |id: &String| {
                    let reason = record.failed_restarts.get(id).or_else(|| self.failed.get(id))?;
                    Some(Failure { resource: id.clone(), reason: reason.clone() })
                };
                Presence::Running(Running {
                    failed: record.tree.resources.iter().filter_map(|resource| failure(&resource.id)).collect(),
                    stopped: record.stopped.clone(),
                    outdated: self.watched.as_ref().is_some_and(|watched| *watched != record.tree),
                    unchecked: self.unchecked.values().next().cloned(),
                })
            }
        }
    }

    fn unrecorded_claims(&self) -> Vec<Claim> {
        // A damaged record may have contained any of the claims, so none can be called unmanaged.
        if self.record.as_ref().is_some_and(|record| matches!(record.stage, Stage::Damaged(_))) {
            return Vec::new();
        }
        let held = self.record.iter().flat_map(|record| record.held.values().flatten());
        let own: Vec<Claim> = held.filter_map(|held| held.part.claim()).collect();
        self.watched.iter().flat_map(ResourceGroup::claims).filter(|claim| !own.contains(claim)).collect()
    }
}

//! Storage that hangs on one host. The VMs there hang too, although their processes run.
//!
//! ```text
//!   a disk does not answer ──► alarm, and all members check which VMs they can run
//!                                   │ for `storage_timeout`, another member could run them
//!                                   ▼
//!                              the host gives up: its belayd ends, the others fence it, and its VMs start elsewhere
//! ```
//!
//! The VMs cannot start elsewhere before the host is down: its kernel may still write what it has accepted from them, also
//! after the end of their processes. `plan/give_up.rs` decides when a host gives up.

use super::State;
use super::journal::node_event;
use crate::mutant::{self, Mutant};
use belay_proto::entry::DomainName;
use belay_proto::history::EventName;
use belay_proto::{Index, NodeId, Rule, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How many VMs an alarm names.
const NAMED: usize = 3;

/// What a host has reported of its storage since its daemon joined.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HangingStorage {
    /// The services whose disks do not answer, with the mount point or the device.
    pub(crate) services: BTreeMap<ServiceName, String>,
    /// The entry that made the host give up.
    pub(super) gives_up: Option<Index>,
}

impl HangingStorage {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the host ends its daemon, so that the others fence it.
    #[must_use]
    pub fn gives_up(&self) -> Option<Index> {
        self.gives_up
    }

    pub(crate) fn words(&self, host: &str) -> String {
        let vms: Vec<&str> = self.services.keys().take(NAMED).map(ServiceName::as_str).collect();
        let more = self.services.len().saturating_sub(vms.len());
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("{} does not answer on {host}, where these VMs hang: {}{more}", self.places(), vms.join(", "))
    }

    fn places(&self) -> String {
        self.services.values().map(String::as_str).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(", ")
    }
}

impl State {
    /// Storage hangs on a host, or answers again.
    pub(super) fn apply_storage_hangs(&mut self, from: NodeId, kind: &str, domains: &BTreeMap<DomainName, String>) {
        let service =
            |name: &str| ServiceName::of_kind(kind, name).ok().filter(|name| self.services.get(name).is_some());
        let services = domains.iter().filter_map(|(name, place)| Some((service(name)?, place.clone()))).collect();
        let Some(record) = self.membership.get(from).filter(|record| record.in_view()) else { return };
        if record.hanging_storage.services == services || domains.is_empty() && mutant::is(Mutant::StorageHangsForEver)
        {
            return;
        }
        let name = self.context.node_name(from);
        // A host may give up for another reason too.
        let gives_up =
            if self.context.has(Rule::GivingUpCanBeTakenBack) { record.hanging_storage.gives_up } else { None };
        let (before, now) = (record.hanging_storage.places(), HangingStorage { services, gives_up });
        let (happened, text) = if now.services.is_empty() {
            (EventName::StorageAnswers, format!("{before} answers again on {name}"))
        } else {
            (EventName::StorageHangs, now.words(&name))
        };
        self.context.note(node_event(happened, from, text), None);
        self.membership.note_hanging_storage(from, now);
        // The others find out whether they can use it.
        self.checks.begin(&self.context);
    }
}

belay_proto::since! {
    struct HangingStorage { FIRST: services, gives_up; }
}

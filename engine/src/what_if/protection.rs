//! Finds the hosts that an event leaves unprotected, by the same rule as `belay check --protected`.

use super::{SimulatedEvent, WhatIf};
use crate::state::fencing::protection::{Gap, GapKind};
use belay_proto::NodeId;
use serde::Serialize;
use std::collections::BTreeMap;

/// Only the host can tell whether it has a watchdog, so a simulation must not assume that arming it succeeds.
const NOT_ARMED_YET: &str =
    "it depends on a watchdog that it has not armed yet; check it with: belay check --protected";

/// For each host, why its VMs might not be recovered if it failed.
#[derive(Clone, Debug)]
pub struct Protection(BTreeMap<NodeId, Option<Gap>>);

/// A host whose VMs might not be recovered if it failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UnprotectedHost {
    /// Its name.
    pub host: String,
    /// Why, and what to do about it.
    pub reason: String,
}

impl WhatIf {
    /// How each host is protected now. An absent host is judged as it would be after its return.
    #[must_use]
    pub fn protection(&self) -> Protection {
        let mut copy = self.clone();
        let hosts = Vec::from_iter(self.state.config().into_iter().flat_map(|config| config.nodes.keys().copied()));
        for absent in hosts.iter().filter(|host| !self.online.contains(host)) {
            // This fails only for a host that is unknown or online.
            let _ = copy.play(&SimulatedEvent::Join(*absent));
        }
        // Otherwise a device that fails its check now would seem to be repaired by any new configuration.
        copy.state.forget_device_checks();
        let gap = |host: NodeId| {
            let record = copy.state.node(host)?;
            let is_arming = record.watchdog.wanted && record.watchdog.asked > self.began;
            copy.state
                .fencing_gap(host, record)
                .map(|gap| if is_arming { GapKind::WatchdogNotArmed.explained(NOT_ARMED_YET) } else { gap })
        };
        Protection(hosts.into_iter().map(|host| (host, gap(host))).collect())
    }

    /// The hosts that have lost their protection since `before`, or lack it for another reason now. A host that has been
    /// added had none to lose.
    #[must_use]
    pub fn unprotected_since(&self, before: &Protection) -> Vec<UnprotectedHost> {
        let found = self.protection().0.into_iter().filter_map(|(host, gap)| {
            let (Gap { kind, text: reason }, earlier) = (gap?, before.0.get(&host)?.as_ref());
            let has_devices = self.state.overview().context.host(host).is_some_and(|it| !it.methods.is_empty());
            let gains_fallback = kind == GapKind::WatchdogNotArmed && has_devices;
            let is_worse = earlier.is_none_or(|earlier| earlier.kind != kind && !gains_fallback);
            is_worse.then(|| UnprotectedHost { host: self.state.node_name(host), reason })
        });
        found.collect()
    }
}

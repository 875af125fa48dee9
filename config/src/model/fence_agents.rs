//! Interprets the parameters of fence devices in the same way as the agents of the package fence-agents do.

use super::known_agents::{BLOCKLIST_AGENT, FenceEffect, KnownAgent, OffStatus, SelectsBy};
use super::{Cluster, Device, FenceDevice, Method, Node};

impl FenceDevice {
    /// What Belay knows of the device's agent.
    #[must_use]
    pub fn known(&self) -> &'static KnownAgent {
        KnownAgent::named(&self.agent)
    }

    /// Whether it is the blocklist of a Ceph cluster.
    #[must_use]
    pub fn is_blocklist(&self) -> bool {
        self.agent == BLOCKLIST_AGENT
    }

    /// The safe settings of `fence_scsi` about which neither the device nor its `uses` say anything, with their values.
    ///
    /// Without them, the agent can report "already off" for a host that still writes: its keys change with the order of the
    /// hosts, and the storage forgets the reservation when it restarts.
    #[must_use]
    pub fn missing_safe_settings(&self, uses: &[&Device]) -> Vec<(&'static str, &'static str)> {
        let is_in = |arguments: &[(String, String)], names: &[&str]| {
            arguments.iter().any(|(name, _)| names.contains(&name.replace('-', "_").as_str()))
        };
        let lacks = |names: &[&str]| {
            self.known().selects_by == SelectsBy::KeyOrPosition
                && !is_in(&self.arguments, names)
                && !uses.iter().any(|used| is_in(&used.arguments, names))
        };
        let stable_keys = lacks(&["key", "key_value"]).then_some(("key_value", "hash"));
        stable_keys.into_iter().chain(lacks(&["aptpl"]).then_some(("aptpl", "1"))).collect()
    }

    /// What the success of the agent says about the host.
    #[must_use]
    pub fn effect(&self) -> FenceEffect {
        self.known().effect
    }

    /// Whether the device may report "off" before the host really is. Only the agent's wait after switching off makes
    /// the result reliable then, so a status query alone must not be trusted.
    #[must_use]
    pub fn says_off_early(&self, used: &Device) -> bool {
        match (self.known().off_status, self.parameter(used, "power_wait")) {
            (OffStatus::BeforeReset, _) => true,
            (_, Some(wait)) => wait != "0",
            (status, None) => status == OffStatus::AfterLongWait,
        }
    }

    /// Whether this use of the device reaches the BMC of one machine.
    pub(super) fn is_bmc(&self, used: &Device) -> bool {
        match self.known().selects_by {
            SelectsBy::Address => true,
            SelectsBy::PlugOrAddress => self.parameter(used, "plug").is_none(),
            _ => false,
        }
    }

    /// The parameters of one use as the agent reads them, in order: with deprecated names translated, and without
    /// quotes.
    pub(super) fn parameters<'a>(&'a self, used: &'a Device) -> impl Iterator<Item = (String, &'a str)> {
        used.arguments.iter().chain(&self.arguments).map(|(key, value)| {
            let key = match key.as_str() {
                "ipaddr" => "ip",
                "port" => "plug",
                "option" => "action",
                "domain" if self.known().selects_by == SelectsBy::PlugOrDomain => "plug",
                other => other,
            };
            (key.replace('-', "_"), value.trim().trim_matches('"'))
        })
    }

    /// The value of a parameter in one use of the device, under any of its spellings. The last occurrence wins.
    #[must_use]
    pub fn parameter<'a>(&'a self, used: &'a Device, name: &str) -> Option<&'a str> {
        let last = self.parameters(used).filter(|(key, _)| key == name).last();
        last.map(|(_, value)| value).filter(|value| !value.is_empty())
    }
}

/// The key that a host registers for SCSI persistent reservations.
///
/// Fencing must remove exactly this key. An agent that is given another one does not find it, and reports "already
/// off".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReservationKey {
    /// The key is given in the configuration.
    Written(String),
    /// `key_value="hash"`: the agent derives it from this name.
    OfName(String),
    /// The default of `fence_scsi`: the position of the host in corosync's list, which is not its `nodeid`.
    OfPosition,
}

impl Cluster {
    /// The names and addresses at which a ping reply shows that the host is running. Empty if its BMC may share one of
    /// them, because the BMC replies even while the host is off.
    #[must_use]
    pub fn addresses_to_ping(&self, node: &Node) -> Vec<String> {
        let mut all: Vec<String> =
            [&node.name].into_iter().chain(&node.address).chain(&node.altname).cloned().collect();
        all.dedup();
        let shared = node.methods.iter().flat_map(|method| &method.devices).any(|used| {
            let device = self.fence_devices.get(&used.fence_device);
            device.filter(|device| device.effect() == FenceEffect::Power).is_some_and(|device| {
                device.known().shares_address || all.iter().any(|own| device.parameter(used, "ip") == Some(own))
            })
        });
        if shared { Vec::new() } else { all }
    }

    /// Whether a method leaves the host running, and relies on Ceph's blocklist to keep it from its disks.
    #[must_use]
    pub fn relies_on_blocklist(&self, node: &Node, method: &Method) -> bool {
        let mut devices = method.devices.iter().filter_map(|used| self.fence_devices.get(&used.fence_device));
        devices.any(FenceDevice::is_blocklist) && self.only_cuts_off(node, method)
    }

    /// Whether a method fails when its host loses power, because one of its devices is the host's own BMC.
    #[must_use]
    pub fn needs_bmc(&self, method: &Method) -> bool {
        method.devices.iter().any(|used| self.fence_devices.get(&used.fence_device).is_some_and(|it| it.is_bmc(used)))
    }

    /// The key for a use of `fence_scsi` or `fence_mpath`; none for other agents.
    #[must_use]
    pub fn reservation_key(&self, node: &Node, used: &Device) -> Option<ReservationKey> {
        let device = self.fence_devices.get(&used.fence_device)?;
        let by_position = match device.known().selects_by {
            SelectsBy::KeyOrPosition => true,
            SelectsBy::KeyOrPlug => false,
            _ => return None,
        };
        let value = |name| device.parameter(used, name);
        // The agents compare keys as text, and only `fence_scsi` strips leading zeros first.
        let written =
            |key: &str| ReservationKey::Written(key.trim_start_matches(|c| c == '0' && by_position).to_owned());
        Some(match value("key") {
            Some(key) => written(key),
            None if !by_position => written(value("plug")?),
            None if value("key_value") == Some("hash") => {
                ReservationKey::OfName(value("nodename").unwrap_or(&node.name).to_owned())
            }
            None => ReservationKey::OfPosition,
        })
    }

    /// The keys that a host registers when it unfences itself.
    #[must_use]
    pub fn registered_keys(&self, node: &Node) -> Vec<ReservationKey> {
        node.unfence.iter().filter_map(|used| self.reservation_key(node, used)).collect()
    }
}

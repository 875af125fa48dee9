//! A table of the properties of known fence agents. All other code asks for a property, and never compares agent names.
//!
//! **The engine's decisions depend on the fields marked "Engine".** Hosts with different versions of Belay must decide
//! the same, so changing such a value, even by adding a row, needs a feature gate (`proto/src/feature_gates.rs`).
//! The other fields affect only the host that runs the agent.

#[cfg(test)]
mod tests;

use FenceEffect::{Condition, CutsOff, Dumps};
use OffStatus::{AfterLongWait, AfterShortWait, BeforeReset};
use SelectsBy::{Address, KeyOrPlug, KeyOrPosition, PlugOrAddress, PlugOrDomain};
use std::time::Duration;

/// Belay's own agent, which puts a host on Ceph's blocklist.
pub const BLOCKLIST_AGENT: &str = "fence_belay_ceph";

/// The properties of a fence agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownAgent {
    /// The program's name. A trailing `*` is a wildcard.
    name: &'static str,
    /// Engine: what its success says about the host.
    pub effect: FenceEffect,
    /// Engine: which parameters say what it switches.
    pub(crate) selects_by: SelectsBy,
    /// Engine: how early its device reports "off".
    pub off_status: OffStatus,
    /// Engine: its device may share the host's address, and so answer pings while the host is off.
    pub shares_address: bool,
    /// Engine: set to advice for the user if the agent is obsolete. The reader then leaves the device's agent empty.
    pub(crate) gone: Option<&'static str>,
    /// Whether it has the action `status`.
    pub has_status: bool,
    /// It can only press the reset button, so Belay cannot switch the host off first and on later.
    pub only_cycles: bool,
    /// It runs `ipmitool`, with the password on the command line.
    pub runs_ipmitool: bool,
    /// With `verbose`, it logs the HTTP status of each answer, and no secret.
    pub logs_http_status: bool,
    /// It listens on a port, so a host can run only one at a time.
    pub listens: bool,
    /// Seconds to add to the normal timeout, for an agent whose own default timeouts add up to more than that.
    pub extra_seconds: u16,
    /// Pacemaker uses it for self-fencing. Belay has its own watchdog support, so an import leaves the agent out.
    pub replaced_by_watchdog: bool,
    /// Engine: it can report success while the host is still running. The reader warns of it, and `unproven_fencing`
    /// decides whether it is trusted.
    pub unconfirmed: bool,
}

/// What the success of an agent says about the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceEffect {
    /// It has lost its power.
    Power,
    /// It keeps running, but cannot reach its storage (fabric fencing).
    CutsOff,
    /// It is running its crash kernel, so its VMs are gone.
    Dumps,
    /// Nothing. The agent only decides whether the next device is used.
    Condition,
}

/// The parameters that say what an agent switches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SelectsBy {
    /// `plug`, or else the host's name.
    Plug,
    /// The same, and `domain` is another name of `plug`.
    PlugOrDomain,
    /// `plug` in a chassis. Without one, the device is a BMC.
    PlugOrAddress,
    /// The device is the BMC of one machine. The agent ignores `plug`.
    Address,
    /// A SCSI reservation key: `key` without leading zeros, or else one derived from the host's name or position.
    KeyOrPosition,
    /// The key of a SCSI reservation: `key`, or else `plug`.
    KeyOrPlug,
}

/// How early a device reports "off", relative to the moment at which the host stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffStatus {
    /// Only once the host is off, as far as Belay knows.
    InTime,
    /// Perhaps too early, so the agent waits for [`OffStatus::SHORT_WAIT`] by default.
    AfterShortWait,
    /// Too early. The agent's default wait is long enough that another host could query the status in the meantime.
    AfterLongWait,
    /// As soon as the fence message is written to a shared disk. Only a power cycle always waits until the host has
    /// read it.
    BeforeReset,
}

impl OffStatus {
    /// The default `power_wait` of `fence_ipmilan`.
    pub const SHORT_WAIT: Duration = Duration::from_secs(2);
}

/// The defaults: an agent without a row is treated as a power switch.
const USUAL: KnownAgent = KnownAgent {
    name: "*",
    effect: FenceEffect::Power,
    selects_by: SelectsBy::Plug,
    off_status: OffStatus::InTime,
    shares_address: false,
    gone: None,
    has_status: true,
    only_cycles: false,
    runs_ipmitool: false,
    logs_http_status: false,
    listens: false,
    extra_seconds: 0,
    replaced_by_watchdog: false,
    unconfirmed: false,
};
const BMC: KnownAgent = KnownAgent { selects_by: Address, ..USUAL };
/// `fence_ipmilan`, and those of its aliases that keep its default wait.
const IPMI: KnownAgent = KnownAgent { off_status: AfterShortWait, runs_ipmitool: true, ..BMC };

const USE_ACK_FENCE: &str = "an administrator confirms that a host is off with: belay ack-fence NODE";
const USE_OWN_AGENT: &str = "it let Pacemaker fence; write the agent that talks to the device itself";
const USE_POWER: &str = "GNBD is gone; write the agent of a device that switches the power off";

/// The first matching row applies.
#[rustfmt::skip]
const AGENTS: &[KnownAgent] = &[
    KnownAgent { name: "fence_aliyun", extra_seconds: 60, ..USUAL },
    KnownAgent { name: "fence_alom", ..BMC },
    KnownAgent { name: "fence_amt", shares_address: true, ..BMC },
    KnownAgent { name: "fence_amt_ws", shares_address: true, ..BMC },
    KnownAgent { name: "fence_aws", extra_seconds: 60, ..USUAL },
    KnownAgent { name: "fence_azure_arm", extra_seconds: 150, ..USUAL },
    KnownAgent { name: BLOCKLIST_AGENT, effect: CutsOff, ..USUAL },
    KnownAgent { name: "fence_bladecenter", off_status: AfterLongWait, ..USUAL },
    KnownAgent { name: "fence_brocade", effect: CutsOff, ..USUAL },
    KnownAgent { name: "fence_cisco_mds", effect: CutsOff, ..USUAL },
    KnownAgent { name: "fence_compute", extra_seconds: 180, unconfirmed: true, ..USUAL },
    KnownAgent { name: "fence_crosslink", unconfirmed: true, ..USUAL },
    KnownAgent { name: "fence_drac", ..BMC },
    KnownAgent { name: "fence_drac5", selects_by: PlugOrAddress, ..USUAL },
    KnownAgent { name: "fence_emerson", off_status: AfterLongWait, ..USUAL },
    KnownAgent { name: "fence_evacuate", extra_seconds: 180, unconfirmed: true, ..USUAL },
    KnownAgent { name: "fence_gce", extra_seconds: 150, ..USUAL },
    KnownAgent { name: "fence_gnbd", gone: Some(USE_POWER), ..USUAL },
    KnownAgent { name: "fence_hds_cb", off_status: AfterLongWait, ..USUAL },
    KnownAgent { name: "fence_hetzner_cloud", off_status: AfterLongWait, ..USUAL },
    KnownAgent { name: "fence_heuristics_ping", effect: Condition, has_status: false, ..USUAL },
    KnownAgent { name: "fence_heuristics_*", effect: Condition, ..USUAL },
    KnownAgent { name: "fence_ibm_powervs", off_status: AfterLongWait, extra_seconds: 640, ..USUAL },
    KnownAgent { name: "fence_ibm_vpc", extra_seconds: 60, ..USUAL },
    KnownAgent { name: "fence_ibmz", extra_seconds: 1530, ..USUAL },
    KnownAgent { name: "fence_idrac", ..IPMI },
    KnownAgent { name: "fence_ifmib", effect: CutsOff, ..USUAL },
    KnownAgent { name: "fence_ilo", ..BMC },
    KnownAgent { name: "fence_ilo2", ..BMC },
    KnownAgent { name: "fence_ilo3", off_status: AfterLongWait, ..IPMI },
    KnownAgent { name: "fence_ilo3_ssh", off_status: AfterLongWait, ..BMC },
    KnownAgent { name: "fence_ilo4", ..IPMI },
    KnownAgent { name: "fence_ilo4_ssh", off_status: AfterLongWait, ..BMC },
    KnownAgent { name: "fence_ilo5", ..IPMI },
    KnownAgent { name: "fence_ilo5_ssh", off_status: AfterLongWait, ..BMC },
    KnownAgent { name: "fence_ilo_mp", off_status: AfterLongWait, ..BMC },
    KnownAgent { name: "fence_ilo_ssh", off_status: AfterLongWait, ..BMC },
    KnownAgent { name: "fence_imm", ..IPMI },
    KnownAgent { name: "fence_ipmilan", ..IPMI },
    KnownAgent { name: "fence_ipmilanplus", ..IPMI },
    KnownAgent { name: "fence_kdump", effect: Dumps, has_status: false, listens: true, extra_seconds: 60, ..USUAL },
    KnownAgent { name: "fence_kubevirt", extra_seconds: 60, ..USUAL },
    KnownAgent { name: "fence_manual", gone: Some(USE_ACK_FENCE), ..USUAL },
    KnownAgent { name: "fence_mpath", effect: CutsOff, selects_by: KeyOrPlug, ..USUAL },
    KnownAgent { name: "fence_nutanix_ahv", extra_seconds: 60, ..USUAL },
    KnownAgent { name: "fence_openstack", extra_seconds: 150, ..USUAL },
    KnownAgent { name: "fence_ovh", has_status: false, ..USUAL },
    KnownAgent { name: "fence_pcmk", gone: Some(USE_OWN_AGENT), ..USUAL },
    KnownAgent { name: "fence_powerman", off_status: AfterLongWait, ..USUAL },
    KnownAgent { name: "fence_rcd_serial", has_status: false, only_cycles: true, ..USUAL },
    KnownAgent { name: "fence_redfish", logs_http_status: true, ..BMC },
    KnownAgent { name: "fence_rsa", ..BMC },
    KnownAgent { name: "fence_rsb", ..BMC },
    KnownAgent { name: "fence_sanbox2", effect: CutsOff, ..USUAL },
    KnownAgent {
        name: "fence_sbd", off_status: BeforeReset, extra_seconds: 180, replaced_by_watchdog: true, unconfirmed: true, ..USUAL
    },
    KnownAgent { name: "fence_scsi", effect: CutsOff, selects_by: KeyOrPosition, ..USUAL },
    KnownAgent { name: "fence_virt", selects_by: PlugOrDomain, ..USUAL },
    KnownAgent { name: "fence_watchdog", replaced_by_watchdog: true, ..USUAL },
    KnownAgent { name: "fence_xvm", selects_by: PlugOrDomain, ..USUAL },
];

impl KnownAgent {
    /// The properties of the agent with this name.
    #[must_use]
    pub fn named(name: &str) -> &'static Self {
        let matches =
            |row: &&Self| row.name.strip_suffix('*').map_or(row.name == name, |start| name.starts_with(start));
        AGENTS.iter().find(matches).unwrap_or(&USUAL)
    }

    /// Whether its device is the BMC of one machine.
    #[must_use]
    pub fn is_bmc(&self) -> bool {
        self.selects_by == Address
    }

    /// Whether the agent may derive keys from the order of the hosts. This only causes a warning, so it also matches a
    /// wrapper whose name ends with the agent's.
    pub(crate) fn may_select_by_position(name: &str) -> bool {
        AGENTS.iter().any(|row| row.selects_by == KeyOrPosition && name.ends_with(row.name))
    }
}

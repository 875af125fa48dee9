//! What hosts report about fence devices, and about their attempts to fence.

use crate::fence_fault::{DeviceFault, MethodFault};
use crate::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};

/// A fence device that does not work for a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeviceProblem {
    /// The host that it should fence.
    pub node: NodeId,
    /// The device.
    pub device: String,
    /// Which of the host's ports on that device, from 0 in the order of the configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u32>,
    /// The device answers, and says that the host is off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub says_off: bool,
    /// Set if it has said so twice, far enough apart that corosync would have noticed a host that is really off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub off_during: Option<Presence>,
    /// Set if its agent ran and failed. `reason` has the agent's output then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<DeviceFault>,
    /// The error, without secrets.
    pub reason: String,
    /// The agent has failed only once so far. That is no problem yet, but tells the other members to spare the account.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unconfirmed: bool,
}

/// A period during which a host is a member without interruption, and its fence devices stay the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Presence {
    /// When the host joined.
    pub since: Timestamp,
    /// The version of the configuration.
    pub version: u64,
}

/// Evidence of whether a lost host is still running. It helps to recognise a false alarm, or a fence method that
/// controls the wrong machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SignOfLife {
    /// A fence device says that the host is on.
    PoweredOn {
        /// The device.
        device: String,
    },
    /// A fence device has refused the login.
    LoginRefused {
        /// The device.
        device: String,
    },
    /// On which corosync links the host still answers.
    Links {
        /// The numbers of the links on which it answers.
        up: Vec<u8>,
        /// The numbers of the links on which it does not.
        down: Vec<u8>,
    },
    /// It still answers shortly after the device reported "off", and the proposer is waiting for that to stop.
    AfterOff,
    /// It still answers, although the devices of a method say that it is off.
    Outlived {
        /// The method.
        method: String,
    },
    /// Like `Outlived`, but the only evidence is the proposer's last view of the ring, which may be stale.
    StayedInRing {
        /// The method.
        method: String,
    },
}

/// The outcome of an attempt to fence a host or to switch it on again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FenceOutcome {
    /// Every device of a method confirmed that the host is off.
    Confirmed {
        /// The method's name.
        method: String,
        /// The positions, in that method, of the devices that must switch the host on again: the second half of a power
        /// cycle, which is separate work. Empty if the configuration leaves the host off.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        switch_on: Vec<u32>,
    },
    /// The host was off already, as every device of a method confirms. Belay did not power it off, so it does not power
    /// it on again.
    FoundOff {
        /// The method.
        method: String,
    },
    /// The host's watchdog has reset it: the member has waited for the longest time that this can take.
    WatchdogFired,
    /// All methods failed.
    Failed {
        /// The error of each method, without secrets.
        reason: String,
        /// The same without the output of the agents.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        faults: Vec<MethodFault>,
    },
    /// All devices switched the fenced host on again, or gave the proposer access to its storage.
    SwitchedOn,
    /// Some devices failed to do so.
    StaysOff {
        /// Their errors, without secrets.
        reason: String,
    },
}

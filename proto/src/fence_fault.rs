//! Why fencing fails, without the output of its agents. Alarms are made of this, and `belay why` shows the output.

use serde::{Deserialize, Serialize};

/// How the agent of a fence device failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceFault {
    /// The device did not answer in time.
    Silent,
    /// The agent has one message for a device that it cannot reach and for a wrong password.
    NoAccess,
    /// Only the agent's output says more.
    Other,
}

/// Why a fence method failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MethodFault {
    /// An agent ran and failed.
    Device {
        /// The device's name.
        device: String,
        /// How it failed.
        fault: DeviceFault,
    },
    /// Belay could not run an agent, or does not believe it.
    Unusable {
        /// The method, and Belay's own reason.
        why: String,
    },
}

crate::since! {
    enum DeviceFault { V0_3: Silent, NoAccess, Other; }
    enum MethodFault { V0_3: Device { device, fault }, Unusable { why }; }
}

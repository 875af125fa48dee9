//! Why fencing failed, without the output of the fence agents. Alarms are built from this; `belay why` shows the
//! output.

use serde::{Deserialize, Serialize};

/// How the agent of a fence device failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceFault {
    /// The device did not answer in time.
    Silent,
    /// The device is unreachable or the password is wrong. The agent prints the same message for both.
    NoAccess,
    /// The device has answered, and has rejected the user or the password.
    Refused,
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
    /// Belay could not run an agent, or does not trust its result.
    Unusable {
        /// The method, and Belay's own reason.
        why: String,
    },
}

crate::since! {
    enum DeviceFault { V0_3: Silent, NoAccess, Other; V0_6: Refused; }
    enum MethodFault { V0_3: Device { device, fault }, Unusable { why }; }
}

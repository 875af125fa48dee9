//! Whether a VM or a service is available to its users.
//!
//! The daemon determines that in one place, so that all displays and counts agree.

use crate::control::{ServiceStatus, Status};
use crate::table::table;
use serde::{Deserialize, Serialize};

table! {
    /// Whether a VM or a service serves its users, and why not.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Serving {
        /// It runs or migrates, and no fault is known.
        Yes => None,
        /// An administrator has disabled or stopped it, so it counts neither as available nor as down.
        NotWanted => None,
        /// It should be running, but is not.
        Down => None,
        /// Its host is lost and not proven off, so it is probably down.
        HostLost => Some("host lost"),
        /// libvirt reports that its guest is paused.
        Paused => Some("paused"),
        /// Its disks do not answer.
        StorageHangs => Some("no storage"),
        /// Its guest gives no sign of life.
        GuestHangs => Some("hung"),
        /// Its QEMU does not answer.
        QemuHangs => Some("QEMU hung"),
        /// A network that it uses is gone on its host.
        NoNetwork => Some("no network"),
        /// It is probably running, but its host is cut off, or its daemon or hypervisor is not reporting. Unknown values
        /// from a newer daemon are also read as this.
        #[serde(other)]
        Unknown => Some("unknown"),
    }
    /// The word that tables show in place of the state, if the state would be misleading.
    pub fn word(self) -> Option<&'static str>;
}

impl Serving {
    /// Whether it is assigned to a host, but a fault makes it unavailable.
    #[must_use]
    pub fn is_fault(self) -> bool {
        !matches!(self, Self::Yes | Self::NotWanted | Self::Down | Self::Unknown)
    }
}

impl ServiceStatus {
    /// Whether it serves its users.
    #[must_use]
    pub fn serving(&self) -> Serving {
        self.serving.unwrap_or(Serving::Unknown)
    }
}

impl Status {
    /// How many VMs and services have this answer.
    #[must_use]
    pub fn count_serving(&self, answer: Serving) -> usize {
        self.services.iter().filter(|service| service.serving() == answer).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_of_a_newer_daemon_does_not_count_as_serving() {
        assert_eq!(serde_json::from_str::<Serving>(r#""on_fire""#).unwrap(), Serving::Unknown);
    }
}

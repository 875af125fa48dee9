//! Reads the forward delay of Linux bridges from sysfs.
//!
//! With the kernel's spanning tree protocol (STP), a port that comes up first listens and then learns, each for the
//! bridge's forward delay, and passes no traffic meanwhile. That applies to the tap device of a VM that has just started
//! or migrated, and to an uplink that has lost its carrier for a moment.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Where the kernel lists the network devices.
pub const DEVICES: &str = "/sys/class/net";
/// The shortest delay that the kernel allows with STP, in hundredths of a second. libvirt's own bridges, such as
/// `virbr0`, have it, and an administrator who needs STP can do no better.
const SHORTEST: u64 = 200;

/// A bridge with STP and more than the shortest forward delay.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlowBridge {
    name: String,
    /// For how long a new port is blocked.
    seconds: u64,
}

impl SlowBridge {
    /// The slow bridges among `device` and the devices below it, such as the bridge that carries a VLAN interface.
    #[must_use]
    pub fn at_or_below(devices: &Path, device: &str) -> BTreeSet<Self> {
        let files = fs::read_dir(devices.join(device)).into_iter().flatten().flatten();
        let lower = files.filter_map(|file| Some(file.file_name().to_str()?.strip_prefix("lower_")?.to_owned()));
        lower.flat_map(|lower| Self::at_or_below(devices, &lower)).chain(Self::named(devices, device)).collect()
    }

    /// `None` if the device is not a slow bridge, or does not exist.
    #[must_use]
    pub fn named(devices: &Path, name: &str) -> Option<Self> {
        let folder = devices.join(name).join("bridge");
        let number = |file| fs::read_to_string(folder.join(file)).ok()?.trim().parse::<u64>().ok();
        // Without STP (0), the kernel ignores the delay. With 2, a daemon such as mstpd controls the ports, and its
        // rapid STP normally does not wait for the delay.
        let (has_kernel_stp, delay) = (number("stp_state")? == 1, number("forward_delay")?);
        // Each of the two states lasts for the delay.
        (has_kernel_stp && delay > SHORTEST).then(|| Self { name: name.to_owned(), seconds: delay.div_ceil(50) })
    }

    /// Describes the problem and its remedy. `when` completes "blocks traffic for 30 s".
    #[must_use]
    pub fn describe(&self, when: &str) -> String {
        let Self { name, seconds } = self;
        format!(
            "the bridge {name} has STP on, so it blocks traffic for {seconds} s {when}: unless its uplinks form a loop, \
             turn STP off in its configuration (NetworkManager: bridge.stp no)"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bridge_with_the_kernels_stp_and_a_long_delay_is_slow() {
        let devices = tempfile::tempdir().expect("a folder");
        let bridge = devices.path().join("br0/bridge");
        fs::create_dir_all(&bridge).expect("a folder");
        fs::create_dir_all(devices.path().join("br0.10/lower_br0")).expect("a folder");
        let seconds = |stp, delay| {
            fs::write(bridge.join("stp_state"), format!("{stp}\n")).expect("a file");
            fs::write(bridge.join("forward_delay"), format!("{delay}\n")).expect("a file");
            SlowBridge::at_or_below(devices.path(), "br0.10").pop_first().map(|bridge| bridge.seconds)
        };
        assert_eq!(
            [seconds(1, 1500), seconds(0, 1500), seconds(2, 1500), seconds(1, 200)],
            [Some(30), None, None, None]
        );
        assert_eq!(SlowBridge::named(devices.path(), "br1"), None);
    }
}

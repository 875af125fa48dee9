//! The TCP ports on which libvirt lets QEMU receive a migration.

use crate::migration_keys::{QEMU_CONF, setting};
use std::ops::RangeInclusive;

/// The range of this host. The hosts of a cluster are assumed to have the same one.
#[must_use]
pub fn range() -> RangeInclusive<u16> {
    range_in(&std::fs::read_to_string(QEMU_CONF).unwrap_or_default())
}

fn range_in(conf: &str) -> RangeInclusive<u16> {
    let port = |name, default| setting(conf, name).and_then(|port| port.parse().ok()).unwrap_or(default);
    port("migration_port_min", 49152)..=port("migration_port_max", 49215)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_end_has_its_own_default() {
        assert_eq!(range_in("#migration_port_min = 1\n"), 49152..=49215);
        assert_eq!(range_in("migration_port_max = 49300 # more\n"), 49152..=49300);
    }
}

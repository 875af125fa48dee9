//! Predicts from the live XML of a domain whether libvirt will refuse to migrate it.
//!
//! libvirt has no call for that question, so this follows its checks in `qemuMigrationSrcIsAllowed`, and the most common
//! of QEMU's own migration blockers. Snapshots and block jobs are not among them, because Belay handles those.

use super::{attribute_of, child, children};
use crate::limits::parse_xml;
use belay_proto::migration::Unmigratable;
use roxmltree::Node;

/// The part of a domain that prevents its migration. A certain reason takes precedence over a possible one.
#[must_use]
pub fn unmigratable(running: &str) -> Option<Unmigratable> {
    let document = parse_xml(running).ok()?;
    let domain = document.root_element();
    let devices = child(domain, "devices").into_iter().flat_map(|devices| devices.children()).filter_map(of_device);
    let tsc = has_unstable_invtsc(domain).then_some(Unmigratable::InvariantTsc);
    let encryption = child(domain, "launchSecurity").map(|_| Unmigratable::EncryptedMemory);
    let hyperv_mode = child(domain, "features").and_then(|features| attribute_of(features, "hyperv", "mode"));
    let hyperv = (hyperv_mode == Some("passthrough")).then_some(Unmigratable::HypervPassthrough);
    devices.chain(tsc).chain(encryption).chain(hyperv).min_by_key(|why| !why.is_certain())
}

fn of_device(device: Node<'_, '_>) -> Option<Unmigratable> {
    match (device.tag_name().name(), device.attribute("type")) {
        // QEMU unplugs the passthrough half of a failover pair of network cards for the migration.
        _ if attribute_of(device, "teaming", "type") == Some("transient") => None,
        ("hostdev", Some("usb")) => None,
        ("hostdev", Some("mdev")) | ("interface", Some("vdpa")) => Some(Unmigratable::MediatedDevice),
        ("hostdev", _) | ("interface", Some("hostdev")) => Some(Unmigratable::HostDevice),
        ("shmem", _) if device.attribute("role") != Some("master") => Some(Unmigratable::SharedMemory),
        ("disk", _) if child(device, "transient").is_some() => Some(Unmigratable::TransientDisk),
        ("filesystem", _) => Some(Unmigratable::SharedDirectory),
        _ => None,
    }
}

fn has_unstable_invtsc(domain: Node<'_, '_>) -> bool {
    let named = |parent, tag, name| {
        let all = child(domain, parent).into_iter().flat_map(move |parent| children(parent, tag));
        all.into_iter().find(|node| node.attribute("name") == Some(name))
    };
    let is_on = |feature: Node<'_, '_>| !matches!(feature.attribute("policy"), Some("disable" | "forbid"));
    // With `migratable='off'`, the guest gets the host's `invtsc` unless it is disabled.
    named("cpu", "feature", "invtsc").map_or(attribute_of(domain, "cpu", "migratable") == Some("off"), is_on)
        && named("clock", "timer", "tsc").is_none_or(|timer| !timer.has_attribute("frequency"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_for_which_libvirt_refuses_a_migration_is_found() {
        use Unmigratable::*;
        let invtsc = "<cpu><feature policy='require' name='invtsc'/></cpu>";
        let with_frequency = format!("{invtsc}<clock><timer name='tsc' frequency='2000000000'/></clock>");
        let cases = [
            ("", "<disk/><interface type='bridge'/><hostdev type='usb'/><shmem role='master'/>", None),
            ("", "<hostdev type='pci'/>", Some(HostDevice)),
            ("", "<interface type='hostdev'/>", Some(HostDevice)),
            ("", "<interface type='hostdev'><teaming type='transient'/></interface>", None),
            ("", "<hostdev type='mdev'/>", Some(MediatedDevice)),
            ("", "<shmem name='a'/>", Some(SharedMemory)),
            ("", "<filesystem/>", Some(SharedDirectory)),
            ("", "<filesystem/><disk><transient/></disk>", Some(TransientDisk)),
            (invtsc, "", Some(InvariantTsc)),
            (&with_frequency, "", None),
            ("<cpu><feature policy='disable' name='invtsc'/></cpu>", "", None),
            ("<cpu mode='host-passthrough' migratable='off'/>", "", Some(InvariantTsc)),
            ("<features><hyperv mode='passthrough'/></features>", "", Some(HypervPassthrough)),
            ("<launchSecurity type='sev'/>", "", Some(EncryptedMemory)),
        ];
        for (other, devices, expected) in cases {
            let xml = format!("<domain>{other}<devices>{devices}</devices></domain>");
            assert_eq!(unmigratable(&xml), expected, "{xml}");
        }
    }
}

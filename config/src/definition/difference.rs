//! The ways in which two definitions can differ, and the comparison of their hardware.
//!
//! libvirt fills in what a definition omits: addresses, controllers, the full machine type. So the hardware consists only
//! of the fields of [`VmDefinition`], and only of those that the expected definition sets.

use super::{Disk, Interface, Source, VmDefinition};
use std::fmt;

/// One way in which a definition that was found differs from the expected one (`own`).
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are the two sides, and the name of a disk")]
pub enum Difference {
    /// The memory, in MiB.
    Memory { own: u64, found: u64 },
    /// The number of virtual CPUs.
    Cpus { own: u32, found: u32 },
    /// The UUID, or the path of the emulator, the firmware or the UEFI variables.
    Setting { name: &'static str, own: String, found: String },
    /// A disk was detached.
    MissingDisk(Disk),
    /// A disk was attached.
    NewDisk(Disk),
    /// A disk has another image.
    DiskSource { target: String, own: Option<Source>, found: Option<Source> },
    /// A disk has become read-only or shareable, or is no longer.
    DiskRights { target: String },
    /// An interface or a device of the host was removed.
    MissingDevice(Device),
    /// One was added.
    NewDevice(Device),
    /// A disk has the same image, but other settings, such as its cache mode.
    DiskSetting { target: String },
    /// The disks are not exactly the same, as with another backing chain or without an optional medium.
    ImageDetails,
    /// The profile of the TPM.
    TpmProfile,
    /// Any element outside the disks and that profile.
    Other,
}

/// A device of the hardware, other than a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Device {
    /// A network interface.
    Interface(Interface),
    /// A device of the host that is passed through.
    OfHost(Source),
}

impl VmDefinition {
    /// Describes each way in which the hardware of `found` differs from this definition. Empty if libvirt's additions
    /// are the only change.
    #[must_use]
    pub fn differences(&self, found: &Self) -> Vec<String> {
        self.diff(found).iter().map(ToString::to_string).collect()
    }

    pub(super) fn diff(&self, found: &Self) -> Vec<Difference> {
        let mut out = Vec::new();
        if let (Some(own), Some(found)) = (self.size, found.size) {
            if own.memory_mib != found.memory_mib {
                out.push(Difference::Memory { own: own.memory_mib, found: found.memory_mib });
            }
            if own.vcpus != found.vcpus {
                out.push(Difference::Cpus { own: own.vcpus, found: found.vcpus });
            }
        }
        for (own, found, name) in [
            (&self.uuid, &found.uuid, "UUID"),
            (&self.emulator, &found.emulator, "emulator"),
            (&self.loader, &found.loader, "firmware"),
            (&self.nvram, &found.nvram, "NVRAM"),
        ] {
            if let (Some(own), Some(found)) = (own, found)
                && own != found
            {
                out.push(Difference::Setting { name, own: own.clone(), found: found.clone() });
            }
        }
        self.compare_disks(found, &mut out);
        report_unmatched(&self.interfaces, &found.interfaces, same_interface, Device::Interface, &mut out);
        // Compare by prefix: while the domain runs, libvirt appends the bus address of a USB device to its ids.
        let same = |own: &Source, other: &Source| own.kind == other.kind && other.name.starts_with(&own.name);
        report_unmatched(&self.host_devices, &found.host_devices, same, Device::OfHost, &mut out);
        out
    }

    /// Disks are paired by their target name, such as `vda`.
    fn compare_disks(&self, found: &Self, out: &mut Vec<Difference>) {
        for own in &self.disks {
            let target = own.target.clone();
            match found.disks.iter().find(|other| other.target == target) {
                // libvirt starts the domain without an optional medium that this host lacks.
                other if own.optional && other.is_none_or(|other| other.source.is_none()) => {}
                None => out.push(Difference::MissingDisk(own.clone())),
                Some(other) if other.source != own.source => {
                    out.push(Difference::DiskSource { target, own: own.source.clone(), found: other.source.clone() });
                }
                Some(other) if (other.writable, other.shareable) != (own.writable, own.shareable) => {
                    out.push(Difference::DiskRights { target });
                }
                Some(_) => {}
            }
        }
        let is_new = |disk: &&Disk| self.disks.iter().all(|own| own.target != disk.target);
        out.extend(found.disks.iter().filter(is_new).cloned().map(Difference::NewDisk));
    }
}

/// The replicated state has the sentences about the hardware, so rewording one needs a feature gate.
impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |source: &Option<Source>| source.as_ref().map_or_else(|| "nothing".to_owned(), |s| s.name.clone());
        match self {
            Self::Memory { own, found } => write!(f, "{found} MiB of memory instead of {own}"),
            Self::Cpus { own, found } => write!(f, "{found} virtual CPUs instead of {own}"),
            Self::Setting { name, own, found } => write!(f, "{name} {found} instead of {own}"),
            Self::MissingDisk(disk) => write!(f, "disk {} ({}) is missing", disk.target, shown(&disk.source)),
            Self::NewDisk(disk) => write!(f, "disk {} ({}) is new", disk.target, shown(&disk.source)),
            Self::DiskSource { target, own, found } => {
                write!(f, "disk {target} is {} instead of {}", shown(found), shown(own))
            }
            Self::DiskRights { target } => write!(f, "disk {target} has other rights"),
            Self::MissingDevice(device) => write!(f, "{device} is missing"),
            Self::NewDevice(device) => write!(f, "{device} is new"),
            Self::DiskSetting { target } => write!(f, "disk {target} has other settings"),
            Self::ImageDetails | Self::TpmProfile | Self::Other => f.write_str("details differ"),
        }
    }
}

impl fmt::Display for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Interface(Interface { mac, source }) => {
                write!(f, "interface {}", mac.as_deref().unwrap_or("without a MAC address"))?;
                source.iter().try_for_each(|to| write!(f, " to {to}"))
            }
            Self::OfHost(source) => write!(f, "host device {source}"),
        }
    }
}

/// Ignores what libvirt fills in: it generates a missing MAC address, and the live XML may show the bridge behind a
/// network in place of the network.
fn same_interface(own: &Interface, other: &Interface) -> bool {
    let same_mac = own.mac.is_none() || own.mac == other.mac;
    let resolved = |own: &Source, other: &Source| own.kind == "network" && other.kind != "network";
    let same_source = match (&own.source, &other.source) {
        (Some(own), Some(other)) => own == other || resolved(own, other),
        (own, other) => own == other,
    };
    same_mac && same_source
}

/// Pairs the devices of both sides, and reports those that are left over as missing or new.
fn report_unmatched<T: Clone>(
    own: &[T],
    found: &[T],
    same: impl Fn(&T, &T) -> bool,
    device: fn(T) -> Device,
    out: &mut Vec<Difference>,
) {
    let mut left: Vec<&T> = found.iter().collect();
    for own in own {
        match left.iter().position(|other| same(own, other)) {
            Some(place) => drop(left.remove(place)),
            None => out.push(Difference::MissingDevice(device(own.clone()))),
        }
    }
    out.extend(left.into_iter().map(|other| Difference::NewDevice(device(other.clone()))));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn differences(own: &str, found: &str) -> Vec<String> {
        let read = |inside: &str| VmDefinition::read(&format!("<domain><name>a</name>{inside}</domain>")).unwrap();
        read(own).differences(&read(found))
    }

    #[test]
    fn what_libvirt_adds_is_no_difference() {
        let own = "<memory unit='GiB'>1</memory><os><type machine='pc'>hvm</type></os><devices>
            <disk type='file'><source file='/a'/><target dev='vda'/></disk><interface type='network'><source network='lan'/></interface>
            <hostdev type='usb'><source><vendor id='0x1'/></source></hostdev></devices>";
        let found = "<uuid>11111111222233334444555555555555</uuid><memory unit='KiB'>1048576</memory><vcpu>1</vcpu>
            <os><type machine='pc-i440fx-7.2'>hvm</type></os><devices><emulator>/usr/bin/qemu</emulator>
            <disk type='file' device='disk'><driver name='qemu'/><source file='/a' index='1'/><target dev='vda' bus='virtio'/></disk>
            <interface type='bridge'><mac address='52:54:00:00:00:01'/><source network='lan' bridge='virbr0'/></interface>
            <hostdev type='usb'><source><vendor id='0x1'/><address bus='1' device='2'/></source></hostdev>
            <controller type='usb'/></devices>";
        assert_eq!(differences(own, found), Vec::<String>::new());
    }

    #[test]
    fn a_medium_that_a_domain_can_start_without_may_be_absent() {
        let cdrom =
            |source: &str| format!("<devices><disk device='cdrom'>{source}<target dev='hda'/></disk></devices>");
        let own = cdrom("<source file='/seed.iso' startupPolicy='optional'/>");
        assert_eq!(differences(&own, &cdrom("")), Vec::<String>::new());
        assert_eq!(differences(&own, &cdrom("<source file='/b.iso'/>")), ["disk hda is /b.iso instead of /seed.iso"]);
        let needed = cdrom("<source file='/seed.iso'/>");
        assert_eq!(differences(&needed, &cdrom("")), ["disk hda is nothing instead of /seed.iso"]);
    }

    #[test]
    fn each_difference_is_named() {
        let disk =
            |name: &str, file: &str| format!("<disk type='file'><source file='{file}'/><target dev='{name}'/></disk>");
        let nic = |last: u8| {
            format!(
                "<interface type='bridge'><mac address='52:54:00:00:00:0{last}'/><source bridge='br0'/></interface>"
            )
        };
        let own = format!(
            "<memory>1048576</memory><vcpu>1</vcpu><devices>{}{}{}</devices>",
            disk("vda", "/a"),
            disk("vdb", "/b"),
            nic(1)
        );
        let found = format!(
            "<memory>2097152</memory><vcpu>2</vcpu><devices>{}{}{}</devices>",
            disk("vda", "/a.snapshot"),
            disk("vdc", "/c"),
            nic(2)
        );
        assert_eq!(
            differences(&own, &found),
            [
                "2048 MiB of memory instead of 1024",
                "2 virtual CPUs instead of 1",
                "disk vda is /a.snapshot instead of /a",
                "disk vdb (/b) is missing",
                "disk vdc (/c) is new",
                "interface 52:54:00:00:00:01 to bridge br0 is missing",
                "interface 52:54:00:00:00:02 to bridge br0 is new",
            ]
        );
    }
}

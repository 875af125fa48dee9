//! Checks that this host has the files and devices that a domain needs, by asking the kernel rather than
//! libvirt.

use super::images;
use super::selinux::Enforced;
use crate::paths::{ProbeResult, StorageProber};
use belay_config::definition::{DiskImages, Needs, Source, VmDefinition};
use belay_proto::check::{Finding, FindingKind};
use belay_system::mounts::Mounts;
use std::fs;
use std::path::{Path, PathBuf};

const DESCRIPTIONS: [&str; 2] = ["/usr/share/qemu/vhost-user", "/etc/qemu/vhost-user"];

/// What is missing on this host.
pub(super) fn findings(paths: &StorageProber, definition: &VmDefinition, needs: &Needs) -> Vec<Finding> {
    let disks = needs.disks.iter().filter_map(|needed| disk(paths, needed));
    let files = needs.files.iter().filter_map(|file| {
        let text = missing(paths, &file.path, &format!(": the VM needs {} as its {}", file.path, file.what))?;
        Some(Finding::new(FindingKind::Storage, text))
    });
    let firmware = definition.loader.iter().chain(&definition.nvram_template).filter_map(|path| {
        let text = missing(paths, path, ": install the package that has this firmware (ovmf, or edk2-ovmf)")?;
        Some(Finding::new(FindingKind::Firmware, text))
    });
    let interfaces = definition.interfaces.iter().filter_map(|interface| interface.source.as_ref());
    let devices = interfaces.filter_map(network).chain(definition.host_devices.iter().filter_map(device));
    let virtiofsd = needs.virtiofsd.then(|| virtiofsd(&DESCRIPTIONS.map(Path::new))).flatten();
    disks.chain(files).chain(firmware).chain(devices).chain(virtiofsd).chain(selinux_findings(needs)).collect()
}

fn selinux_findings(needs: &Needs) -> Vec<Finding> {
    let Some(selinux) = Enforced::here() else { return Vec::new() };
    let mounts = Mounts::read().unwrap_or_default();
    let images = needs.disks.iter().flat_map(|disk| &disk.named);
    images.filter_map(|image| selinux.disk(&mounts, Path::new(&image.path))).collect()
}

/// Checks that virtiofsd is installed. libvirt finds it through a vhost-user description of type `fs`.
fn virtiofsd(folders: &[&Path]) -> Option<Finding> {
    let files = folders.iter().filter_map(|folder| fs::read_dir(folder).ok()).flatten().flatten();
    let mut descriptions = files.filter_map(|file| fs::read_to_string(file.path()).ok());
    let text = "there is no virtiofsd, which shares folders with the VM: install the package virtiofsd";
    (!descriptions.any(|text| text.contains("\"fs\""))).then(|| Finding::new(FindingKind::Machine, text))
}

fn disk(paths: &StorageProber, disk: &DiskImages) -> Option<Finding> {
    let of_image = |path: &String| {
        let medium = format!(
            ": eject {path}, copy it to storage that all hosts share, or write startupPolicy='optional' into its <source>, \
             so that the VM starts without it"
        );
        match paths.probe(Path::new(path)) {
            ProbeResult::Forbidden => {
                let text = format!("{path} was not checked: neither root nor the owner of its folder may read it");
                Some(Finding::new(FindingKind::NotChecked, text))
            }
            probed => Some(Finding::new(
                FindingKind::Storage,
                problem(probed, path, if disk.removable { &medium } else { "" })?,
            )),
        }
    };
    let below = || if disk.goes_on { images::problem(paths, disk.named.last()?) } else { None };
    disk.named
        .iter()
        .find_map(|image| of_image(&image.path))
        .or_else(|| Some(Finding::new(FindingKind::Storage, below()?)))
}

/// Says that a file is missing, and what to do about it.
pub(super) fn missing(paths: &StorageProber, path: &str, advice: &str) -> Option<String> {
    problem(paths.probe(Path::new(path)), path, advice)
}

fn problem(probed: ProbeResult, path: &str, advice: &str) -> Option<String> {
    match probed {
        ProbeResult::Exists | ProbeResult::Forbidden => None,
        ProbeResult::Missing(missing) => Some(format!("{} does not exist{advice}", missing.display())),
        ProbeResult::Fails(error) => Some(format!("the storage of {path} fails: {error}")),
        ProbeResult::Hangs(folder) => Some(format!("the storage of {} does not answer", folder.display())),
    }
}

fn network(source: &Source) -> Option<Finding> {
    if source.kind != "direct" {
        return device(source);
    }
    let exists = Path::new("/sys/class/net").join(&source.name).exists();
    (!exists).then(|| Finding::new(FindingKind::Network, format!("there is no network device {}", source.name)))
}

/// Checks that a passthrough device exists. Types that cannot be looked up in `/sys` are assumed to exist.
fn device(source: &Source) -> Option<Finding> {
    let name = &source.name;
    let exists = match source.kind.as_str() {
        "pci" | "hostdev" => Path::new("/sys/bus/pci/devices").join(name).exists(),
        "mdev" => Path::new("/sys/bus/mdev/devices").join(name).exists(),
        "usb" => usb_exists(Path::new("/sys/bus/usb/devices"), name),
        _ => true,
    };
    let bus = if source.kind == "hostdev" { "pci" } else { &source.kind };
    (!exists).then(|| Finding::new(FindingKind::Device, format!("there is no {bus} device {name}")))
}

/// Looks for a USB device by its vendor and product (`0x046d 0xc534`) or by its bus and number (`1 4`).
fn usb_exists(devices: &Path, name: &str) -> bool {
    let parts: Vec<&str> = name.split(' ').collect();
    let (&[first, second], keys) = (parts.as_slice(), ["idVendor", "idProduct"]) else {
        // The device has a `startupPolicy`, or an address format that is not known here. Assume that it exists.
        return true;
    };
    let by_id = first.starts_with("0x");
    let keys = if by_id { keys } else { ["busnum", "devnum"] };
    let number = |text: &str, hexadecimal| {
        let digits = text.trim().trim_start_matches("0x");
        u32::from_str_radix(digits, if hexadecimal { 16 } else { 10 }).ok()
    };
    let has = |device: &PathBuf, key: &str, wanted: &str| {
        let value = fs::read_to_string(device.join(key)).ok();
        value.and_then(|value| number(&value, by_id)).is_some_and(|value| Some(value) == number(wanted, by_id))
    };
    let mut devices = fs::read_dir(devices).into_iter().flatten().flatten().map(|entry| entry.path());
    devices.any(|device| has(&device, keys[0], first) && has(&device, keys[1], second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_shares_folders_is_found_by_its_description() {
        let folder = tempfile::tempdir().expect("a folder");
        let folders = [Path::new("/nowhere"), folder.path()];
        fs::write(folder.path().join("gpu.json"), r#"{"type": "gpu"}"#).expect("a file");
        assert!(virtiofsd(&folders).is_some_and(|finding| finding.text.ends_with("install the package virtiofsd")));
        fs::write(folder.path().join("fs.json"), r#"{"type": "fs"}"#).expect("a file");
        assert_eq!(virtiofsd(&folders), None);
    }

    #[test]
    fn a_usb_device_is_found_by_its_ids_and_by_its_place() {
        let devices = tempfile::tempdir().expect("a folder");
        let mouse = devices.path().join("1-4");
        fs::create_dir(&mouse).expect("a folder");
        for (key, value) in [("idVendor", "046d\n"), ("idProduct", "c534\n"), ("busnum", "1\n"), ("devnum", "10\n")] {
            fs::write(mouse.join(key), value).expect("a file");
        }
        let exists = |name| usb_exists(devices.path(), name);
        assert!(exists("0x046d 0xc534") && exists("1 10"));
        assert!(!exists("0x046d 0xc535") && !exists("1 11"));
        assert!(exists("optional 0x1 0x2"), "unclear ones count as present");
    }
}

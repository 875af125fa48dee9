//! The files, directories and devices that a domain needs from its host to start.

use super::chain::{Chain, Link};
use super::{attribute_of, child, children, path};
use crate::limits::{XmlError, parse_xml};
use roxmltree::Node;

/// What must exist on a host before the domain can start there, as far as it can be checked without libvirt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// Its disks in files and on block devices, without those that it can start without.
    pub disks: Vec<DiskImages>,
    /// Everything else, except firmware.
    pub files: Vec<NeededFile>,
    /// Whether libvirt has to find a program that shares directories with it (virtiofs).
    pub virtiofsd: bool,
    /// The UUIDs of libvirt's secrets for its TPM.
    pub tpm_secrets: Vec<String>,
    /// The CPUs of the host to which it is pinned, as it writes them: `0-3,^2`.
    pub pinned_to: Vec<String>,
}

/// The images of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskImages {
    /// Whether the medium can be taken out.
    pub removable: bool,
    /// The images that the definition names. Each is based on the next one.
    pub named: Vec<Image>,
    /// Whether the last one may have a backing file that only its own header names.
    pub goes_on: bool,
}

/// One image of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The file or device.
    pub path: String,
    /// Its format. libvirt takes `raw` if the definition says nothing.
    pub format: String,
}

/// One file, directory or device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NeededFile {
    /// What it is for, as shown in messages: `kernel`.
    pub what: &'static str,
    /// Where it must be.
    pub path: String,
}

impl Needs {
    /// Reads them from a definition.
    ///
    /// # Errors
    /// When the text is not XML.
    pub fn read(xml: &str) -> Result<Self, XmlError> {
        let document = parse_xml(xml)?;
        let domain = document.root_element();
        let inside = |tag| child(domain, tag).into_iter().flat_map(|node| node.children());
        let (os, devices) = (inside("os"), inside("devices").filter(Node::is_element));
        let mut needs = Self { files: os.flat_map(files_of_os).collect(), ..Self::default() };
        for chain in Chain::all(domain).filter(|chain| !chain.disk.optional) {
            needs.disks.extend(images(&chain));
            let data_files = chain.images.iter().filter(|image| image.is_data_file).filter_map(Link::local);
            needs.files.extend(data_files.map(|image| NeededFile { what: "data file of a disk", path: image.path }));
        }
        for device in devices {
            match device.tag_name().name() {
                "tpm" => needs.tpm_secrets.extend(encryption(device)),
                "filesystem" => needs.virtiofsd |= needs_virtiofsd(device),
                _ => {}
            }
            needs.files.extend(files_of_device(device));
        }
        let pins = inside("cputune").chain(children(domain, "vcpu"));
        needs.pinned_to = pins.filter_map(|node| node.attribute("cpuset")).map(str::to_owned).collect();
        Ok(needs)
    }
}

fn files_of_os(node: Node<'_, '_>) -> Vec<NeededFile> {
    let file = |what, node: Node<'_, '_>| path(node).map(|path| NeededFile { what, path });
    match node.tag_name().name() {
        "kernel" => file("kernel", node).into_iter().collect(),
        "initrd" => file("initrd", node).into_iter().collect(),
        "dtb" => file("device tree", node).into_iter().collect(),
        "acpi" => children(node, "table").filter_map(|table| file("ACPI table", table)).collect(),
        "nvram" => nvram_location(node).into_iter().collect(),
        _ => Vec::new(),
    }
}

/// libvirt creates the file with the UEFI variables, but not its directory, so only the directory must exist.
fn nvram_location(nvram: Node<'_, '_>) -> Option<NeededFile> {
    let source = |key| child(nvram, "source")?.attribute(key).map(str::to_owned);
    let device = source("dev").map(|path| NeededFile { what: "device for its UEFI variables", path });
    let file = || source("file").or_else(|| path(nvram)).as_deref().and_then(folder);
    device.or_else(|| file().map(|path| NeededFile { what: "folder for its UEFI variables", path }))
}

fn folder(file: &str) -> Option<String> {
    file.rsplit_once('/').map(|(folder, _)| folder.to_owned())
}

fn files_of_device(device: Node<'_, '_>) -> Vec<NeededFile> {
    let kind = device.attribute("type").unwrap_or_default();
    let inside = |tag: &'static str, key: &str| child(device, tag)?.attribute(key).map(str::to_owned);
    let text = |parent, tag| children(child(device, parent)?, tag).next().and_then(path);
    let found = match (device.tag_name().name(), kind) {
        ("filesystem", "" | "mount") => ("shared folder", inside("source", "dir")),
        ("serial" | "parallel" | "console", "file") => {
            ("folder for its output", inside("source", "path").as_deref().and_then(folder))
        }
        ("serial" | "parallel" | "console", "dev") => ("device", inside("source", "path")),
        ("input", "evdev") => ("device", inside("source", "dev")),
        ("memory", _) => ("file for its memory", text("source", "path")),
        ("tpm", _) => {
            let path = child(device, "backend").and_then(|backend| attribute_of(backend, "device", "path"));
            ("TPM", path.map(str::to_owned))
        }
        ("rng", _) => {
            let backend = children(device, "backend").find(|backend| backend.attribute("model") == Some("random"));
            ("source of random numbers", backend.and_then(path))
        }
        _ => ("", None),
    };
    let (rom, program) = (("ROM", inside("rom", "file")), ("program for a shared folder", inside("binary", "path")));
    [found, rom, program].into_iter().filter_map(|(what, path)| Some(NeededFile { what, path: path? })).collect()
}

fn needs_virtiofsd(filesystem: Node<'_, '_>) -> bool {
    let has = |tag, key| children(filesystem, tag).any(|node| node.attribute(key).is_some());
    let is_virtiofs = children(filesystem, "driver").any(|driver| driver.attribute("type") == Some("virtiofs"));
    // With a socket, the definition connects to a virtiofsd that is already running.
    is_virtiofs && !has("binary", "path") && !has("source", "socket")
}

fn encryption(tpm: Node<'_, '_>) -> Option<String> {
    let encryption = tpm.descendants().find(|node| node.has_tag_name("encryption"))?;
    encryption.attribute("secret").map(str::to_owned)
}

/// `None` for an empty drive, and for a disk that has no path.
fn images(chain: &Chain<'_, '_>) -> Option<DiskImages> {
    let named: Vec<Image> = chain.layers().map_while(|layer| layer.local()).collect();
    let last = chain.layers().take(named.len()).last()?;
    Some(DiskImages { removable: chain.is_removable(), named, goes_on: last.is_open_ended() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needs(inside: &str) -> Needs {
        Needs::read(&format!("<domain>{inside}</domain>")).expect("XML")
    }

    #[test]
    fn a_disk_needs_all_images_that_the_definition_names() {
        let disks = |xml: &str| -> Vec<(Vec<String>, bool)> {
            let images =
                |disk: DiskImages| disk.named.iter().map(|image| format!("{} {}", image.path, image.format)).collect();
            let disks = needs(&format!("<devices>{xml}</devices>")).disks;
            disks.into_iter().map(|disk| (images(disk.clone()), disk.goes_on)).collect()
        };
        let named = |names: &[&str], goes_on| vec![(names.iter().map(|name| (*name).to_owned()).collect(), goes_on)];
        let top = "<driver type='qcow2'/><source file='/a'/>";
        let next = "<backingStore type='file'><format type='qcow2'/><source file='/b'/>";
        assert_eq!(disks(&format!("<disk>{top}</disk>")), named(&["/a qcow2"], true));
        assert_eq!(disks(&format!("<disk>{top}<backingStore/></disk>")), named(&["/a qcow2"], false));
        assert_eq!(disks(&format!("<disk>{top}{next}</backingStore></disk>")), named(&["/a qcow2", "/b qcow2"], true));
        let ended = format!("<disk>{top}{next}<backingStore/></backingStore></disk>");
        assert_eq!(disks(&ended), named(&["/a qcow2", "/b qcow2"], false));
        assert_eq!(disks("<disk><source dev='/dev/a'/></disk>"), named(&["/dev/a raw"], false));
        let without = "<disk device='cdrom'/><disk><source file='/a' startupPolicy='optional'/></disk>
                       <disk type='network'><source protocol='rbd' name='a'/></disk>";
        assert_eq!(disks(without), []);
    }

    #[test]
    fn virtiofs_needs_a_program() {
        let found = |inside: &str| {
            let xml = format!("<devices><filesystem><driver type='virtiofs'/>{inside}</filesystem></devices>");
            let found = needs(&xml);
            (found.virtiofsd, found.files.into_iter().map(|file| file.path).collect::<Vec<_>>())
        };
        assert_eq!(found("<source dir='/a'/>"), (true, vec!["/a".to_owned()]));
        assert_eq!(found("<binary path='/b'/>"), (false, vec!["/b".to_owned()]));
        assert_eq!(found("<source socket='/c'/>"), (false, vec![]));
    }

    #[test]
    fn other_files_are_found_wherever_a_definition_names_them() {
        let found = needs(
            "<vcpu cpuset='0-3'>1</vcpu><cputune><vcpupin vcpu='0' cpuset='2'/></cputune>
             <os><kernel>/k</kernel><initrd>/i</initrd><acpi><table type='slic'>/s</table></acpi><nvram>/nv/a.fd</nvram></os><devices>
             <filesystem type='mount'><source dir='/share'/></filesystem><filesystem type='ram'><source usage='1'/></filesystem>
             <serial type='file'><source path='/log/a.log'/></serial><serial type='pty'/>
             <interface type='user'><rom file='/rom'/></interface><rng><backend model='random'>/dev/hwrng</backend></rng>
             <tpm><backend type='emulator'><encryption secret='u'/></backend></tpm></devices>",
        );
        assert!(!found.virtiofsd);
        let paths: Vec<&str> = found.files.iter().map(|file| file.path.as_str()).collect();
        assert_eq!(paths, ["/k", "/i", "/s", "/nv", "/share", "/log", "/rom", "/dev/hwrng"]);
        assert_eq!(
            (found.tpm_secrets, found.pinned_to),
            (vec!["u".to_owned()], vec!["2".to_owned(), "0-3".to_owned()])
        );
    }
}

//! Parses and rewrites the *definition* of a VM: libvirt's domain XML.
//!
//! Only the parts that Belay checks or compares are parsed. Rewrites replace byte ranges of the original text, so
//! everything else passes through unchanged.

mod cache;
mod ceph;
mod chain;
mod choices;
mod cpu;
mod cpu_model;
mod difference;
mod disks;
mod domain;
mod drives;
mod elements;
mod exclusive;
mod huge_pages;
mod image;
mod media;
mod migration;
mod needs;
mod network;
mod part;
mod pool;
mod portable;
mod replaced_image;
mod signs;
mod superseded;
mod values;

use crate::edit::{escaped, replaced};
use crate::limits::{XmlError, parse_xml};
use belay_proto::Size;
use belay_proto::value::{bytes_per, visible};
use roxmltree::{Document, ExpandedName, Node, TextPos};
use std::fmt;

pub use cache::disks_without_flushes;
pub use ceph::CephMonitors;
pub use chain::{Backing, with_confirmed_chains};
pub use choices::{choices, settled, with_choices};
pub use cpu::{GuestCpu, with_cpu_of, with_early_cpu_check};
pub use cpu_model::{cpu_element, cpu_with_features, cpu_xml, has_cpu_of_host, host_model, with_cpu_model};
pub use difference::{Device, Difference};
pub use disks::{
    ReadyJobs, differ_only_in_disks, disk_changes, disk_element, known_disks, ready_block_jobs, with_file,
    with_known_disks, with_known_disks_by_name,
};
pub use domain::{Comparison, Domain};
pub use drives::{Drive, Location, NetworkDisk, Server, Volume};
pub use exclusive::Layer;
pub use huge_pages::uses_memfd;
pub use image::{Switch, disk_with_alias, with_switch};
pub use media::{temporary_media, with_drives_of};
pub use migration::unmigratable;
pub use needs::{DiskImages, Image, NeededFile, Needs};
pub use network::{fixed_ports, network_filters};
pub use part::{Part, deepest_part};
pub use pool::Pool;
pub use portable::{portable, portable_running, without_implicit_watchdog};
pub use replaced_image::{ReplacedImage, replaced_image};
pub use signs::SignsOfLife;
pub use superseded::{first_media, without_chains};
pub use values::objections;

/// The parsed parts of a definition. Values that the XML leaves for libvirt to choose are `None`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VmDefinition {
    /// The domain's name.
    pub name: String,
    /// The UUID in canonical form.
    pub uuid: Option<String>,
    /// The domain's maximum memory and number of virtual CPUs.
    pub size: Option<Size>,
    /// The machine type (`pc-q35-7.2`).
    pub machine: Option<String>,
    /// The path of the emulator.
    pub emulator: Option<String>,
    /// The path of the firmware.
    pub loader: Option<String>,
    /// The path of the UEFI variables, if they are in a file.
    pub nvram: Option<String>,
    /// The template from which libvirt creates that file.
    pub nvram_template: Option<String>,
    /// Its emulated TPM.
    pub tpm: Option<Tpm>,
    /// All disks, also CD-ROMs and floppies.
    pub disks: Vec<Disk>,
    /// The network interfaces.
    pub interfaces: Vec<Interface>,
    /// Host devices that are passed through to the domain.
    pub host_devices: Vec<Source>,
    /// The UUIDs or usages of libvirt's secrets for its disks.
    pub secrets: Vec<Secret>,
}

/// How a definition names a secret of libvirt.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Secret {
    /// By its UUID.
    Uuid(String),
    /// By its type (`ceph`, `iscsi`, …) and its usage.
    Usage(String, String),
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Uuid(uuid) => f.write_str(uuid),
            Self::Usage(kind, usage) => write!(f, "for {kind} {usage}"),
        }
    }
}

/// A disk of a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disk {
    /// Its name in the domain (`vda`).
    pub target: String,
    /// The image or device behind it; `None` for an empty drive.
    pub source: Option<Source>,
    /// The domain can write to it.
    pub writable: bool,
    /// Several domains may write to it at once.
    pub shareable: bool,
    /// The domain can start without it.
    pub optional: bool,
}

/// An emulated TPM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tpm {
    /// The file or the directory with its state; `None` if libvirt chooses a directory.
    pub state: Option<String>,
    /// Whether `state` is a file rather than a directory.
    pub in_file: bool,
}

/// A network interface of a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// The MAC address, in lower case.
    pub mac: Option<String>,
    /// What it is connected to.
    pub source: Option<Source>,
}

/// The `<source>` of a device: the image, network or host device behind it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    /// libvirt's `type` of the device: `file`, `block`, `network`, `bridge`, `pci`, …
    pub kind: String,
    /// The path, name or address: `/vms/web1.img`, `rbd:pool/web1`, `br0`, `0000:03:00.0`.
    pub name: String,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}

/// Why a definition cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DefinitionError {
    /// The text is not XML. The parser's message contains line and column.
    #[error("the definition is not usable as XML: {0}; correct it")]
    Xml(#[from] XmlError),
    /// The text describes something else, such as a network.
    #[error("the definition is a <{tag}> ({}), not a <domain>; correct it", place(*.at))]
    NotDomain {
        /// The outer element.
        tag: String,
        /// Its position.
        at: TextPos,
    },
    /// The domain has no name.
    #[error("the <domain> ({}) has no <name>; write one into it", place(*.at))]
    NoName {
        /// The position of `<domain>`.
        at: TextPos,
    },
    /// The definition is of another domain.
    #[error("the definition ({}) is of a domain named '{found}', not '{wanted}'; correct one of the two", place(*.at))]
    WrongName {
        /// The name in the definition, shortened.
        found: String,
        /// The expected name.
        wanted: String,
        /// The position of `<name>`.
        at: TextPos,
    },
}

fn place(at: TextPos) -> String {
    format!("line {}, column {}", at.row, at.col)
}

impl VmDefinition {
    /// Reads a definition.
    ///
    /// # Errors
    /// The first mistake, with its line and column.
    pub fn read(xml: &str) -> Result<Self, DefinitionError> {
        Self::of(&parse_xml(xml)?, None)
    }

    /// Reads a definition, and checks that it is for the domain `name`. Otherwise a start would create a domain that
    /// the cluster does not know.
    ///
    /// # Errors
    /// The first mistake, with its line and column.
    pub fn read_of(name: &str, xml: &str) -> Result<Self, DefinitionError> {
        Self::of(&parse_xml(xml)?, Some(name))
    }

    /// Whether it has a passthrough device that usually prevents live migration. Only an attempt shows for sure.
    #[must_use]
    pub fn is_bound_to_host(&self) -> bool {
        let cards = self.interfaces.iter().filter_map(|card| card.source.as_ref()).filter(|it| it.kind == "hostdev");
        self.host_devices.iter().chain(cards).any(|device| !matches!(device.kind.as_str(), "usb" | "mdev"))
    }

    /// The sources of its disks, except those that the domain can start without.
    pub fn needed_disks(&self) -> impl Iterator<Item = &Source> {
        self.disks.iter().filter(|disk| !disk.optional).filter_map(|disk| disk.source.as_ref())
    }

    fn of(document: &Document<'_>, wanted: Option<&str>) -> Result<Self, DefinitionError> {
        let domain = document.root_element();
        let at = |node: Node<'_, '_>| document.text_pos_at(node.range().start);
        if domain.tag_name() != ExpandedName::from("domain") {
            return Err(DefinitionError::NotDomain { tag: domain.tag_name().name().to_owned(), at: at(domain) });
        }
        let name_node = child(domain, "name").ok_or_else(|| DefinitionError::NoName { at: at(domain) })?;
        let name = text(name_node);
        if let Some(wanted) = wanted.filter(|wanted| *wanted != name) {
            let (found, wanted) = (visible(&name.chars().take(80).collect::<String>()), visible(wanted));
            return Err(DefinitionError::WrongName { found, wanted, at: at(name_node) });
        }
        let os = |tag| child(domain, "os").and_then(|os| child(os, tag));
        let devices =
            |tag: &'static str| child(domain, "devices").into_iter().flat_map(move |devices| children(devices, tag));
        Ok(Self {
            name,
            uuid: child(domain, "uuid").and_then(|node| canonical(&text(node))),
            size: size(domain),
            machine: os("type").and_then(|node| node.attribute("machine")).map(str::to_owned),
            emulator: devices("emulator").next().and_then(path),
            loader: os("loader").and_then(path),
            nvram: os("nvram").map_or_else(
                // Newer firmware keeps its variables in `<varstore>`, a file with another format.
                || os("varstore")?.attribute("path").map(str::to_owned),
                |node| match source(node, "") {
                    Some(source) => (source.kind == "file").then_some(source.name),
                    None => path(node),
                },
            ),
            nvram_template: os("nvram").and_then(|node| node.attribute("template")).map(str::to_owned),
            tpm: devices("tpm").find_map(tpm),
            disks: devices("disk").map(disk).collect(),
            interfaces: devices("interface").map(interface).collect(),
            host_devices: devices("hostdev").filter_map(|node| source(node, "")).collect(),
            secrets: devices("disk").flat_map(|disk| disk.descendants()).filter_map(secret).collect(),
        })
    }
}

/// The definition without the devices that libvirt must look up on the host. `None` if it is not XML.
///
/// Those are network interfaces, passthrough devices, and disks that use a storage pool or a secret. Without them,
/// libvirt can validate the rest on a host that lacks one of them.
#[must_use]
pub fn without_devices_of_host(xml: &str) -> Option<String> {
    without_devices(xml, |device| match device.tag_name().name() {
        "interface" | "hostdev" => true,
        "disk" => {
            let has_secret = || device.descendants().any(|node| node.has_tag_name("secret"));
            device.attribute("type") == Some("volume") || has_secret()
        }
        _ => false,
    })
}

/// Removes `<firmware>` from the live XML of a domain whose firmware is already selected. `None` if nothing changes.
///
/// libvirt 8.6 to 9.1 writes that element, but then rejects it when the same XML is defined again.
#[must_use]
pub fn with_accepted_firmware(running: &str) -> Option<String> {
    let document = parse_xml(running).ok()?;
    let os = child(document.root_element(), "os").filter(|os| os.attribute("firmware").is_none())?;
    child(os, "firmware")?;
    Some(replaced(running, [(os.range(), text_without(running, os, |node| node.has_tag_name("firmware"))?)]))
}

/// The definition with another name. `None` if it has none.
#[must_use]
pub fn with_name(xml: &str, name: &str) -> Option<String> {
    let place = child(parse_xml(xml).ok()?.root_element(), "name")?.range();
    Some(replaced(xml, [(place, format!("<name>{}</name>", escaped(name)))]))
}

fn without_devices(xml: &str, left_out: impl Fn(&Node<'_, '_>) -> bool) -> Option<String> {
    let document = parse_xml(xml).ok()?;
    let Some(devices) = child(document.root_element(), "devices") else { return Some(xml.to_owned()) };
    Some(replaced(xml, [(devices.range(), text_without(xml, devices, left_out)?)]))
}

/// The text of an element without some of its children.
fn text_without(xml: &str, node: Node<'_, '_>, left_out: impl Fn(&Node<'_, '_>) -> bool) -> Option<String> {
    let (mut kept, mut from) = (String::new(), node.range().start);
    for child in node.children().filter(left_out) {
        kept.push_str(xml.get(from..child.range().start)?);
        from = child.range().end;
    }
    kept.push_str(xml.get(from..node.range().end)?);
    Some(kept)
}

fn secret(node: Node<'_, '_>) -> Option<Secret> {
    if node.tag_name() != ExpandedName::from("secret") {
        return None;
    }
    let value = |key| node.attribute(key).map(str::to_owned);
    let usage = || Some(Secret::Usage(value("type")?, value("usage")?));
    value("uuid").map(Secret::Uuid).or_else(usage)
}

fn disk(node: Node<'_, '_>) -> Disk {
    Disk {
        target: attribute_of(node, "target", "dev").unwrap_or_default().to_owned(),
        source: source(node, "file"),
        writable: node.attribute("device") != Some("cdrom") && child(node, "readonly").is_none(),
        shareable: child(node, "shareable").is_some(),
        // `requisite` is not optional here: it lets the domain migrate without the disk, but not start.
        optional: attribute_of(node, "source", "startupPolicy") == Some("optional"),
    }
}

fn tpm(node: Node<'_, '_>) -> Option<Tpm> {
    let backend = child(node, "backend").filter(|backend| backend.attribute("type") == Some("emulator"))?;
    let attribute = |name| attribute_of(backend, "source", name);
    Some(Tpm { state: attribute("path").map(str::to_owned), in_file: attribute("type") == Some("file") })
}

fn interface(node: Node<'_, '_>) -> Interface {
    Interface { mac: attribute_of(node, "mac", "address").map(str::to_lowercase), source: source(node, "") }
}

/// The `<source>` of a device. `default` is the kind of a device without a type.
fn source(device: Node<'_, '_>, default: &str) -> Option<Source> {
    let kind = device.attribute("type").unwrap_or(default);
    let source = child(device, "source")?;
    // Use only the attributes that identify the source, because libvirt adds others while the domain runs.
    let (keys, between): (&[&str], _) = match kind {
        "file" => (&["file"], ""),
        "block" | "direct" => (&["dev"], ""),
        "dir" => (&["dir"], ""),
        "bridge" => (&["bridge"], ""),
        "network" => (&["network", "protocol", "name"], ":"),
        "volume" => (&["pool", "volume"], "/"),
        _ => (&[], ""),
    };
    let values: Vec<&str> = keys.iter().filter_map(|key| source.attribute(*key)).collect();
    let name = if keys.is_empty() { address(source) } else { values.join(between) };
    (!name.is_empty()).then(|| Source { kind: kind.to_owned(), name })
}

/// The address of a host's device. A PCI address is written as `lspci` writes it.
fn address(source: Node<'_, '_>) -> String {
    let pci = child(source, "address").and_then(|address| {
        let part = |key| number(address.attribute(key)?);
        let domain = part("domain").unwrap_or(0);
        Some(format!("{domain:04x}:{:02x}:{:02x}.{:x}", part("bus")?, part("slot")?, part("function").unwrap_or(0)))
    });
    pci.unwrap_or_else(|| {
        let nodes = source.descendants().filter(Node::is_element);
        let values: Vec<&str> = nodes.flat_map(|node| node.attributes().map(|attribute| attribute.value())).collect();
        values.join(" ")
    })
}

fn number(text: &str) -> Option<u32> {
    match text.strip_prefix("0x") {
        Some(digits) => u32::from_str_radix(digits, 16).ok(),
        None => text.parse().ok(),
    }
}

fn size(domain: Node<'_, '_>) -> Option<Size> {
    let memory = child(domain, "memory")?;
    let memory_mib = mib(bytes_of(memory, &text(memory))?);
    let vcpus = match child(domain, "vcpu") {
        Some(vcpu) => text(vcpu).trim().parse().ok()?,
        None => 1,
    };
    Some(Size { memory_mib, vcpus, huge_pages_mib: huge_pages::needed(domain, memory_mib) })
}

/// An amount of memory in the unit of its element.
fn bytes_of(element: Node<'_, '_>, amount: &str) -> Option<u64> {
    amount.trim().parse::<u64>().ok()?.checked_mul(bytes_per(element.attribute("unit").unwrap_or("KiB"))?)
}

fn mib(bytes: u64) -> u64 {
    bytes.div_ceil(1024 * 1024)
}

/// Normalises a UUID to the form that libvirt prints. libvirt accepts it with or without dashes.
fn canonical(text: &str) -> Option<String> {
    let digits: String = text.chars().filter(|c| !c.is_whitespace() && *c != '-').collect();
    if digits.len() != 32 || !digits.chars().all(|c| c.is_ascii_hexdigit()) {
        return None;
    }
    let digits = digits.to_lowercase();
    let parts = [(0, 8), (8, 12), (12, 16), (16, 20), (20, 32)].map(|(from, to)| digits.get(from..to));
    parts.into_iter().collect::<Option<Vec<_>>>().map(|parts| parts.join("-"))
}

fn children<'a, 'i>(node: Node<'a, 'i>, tag: &'static str) -> impl Iterator<Item = Node<'a, 'i>> {
    // Elements of other namespaces mean nothing to libvirt.
    node.children().filter(move |child| child.is_element() && child.tag_name() == ExpandedName::from(tag))
}

fn child<'a, 'i>(node: Node<'a, 'i>, tag: &'static str) -> Option<Node<'a, 'i>> {
    children(node, tag).next()
}

/// An attribute of the first child with this tag.
fn attribute_of<'a>(node: Node<'a, '_>, tag: &'static str, key: &str) -> Option<&'a str> {
    child(node, tag)?.attribute(key)
}

fn path(node: Node<'_, '_>) -> Option<String> {
    Some(text(node).trim().to_owned()).filter(|path| !path.is_empty())
}

/// All text of an element, joined as libvirt does it. An XML comment can split the text into several nodes.
fn text(node: Node<'_, '_>) -> String {
    node.descendants().filter(Node::is_text).filter_map(|part| part.text()).collect()
}

//! Lists the images of a domain's writable disks, including their backing files. Belay derives disk claims from them,
//! which keep two VMs from using the same image.

use super::chain::{Chain, Link};
use super::{Source, attribute_of, child, children, source};
use crate::limits::parse_xml;
use roxmltree::Node;

/// One image in the backing chain of a writable disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layer {
    /// Where it is.
    pub source: Source,
    /// The servers of a network disk, and the configuration file of Ceph that names them.
    pub servers: Vec<String>,
    /// Whether the domain expects to be its only writer. False for a backing file, and for a `<shareable/>` or
    /// `<transient/>` disk.
    pub writes: bool,
    /// Whether it may have a backing file that only its own header names.
    pub may_have_backing: bool,
}

impl Layer {
    /// All images of writable disks that the definition lists explicitly.
    #[must_use]
    pub fn of_exclusive_disks(xml: &str) -> Vec<Self> {
        let Ok(document) = parse_xml(xml) else { return Vec::new() };
        let mut layers = Vec::new();
        for chain in Chain::all(document.root_element()).filter(|chain| chain.disk.writable) {
            // The writes to a transient disk go into a temporary overlay.
            let is_only_writer = !chain.disk.shareable && child(chain.node, "transient").is_none();
            layers.extend(chain.images.iter().filter_map(|image| Self::read(image, is_only_writer && image.is_top)));
        }
        layers
    }

    fn read(image: &Link<'_, '_>, writes: bool) -> Option<Self> {
        let element = child(image.node, "source")?;
        // A Unix socket or a loopback address reaches a different server on each host, so it identifies no image.
        let is_local = |name: &str| name == "localhost" || name == "::1" || name.starts_with("127.");
        if children(element, "host").any(|host| host.attribute("name").is_none_or(is_local)) {
            return None;
        }
        let server = |host: Node<'_, '_>| {
            let name = host.attribute("name")?;
            Some(match element.attribute("protocol") {
                // One machine often runs several NBD servers with unnamed exports, so only the port tells the images
                // apart.
                Some("nbd") => format!("{name}:{}", host.attribute("port").unwrap_or("10809")),
                _ => name.to_owned(),
            })
        };
        Some(Self {
            source: source(image.node, "file")?,
            servers: children(element, "host")
                .filter_map(server)
                .chain(attribute_of(element, "config", "file").map(str::to_owned))
                .collect(),
            writes,
            may_have_backing: image.format == "qcow2" && image.is_open_ended(),
        })
    }
}

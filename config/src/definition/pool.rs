//! The definition of a storage pool of libvirt.

use super::{child, path};
use crate::limits::parse_xml;

/// What Belay must know of a storage pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pool {
    /// The folder of its volumes.
    pub folder: Option<String>,
    /// Whether its start mounts a device. Most file systems break if two hosts do that.
    pub mounts_device: bool,
}

impl Pool {
    /// Reads libvirt's text. `None` if it is not XML.
    #[must_use]
    pub fn read(xml: &str) -> Option<Self> {
        let document = parse_xml(xml).ok()?;
        let pool = document.root_element();
        let folder = child(pool, "target").and_then(|target| path(child(target, "path")?));
        Some(Self { folder, mounts_device: pool.attribute("type") == Some("fs") })
    }
}

//! The definition of a storage pool of libvirt.

use super::{child, path};
use crate::limits::parse_xml;

/// What Belay must know of a storage pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pool {
    /// The folder of its volumes.
    pub folder: Option<String>,
    /// Whether its start mounts a device, or activates all volumes of a group. That can destroy them if two hosts do it.
    pub takes_device: bool,
    /// Whether a refresh is harmless. If one fails, libvirt stops the pool: it logs out of an iSCSI target, also below running VMs.
    pub can_refresh: bool,
}

impl Pool {
    /// Reads libvirt's text. `None` if it is not XML.
    #[must_use]
    pub fn read(xml: &str) -> Option<Self> {
        let document = parse_xml(xml).ok()?;
        let pool = document.root_element();
        let folder = child(pool, "target").and_then(|target| path(child(target, "path")?));
        let kind = pool.attribute("type")?;
        // A file system that is in use stays mounted.
        let can_refresh = ["dir", "netfs", "rbd", "gluster"].contains(&kind);
        Some(Self { folder, takes_device: ["fs", "logical"].contains(&kind), can_refresh })
    }
}

#[cfg(test)]
mod tests {
    use super::Pool;

    #[test]
    fn only_harmless_pools_are_started_and_refreshed() {
        let read =
            |kind| Pool::read(&format!("<pool type='{kind}'/>")).map(|pool| (pool.takes_device, pool.can_refresh));
        assert_eq!(["netfs", "iscsi", "logical"].map(read), [(false, true), (false, false), (true, false)].map(Some));
    }
}

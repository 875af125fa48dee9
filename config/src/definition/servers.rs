//! The servers of disks that QEMU reaches over the network by itself.
//!
//! Belay uses [`Drive`](super::Drive) instead. This type remains for clients of 0.3.0.

#![allow(deprecated)]

use super::{child, children};
use crate::limits::parse_xml;
use roxmltree::Node;
use std::fmt;

/// Ceph's monitors have a port for each version of their protocol, and a client changes to the newer one by itself.
const CEPH: [u16; 2] = [3300, 6789];
/// The protocols that keep a connection open, with their usual ports. Gluster's is missing: its data does not use the named server.
const PROTOCOLS: [(&str, &[u16]); 3] = [("rbd", &CEPH), ("iscsi", &[3260]), ("nbd", &[10809])];

/// The servers of a disk. Any one of them is enough to find it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[deprecated(since = "0.4.0", note = "use `Drive::network_disk`")]
pub struct Servers {
    protocol: &'static str,
    /// Their names or addresses, with ports.
    pub all: Vec<(String, u16)>,
}

impl Servers {
    /// Those of the disks that a guest writes to, from a definition or from libvirt's file about a running domain. A disk whose
    /// servers only `ceph.conf` names has none.
    #[must_use]
    pub fn of_disks(xml: &str) -> Vec<Self> {
        let Ok(document) = parse_xml(xml) else { return Vec::new() };
        let root = document.root_element();
        let devices = child(child(root, "domain").unwrap_or(root), "devices");
        let is_written =
            |disk: &Node<'_, '_>| child(*disk, "readonly").is_none() && disk.attribute("device") != Some("cdrom");
        let disks = devices.into_iter().flat_map(|devices| children(devices, "disk")).filter(is_written);
        disks.filter_map(|disk| Self::of_source(child(disk, "source")?)).collect()
    }

    /// Whether a connection to this port may be one to these servers.
    #[must_use]
    pub fn have_port(&self, port: u16) -> bool {
        self.all.iter().any(|(_, known)| *known == port) || self.protocol == "rbd" && CEPH.contains(&port)
    }

    fn of_source(source: Node<'_, '_>) -> Option<Self> {
        let (protocol, usual) = PROTOCOLS.into_iter().find(|(name, _)| source.attribute("protocol") == Some(name))?;
        let mut all = Vec::new();
        for host in children(source, "host").filter(|host| host.attribute("transport").is_none_or(|it| it == "tcp")) {
            let name = host.attribute("name")?;
            let given: Option<u16> = host.attribute("port").and_then(|port| port.parse().ok()).filter(|port| *port > 0);
            all.extend(
                given.map_or_else(|| usual.to_vec(), |port| vec![port]).into_iter().map(|port| (name.to_owned(), port)),
            );
        }
        (!all.is_empty()).then_some(Self { protocol, all })
    }
}

/// With each port that is not the usual one: two servers on one machine fail apart, and so must have two names.
impl fmt::Display for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_usual = |port| PROTOCOLS.iter().any(|(name, usual)| *name == self.protocol && usual.contains(port));
        let with_port = |(name, port): &(String, u16)| format!("{name} port {port}");
        let mut names: Vec<String> =
            self.all.iter().map(|it| if is_usual(&it.1) { it.0.clone() } else { with_port(it) }).collect();
        names.dedup();
        write!(f, "{} at {}", self.protocol, names.join(" or "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn servers(disks: &str) -> Vec<Servers> {
        Servers::of_disks(&format!("<domstatus><domain><devices>{disks}</devices></domain></domstatus>"))
    }

    #[test]
    fn a_monitor_without_a_port_has_both_of_ceph() {
        let found = servers(
            "<disk><source protocol='rbd' name='p/a'><host name='a'/><host name='b' port='7'/></source></disk>",
        );
        assert_eq!(found[0].all, [("a".to_owned(), 3300), ("a".to_owned(), 6789), ("b".to_owned(), 7)]);
        assert_eq!(found[0].to_string(), "rbd at a or b port 7");
    }

    #[test]
    fn media_and_disks_without_a_lasting_connection_by_tcp_have_no_servers() {
        let nbd = "<source protocol='nbd'><host name='a'/></source>";
        let disks = format!(
            "<disk device='cdrom'>{nbd}</disk><disk>{nbd}<readonly/></disk><disk><source protocol='rbd' name='p/a'/></disk>
             <disk><source protocol='nbd'><host transport='unix' socket='/s'/></source></disk>
             <disk><source protocol='https'><host name='a'/></source></disk><disk><source file='/a'/></disk>"
        );
        assert_eq!(servers(&disks), []);
    }
}

//! Locates the images of a domain's disks, with the details that another program needs to open them as QEMU would.

use super::chain::Chain;
use super::{Secret, attribute_of, child, children, secret};
use crate::limits::parse_xml;
use belay_proto::value::bracketed;
use roxmltree::Node;
use std::fmt;

/// One image of a disk: the one that the guest uses, or a backing image that the definition names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drive {
    /// The disk's name in the domain (`vda`).
    pub target: String,
    /// Whether the guest can write to this image.
    pub writable: bool,
    /// Whether other domains may write to it too.
    pub shareable: bool,
    /// Whether the domain can start without it.
    pub optional: bool,
    /// `raw`, `qcow2`, …
    pub format: String,
    /// Where it is.
    pub location: Location,
    /// The initiator name that QEMU uses for iSCSI if the disk does not set one.
    pub initiator: String,
}

/// Where an image is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// In a file or on a block device.
    Path(String),
    /// On a server that QEMU connects to by itself.
    Network(Box<NetworkDisk>),
    /// In a storage pool of libvirt, which [`Pool::locate`](super::Pool::locate) resolves.
    Volume(Volume),
}

/// A volume of a storage pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The pool's name.
    pub pool: String,
    /// The volume's name.
    pub name: String,
    /// Whether QEMU bypasses the host's iSCSI session (`mode='direct'`).
    pub is_direct: bool,
}

/// An image that QEMU reaches over the network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkDisk {
    /// libvirt's name of the protocol: `rbd`, `iscsi`, `nbd`, `gluster`, …
    pub protocol: String,
    /// `POOL/IMAGE` for Ceph, `TARGET/LUN` for iSCSI, the export for NBD.
    pub name: String,
    /// Any one of the servers is enough. If the list is empty, they come from `ceph.conf`.
    pub servers: Vec<Server>,
    /// The user, and the secret of libvirt that has the user's key or password.
    pub login: Option<(String, Secret)>,
    /// The path of a `ceph.conf`.
    pub config: Option<String>,
    /// The name of the iSCSI initiator.
    pub initiator: Option<String>,
    /// Whether the connection needs TLS certificates that only QEMU has.
    pub uses_tls: bool,
}

/// The server of a network disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Server {
    /// A name or an address, with its port unless that is the protocol's default.
    Tcp(String, Option<u16>),
    /// The path of a Unix socket.
    Unix(String),
}

impl Drive {
    /// All images in a definition, or in libvirt's status file of a running domain.
    #[must_use]
    pub fn all(xml: &str) -> Vec<Self> {
        let Ok(document) = parse_xml(xml) else { return Vec::new() };
        let domain = child(document.root_element(), "domain").unwrap_or(document.root_element());
        let uuid = child(domain, "uuid").and_then(|uuid| super::canonical(uuid.text()?.trim()));
        let initiator = format!("iqn.2008-11.org.linux-kvm{}", uuid.map(|uuid| format!(":{uuid}")).unwrap_or_default());
        let mut drives = Vec::new();
        for Chain { disk, images, .. } in Chain::all(domain) {
            for image in images {
                drives.extend(Location::of(image.node).map(|location| Self {
                    target: disk.target.clone(),
                    writable: disk.writable && image.is_top,
                    shareable: disk.shareable,
                    optional: disk.optional,
                    format: image.format.to_owned(),
                    location,
                    initiator: initiator.clone(),
                }));
            }
        }
        drives
    }

    /// The path of the image, if it is a file or a block device.
    #[must_use]
    pub fn path(&self) -> Option<&str> {
        if let Location::Path(path) = &self.location { Some(path) } else { None }
    }

    /// The image, if it is on the network.
    #[must_use]
    pub fn network_disk(&self) -> Option<NetworkDisk> {
        let Location::Network(disk) = &self.location else { return None };
        let initiator = disk.initiator.clone().or_else(|| Some(self.initiator.clone()));
        Some(NetworkDisk { initiator, ..*disk.clone() })
    }
}

impl Location {
    /// Whether the image shares its data with the block device that has this path. `overlaps` answers that for the path of
    /// an image. A volume must have been resolved.
    pub fn is_on(&self, device: &str, overlaps: impl FnOnce(&str) -> bool) -> bool {
        match self {
            Self::Path(path) => overlaps(path),
            // udev gives a mapped image this name, whereas QEMU opens the image without mapping it.
            Self::Network(disk) => disk.protocol == "rbd" && device.strip_prefix("/dev/rbd/") == Some(&disk.name),
            Self::Volume(_) => false,
        }
    }

    fn of(layer: Node<'_, '_>) -> Option<Self> {
        let source = child(layer, "source")?;
        let value = |key| source.attribute(key).map(str::to_owned);
        if let Some(pool) = value("pool") {
            let is_direct = source.attribute("mode") == Some("direct");
            return Some(Self::Volume(Volume { pool, name: value("volume")?, is_direct }));
        }
        let Some(protocol) = value("protocol") else { return value("file").or_else(|| value("dev")).map(Self::Path) };
        Some(Self::Network(Box::new(NetworkDisk::read(source, protocol, value("name").unwrap_or_default()))))
    }
}

impl NetworkDisk {
    /// From the `<source>` of a disk or of a storage pool.
    pub(super) fn read(source: Node<'_, '_>, protocol: String, name: String) -> Self {
        let server = |host: Node<'_, '_>| {
            let port = host.attribute("port").and_then(|port| port.parse().ok()).filter(|port| *port > 0);
            let unix = host.attribute("socket").map(|path| Server::Unix(path.to_owned()));
            unix.or_else(|| Some(Server::Tcp(host.attribute("name")?.trim_matches(['[', ']']).to_owned(), port)))
        };
        let login = |auth: Node<'_, '_>| {
            // In a pool, `<secret>` has no type.
            let kind = if protocol == "rbd" { "ceph" } else { "iscsi" };
            let by_usage = || Some(Secret::Usage(kind.to_owned(), attribute_of(auth, "secret", "usage")?.to_owned()));
            Some((auth.attribute("username")?.to_owned(), secret(child(auth, "secret")?).or_else(by_usage)?))
        };
        Self {
            servers: children(source, "host").filter_map(server).collect(),
            // Older definitions have `<auth>` beside `<source>`.
            login: child(source, "auth").or_else(|| child(source.parent()?, "auth")).and_then(login),
            config: attribute_of(source, "config", "file").map(str::to_owned),
            initiator: child(source, "initiator").and_then(|it| attribute_of(it, "iqn", "name")).map(str::to_owned),
            uses_tls: source.attribute("tls") == Some("yes"),
            protocol,
            name,
        }
    }

    /// Whether it is an image of Ceph.
    #[must_use]
    pub fn is_ceph(&self) -> bool {
        self.protocol == "rbd"
    }

    /// The ports to try if the definition gives none for a server. Empty if Belay cannot read disks with this protocol.
    #[must_use]
    pub fn default_ports(&self) -> &'static [u16] {
        match self.protocol.as_str() {
            "rbd" => &[3300, 6789],
            "iscsi" => &[3260],
            "nbd" => &[10809],
            _ => &[],
        }
    }

    /// Names the storage behind this disk: a Ceph pool or a server. Disks with the same name usually fail together.
    #[must_use]
    pub fn storage(&self) -> String {
        let shown = |server: &Server| match server {
            Server::Tcp(name, Some(port)) if !self.default_ports().contains(port) => format!("{name} port {port}"),
            Server::Tcp(name, _) | Server::Unix(name) => name.clone(),
        };
        let mut servers: Vec<String> = self.servers.iter().map(shown).collect();
        servers.sort();
        servers.dedup();
        let what = match self.name.split_once('/') {
            Some((pool, _)) if self.is_ceph() => format!("rbd pool {pool}"),
            _ => self.protocol.clone(),
        };
        match &self.config {
            _ if !servers.is_empty() => format!("{what} at {}", servers.join(" or ")),
            Some(config) => format!("{what} of {config}"),
            None => what,
        }
    }
}

impl fmt::Display for NetworkDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.is_empty() { f.write_str(&self.storage()) } else { write!(f, "{}:{}", self.protocol, self.name) }
    }
}

/// Formats a TCP server as `host:port`, with brackets around an IPv6 address.
impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(name, Some(port)) => write!(f, "{}:{port}", bracketed(name)),
            Self::Tcp(name, None) => f.write_str(&bracketed(name)),
            Self::Unix(name) => f.write_str(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drives(disks: &str) -> Vec<Drive> {
        let uuid = "<uuid>00000000000040008000000000000001</uuid>";
        Drive::all(&format!("<domstatus><domain>{uuid}<devices>{disks}</devices></domain></domstatus>"))
    }

    fn on_network(inside: &str) -> NetworkDisk {
        drives(&format!("<disk type='network'>{inside}</disk>"))[0].network_disk().expect("a network disk")
    }

    #[test]
    fn images_of_one_pool_share_their_storage_in_any_order_of_the_monitors() {
        let storage =
            |name, hosts| on_network(&format!("<source protocol='rbd' name='{name}'>{hosts}</source>")).storage();
        assert_eq!(storage("p/a", "<host name='b' port='7'/><host name='a'/>"), "rbd pool p at a or b port 7");
        assert_eq!(
            storage("p/b", "<host name='a' port='6789'/><host name='b' port='7'/>"),
            "rbd pool p at a or b port 7"
        );
        assert_eq!(storage("q/a", "<config file='/c.conf'/>"), "rbd pool q of /c.conf");
    }

    #[test]
    fn a_login_is_found_in_both_places_and_the_initiator_is_that_of_qemu() {
        let auth = "<auth username='u'><secret type='iscsi' usage='s'/></auth>";
        let source = "<source protocol='iscsi' name='t/1'><host name='2001:db8::1' port='9'/>";
        let disk = on_network(&format!("{source}{auth}</source>"));
        assert_eq!(disk, on_network(&format!("{auth}{source}</source>")));
        assert_eq!(disk.login, Some(("u".to_owned(), Secret::Usage("iscsi".to_owned(), "s".to_owned()))));
        assert_eq!(disk.initiator.as_deref(), Some("iqn.2008-11.org.linux-kvm:00000000-0000-4000-8000-000000000001"));
        assert_eq!(disk.servers[0].to_string(), "[2001:db8::1]:9");
    }

    #[test]
    fn media_and_backing_images_are_not_writable() {
        let backing = "<backingStore><source file='/b'/><backingStore/></backingStore>";
        let all = drives(&format!(
            "<disk><source file='/a'/>{backing}</disk><disk device='cdrom'><source dev='/c'/></disk><disk/>"
        ));
        assert_eq!(Vec::from_iter(all.iter().map(|drive| drive.writable)), [true, false, false]);
    }
}

//! What a domain needs of its host's network, besides bridges and libvirt's networks.

use super::{child, children};
use crate::limits::parse_xml;
use roxmltree::Node;

fn of_devices(xml: &str, read: impl Fn(Node<'_, '_>) -> Vec<String>) -> Vec<String> {
    let Ok(document) = parse_xml(xml) else { return Vec::new() };
    child(document.root_element(), "devices").iter().flat_map(Node::children).flat_map(read).collect()
}

/// The names of the network filters of its interfaces.
#[must_use]
pub fn network_filters(xml: &str) -> Vec<String> {
    of_devices(xml, |device| {
        children(device, "filterref").filter_map(|filter| filter.attribute("filter")).map(str::to_owned).collect()
    })
}

/// The TCP ports of its screens and serial consoles, unless libvirt chooses them. A port that is bound to one address
/// other than the loopback has that too: `5950 of 192.0.2.1`.
#[must_use]
pub fn fixed_ports(xml: &str) -> Vec<String> {
    let port = |number: Option<&str>, address: Option<&str>| {
        let number = number?.parse::<u16>().ok().filter(|number| *number > 0)?;
        let own = address.filter(|address| !["", "0.0.0.0", "::", "127.0.0.1", "::1", "localhost"].contains(address));
        Some(own.map_or_else(|| number.to_string(), |address| format!("{number} of {address}")))
    };
    of_devices(xml, |device| match (device.tag_name().name(), device.attribute("type")) {
        ("graphics", _) => {
            let address = device.attribute("listen").or_else(|| child(device, "listen")?.attribute("address"));
            let is_automatic = device.attribute("autoport") == Some("yes");
            let keys: &[_] = if is_automatic { &["websocket"] } else { &["port", "tlsPort", "websocket"] };
            keys.iter().filter_map(|key| port(device.attribute(*key), address)).collect()
        }
        (_, Some("tcp")) => children(device, "source")
            .filter(|source| source.attribute("mode") == Some("bind"))
            .filter_map(|source| port(source.attribute("service"), source.attribute("host")))
            .collect(),
        _ => Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ports_that_the_definition_fixes_are_listed() {
        let ports = |devices: &str| fixed_ports(&format!("<domain><devices>{devices}</devices></domain>"));
        assert_eq!(ports("<graphics type='vnc' port='5950' autoport='no' listen='0.0.0.0'/>"), ["5950"]);
        assert_eq!(ports("<graphics port='5950'><listen address='192.0.2.1'/></graphics>"), ["5950 of 192.0.2.1"]);
        assert_eq!(ports("<serial type='tcp'><source mode='bind' host='::' service='4555'/></serial>"), ["4555"]);
        let automatic = "<graphics port='5900' autoport='yes' websocket='-1'/><graphics port='-1'/>
                         <serial type='tcp'><source mode='connect' host='a' service='4555'/></serial>";
        assert_eq!(ports(automatic), [""; 0]);
    }
}

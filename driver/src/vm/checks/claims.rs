//! Finds conflicts between VM definitions: a shared UUID, MAC address, UEFI variable file, TCP port or writable disk.
//!
//! The last is the most dangerous, because two domains that write to one disk corrupt it.

use belay_config::definition::{VmDefinition, fixed_ports};
use belay_proto::check::{Finding, FindingKind};
use std::collections::{BTreeMap, BTreeSet};

/// For each item that must be unique, the domains that use it.
#[derive(Debug, Default)]
pub(super) struct Claims(BTreeMap<Claim, BTreeSet<String>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Uuid(String),
    Mac(String),
    Variables(String),
    Disk(String),
    Port(String),
}

impl Claims {
    /// Adds a definition. The disks of a VM that is not allowed on this host are ignored, since it never opens them
    /// here.
    pub(super) fn add(&mut self, name: &str, definition: &VmDefinition, runs_here: bool) {
        let disks = definition.disks.iter().filter(|disk| runs_here && disk.writable && !disk.shareable);
        let disks = disks.filter_map(|disk| disk.source.as_ref()).map(|source| Claim::Disk(source.name.clone()));
        let macs = definition.interfaces.iter().filter_map(|interface| interface.mac.clone()).map(Claim::Mac);
        // A renamed VM keeps its file, and libvirt gives the same one to a new VM with the former name.
        let variables = definition.nvram.clone().map(Claim::Variables);
        for claim in definition.uuid.clone().map(Claim::Uuid).into_iter().chain(macs).chain(variables).chain(disks) {
            self.0.entry(claim).or_default().insert(name.to_owned());
        }
    }

    /// Adds the ports on which a VM that is allowed on this host would listen.
    pub(super) fn add_ports(&mut self, name: &str, xml: &str) {
        for port in fixed_ports(xml) {
            self.0.entry(Claim::Port(port)).or_default().insert(name.to_owned());
        }
    }

    /// A finding for each item that several domains use, with the names of those domains.
    pub(super) fn conflicts(self) -> impl Iterator<Item = (Finding, BTreeSet<String>)> {
        let several = self.0.into_iter().filter(|(_, names)| names.len() > 1);
        several.map(|(claim, names)| {
            let kind = if matches!(claim, Claim::Port(_)) { FindingKind::SharedPort } else { FindingKind::Conflict };
            let text = match claim {
                Claim::Uuid(uuid) => format!("their definitions have the same UUID {uuid}: give each its own"),
                Claim::Mac(mac) => format!("their definitions have the same MAC address {mac}: give each its own"),
                Claim::Variables(path) => format!("they have their UEFI variables in the same file {path}: give each its own <nvram>"),
                Claim::Port(port) => format!(
                    "another VM listens on port {port} too, so they cannot share a host: give each its own, or use autoport='yes'"
                ),
                Claim::Disk(path) => format!(
                    "they write to the same disk {path}, which destroys its data: give each its own, or mark it as <shareable/>"
                ),
            };
            (Finding::new(kind, text), names)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_file_with_the_variables_of_two_vms_is_a_conflict() {
        let definition =
            VmDefinition::read("<domain><name>a</name><os><nvram>/a_VARS.fd</nvram></os></domain>").unwrap();
        let mut claims = Claims::default();
        ["a", "renamed"].into_iter().for_each(|name| claims.add(name, &definition, true));
        assert!(claims.conflicts().any(|(finding, _)| finding.text.contains("/a_VARS.fd")));
    }
}

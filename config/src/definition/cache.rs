//! Finds the disks whose cache mode can lose data.

use super::attribute_of;
use super::chain::Chain;
use crate::limits::parse_xml;

/// The targets of the writable disks with `cache='unsafe'`, for which QEMU ignores the guest's flushes.
#[must_use]
pub fn disks_without_flushes(xml: &str) -> Vec<String> {
    let Ok(document) = parse_xml(xml) else { return Vec::new() };
    let is_unsafe = |chain: &Chain<'_, '_>| attribute_of(chain.node, "driver", "cache") == Some("unsafe");
    let disks = Chain::all(document.root_element()).filter(|chain| chain.disk.writable && is_unsafe(chain));
    disks.map(|chain| chain.disk.target).collect()
}

//! Handles read-only media that a domain has only until it stops.
//!
//! `virsh change-media --live` inserts such a medium, and so does `virt-install` for the first run. The file is often
//! deleted soon afterwards. If Belay recorded it as a changed disk, the next start would boot the installer again, or
//! fail on the missing file.

use super::chain::Chain;
use crate::edit::replaced;
use crate::limits::parse_xml;
use roxmltree::Document;

/// The drives of a running domain whose read-only medium is not the one in its `persistent` definition.
#[must_use]
pub fn temporary_media(persistent: &str, running: &str) -> Vec<String> {
    let (Ok(persistent), Ok(running)) = (parse_xml(persistent), parse_xml(running)) else { return Vec::new() };
    let differing = drives(&running).filter(|Chain { disk, .. }| {
        drives(&persistent).all(|next| (&next.disk.target, &next.disk.source) != (&disk.target, &disk.source))
    });
    differing.map(|drive| drive.disk.target).collect()
}

/// The live XML of a domain, with the drives in `targets` reset to what `text` has. `None` if nothing changes.
#[must_use]
pub fn with_drives_of(text: &str, running: &str, targets: &[String]) -> Option<String> {
    if targets.is_empty() {
        return None;
    }
    let (own, shown) = (parse_xml(text).ok()?, parse_xml(running).ok()?);
    let place =
        |document, target: &String| Some(drives(document).find(|drive| drive.disk.target == *target)?.node.range());
    let edits = targets.iter().filter_map(|target| {
        Some((place(&shown, target)?, place(&own, target).and_then(|range| text.get(range)).unwrap_or_default()))
    });
    Some(replaced(running, edits))
}

fn drives<'a, 'i>(document: &'a Document<'i>) -> impl Iterator<Item = Chain<'a, 'i>> {
    Chain::all(document.root_element()).filter(|chain| chain.is_removable() && !chain.disk.writable)
}

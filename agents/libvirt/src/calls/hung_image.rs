//! Keeps Belay's own calls from freezing a guest that has an image on storage that hangs.
//!
//! libvirt 12 asks QEMU about all images of a domain when it counts disk requests, and when it begins a migration. QEMU
//! accesses them in its main loop. So an ISO on a share that hangs would freeze a guest that does not even use it.

use crate::domains::Domains;
use crate::lookup;
use crate::paths::{ProbeResult, StorageProber};
use belay_config::definition::Location;
use std::path::Path;
use virt::connect::Connect;

/// The newest libvirt that is known to do both without touching the images: 11.3.
const LAST_HARMLESS: u32 = 11_003_000;

/// The path of an image on which those calls would freeze this running domain.
pub(super) fn find(connect: &Connect, domains: &Domains, paths: &StorageProber, name: &str) -> Option<String> {
    if connect.lib_version().is_ok_and(|version| version <= LAST_HARMLESS) {
        return None;
    }
    lookup::resolved(connect, domains.drives(name)?).into_iter().find_map(|drive| match drive.location {
        Location::Path(path) if matches!(paths.probe(Path::new(&path)), ProbeResult::Hangs(_)) => Some(path),
        _ => None,
    })
}

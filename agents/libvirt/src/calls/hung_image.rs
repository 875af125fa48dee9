//! Keeps Belay's own calls from freezing a guest that has an image on storage that hangs.
//!
//! With libvirt 12.8, QEMU blocks on such an image when libvirt counts the disk requests or begins a migration, probably
//! because libvirt also asks for the size of each image. So an ISO on a share that hangs would freeze a guest that does
//! not even use it.

use crate::domains::Domains;
use crate::lookup;
use crate::paths::{ProbeResult, StorageProber};
use belay_config::definition::Location;
use std::path::Path;
use virt::connect::Connect;

/// The newest libvirt with which neither call was seen to freeze a guest: 11.3. Those up to 12.7 were not tried.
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

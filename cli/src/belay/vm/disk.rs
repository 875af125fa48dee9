//! `belay vm use-disk`: tells the cluster which image a VM's disk must use from its next start.

use super::validation;
use crate::shared::console::{Console, Failure};
use crate::shared::request::run_for_cluster;
use belay_config::definition::{with_file, with_name};
use belay_proto::ServiceName;
use belay_proto::entry::ClusterRequest;
use belay_system::describe;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

/// Checks the file, and sends the request.
///
/// The image format is never probed: a guest could have written a header into a raw image that names a file of the host
/// as its backing file.
pub(super) fn use_disk(
    socket: &Path,
    vm: ServiceName,
    (target, file, format): (String, &Path, Option<String>),
    console: &mut Console,
) -> Result<u8, Failure> {
    let checked = std::path::absolute(file).and_then(|path| match path.metadata()?.file_type() {
        kind if kind.is_file() || kind.is_block_device() => Ok(path),
        _ => Err(io::Error::other("this is neither a file nor a block device")),
    });
    let path = checked.map_err(|error| {
        Failure::of(format!("{}: {}; run this on a host that has the file", file.display(), describe(&error)))
    })?;
    if let Some(definition) = with_only_this_disk(vm.name(), &path, format.as_deref()) {
        validation::check_disks(socket, vm.name(), &definition)?;
    }
    let request = ClusterRequest::UseDisk { vm, target, file: path.display().to_string(), format };
    run_for_cluster(socket, request.into(), console)
}

/// A minimal definition with only this disk, so that the daemon can check whether another VM uses the file. The VM's
/// real definition may be in a file that this host cannot read.
fn with_only_this_disk(name: &str, path: &Path, format: Option<&str>) -> Option<String> {
    let empty = "<disk type='file'><driver type='raw'/><source file='/'/><target dev='vda'/></disk>";
    let disk = with_file(empty, &format!("file {}", path.display()), format)?;
    with_name(&format!("<domain><name/><devices>{disk}</devices></domain>"), name)
}

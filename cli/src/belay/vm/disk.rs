//! `belay vm use-disk`: says with which file a VM starts.

use crate::shared::client::describe;
use crate::shared::console::{Console, Failure};
use crate::shared::request::run_for_cluster;
use belay_proto::ServiceName;
use belay_proto::entry::ClusterRequest;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

/// The format is not read from the file: a guest could have written one there that names files of the host.
pub(super) fn use_disk(
    socket: &Path,
    vm: ServiceName,
    (target, file, format): (String, &Path, Option<String>),
    console: &mut Console,
) -> Result<u8, Failure> {
    let checked = std::path::absolute(file).and_then(|path| match path.metadata()?.file_type() {
        kind if kind.is_file() || kind.is_block_device() => Ok(path),
        _ => Err(io::Error::other("this is no file and no block device")),
    });
    let path = checked.map_err(|error| {
        let text = format!("belay: {}: {}; run this on a host that has the file", file.display(), describe(&error));
        Failure::new(1, text)
    })?;
    let request = ClusterRequest::UseDisk { vm, target, file: path.display().to_string(), format };
    run_for_cluster(socket, request.into(), console)
}

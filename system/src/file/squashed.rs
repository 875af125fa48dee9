//! Access to files on an NFS server with `root_squash`.

use nix::unistd::{Gid, Uid, setfsgid, setfsuid};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Runs `access` as root, and if permission is denied, again as the owner of the file's directory. An NFS server with
/// `root_squash` gives root no rights, but the owner has them.
///
/// The calling thread keeps the owner's ids afterwards, so call this on a thread that exits soon.
///
/// # Errors
/// Those of `access`.
pub fn as_root_or_owner<T>(file: &Path, access: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let refused = match access() {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => error,
        other => return other,
    };
    let owner = file.parent().ok_or(refused)?.metadata()?;
    setfsgid(Gid::from_raw(owner.gid()));
    setfsuid(Uid::from_raw(owner.uid()));
    access()
}

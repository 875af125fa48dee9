//! Writes the files of a member. Other users can never read a secret, and no file of an administrator is lost.

use crate::shared::console::Failure;
use belay_system::file::{self, Access};
use nix::unistd::Gid;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Writes a file with this mode in one step, and the folders above it. Only this user can read what an interruption leaves.
pub(crate) fn write(path: &Path, content: &[u8], mode: u32) -> Result<(), Failure> {
    write_for(None, path, content, mode)
}

/// The same for a file that belongs to another group.
pub(super) fn write_for(group: Option<Gid>, path: &Path, content: &[u8], mode: u32) -> Result<(), Failure> {
    let written = || -> io::Result<()> {
        let folder = path.parent().unwrap_or(Path::new("/"));
        create(folder)?;
        file::replace(path, content, Access { user: None, group: group.map(Gid::as_raw), mode })
    };
    written().map_err(|error| Failure::of_file("write", path, &error))
}

/// Puts a file or folder in the place of another one, so that a power cut does not take it back.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), Failure> {
    file::rename(from, to).map_err(|error| Failure::of_file("write", to, &error))
}

/// Lets two files change places in one step. The second one may be missing.
pub(crate) fn exchange(one: &Path, other: &Path) -> Result<(), Failure> {
    file::exchange(one, other).map_err(|error| Failure::of_file("write", other, &error))
}

/// Creates the folders that are missing. Only root can look into one for keys. All users can look into the others, even with
/// a strict umask: other programs keep their certificates in `/etc/pki`, too.
pub(crate) fn create(folder: &Path) -> io::Result<()> {
    let missing: Vec<&Path> =
        folder.ancestors().take_while(|above| above.parent().is_some() && !above.exists()).collect();
    for new in missing.into_iter().rev() {
        let mode = if new.ends_with("private") { 0o700 } else { 0o755 };
        DirBuilder::new().mode(mode).create(new)?;
        fs::set_permissions(new, Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Gives a file a second name, so that another one can take its place.
pub(crate) fn keep(path: &Path) -> Result<PathBuf, Failure> {
    file::keep(path).map_err(|error| Failure::of_file("keep a copy of", path, &error))
}

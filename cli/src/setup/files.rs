//! Writes the files of a member. Other users can never read a secret, and no file of an administrator is lost.

use crate::shared::console::Failure;
use belay_system::Scratch;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use nix::unistd::Gid;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, fchown};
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
        let new = Scratch::file_in(folder)?;
        new.file().write_all(content)?;
        fchown(new.file(), None, group.map(Gid::as_raw))?;
        new.file().set_permissions(Permissions::from_mode(mode))?;
        new.replace(path)
    };
    written().map_err(|error| Failure::of_file("write", path, &error))
}

/// Puts a file or folder in the place of another one, so that a power cut does not take it back.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), Failure> {
    let renamed = fs::rename(from, to).and_then(|()| sync_folder_of(to));
    renamed.map_err(|error| Failure::of_file("write", to, &error))
}

/// Lets two files change places in one step. The second one may be missing.
pub(crate) fn exchange(one: &Path, other: &Path) -> Result<(), Failure> {
    if !other.exists() {
        return rename(one, other);
    }
    let exchanged = renameat2(AT_FDCWD, one, AT_FDCWD, other, RenameFlags::RENAME_EXCHANGE).map_err(io::Error::from);
    exchanged.and_then(|()| sync_folder_of(other)).map_err(|error| Failure::of_file("write", other, &error))
}

fn sync_folder_of(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()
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
    belay_system::keep(path).map_err(|error| Failure::of_file("keep a copy of", path, &error))
}

//! Paths that root mounts on. The user of a service may own folders on the way, and could lead a mount into `/etc` with a link.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// As in the kernel.
const LINKS_MAX: usize = 40;

/// A path without links.
pub(super) struct Resolved {
    pub(super) path: PathBuf,
    /// Whether another user than root can replace a part of it.
    pub(super) is_exposed: bool,
}

/// Follows only links that root alone can have made. With `create`, it makes the folders that are missing.
pub(super) fn resolve(path: &Path, create: bool) -> io::Result<Resolved> {
    let (mut done, mut rest) = (Resolved { path: "/".into(), is_exposed: false }, path.to_owned());
    let mut links = 0;
    while let Some(first) = rest.components().next().map(|first| PathBuf::from(first.as_os_str())) {
        rest = rest.components().skip(1).collect();
        if first == Path::new("..") {
            done.path.pop();
            continue;
        }
        if first == Path::new(".") {
            continue;
        }
        let (folder, next) = (fs::metadata(&done.path)?, done.path.join(&first));
        if create && fs::symlink_metadata(&next).is_err() {
            fs::create_dir(&next)?;
        }
        let found = fs::symlink_metadata(&next)?;
        // In a folder such as /tmp, only its owner can replace an entry.
        let is_shared = folder.mode() & 0o022 != 0 && (folder.mode() & 0o1000 == 0 || found.uid() != 0);
        done.is_exposed |= folder.uid() != 0 || is_shared;
        if !found.is_symlink() {
            done.path = next;
        } else if done.is_exposed || links == LINKS_MAX {
            let text = format!("{} is a link that another user than root can change; name its target", next.display());
            return Err(io::Error::other(text));
        } else {
            (rest, links) = (fs::read_link(&next)?.join(rest), links + 1);
        }
    }
    Ok(done)
}

/// Enters a folder, unless a link has replaced a part of its path. A mount on `.` then reaches this folder and no other.
pub(super) fn enter(folder: &Path) -> io::Result<()> {
    std::env::set_current_dir(folder)?;
    if std::env::current_dir()? == folder {
        return Ok(());
    }
    Err(io::Error::other(format!("a link has replaced {}", folder.display())))
}

/// Makes a path the standard input, unless a link has replaced a part of it. [`super::PINNED_PATH`] then reaches it and no other.
pub(super) fn pin(path: &Path) -> io::Result<()> {
    nix::unistd::dup2_stdin(fs::File::options().read(true).custom_flags(libc::O_PATH).open(path)?)?;
    if fs::read_link(super::PINNED_PATH)? == path {
        return Ok(());
    }
    Err(io::Error::other(format!("a link has replaced {}", path.display())))
}

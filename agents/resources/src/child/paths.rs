//! Resolves mountpoints and the sources of bind mounts safely against symlink attacks.
//!
//! A service's user may own directories along such a path, and could use a symlink to redirect root's mount to `/etc`.
//! So `resolve` follows only symlinks that root alone can change. If another user can replace a part of the path, it is
//! *exposed*, and could still be swapped after the check. `enter` and `pin` close that race by holding on to the
//! checked object while `mount` runs.

use super::tasks;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

/// The most symlinks that one path may contain, as in the kernel.
const LINKS_MAX: usize = 40;

/// A path with all symlinks resolved.
pub(super) struct Resolved {
    pub(super) path: PathBuf,
    /// Whether a user other than root can replace a component of it.
    pub(super) is_exposed: bool,
}

impl fmt::Display for Resolved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.path.display(), if self.is_exposed { "\nexposed" } else { "" })
    }
}

/// What to do about a component of the path that does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Missing {
    Create,
    Accept,
    Refuse,
}

/// Resolves a path component by component. Fails at a symlink that a user other than root could have changed.
pub(super) fn resolve(path: &Path, missing: Missing) -> io::Result<Resolved> {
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
        let found = match fs::symlink_metadata(&next) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => match missing {
                Missing::Create => fs::create_dir(&next).and_then(|()| fs::symlink_metadata(&next))?,
                Missing::Accept => {
                    let is_exposed = done.is_exposed || others_can_replace(&folder, 0);
                    return Ok(Resolved { path: next.components().chain(rest.components()).collect(), is_exposed });
                }
                Missing::Refuse => {
                    return Err(io::Error::other(format!("{} does not exist; create it", next.display())));
                }
            },
            found => found?,
        };
        done.is_exposed |= others_can_replace(&folder, found.uid());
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

/// Whether a user other than root can replace a directory entry that belongs to `owner`. In a sticky directory such as
/// `/tmp`, being allowed to write is not enough: only the entry's owner can replace it.
fn others_can_replace(folder: &fs::Metadata, owner: u32) -> bool {
    folder.uid() != 0 || folder.mode() & 0o022 != 0 && (folder.mode() & 0o1000 == 0 || owner != 0)
}

/// Changes into a directory, and fails if a symlink has been swapped into its path. A mount on `.` then reaches this
/// very directory, whatever happens to the path.
pub(super) fn enter(folder: &Path) -> io::Result<()> {
    std::env::set_current_dir(folder)?;
    if std::env::current_dir()? == folder {
        return Ok(());
    }
    Err(io::Error::other(format!("a link has replaced {}", folder.display())))
}

/// Opens a path as stdin, and fails if a symlink has been swapped into it. [`tasks::PINNED_PATH`] then refers to this
/// very file, whatever happens to the path.
pub(super) fn pin(path: &Path) -> io::Result<()> {
    nix::unistd::dup2_stdin(fs::File::options().read(true).custom_flags(libc::O_PATH).open(path)?)?;
    if fs::read_link(tasks::PINNED_PATH)? == path {
        return Ok(());
    }
    Err(io::Error::other(format!("a link has replaced {}", path.display())))
}

/// Fails if a user other than root can modify or replace a file.
pub(super) fn ensure_only_root_writes(path: &Path) -> io::Result<()> {
    let found = resolve(path, Missing::Refuse)?;
    let file = fs::metadata(&found.path)?;
    if found.is_exposed || file.uid() != 0 || file.mode() & 0o022 != 0 {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    Ok(())
}

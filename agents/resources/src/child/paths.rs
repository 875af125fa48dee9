//! Paths that root mounts on. The user of a service may own folders on the way, and could lead a mount into `/etc` with a link.

use std::fmt;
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

impl fmt::Display for Resolved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.path.display(), if self.is_exposed { "\nexposed" } else { "" })
    }
}

/// What becomes of a part of a path that does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Missing {
    Create,
    Accept,
    Refuse,
}

/// Follows only links that root alone can have made.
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

/// Whether another user than root can replace an entry of this owner. In a folder such as /tmp, only its owner can.
fn others_can_replace(folder: &fs::Metadata, owner: u32) -> bool {
    folder.uid() != 0 || folder.mode() & 0o022 != 0 && (folder.mode() & 0o1000 == 0 || owner != 0)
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

/// Fails if another user than root can change or replace a file.
pub(super) fn only_root_writes(path: &Path) -> io::Result<()> {
    let found = resolve(path, Missing::Refuse)?;
    let file = fs::metadata(&found.path)?;
    if found.is_exposed || file.uid() != 0 || file.mode() & 0o022 != 0 {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    Ok(())
}

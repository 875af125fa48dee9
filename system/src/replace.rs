//! Replaces a file in one step, and keeps the old one.

use crate::scratch::{Scratch, folder_of};
use std::fs::{self, Metadata, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

/// Gives a file a second name, so that another one can take its place. Returns that name: `NAME.old1`, or the next free one.
///
/// # Errors
/// When the folder cannot be written.
pub fn keep(path: &Path) -> io::Result<PathBuf> {
    with_old_name(path, |kept| fs::hard_link(path, kept))
}

/// Gives a folder the name that [`keep`] would choose, and returns it.
///
/// # Errors
/// When the folder above cannot be written.
pub fn move_away(path: &Path) -> io::Result<PathBuf> {
    let taken = || Err(io::ErrorKind::AlreadyExists.into());
    with_old_name(path, |kept| if kept.exists() { taken() } else { fs::rename(path, kept) })
}

fn with_old_name(path: &Path, take: impl Fn(&Path) -> io::Result<()>) -> io::Result<PathBuf> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut number = 1;
    loop {
        let kept = path.with_file_name(format!("{name}.old{number}"));
        match take(&kept) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            taken => return taken.map(|()| kept),
        }
    }
}

/// Writes a file so that a power cut leaves the old or the new one, with the owner and mode of the old one.
///
/// # Errors
/// When the file cannot be written. Then the old one stays.
pub fn replace_text(path: &Path, text: &str, like: Option<&Metadata>) -> io::Result<()> {
    let new = Scratch::file_in(folder_of(path))?;
    if let Some(like) = like {
        fchown(new.file(), Some(like.uid()), Some(like.gid()))?;
        new.file().set_permissions(Permissions::from_mode(like.mode() & 0o7777))?;
    }
    new.file().write_all(text.as_bytes())?;
    new.replace(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn the_draft_of_an_administrator_stays_and_what_a_crash_has_left_goes() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["cluster.conf.new", ".belay-storage", ".belay-scratch-0123456789abcdef"] {
            fs::write(folder.path().join(name), "draft").unwrap();
        }
        replace_text(&folder.path().join("cluster.conf"), "text", None).unwrap();
        assert_eq!(names(folder.path()), [".belay-storage", "cluster.conf", "cluster.conf.new"]);
    }

    #[test]
    fn a_failure_leaves_no_file() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("taken")).unwrap();
        replace_text(&folder.path().join("taken"), "text", None).unwrap_err();
        assert_eq!(names(folder.path()), ["taken"]);
    }

    #[test]
    fn a_folder_that_is_moved_away_replaces_no_earlier_one() {
        let above = tempfile::tempdir().unwrap();
        let folder = above.path().join("belay.left");
        for name in ["belay.left.old1", "belay.left.old2"] {
            fs::create_dir(&folder).unwrap();
            assert_eq!(move_away(&folder).unwrap(), above.path().join(name));
            assert!(!folder.exists() && above.path().join(name).is_dir());
        }
    }
}

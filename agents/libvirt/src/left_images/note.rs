//! The format of the note beside a superseded image: `.belay-left.web1.qcow2` for `web1.qcow2`. The note
//! keeps a cluster that has not heard of the switch from booting the VM on that outdated image (see the parent module).
//!
//! Like `.belay-storage`, it is a dangling symlink whose target is the content. It is created atomically, the kernel
//! limits its size, reading it opens no file, and libvirt's storage pools do not list it as a volume.
//!
//! Every access here can hang and can change the thread's file system user, so call it through
//! [`StorageProber::with_timeout`](crate::paths::StorageProber).

use belay_config::definition::VmDefinition;
use belay_proto::text::clean;
use belay_system::file::as_root_or_owner;
use nix::libc::{O_DIRECTORY, S_ISVTX};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

const NAME_PREFIX: &str = ".belay-left.";
/// JSON follows. Because of the slash, a program that follows the link gets "not found", and never "name too long".
const CONTENT_PREFIX: &str = "belay-note-1/";
/// The default owner of what root creates on NFS with `root_squash`.
const SQUASHED_ROOT: u32 = 65534;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Note {
    pub(super) successor: Successor,
    /// The modification time and inode of the image when the note was written. If they differ later, someone has
    /// written to the image or replaced it since.
    pub(super) stamp: Stamp,
}

/// The image to which a VM has switched.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Successor {
    pub(super) vm: String,
    pub(super) uuid: Option<String>,
    /// An absolute path, or the description of a network disk.
    pub(super) image: String,
    pub(super) format: String,
}

impl Successor {
    /// Whether the note is about this VM. Prefers the UUID, which survives a rename, but a definition need not have
    /// one.
    pub(super) fn is_of(&self, vm: &VmDefinition) -> bool {
        if vm.uuid.is_some() { self.uuid == vm.uuid } else { self.vm == vm.name }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    /// The modification time, in seconds and nanoseconds.
    pub(super) written: (i64, i64),
    pub(super) inode: u64,
}

/// What the storage has at the path of an image.
#[derive(Debug, Default)]
pub(super) struct Image {
    /// The path after resolving symlinks, so that all names of an image lead to one note.
    pub(super) real: PathBuf,
    pub(super) is_missing: bool,
    /// Only a regular file has one.
    pub(super) stamp: Option<Stamp>,
    pub(super) note: Option<Note>,
}

impl Image {
    pub(super) fn at(path: &Path) -> io::Result<Self> {
        as_root_or_owner(path, || {
            let real = unless_missing(path.canonicalize())?.unwrap_or_else(|| path.to_owned());
            let metadata = unless_missing(real.metadata())?;
            let file = metadata.as_ref().filter(|metadata| metadata.is_file());
            let stamp = file.map(|file| Stamp { written: (file.mtime(), file.mtime_nsec()), inode: file.ino() });
            let note = if is_planted(&real, file) { None } else { read(&note_path(&real)) };
            Ok(Self { note, is_missing: metadata.is_none(), stamp, real })
        })
    }

    /// Replaces the note, or removes it.
    pub(super) fn set_note(&self, note: Option<&Note>) -> io::Result<()> {
        if self.note.as_ref() == note {
            return Ok(());
        }
        let (path, folder) = (note_path(&self.real), self.real.parent().unwrap_or(&self.real));
        as_root_or_owner(&self.real, || {
            unless_missing(fs::remove_file(&path))?;
            if let Some(note) = note {
                symlink(format!("{CONTENT_PREFIX}{}", serde_json::to_string(note)?), &path)?;
                remove_orphans(folder, &note.successor);
            }
            File::options().read(true).custom_flags(O_DIRECTORY).open(folder)?.sync_all()
        })
    }
}

fn note_path(image: &Path) -> PathBuf {
    let mut name = OsString::from(NAME_PREFIX);
    name.push(image.file_name().unwrap_or_default());
    image.with_file_name(name)
}

/// Anything but a well-formed note is ignored. The name of the successor ends up in messages, so it must be printable.
fn read(path: &Path) -> Option<Note> {
    let content = fs::read_link(path).ok()?;
    let note: Note = serde_json::from_str(content.to_str()?.strip_prefix(CONTENT_PREFIX)?).ok()?;
    (clean(&note.successor.image) == note.successor.image).then_some(note)
}

/// Whether the note may have been planted by an untrusted user. In a sticky directory, a user who can neither write nor
/// replace an image can still create a note beside it.
fn is_planted(image: &Path, file: Option<&Metadata>) -> bool {
    let Some(Ok(folder)) = image.parent().map(Path::metadata) else { return false };
    let trusted = [0, SQUASHED_ROOT, folder.uid(), file.map_or(0, MetadataExt::uid)];
    folder.mode() & S_ISVTX != 0 && note_path(image).symlink_metadata().is_ok_and(|note| !trusted.contains(&note.uid()))
}

/// Removes the notes about deleted images that have this VM's UUID, or like this VM have none. A nightly backup with a
/// temporary overlay would otherwise leave one each night.
fn remove_orphans(folder: &Path, own: &Successor) {
    for entry in folder.read_dir().into_iter().flatten().flatten() {
        if let Some(image) = entry.file_name().to_str().and_then(|name| name.strip_prefix(NAME_PREFIX))
            && read(&entry.path()).is_some_and(|note| note.successor.uuid == own.uuid)
            && matches!(unless_missing(folder.join(image).symlink_metadata()), Ok(None))
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

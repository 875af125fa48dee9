//! Reads the files of the local state, with a size limit, and skips those that have not changed.

use super::files::{Files, MAX_BYTES};
use super::folders::{Folders, state_of_tpm};
use super::links::open;
use belay_proto::Timestamp;
use belay_proto::local_state::Part;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// A file that was modified more recently than this could change again without getting a new modification time.
const SAME_TIME: Duration = Duration::from_millis(50);

/// Tells whether a file has changed since it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    inode: u64,
    size: u64,
    modified: (i64, i64),
    /// The file was older than `SAME_TIME`, so any later change would alter the stamp.
    settled: bool,
}

impl Stamp {
    fn of(file: &Metadata) -> Self {
        let age = file.modified().ok().and_then(|modified| modified.elapsed().ok());
        let settled = age.is_some_and(|age| age > SAME_TIME);
        Self { inode: file.ino(), size: file.len(), modified: (file.mtime(), file.mtime_nsec()), settled }
    }
}

/// A file that has changed.
pub(super) struct Seen {
    pub(super) stamp: Stamp,
    pub(super) changed: Option<Timestamp>,
    /// Its content, or the reason why it cannot be replicated.
    pub(super) files: Result<Files, String>,
}

/// When a file was last written. An empty file is what a power cut can leave of a new one, so it counts as older than
/// any other.
pub(super) fn changed(file: &Metadata) -> Option<Timestamp> {
    let millis = file.mtime().checked_mul(1000)?.checked_add(file.mtime_nsec() / 1_000_000)?;
    Some(Timestamp(if file.len() == 0 { 0 } else { u64::try_from(millis).ok()? }))
}

/// Reads the TPM state or the UEFI variables. Returns `None` if there is no file, or it has not changed since `last`.
pub(super) fn read(location: &Path, last: Option<&Stamp>) -> io::Result<Option<Seen>> {
    let Some(path) = state_of_tpm(location)? else { return Ok(None) };
    let file = match open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let metadata = file.metadata()?;
    let (stamp, changed) = (Stamp::of(&metadata), changed(&metadata));
    let unchanged = |last: &Stamp| last.settled && Stamp { settled: true, ..stamp.clone() } == *last;
    if last.is_some_and(unchanged) {
        return Ok(None);
    }
    if stamp.size > MAX_BYTES as u64 {
        let why = format!("with {} bytes, it is too large to replicate to the other hosts", stamp.size);
        return Ok(Some(Seen { stamp, changed: None, files: Err(why) }));
    }
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    Ok(Some(Seen { stamp, changed, files: Ok(Files::from([(name, content(file)?)])) }))
}

/// The device of a TPM's directory, or else of the directory that contains this location. It changes with an unmount.
pub(super) fn device_around(location: &Path) -> Option<u64> {
    let folder = location.metadata().ok().filter(Metadata::is_dir).or_else(|| location.parent()?.metadata().ok());
    folder.map(|folder| folder.dev())
}

/// Reads a file, and enforces the size limit even if the file grows meanwhile.
pub(super) fn content(file: File) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if file.take(MAX_BYTES as u64 + 1).read_to_end(&mut content)? > MAX_BYTES {
        return Err(io::Error::other("it is too large"));
    }
    Ok(content)
}

/// The metadata of a domain's snapshots or checkpoints.
pub(super) fn read_metadata(folders: &Folders, name: &str, part: Part) -> Result<Files, String> {
    let folder = folders.of_metadata(part).join(name);
    read_all(&folder).map_err(|error| format!("{} cannot be read: {error}", folder.display()))
}

/// Reads all XML files in a directory. A missing directory counts as empty.
fn read_all(folder: &Path) -> io::Result<Files> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Files::new()),
        entries => entries?,
    };
    let mut files = Files::new();
    for path in entries.flatten().map(|entry| entry.path()) {
        // Skip temporary files: libvirt writes a new version under another name, and then renames it.
        let Some(name) = path.file_name().and_then(|name| name.to_str()).filter(|name| name.ends_with(".xml")) else {
            continue;
        };
        match open(&path).and_then(content) {
            Ok(content) => drop(files.insert(name.to_owned(), content)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(files)
}

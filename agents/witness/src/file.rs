//! Opens, reads and writes a witness.
//!
//! All access is direct and synchronous, because a cache would hide the other hosts' writes, or pretend that this
//! host's have arrived. Nothing depends on file attributes, which NFS clients cache for minutes.
//!
//! Whoever controls the storage could try to make root write elsewhere, and an administrator may reuse the device for
//! other data. So no symbolic link in a shared directory is followed, and the header is checked before every write.

use crate::layout::{self, BLOCK, Header};
use belay_proto::witness::{Fault, Witness, WitnessId};
use belay_system::describe;
use belay_system::file::as_root_or_owner;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc::{O_DIRECT, O_DIRECTORY, O_DSYNC, O_NOFOLLOW, O_PATH};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The directory for witnesses in a shared directory.
pub(crate) const FOLDER: &str = ".belay-witness";

/// An open witness.
#[derive(Debug)]
pub(crate) struct WitnessFile {
    file: File,
    id: WitnessId,
}

/// Whether the path of a witness is that of a block device, and not of a directory.
#[must_use]
pub fn is_device(path: &str) -> bool {
    Path::new(path).starts_with("/dev")
}

pub(crate) fn fault_of(error: &io::Error) -> Fault {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle => Fault::Missing,
        ErrorKind::InvalidData | ErrorKind::UnexpectedEof | ErrorKind::NotADirectory => Fault::Damaged,
        _ => Fault::Fails(format!("access fails: {}", describe(error))),
    }
}

/// A path that leads to an open file, whatever has happened to its name since.
pub(crate) fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Refers to a file without opening it for I/O, which would block for a FIFO and could have side effects for a device.
fn refer_to(path: &Path, flags: i32) -> io::Result<File> {
    OpenOptions::new().read(true).custom_flags(O_PATH | flags).open(path)
}

/// Refers to a directory, and fails if its path contains a symbolic link.
pub(crate) fn real_directory(path: &Path) -> io::Result<File> {
    let directory = refer_to(path, O_DIRECTORY | O_NOFOLLOW)?;
    if fs::read_link(path_of(&directory))? == path { Ok(directory) } else { Err(ErrorKind::InvalidData.into()) }
}

/// Runs `access` as root or, with `root_squash`, as the owner of a shared directory.
pub(crate) fn with_access_to<T: Send>(directory: &Path, access: impl Fn() -> io::Result<T> + Send) -> io::Result<T> {
    // The other ids must not outlast the call, so it gets a thread of its own.
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .spawn_scoped(scope, move || as_root_or_owner(&directory.join(FOLDER), access))?;
        thread.join().map_err(|_| io::Error::other("a thread has panicked"))?
    })
}

fn locate(witness: &Witness) -> io::Result<File> {
    let path = Path::new(&witness.path);
    let (found, is_right): (_, fn(&fs::FileType) -> bool) = if is_device(&witness.path) {
        (refer_to(path, 0)?, FileTypeExt::is_block_device)
    } else {
        let folder = real_directory(&path.join(FOLDER))?;
        (refer_to(&path_of(&folder).join(witness.id.to_string()), O_NOFOLLOW)?, fs::FileType::is_file)
    };
    if is_right(&found.metadata()?.file_type()) { Ok(found) } else { Err(ErrorKind::InvalidData.into()) }
}

/// An NFS client remembers for up to `actimeo` that a name did not exist, unless its directory is opened.
fn refresh_names(witness: &Witness) -> io::Result<()> {
    if !is_device(&witness.path) {
        for directory in [PathBuf::from(&witness.path), Path::new(&witness.path).join(FOLDER)] {
            OpenOptions::new().read(true).custom_flags(O_DIRECTORY | O_NOFOLLOW).open(directory)?;
        }
    }
    Ok(())
}

/// Opens a file for direct I/O. Where the file system lacks that, the other hosts' heartbeats may be seen late or never,
/// which raises an alarm and is otherwise harmless. Ballots and claims are refused there, and a read renews no lease.
pub(crate) fn open_direct(path: &Path, writes: bool, flags: i32) -> io::Result<File> {
    let open = |more| OpenOptions::new().read(true).write(writes).custom_flags(O_DSYNC | flags | more).open(path);
    open(O_DIRECT).or_else(|error| if error.kind() == ErrorKind::InvalidInput { open(0) } else { Err(error) })
}

/// Calls `access` with a zeroed buffer that is aligned for direct I/O.
fn with_buffer<T>(bytes: usize, access: impl FnOnce(&mut [u8]) -> T) -> T {
    let mut buffer = vec![0; bytes + BLOCK];
    let start = buffer.as_ptr().addr().wrapping_neg() % BLOCK;
    access(&mut buffer[start..start + bytes])
}

pub(crate) fn read_at(file: &File, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
    with_buffer(bytes, |buffer| file.read_exact_at(buffer, offset).map(|()| buffer.to_vec()))
}

/// Writes `content`, filled up with zeros to whole blocks.
pub(crate) fn write_at(file: &File, offset: usize, content: &[u8]) -> io::Result<()> {
    with_buffer(content.len().next_multiple_of(BLOCK), |buffer| {
        buffer[..content.len()].copy_from_slice(content);
        file.write_all_at(buffer, offset as u64)
    })
}

impl WitnessFile {
    pub(crate) fn open(witness: &Witness, writes: bool) -> io::Result<Self> {
        let open = |path: &Path, writes| Ok(Self { file: open_direct(path, writes, 0)?, id: witness.id });
        with_access_to(Path::new(&witness.path), || {
            let found = locate(witness).or_else(|_| refresh_names(witness).and_then(|()| locate(witness)))?;
            // udev examines a device whenever a writer closes it. So do not open one that holds other data for writing.
            if writes {
                open(&path_of(&found), false).and_then(|file: Self| file.read(0))?;
            }
            open(&path_of(&found), writes)
        })
    }

    /// Whether the witness's path still leads to this file. It does not after the file was deleted or replaced.
    pub(crate) fn is_current(&self, witness: &Witness) -> bool {
        let identity = |file: &File| file.metadata().ok().map(|it| (it.dev(), it.ino()));
        with_access_to(Path::new(&witness.path), || locate(witness))
            .is_ok_and(|it| identity(&it) == identity(&self.file))
    }

    /// Reads the header and the heartbeats of the first `slots` slots, with one call.
    pub(crate) fn read(&self, slots: u16) -> io::Result<Vec<u8>> {
        let bytes = read_at(&self.file, 0, layout::offset(slots))?;
        if layout::read_header(&bytes) == Header::Witness(self.id) {
            Ok(bytes)
        } else {
            Err(ErrorKind::InvalidData.into())
        }
    }

    pub(crate) fn write(&self, slot: u16, record: &[u8]) -> io::Result<()> {
        self.write_block(layout::offset(slot), record)
    }

    pub(crate) fn write_block(&self, offset: usize, record: &[u8]) -> io::Result<()> {
        self.read(0)?;
        write_at(&self.file, offset, record)
    }

    /// Reads the ballots and claims of the first `slots` slots.
    pub(crate) fn read_votes(&self, slots: u16) -> io::Result<Vec<u8>> {
        let first = layout::votes_offset(0);
        read_at(&self.file, first as u64, layout::votes_offset(slots) - first)
    }

    /// Whether reads and writes bypass this host's cache.
    pub(crate) fn is_direct(&self) -> bool {
        fcntl(&self.file, FcntlArg::F_GETFL).is_ok_and(|flags| flags & O_DIRECT != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::create;
    use std::os::unix::fs::symlink;

    fn new_witness() -> (tempfile::TempDir, Witness, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().canonicalize().unwrap();
        let witness =
            Witness { id: create::in_directory(&path).unwrap(), path: path.display().to_string(), mount: None };
        let file = path.join(FOLDER).join(witness.id.to_string());
        (directory, witness, file)
    }

    fn fault(witness: &Witness) -> Fault {
        fault_of(&WitnessFile::open(witness, true).and_then(|file| file.write(0, b"beat")).unwrap_err())
    }

    #[test]
    fn what_one_host_writes_another_reads() {
        let (_directory, witness, file) = new_witness();
        WitnessFile::open(&witness, true).unwrap().write(1, b"beat").unwrap();
        let bytes = WitnessFile::open(&witness, false).unwrap().read(2).unwrap();
        assert!(layout::record_of(&bytes, 1).unwrap().starts_with(b"beat\0"));
        let file = file.metadata().unwrap();
        assert_eq!((file.len(), file.mode() & 0o777), (layout::BYTES as u64, 0o600));
    }

    #[test]
    fn a_planted_link_redirects_no_write() {
        let (directory, witness, file) = new_witness();
        let (folder, other) = (directory.path().join(FOLDER), directory.path().join("other"));
        let moved = other.join(witness.id.to_string());
        fs::rename(&folder, &other).unwrap();
        let before = fs::read(&moved).unwrap();
        symlink(&other, &folder).unwrap();
        assert_eq!(fault(&witness), Fault::Damaged);
        assert!(create::in_directory(&directory.path().canonicalize().unwrap()).is_err());
        fs::remove_file(&folder).and_then(|()| fs::create_dir(&folder)).unwrap();
        assert_eq!(fault(&witness), Fault::Missing);
        symlink(&moved, &file).unwrap();
        assert_eq!(fault(&witness), Fault::Damaged);
        assert_eq!(fs::read(&moved).unwrap(), before);
        assert_eq!(fs::read_dir(&other).unwrap().count(), 1);
    }

    #[test]
    fn a_fifo_in_its_place_blocks_nothing() {
        let (_directory, witness, file) = new_witness();
        fs::remove_file(&file).unwrap();
        nix::unistd::mkfifo(&file, nix::sys::stat::Mode::S_IRWXU).unwrap();
        assert_eq!(fault(&witness), Fault::Damaged);
    }

    #[test]
    fn a_witness_that_is_reused_for_other_data_is_not_written_to_again() {
        let (_directory, witness, file) = new_witness();
        let open = WitnessFile::open(&witness, true).unwrap();
        fs::write(&file, vec![b'x'; 4 * BLOCK]).unwrap();
        assert_eq!(fault_of(&open.write(0, b"beat").unwrap_err()), Fault::Damaged);
        assert_eq!(fs::read(&file).unwrap(), vec![b'x'; 4 * BLOCK]);
        assert!(open.is_current(&witness));
        create::delete(&witness).unwrap();
        assert!(!open.is_current(&witness));
    }
}

//! Direct I/O that bypasses the page cache, so that a read shows whether the storage itself still works.

use nix::errno::Errno;
use nix::libc::O_DIRECT;
use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;

/// A buffer with the alignment that `O_DIRECT` requires.
#[repr(align(4096))]
struct Block([u8; 4096]);

/// Reads the first block of a file or block device with `O_DIRECT`. Falls back to a buffered read if the file cannot be
/// opened that way.
pub(crate) fn read_block(file: &Path) -> io::Result<Vec<u8>> {
    // Opening another type of file can block forever (a FIFO) or have side effects (a character device).
    let kind = file.metadata()?.file_type();
    if !kind.is_file() && !kind.is_block_device() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let mut block = Box::new(Block([0; 4096]));
    let direct = OpenOptions::new().read(true).custom_flags(O_DIRECT).open(file);
    let count = direct.or_else(|_| OpenOptions::new().read(true).open(file))?.read(&mut block.0)?;
    Ok(block.0.iter().take(count).copied().collect())
}

/// Returns the description of the error if it means that the storage has failed: a lost path, a stale handle, a dead
/// client.
///
/// Other errors say nothing about the storage: a missing file, a denied permission, a drive without a medium, or a disk
/// that guests have reserved.
pub(crate) fn storage_failure(error: &io::Error) -> Option<&'static str> {
    use Errno::{
        ECONNABORTED, EHOSTDOWN, EHOSTUNREACH, EIO, ENODEV, ENOLINK, ENOTCONN, ENXIO, EREMOTEIO, ESHUTDOWN, ESTALE,
        ETIMEDOUT,
    };
    let errno = Errno::from_raw(error.raw_os_error()?);
    let failures = [
        ECONNABORTED,
        EHOSTDOWN,
        EHOSTUNREACH,
        EIO,
        ENODEV,
        ENOLINK,
        ENOTCONN,
        ENXIO,
        EREMOTEIO,
        ESHUTDOWN,
        ESTALE,
        ETIMEDOUT,
    ];
    failures.contains(&errno).then(|| errno.desc())
}

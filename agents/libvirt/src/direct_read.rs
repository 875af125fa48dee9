//! Reads from storage past the kernel's cache.

use nix::errno::Errno;
use nix::libc::O_DIRECT;
use nix::unistd::{Gid, Uid, setfsgid, setfsuid};
use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

/// A block for reads that bypass the memory of the kernel, which need an aligned buffer.
#[repr(align(4096))]
struct Block([u8; 4096]);

/// Reads the first block from the storage itself and not from the kernel's copy in memory, if the file system can do that.
pub(crate) fn read_block(file: &Path) -> io::Result<Vec<u8>> {
    // To open another kind can wait for ever, or have an effect.
    let kind = file.metadata()?.file_type();
    if !kind.is_file() && !kind.is_block_device() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let mut block = Box::new(Block([0; 4096]));
    let direct = OpenOptions::new().read(true).custom_flags(O_DIRECT).open(file);
    let count = direct.or_else(|_| OpenOptions::new().read(true).open(file))?.read(&mut block.0)?;
    Ok(block.0.iter().take(count).copied().collect())
}

/// The error as the kernel names it, if it says that the storage has failed: a lost path, a stale handle, a dead client. A file that
/// is missing or forbidden, a drive without a medium, or a disk that guests have reserved, says nothing about the storage.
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

/// An NFS server may give root no rights. The owner of the folder has them.
pub(crate) fn as_root_or_owner<T>(disk: &Path, look: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let refused = match look() {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => error,
        other => return other,
    };
    let owner = disk.parent().ok_or(refused)?.metadata()?;
    // This concerns only the present thread, which ends after the look.
    setfsgid(Gid::from_raw(owner.gid()));
    setfsuid(Uid::from_raw(owner.uid()));
    look()
}

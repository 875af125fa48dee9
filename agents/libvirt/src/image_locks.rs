//! Watches the image lock that has kept a domain from starting, and tells the daemon when it is released.
//!
//! The agent only asks the kernel whether a lock could be taken (`F_OFD_GETLK`), which on NFS asks the server. It never
//! takes or removes a lock.
//!
//! An NFS 4 server may also have granted the dead host a delegation for the image. It then delays each open until that
//! host's lease expires, which looks like hung storage. The agent tells the two apart with `statfs`, which the server
//! still answers.

use crate::domains::Domains;
use crate::paths::StorageProber;
use crate::threads::spawn;
use belay_proto::agent::AgentEvent;
use belay_proto::disk_lock::LockNews;
use belay_system::file::as_root_or_owner;
use belay_system::lock;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc::{self, c_short};
use nix::sys::statfs::{NFS_SUPER_MAGIC, statfs};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// virtlockd locks byte 0 of an image. QEMU locks byte 101 while it may write, and byte 201 while it allows no other
/// writer.
const BYTES: [libc::off_t; 3] = [0, 101, 201];
const EVERY: Duration = Duration::from_millis(500);
/// When a watch expires. The cluster retries the start sooner than this, which begins a new watch.
const WATCH_FOR: Duration = Duration::from_secs(360);
/// The cluster ignores `Released` until it has applied the outcome of the failed start, so the event is sent several
/// times.
const REPEATS: u32 = 6;

/// What prevents QEMU from opening an image for writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Held {
    No,
    ByLock,
    ByDelegation,
}

#[derive(Clone, Default)]
pub(crate) struct ImageLocks {
    /// When the current watch of each domain began. A watch thread exits when it no longer finds its own time here.
    watches: Arc<Mutex<BTreeMap<String, Instant>>>,
    paths: StorageProber,
}

impl ImageLocks {
    /// Tests whether the image is held. Returns `None` if the storage hangs or returns an error.
    pub(crate) fn test(&self, image: &str) -> Option<Held> {
        let image = Path::new(image);
        let (path, owned_path) = (image.to_owned(), image.to_owned());
        // After a timeout, `StorageProber` treats the whole directory as hung. A delegation blocks only one image, so
        // register the probe under a made-up path whose directory is the image itself.
        match self.paths.with_timeout(&image.join("lock"), move || as_root_or_owner(&path, || has_lock(&path))) {
            Some(found) => found.ok().map(|is_locked| if is_locked { Held::ByLock } else { Held::No }),
            None => {
                self.paths.with_timeout(image, move || nfs_server_answers(&owned_path))?.then_some(Held::ByDelegation)
            }
        }
    }

    /// Starts a thread that watches an image of a domain. Returns whether the thread could be started.
    pub(crate) fn watch(&self, domains: &Arc<Domains>, name: &str, image: &str) -> bool {
        let began = Instant::now();
        lock(&self.watches).insert(name.to_owned(), began);
        let (this, domains, name, image) = (self.clone(), Arc::clone(domains), name.to_owned(), image.to_owned());
        spawn("lock", move || {
            let mut told = 0;
            while told < REPEATS && began.elapsed() < WATCH_FOR && lock(&this.watches).get(&name) == Some(&began) {
                if this.test(&image) == Some(Held::No) {
                    domains.send(AgentEvent::DiskLock { name: name.clone(), news: LockNews::Released });
                    told += 1;
                }
                std::thread::sleep(EVERY);
            }
            lock(&this.watches).retain(|other, at| (other, *at) != (&name, began));
        })
    }

    /// Cancels the watch for a domain, because another attempt to start it is beginning.
    pub(crate) fn forget(&self, name: &str) {
        lock(&self.watches).remove(name);
    }
}

/// Whether the image's directory is on NFS. Blocks if the server does not answer.
fn nfs_server_answers(image: &Path) -> bool {
    image
        .parent()
        .and_then(|folder| statfs(folder).ok())
        .is_some_and(|found| found.filesystem_type() == NFS_SUPER_MAGIC)
}

fn has_lock(path: &Path) -> io::Result<bool> {
    // Opening another type of file can block forever (a FIFO) or have side effects (a character device).
    let kind = path.metadata()?.file_type();
    if !kind.is_file() && !kind.is_block_device() {
        return Ok(false);
    }
    let file = File::open(path)?;
    for byte in BYTES {
        let (l_type, l_whence) = (libc::F_WRLCK as c_short, libc::SEEK_SET as c_short);
        let mut wanted = libc::flock { l_type, l_whence, l_start: byte, l_len: 1, l_pid: 0 };
        fcntl(&file, FcntlArg::F_OFD_GETLK(&mut wanted))?;
        if wanted.l_type != libc::F_UNLCK as c_short {
            return Ok(true);
        }
    }
    Ok(false)
}

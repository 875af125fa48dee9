//! Watches the lock that has kept a domain from starting, and tells the daemon when it is gone.
//!
//! The agent only asks the kernel whether a lock could be taken, which on NFS asks the server. It never takes or removes one.

use crate::direct_read::as_root_or_owner;
use crate::domains::Domains;
use crate::paths::Paths;
use crate::threads::{lock, spawn};
use belay_proto::agent::AgentEvent;
use belay_proto::disk_lock::LockNews;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc::{self, c_short};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// virtlockd locks byte 0 of an image. QEMU locks byte 101 while it may write, and byte 201 while it allows no other writer.
const BYTES: [libc::off_t; 3] = [0, 101, 201];
const EVERY: Duration = Duration::from_millis(500);
/// The cluster retries sooner than this, which begins a new watch.
const WATCH_FOR: Duration = Duration::from_secs(360);
/// The cluster ignores the news until it has applied the outcome of the start, so it is sent several times.
const REPEATS: u32 = 6;

/// When the present watch of each domain began. The thread of any other watch ends.
#[derive(Clone, Default)]
pub(crate) struct ImageLocks(Arc<Mutex<BTreeMap<String, Instant>>>);

impl ImageLocks {
    /// Begins to watch the first of these images that is locked, and returns it.
    pub(crate) fn watch(
        &self,
        domains: &Arc<Domains>,
        paths: &Paths,
        name: &str,
        images: Vec<String>,
    ) -> Option<String> {
        let image = images.into_iter().find(|image| is_locked(paths, image) == Some(true))?;
        let began = Instant::now();
        lock(&self.0).insert(name.to_owned(), began);
        let (this, domains, paths, name, path) =
            (self.clone(), Arc::clone(domains), paths.clone(), name.to_owned(), image.clone());
        let begun = spawn("lock", move || {
            let mut told = 0;
            while told < REPEATS && began.elapsed() < WATCH_FOR && lock(&this.0).get(&name) == Some(&began) {
                if is_locked(&paths, &path) == Some(false) {
                    domains.send(AgentEvent::DiskLock { name: name.clone(), news: LockNews::Released });
                    told += 1;
                }
                std::thread::sleep(EVERY);
            }
            lock(&this.0).retain(|other, at| (other, *at) != (&name, began));
        });
        begun.then_some(image)
    }

    /// Ends the watch for a domain, because another start of it begins.
    pub(crate) fn forget(&self, name: &str) {
        lock(&self.0).remove(name);
    }
}

/// Whether a lock keeps a writer away. `None` if the storage does not say.
fn is_locked(paths: &Paths, image: &str) -> Option<bool> {
    let path = Path::new(image).to_owned();
    paths.within_time(Path::new(image), move || as_root_or_owner(&path, || has_lock(&path)))?.ok()
}

fn has_lock(path: &Path) -> io::Result<bool> {
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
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

//! The lock files through which `belay invite` and `belay-firewall.service` work together.
//!
//! An invitation is a file that is named after its port, names a source, and is locked while `belay invite` runs. That
//! command usually ends with Ctrl-C. The kernel releases the lock however it ends, and the service then closes the port.

use super::ports::{Opening, Ports};
use crate::shared::network::Network;
use nix::fcntl::{Flock, FlockArg};
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// Only root can enter it, because anyone who can open a file can hold its lock.
const FOLDER: &str = "/run/belay-firewall";
const LOCK_WITHIN: Duration = Duration::from_secs(300);

fn lock(name: &str) -> io::Result<Flock<File>> {
    DirBuilder::new().recursive(true).mode(0o700).create(FOLDER)?;
    let mut file = File::options().append(true).create(true).open(Path::new(FOLDER).join(name))?;
    let began = Instant::now();
    loop {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(locked) => return Ok(locked),
            Err((_, error)) if began.elapsed() > LOCK_WITHIN => return Err(error.into()),
            Err((unlocked, _)) => file = unlocked,
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Keeps other commands of Belay from changing the rules at the same time.
pub(super) fn lock_rules() -> io::Result<Flock<File>> {
    lock("rules")
}

/// Registers an invitation, which lasts until the result is dropped.
pub(super) fn invite(port: u16, source: Network) -> io::Result<Flock<File>> {
    // Without this lock, an update could read the source that an earlier invitation has left in the file.
    let _rules = lock_rules()?;
    let mut file = lock(&port.to_string())?;
    file.set_len(0)?;
    file.write_all(source.to_string().as_bytes())?;
    Ok(file)
}

/// The openings for the invitations that are running.
pub(super) fn invitations() -> BTreeSet<Opening> {
    let opening = |entry: fs::DirEntry| {
        let port = entry.file_name().to_str()?.parse().ok()?;
        Flock::lock(File::open(entry.path()).ok()?, FlockArg::LockSharedNonblock).err()?;
        Some((fs::read_to_string(entry.path()).ok()?.parse().ok()?, Ports::tcp(port)))
    };
    fs::read_dir(FOLDER).into_iter().flatten().flatten().filter_map(opening).collect()
}

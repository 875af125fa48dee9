//! A store that only a newer version can read stays as it is, so that this version finds it again.
//!
//! Every later layout keeps the table `meta` with the keys of this file, so that older builds can name the version.

use super::schema::LAYOUT;
use super::{Loaded, Store, StoreError, load, open};
use belay_proto::Software;
use nix::fcntl::Flock;
use rusqlite::Connection;
use std::fs::File;
use std::path::Path;

/// The key of the version that opened the store last.
pub(super) const VERSION: &str = "version";
/// The folder of the empty store with which the daemon runs meanwhile.
const STAND_IN: &str = "stand-in";

pub(super) fn check_layout(conn: &Connection, file: &Path) -> Result<(), StoreError> {
    let found = open::layout(conn).map_err(|error| StoreError::from_sqlite(file, &error))?;
    if found > LAYOUT { Err(refusal(conn, file, format!("layout {found}, this one knows {LAYOUT}"))) } else { Ok(()) }
}

pub(super) fn check_protocol(conn: &Connection, file: &Path, found: belay_proto::Protocol) -> Result<(), StoreError> {
    let known = Software::this_build().newest;
    if found > known { Err(refusal(conn, file, format!("protocol {found}, this one knows {known}"))) } else { Ok(()) }
}

/// Checks the protocol that an entry or a snapshot names, whatever else it contains.
pub(super) fn check_text(conn: &Connection, file: &Path, json: &str) -> Result<(), StoreError> {
    #[derive(serde::Deserialize)]
    struct Head {
        protocol: belay_proto::Protocol,
    }
    serde_json::from_str(json).map_or(Ok(()), |Head { protocol }| check_protocol(conn, file, protocol))
}

fn refusal(conn: &Connection, file: &Path, format: String) -> StoreError {
    let version = load::meta(conn, file, VERSION).ok().flatten();
    let version = version.map_or_else(|| "that version".to_owned(), |version| format!("Belay {version}"));
    StoreError::Newer { file: file.to_owned(), format, version }
}

impl Store {
    /// An empty store for a daemon that takes no part. It keeps the lock of the state directory.
    pub(super) fn stand_in(dir: &Path, lock: Flock<File>) -> Result<(Self, Loaded), StoreError> {
        remove_stand_in(dir);
        let (store, loaded) = Self::open(&dir.join(STAND_IN))?;
        Ok((Self { lock, ..store }, loaded))
    }
}

pub(super) fn remove_stand_in(dir: &Path) {
    // Mostly there is none, and one that stays does no harm.
    let _ = std::fs::remove_dir_all(dir.join(STAND_IN));
}

//! Recognises a store that only a newer version of Belay can read.

use super::error::StoreError;
use super::schema::{self, SCHEMA_VERSION};
use belay_proto::Software;
use rusqlite::Connection;
use std::path::Path;

/// The key in `meta` of the version that last opened the store.
pub(super) const VERSION: &str = "version";

pub(super) fn check_layout(conn: &Connection, file: &Path) -> Result<(), StoreError> {
    let found = schema::layout(conn).map_err(|error| StoreError::from_sqlite(file, &error))?;
    if found > SCHEMA_VERSION {
        Err(refusal(conn, file, format!("layout {found}, this one knows {SCHEMA_VERSION}")))
    } else {
        Ok(())
    }
}

pub(super) fn check_protocol(conn: &Connection, file: &Path, found: belay_proto::Protocol) -> Result<(), StoreError> {
    let known = Software::this_build().newest;
    if found > known { Err(refusal(conn, file, format!("protocol {found}, this one knows {known}"))) } else { Ok(()) }
}

/// Checks only the `protocol` field of an entry or a snapshot, so that this works even if the rest cannot be parsed.
pub(super) fn check_text(conn: &Connection, file: &Path, json: &str) -> Result<(), StoreError> {
    #[derive(serde::Deserialize)]
    struct Head {
        protocol: belay_proto::Protocol,
    }
    serde_json::from_str(json).map_or(Ok(()), |Head { protocol }| check_protocol(conn, file, protocol))
}

fn refusal(conn: &Connection, file: &Path, format: String) -> StoreError {
    let version = schema::meta(conn, file, VERSION).ok().flatten();
    let version = version.map_or_else(|| "that version".to_owned(), |version| format!("Belay {version}"));
    StoreError::Newer { file: file.to_owned(), format, version }
}

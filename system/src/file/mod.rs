//! Safe file access: opens files that other users may control, and replaces files atomically.

mod definition;
mod open;
mod replace;
mod scratch;
mod squashed;

use std::io;
use std::path::Path;

pub use definition::{NoDefinition, read_definition};
pub use open::{Exposed, OpenError, open, open_protected, passwords_exposed};
pub use replace::{Access, exchange, link_backup, rename, rename_to_backup, replace, replace_text, replace_unsynced};
pub use scratch::Scratch;
pub use squashed::as_root_or_owner;

/// When a file was written, in milliseconds since 1970.
///
/// # Errors
/// When the file cannot be found.
pub fn modified_ms(path: &Path) -> io::Result<u64> {
    let since = path.metadata()?.modified()?.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Ok(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

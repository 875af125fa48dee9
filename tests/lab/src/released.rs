//! The last release, as `tests/release/build` makes it from git's history.

use crate::lab::{repository, target};
use anyhow::{Result, ensure};
use std::fs;
use std::path::PathBuf;

/// Its name where the lab asks for a build.
pub const BUILD: &str = "released";

pub(crate) fn folder() -> PathBuf {
    target().join(BUILD)
}

/// One of its programs, its packages (`deb`), or a file below its sources (`src`).
///
/// # Errors
/// When the release is not built, or an earlier one is.
pub fn file(name: &str) -> Result<PathBuf> {
    let (file, wanted) = (folder().join(name), fs::read(repository().join("tests/release/commit"))?);
    let is_last = fs::read(folder().join("commit")).is_ok_and(|built| built == wanted);
    ensure!(is_last && file.exists(), "{} is missing or old: run tests/release/build", file.display());
    Ok(file)
}

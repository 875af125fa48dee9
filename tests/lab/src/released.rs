//! The last release, as `tests/release/build` makes it from git's history.

use crate::lab::target;
use anyhow::{Result, ensure};
use std::fs;
use std::path::PathBuf;

/// Its name, wherever the lab asks for a build.
pub const BUILD: &str = "released";

/// The name for its release build, which only benchmarks use, and of that build's folder.
pub const OPTIMISED: &str = "optimised";

/// The name and the version of a release that is too old for a rolling upgrade. Only its packages are used.
pub const OUTDATED: &str = "0.3.0";

fn version_and_commit() -> (&'static str, &'static str) {
    include_str!("../../release/commits").lines().rev().find_map(|line| line.split_once(' ')).unwrap_or_default()
}

/// Its version.
#[must_use]
pub fn version() -> &'static str {
    version_and_commit().0
}

pub(crate) fn folder() -> PathBuf {
    target().join(BUILD).join(version())
}

/// One of its programs, its packages (`deb`), or a file below its sources (`src`).
///
/// # Errors
/// When the release is not built.
pub fn file(name: &str) -> Result<PathBuf> {
    let file = folder().join(name);
    let is_current =
        fs::read_to_string(folder().join("commit")).is_ok_and(|built| built.trim() == version_and_commit().1);
    ensure!(is_current && file.exists(), "{} is missing or old: run tests/release/build", file.display());
    Ok(file)
}

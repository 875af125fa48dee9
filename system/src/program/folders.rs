//! Finds the programs in folders such as `health.d`.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

/// Editors and package managers leave such copies.
const COPIES: [&str; 6] = ["~", ".bak", ".orig", ".dpkg-", ".rpm", ".ucf-"];

/// The files by name. Each hides those of the same name in the folders before it, and so does a link to `/dev/null`. A broken link
/// is listed, so that its failure is seen.
#[must_use]
pub fn in_folders(folders: &[PathBuf]) -> BTreeMap<String, PathBuf> {
    let mut files = BTreeMap::new();
    for entry in folders.iter().flat_map(fs::read_dir).flatten().flatten() {
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        if name.starts_with('.') || COPIES.iter().any(|mark| name.contains(mark)) {
            continue;
        }
        match fs::metadata(&path) {
            Ok(file) if !file.is_file() => files.remove(&name),
            _ => files.insert(name, path),
        };
    }
    files
}

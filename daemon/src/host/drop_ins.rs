//! Reads a directory of drop-in files in the way of systemd and modprobe.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// A file hides those of the same name below the later of these directories.
const PREFIXES: [&str; 5] = ["etc", "run", "usr/local/lib", "usr/lib", "lib"];

/// The paths and texts of the files that apply, in the order in which they are read. `folder` is a relative path such as
/// `modprobe.d`, and `root` is `/` except in tests. A masked or unreadable file has an empty text.
pub(super) fn read(root: &Path, folder: &str) -> Vec<(PathBuf, String)> {
    let mut by_name = BTreeMap::new();
    for prefix in PREFIXES {
        for file in fs::read_dir(root.join(prefix).join(folder)).into_iter().flatten().flatten() {
            by_name.entry(file.file_name()).or_insert_with(|| file.path());
        }
    }
    by_name.retain(|name, _| name.to_str().is_some_and(|name| name.ends_with(".conf") && !name.starts_with('.')));
    by_name.into_values().map(|path| with_text(root, &path)).collect()
}

/// The path of a file without `root`, and its text.
pub(super) fn with_text(root: &Path, file: &Path) -> (PathBuf, String) {
    let text = String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned();
    (Path::new("/").join(file.strip_prefix(root).unwrap_or(file)), text)
}

/// Creates a file with its directories.
#[cfg(test)]
pub(super) fn put(root: &Path, file: &str, text: &str) {
    let path = root.join(file);
    fs::create_dir_all(path.parent().expect("a parent")).and_then(|()| fs::write(&path, text)).expect("a file");
}

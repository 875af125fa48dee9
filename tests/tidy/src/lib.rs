//! Tests the rules of `ARCHITECTURE.md` and `CONTRIBUTING.md` that a program can check. Each failure lists all places
//! that break a rule, with file and line.

pub mod names;

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

/// A text file of the project.
#[derive(Clone, Debug)]
pub struct File {
    /// Its path from the project's root, with `/` between the parts.
    pub path: String,
    /// Its content.
    pub text: String,
}

impl File {
    /// Its lines, numbered from 1.
    pub fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text.lines().enumerate().map(|(at, line)| (at + 1, line))
    }

    /// Whether its path ends with `ending`.
    #[must_use]
    pub fn is(&self, ending: &str) -> bool {
        self.path.ends_with(ending)
    }

    /// Whether it contains only test code.
    #[must_use]
    pub fn is_test(&self) -> bool {
        // The demo and the comparison with Pacemaker drive the product from outside, as tests do.
        let is_below = ["tests/", "demo/src/", "benches/peers/"].iter().any(|folder| self.path.starts_with(folder));
        is_below || self.path.contains("/tests/") || self.is("/tests.rs")
    }
}

/// The project's root.
#[must_use]
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// All text files, ordered by path, without build output and git's files.
#[must_use]
pub fn files() -> Vec<File> {
    let mut found = Vec::new();
    walk(&root(), "", &mut found);
    found.sort_by(|a, b| a.path.cmp(&b.path));
    found
}

fn walk(folder: &Path, prefix: &str, found: &mut Vec<File>) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = if prefix.is_empty() { name.clone() } else { format!("{prefix}/{name}") };
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() {
            let not_ours = ["target", ".git", "node_modules", "dist"].contains(&name.as_str());
            let foreign = not_ours || entry.path().join("CACHEDIR.TAG").exists();
            if !foreign {
                walk(&entry.path(), &path, found);
            }
        } else if kind.is_file()
            // In a second worktree `.git` is a file.
            && name != ".git"
            && let Ok(text) = fs::read_to_string(entry.path())
        {
            found.push(File { path, text });
        }
    }
}

/// The code of a Rust file without comments and without the tests at its end.
#[must_use]
pub fn code(file: &File) -> Vec<(usize, &str)> {
    let tests = file.text.find("#[cfg(test)]\nmod tests {").map_or(usize::MAX, |at| file.text[..at].lines().count());
    let code = file.lines().take_while(|(number, _)| *number <= tests);
    code.filter(|(_, line)| !line.trim_start().starts_with("//")).collect()
}

/// Fails if `broken` contains places that break a rule.
///
/// # Panics
/// With the list of these places.
#[track_caller]
#[allow(clippy::panic)]
pub fn refuse(rule: &str, broken: &[String]) {
    if !broken.is_empty() {
        let list = broken.iter().fold(String::new(), |mut list, line| {
            let _ = writeln!(list, "  {line}");
            list
        });
        panic!("{rule}:\n{list}");
    }
}

/// Fails if the page at `path` is not `text` below a line that says where it comes from. `make pages` writes it
/// instead.
///
/// # Panics
/// With the first line that differs, and the command that rewrites the page.
#[track_caller]
pub fn generated_page(path: &str, text: &str) {
    let source = std::panic::Location::caller().file();
    generated_file(path, &format!("<!-- `make pages` writes this page from {source}. Change it there. -->\n\n{text}"));
}

/// Like [`generated_page`], for a file that is no Markdown and names its source itself.
///
/// # Panics
/// If the file has another text.
#[track_caller]
#[allow(clippy::panic)]
pub fn generated_file(path: &str, wanted: &str) {
    let file = root().join(path);
    if std::env::var_os("BELAY_REWRITE_PAGES").is_some() {
        return fs::write(&file, wanted).unwrap_or_else(|error| panic!("cannot write {path}: {error}"));
    }
    let found = fs::read_to_string(&file).unwrap_or_default();
    if found != wanted {
        let same = found.lines().zip(wanted.lines()).take_while(|(found, wanted)| found == wanted).count();
        let line = |text: &str| text.lines().nth(same).unwrap_or("(the end)").to_owned();
        let (found, wanted) = (line(&found), line(wanted));
        panic!("{path}:{} is out of date. Run: make pages\n  page: {found}\n  code: {wanted}", same + 1);
    }
}

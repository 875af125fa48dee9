//! Remembers which tests have passed with the current sources, so that `make test-all` can resume after an
//! interruption.
//!
//! The file `passed` is a log with one line for each result: `CODE DOCUMENTS NAME`. The first two words are hashes of
//! the source tree, one without its Markdown files and one of those alone. A failure has dashes instead. The last line
//! about a test is the one that applies.

use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const FILE: &str = "passed";
const NOT_SOURCES: [&str; 4] = [".git", "target", "node_modules", "dist"];
const NO_HASH: &str = "-";

/// The tests that passed in earlier runs with the same code, and for each whether the documents were the same too.
#[derive(Debug, Default)]
pub struct Passed(BTreeMap<String, bool>);

impl Passed {
    /// Whether the earlier result of a test still holds.
    #[must_use]
    pub fn has(&self, name: &str, reads_documents: bool) -> bool {
        self.0.get(name).is_some_and(|same_documents| *same_documents || !reads_documents)
    }
}

/// The log, open for the results of this run.
pub struct Records {
    file: File,
    sources: PathBuf,
    hashes: [String; 2],
}

impl Records {
    /// Opens the log in `folder`, and drops its lines about other code. With `forget`, it drops all lines.
    ///
    /// # Errors
    /// When the sources cannot be read, or the log cannot be written.
    pub fn open(folder: &Path, sources: &Path, forget: bool) -> Result<(Self, Passed)> {
        let (path, hashes) = (folder.join(FILE), hash_sources(sources)?);
        let log = if forget { String::new() } else { fs::read_to_string(&path).unwrap_or_default() };
        let mut latest: BTreeMap<&str, [&str; 2]> = log.split_inclusive('\n').filter_map(parse_line).collect();
        latest.retain(|_, [code, _]| *code == hashes[0]);

        fs::create_dir_all(folder)?;
        let mut file = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
        let mut passed = Passed::default();
        for (name, [code, documents]) in latest {
            writeln!(file, "{code} {documents} {name}")?;
            passed.0.insert(name.to_owned(), documents == hashes[1]);
        }
        Ok((Self { file, sources: sources.to_owned(), hashes }, passed))
    }

    /// Adds the result of a test.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn add(&mut self, name: &str, passed: bool) -> Result<()> {
        let [code, documents] = if passed { self.hashes.each_ref().map(String::as_str) } else { [NO_HASH; 2] };
        Ok(writeln!(self.file, "{code} {documents} {name}")?)
    }

    /// Call this after each build. If the sources were edited during the run, the programs may be a mixture of both
    /// versions, so the later results must not count for either.
    pub fn notice_edits(&mut self) {
        let now = hash_sources(&self.sources).unwrap_or_default();
        for (hash, _) in self.hashes.iter_mut().zip(now).filter(|(before, now)| *before != now) {
            NO_HASH.clone_into(hash);
        }
    }
}

/// Ignores a line without its newline: an interruption can truncate the last line to the name of another test.
fn parse_line(line: &str) -> Option<(&str, [&str; 2])> {
    let (code, rest) = line.strip_suffix('\n')?.split_once(' ')?;
    let (documents, name) = rest.split_once(' ')?;
    Some((name, [code, documents]))
}

/// Reads the files themselves, because a source tree from a tarball has no git to ask.
fn hash_sources(root: &Path) -> Result<[String; 2]> {
    let [mut code, mut documents] = [DefaultHasher::new(), DefaultHasher::new()];
    // A scene that has passed on another Debian release says nothing about the usual one.
    std::env::var_os("BELAY_LAB_SYSTEM").hash(&mut code);
    let mut paths = vec![root.to_owned()];
    while let Some(path) = paths.pop() {
        let metadata = fs::symlink_metadata(&path)?;
        if metadata.is_dir() && !path.join("CACHEDIR.TAG").exists() {
            let mut entries = fs::read_dir(&path)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
            entries.retain(|entry| !NOT_SOURCES.iter().any(|name| entry.ends_with(name)));
            entries.sort();
            paths.extend(entries);
        } else if path.is_file() {
            let content = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
            let is_executable = metadata.mode() & 0o100 != 0;
            let hasher = if path.extension().is_some_and(|ending| ending == "md") { &mut documents } else { &mut code };
            (path.strip_prefix(root)?, is_executable, content).hash(hasher);
        }
    }
    Ok([code, documents].map(|hasher| format!("{:016x}", hasher.finish())))
}

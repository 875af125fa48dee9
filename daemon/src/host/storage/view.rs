//! This host's storage, as its mount table, sysfs, configuration files and tools describe it.

use crate::host::examined;
use belay_config::definition::{Pool, Source};
use belay_proto::check::{Finding, FindingKind};
use belay_system::mounts::Mounts;
use belay_system::program::Program;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};
use std::time::Instant;

const LINKS_MAX: u8 = 40;

pub(super) const POOLS: &str = "/etc/libvirt/storage";

/// The host cannot work without these file systems, so reading a symbolic link there adds no risk of hanging.
const SYSTEM_MOUNTS: [&str; 4] = ["/", "/dev", "/var", "/var/lib"];

/// The finding for settings that could not be checked. Its kind is not `NotChecked`, which would cast doubt on whether
/// the VM can start here, and so could delay its recovery.
pub(super) fn not_checked(what: &str, reason: &str) -> Finding {
    Finding::new(FindingKind::StorageSetting, format!("the settings of {what} were not checked, because {reason}"))
}

/// The cached facts about this host's storage.
#[derive(Debug)]
pub(super) struct Storage {
    /// `/`, except in tests.
    pub(super) root: PathBuf,
    pub(super) mounts: Mounts,
    pub(super) outputs: BTreeMap<String, Result<String, String>>,
    pub(super) read_at: Instant,
}

impl Storage {
    pub(super) fn new(root: PathBuf, mounts: Mounts) -> Self {
        Self { root, mounts, outputs: BTreeMap::new(), read_at: Instant::now() }
    }

    pub(super) fn path_of(&self, source: &Source) -> Option<PathBuf> {
        let path = match source.kind.as_str() {
            "file" | "block" => PathBuf::from(&source.name),
            "volume" => {
                let (pool, volume) = source.name.split_once('/')?;
                Path::new(&Pool::read(&self.read(format!("{POOLS}/{pool}.xml")))?.folder?).join(volume)
            }
            _ => return None,
        };
        self.resolve(&path, LINKS_MAX)
    }

    /// Resolves the symbolic links on [`SYSTEM_MOUNTS`]. The rest of the path is taken literally, because reading a
    /// link on other storage could hang.
    fn resolve(&self, path: &Path, links_left: u8) -> Option<PathBuf> {
        let (mut resolved, mut rest) = (PathBuf::from("/"), path.components());
        while let Some(part) = rest.next() {
            if part == Component::ParentDir {
                resolved.pop();
                continue;
            }
            resolved.push(part);
            if SYSTEM_MOUNTS.map(Path::new).contains(&self.mounts.containing(&resolved)?.point.as_path())
                && let Ok(target) = fs::read_link(self.file(&resolved))
            {
                return self.resolve(&resolved.parent()?.join(target).join(rest), links_left.checked_sub(1)?);
            }
        }
        Some(resolved)
    }

    pub(super) fn file(&self, path: impl AsRef<Path>) -> PathBuf {
        self.root.join(path.as_ref().strip_prefix("/").unwrap_or(path.as_ref()))
    }

    pub(super) fn read(&self, path: impl AsRef<Path>) -> String {
        text_of(&self.file(path))
    }

    /// Returns a program's output or the reason why it failed, from the cache if it has already run.
    pub(super) fn output(&mut self, command: &[&str]) -> Result<String, String> {
        let line = belay_proto::text::command(command);
        let run = |line: &String| {
            let began = Instant::now();
            let ended = Program::of_words(command, examined::PROGRAM_LIMIT).run();
            // Do not count the program's run time towards the cache's age. Otherwise the result of a program that hangs
            // would be stale at once, and each VM would wait for it again.
            self.read_at += began.elapsed();
            let ended = ended.map_err(|error| error.to_string())?;
            if ended.status.success() { Ok(ended.stdout) } else { Err(format!("this command fails: {line}")) }
        };
        self.outputs.entry(line).or_insert_with_key(run).clone()
    }
}

/// Reads a file, and returns an empty text if that fails.
pub(super) fn text_of(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).trim().to_owned()
}

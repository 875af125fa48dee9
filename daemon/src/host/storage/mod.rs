//! Finds storage settings that work today, but would break a failover or the next boot.
//!
//! The check starts from the disks of one VM, so storage that no VM uses is never reported. It uses only the mount
//! table, sysfs, configuration files and the output of `multipathd` and `iscsiadm`. It never touches the storage
//! itself, which may hang.

mod block;
mod nfs;
#[cfg(test)]
mod tests;

use belay_config::definition::{Pool, Source, VmDefinition, disks_without_flushes};
use belay_proto::Span;
use belay_proto::check::{Finding, FindingKind};
use belay_system::mounts::Mounts;
use belay_system::program::Program;
use nix::sys::stat::{major, minor};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// How long the VMs of a round share the cached mounts and program output, so that a thousand VMs do not run a thousand
/// programs.
const FRESH_FOR: Duration = Duration::from_secs(2);
/// The host cannot work without these file systems, so reading a symbolic link there adds no risk of hanging.
const SYSTEM_MOUNTS: [&str; 4] = ["/", "/dev", "/var", "/var/lib"];
const LINKS_MAX: u8 = 40;
const POOLS: &str = "/etc/libvirt/storage";

/// Checks one VM at a time, so that at most one thread can get stuck.
#[derive(Clone, Debug, Default)]
pub(crate) struct StorageChecks {
    /// `storage_timeout` of the configuration.
    pub(crate) timeout: Span,
    last: Arc<Mutex<Option<Storage>>>,
}

impl StorageChecks {
    /// The findings for the VM with this definition.
    pub(crate) async fn findings(&self, xml: String, within: Duration) -> Vec<Finding> {
        let (last, timeout) = (Arc::clone(&self.last), self.timeout);
        let checking = async {
            let mut last = last.lock_owned().await;
            let check = move || {
                last.take_if(|storage| storage.read_at.elapsed() > FRESH_FOR);
                let read = || Storage::new("/".into(), Mounts::read().unwrap_or_default());
                last.get_or_insert_with(read).findings(&xml, timeout)
            };
            tokio::task::spawn_blocking(check).await.ok()
        };
        let found = tokio::time::timeout(within, checking).await.ok().flatten();
        found.unwrap_or_else(|| vec![not_checked("its storage", "the check did not finish in time")])
    }
}

/// The finding for settings that could not be checked. Its kind is not `NotChecked`, which would cast doubt on whether
/// the VM can start here, and so could delay its recovery.
fn not_checked(what: &str, reason: &str) -> Finding {
    Finding::new(FindingKind::StorageSetting, format!("the settings of {what} were not checked, because {reason}"))
}

fn unsafe_cache(target: &str) -> Finding {
    let text = format!(
        "the disk {target} has cache='unsafe', so the loss of its host also loses writes that the guest has flushed: use \
         cache='none'"
    );
    Finding::new(FindingKind::UnsafeCache, text)
}

/// The cached facts about this host's storage.
#[derive(Debug)]
struct Storage {
    /// `/`, except in tests.
    root: PathBuf,
    mounts: Mounts,
    outputs: BTreeMap<String, Result<String, String>>,
    read_at: Instant,
}

impl Storage {
    fn new(root: PathBuf, mounts: Mounts) -> Self {
        Self { root, mounts, outputs: BTreeMap::new(), read_at: Instant::now() }
    }

    fn findings(&mut self, xml: &str, timeout: Span) -> Vec<Finding> {
        let mut found = BTreeSet::from_iter(disks_without_flushes(xml).iter().map(|target| unsafe_cache(target)));
        for disk in VmDefinition::read(xml).map(|vm| vm.disks).unwrap_or_default() {
            let Some(path) = disk.source.and_then(|source| self.path_of(&source)) else { continue };
            if !disk.optional {
                found.extend(nfs::at_boot(&self.read("/etc/fstab"), &path));
            }
            let Some(mount) = self.mounts.containing(&path) else { continue };
            if disk.writable {
                found.extend(nfs::of_mount(mount));
            }
            let device = match path.strip_prefix("/dev") {
                Ok(name) => Path::new("/sys/class/block").join(name),
                Err(_) => format!("/sys/dev/block/{}:{}", major(mount.device), minor(mount.device)).into(),
            };
            let device = self.file(device);
            found.extend(block::findings(self, &device, timeout));
        }
        found.into_iter().collect()
    }

    fn path_of(&self, source: &Source) -> Option<PathBuf> {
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

    fn file(&self, path: impl AsRef<Path>) -> PathBuf {
        self.root.join(path.as_ref().strip_prefix("/").unwrap_or(path.as_ref()))
    }

    fn read(&self, path: impl AsRef<Path>) -> String {
        text_of(&self.file(path))
    }

    /// Returns a program's output or the reason why it failed, from the cache if it has already run.
    fn output(&mut self, command: &[&str]) -> Result<String, String> {
        let line = belay_proto::text::command(command);
        let run = |line: &String| {
            let began = Instant::now();
            let ended = Program::of_words(command, super::PROGRAM_LIMIT).run();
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
fn text_of(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).trim().to_owned()
}

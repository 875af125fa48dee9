//! Finds storage settings that work today, but would break a failover or the next boot.
//!
//! The check starts from the disks of one VM, so storage that no VM uses is never reported. It uses only the mount
//! table, sysfs, configuration files and the output of `multipathd` and `iscsiadm`. It never touches the storage
//! itself, which may hang.

mod block;
mod nfs;
#[cfg(test)]
mod tests;
mod view;

use belay_config::definition::{VmDefinition, disks_without_flushes};
use belay_proto::Span;
use belay_proto::check::{Finding, FindingKind};
use belay_system::mounts::Mounts;
use nix::sys::stat::{major, minor};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use view::{Storage, not_checked};

/// How long the VMs of a round share the cached mounts and program output, so that a thousand VMs do not run a thousand
/// programs.
const FRESH_FOR: Duration = Duration::from_secs(2);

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

fn unsafe_cache(target: &str) -> Finding {
    let text = format!(
        "the disk {target} has cache='unsafe', so the loss of its host also loses writes that the guest has flushed: use \
         cache='none'"
    );
    Finding::new(FindingKind::UnsafeCache, text)
}

impl Storage {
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
}

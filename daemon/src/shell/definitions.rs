//! Keeps every definition of a VM that was in force in a file, as `cluster.conf` is kept. So a VM that was removed from the
//! cluster can be given back to libvirt.

use super::Shell;
use super::config_file::keep;
use belay_proto::control::{KEPT_DEFINITIONS, folder_of_vm};
use belay_proto::{DefinitionText, ServiceName};
use tokio::task::spawn_blocking;

impl Shell {
    /// One thread writes all of them. After a start they are the definitions of all VMs.
    pub(super) fn keep_definitions(&self, definitions: Vec<(ServiceName, u64, DefinitionText)>) {
        if definitions.is_empty() {
            return;
        }
        let folder = self.settings.state_dir.join(KEPT_DEFINITIONS);
        spawn_blocking(move || {
            for (vm, version, text) in definitions {
                if let Err(error) = keep(&folder.join(folder_of_vm(vm.name())), version, &text) {
                    tracing::warn!("version {version} of {vm} is not kept in {}: {error}", folder.display());
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn only_root_can_read_kept_definitions() {
        let state = tempfile::tempdir().unwrap();
        let folder = state.path().join(KEPT_DEFINITIONS);
        keep(&folder.join("web1"), 3, "<domain/>").unwrap();
        assert_eq!(fs::read_to_string(folder.join("web1/3")).unwrap(), "<domain/>");
        for private in [&folder, &folder.join("web1")] {
            assert_eq!(fs::metadata(private).unwrap().permissions().mode() & 0o777, 0o700);
        }
    }
}

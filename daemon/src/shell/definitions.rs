//! Archives the versions of each VM's definition in the state directory, as `config_file` does for `cluster.conf`.
//!
//! This allows a VM that was removed from the cluster to be defined in libvirt again.

use super::config_file::archive;
use super::state::{Definition, Shell};
use belay_proto::control::{KEPT_DEFINITIONS, folder_of_vm};
use belay_proto::text::clean;
use belay_system::lock;
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio::task::spawn_blocking;

impl Shell {
    /// Writes the definitions on a single thread, because after a start there is one for every VM.
    pub(super) fn archive_definitions(&self, definitions: Vec<Definition>) {
        if definitions.is_empty() {
            return;
        }
        let (folder, unsaved) = (self.settings.state_dir.join(KEPT_DEFINITIONS), Arc::clone(&self.unsaved_definitions));
        spawn_blocking(move || {
            for definition in definitions {
                if let Err(error) = write(&folder, &definition) {
                    let (vm, version) = (clean(definition.0.as_str()), definition.1);
                    tracing::warn!(
                        "cannot save version {version} of the definition of {vm} in {}: {error}; belayd will retry",
                        folder.display()
                    );
                    lock(&unsaved).push_back(definition);
                }
            }
        });
    }

    /// Retries the failed writes, unless the previous retry is still waiting for the disk.
    pub(super) fn retry_definitions(&self) {
        if self.unsaved_definitions.try_lock().is_ok_and(|unsaved| !unsaved.is_empty()) {
            let (folder, unsaved) =
                (self.settings.state_dir.join(KEPT_DEFINITIONS), Arc::clone(&self.unsaved_definitions));
            spawn_blocking(move || retry(&folder, &mut lock(&unsaved)));
        }
    }
}

fn write(folder: &Path, (vm, version, text): &Definition) -> io::Result<()> {
    archive(&folder.join(folder_of_vm(vm.name())), *version, text)
}

/// Stops at the first failure, because a full disk would refuse the others too. The failed definition goes to the back
/// of the queue, so that it cannot block the rest.
fn retry(folder: &Path, unsaved: &mut VecDeque<Definition>) {
    while let Some(definition) = unsaved.pop_front() {
        if write(folder, &definition).is_err() {
            return unsaved.push_back(definition);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::ServiceName;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn only_root_can_read_kept_definitions() {
        let state = tempfile::tempdir().unwrap();
        let folder = state.path().join(KEPT_DEFINITIONS);
        archive(&folder.join("web1"), 3, "<domain/>").unwrap();
        assert_eq!(fs::read_to_string(folder.join("web1/3")).unwrap(), "<domain/>");
        for private in [&folder, &folder.join("web1")] {
            assert_eq!(fs::metadata(private).unwrap().permissions().mode() & 0o777, 0o700);
        }
    }

    #[test]
    fn a_definition_that_cannot_be_written_waits_and_holds_up_no_other() {
        let state = tempfile::tempdir().unwrap();
        let folder = state.path();
        let mut unsaved =
            VecDeque::from(["a", "b"].map(|vm| (ServiceName::vm(vm).unwrap(), 1, "<domain/>".to_owned().into())));
        fs::write(folder.join("a"), "no folder").unwrap();
        (0..2).for_each(|_| retry(folder, &mut unsaved));
        assert!(folder.join("b/1").exists());
        fs::remove_file(folder.join("a")).unwrap();
        retry(folder, &mut unsaved);
        assert!(folder.join("a/1").exists() && unsaved.is_empty());
    }

    #[test]
    fn no_name_leads_out_of_the_folder() {
        assert_eq!(["..", "../configurations", "/etc"].map(folder_of_vm), ["%2E%2E", "..%2Fconfigurations", "%2Fetc"]);
    }
}

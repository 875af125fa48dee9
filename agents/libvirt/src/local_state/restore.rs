//! Restores a domain's TPM state and UEFI variables from the cluster's copy before it starts.
//!
//! libvirt uses whatever files it finds, and silently creates new ones if they are missing. A guest with a new TPM has
//! lost the keys of its encrypted disks, so the start fails if the files cannot be restored.
//!
//! An existing file is kept if it is on the same shared storage as before, or if the domain last ran on this host and
//! the file has changed since the cluster got its copy. A file that an administrator has deleted while the domain was off
//! is not restored, because that is how TPMs and variables are reset.

use super::LocalStateFiles;
use super::files::unpack;
use super::folders::{create_folder, state_of_tpm};
use super::links::{open, resolve};
use super::reading;
use crate::log::log;
use crate::same_storage;
use belay_config::definition::VmDefinition;
use belay_proto::local_state::{LocalState, LocalStateItem, PackedFiles, Part};
use belay_proto::text::word;
use belay_system::file::{self, Access};
use belay_system::lock;
use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The suffix under which replaced files are kept. They can be newer than the cluster's copy, if this host failed
/// before its last change was replicated.
const REPLACED: &str = ".replaced";
/// The suffix under which the content of a deleted file is kept.
const DELETED: &str = ".deleted";
/// By creating a file with this suffix, an administrator consents to a start from an older state.
const USE_OLDER: &str = ".use-older";
const CONSENT_LASTS: Duration = Duration::from_secs(3600);

impl LocalStateFiles {
    /// Writes the files that the domain had last, unless this host already has them.
    ///
    /// # Errors
    /// What cannot be restored, and which host has it. The domain must not start without it.
    pub(crate) fn restore(&self, domain: &VmDefinition, cluster_copy: &LocalState) -> Result<(), String> {
        let tpm = self.folders.tpm(domain).map(|location| (Part::Tpm, location));
        // A definition without an `<nvram>` path can still have variables, at libvirt's default location.
        let has_variables = domain.nvram.is_some() || cluster_copy.carried.contains_key(&Part::Variables);
        let variables = has_variables.then(|| (Part::Variables, self.folders.variables(domain)));
        for (part, location) in tpm.into_iter().chain(variables) {
            let own = || state_of_tpm(&location).ok().flatten();
            let exists = || own().is_some();
            let is_newer = |carried: &LocalStateItem| {
                let own = own().and_then(|file| file.metadata().ok());
                // The cluster's files are of no use if it could not get them.
                own.is_some_and(|own| carried.files.is_err() || carried.yields_to(reading::changed(&own)))
            };
            let is_on_same_storage = |carried: &LocalStateItem| {
                carried
                    .storage
                    .as_ref()
                    .is_some_and(|storage| same_storage::check(&self.paths, &location, storage).is_ok())
            };
            match (cluster_copy.carried.get(&part), &cluster_copy.ran_on) {
                (Some(carried), _) if cluster_copy.ran_here && is_newer(carried) => {}
                (Some(carried), _) if is_on_same_storage(carried) && exists() => {}
                (Some(carried), _) if carried.deleted || self.is_deleted_here(domain, part, cluster_copy) => self
                    .discard(domain, part, &location, carried)
                    .map_err(|error| format!("its deleted {} cannot be set aside: {error}", part.describe()))?,
                (Some(carried), from) => files_for(&location, carried, cluster_copy.older.get(&part))
                    .and_then(|files| self.write_part(domain, part, &location, files))
                    .map_err(|why| {
                        let from = from.as_deref().unwrap_or("the host that had it");
                        format!("its {} cannot be copied to this host from {from}: {why}", part.describe())
                    })?,
                // The cluster has no copy: the domain has never run, or not with this part.
                (None, _) => lock(&self.known(&domain.name)).new_tpm |= part == Part::Tpm && !exists(),
            }
        }
        Ok(())
    }

    /// Whether this host has reported a deletion that the order to start does not have yet.
    fn is_deleted_here(&self, domain: &VmDefinition, part: Part, cluster_copy: &LocalState) -> bool {
        let told = lock(&self.known(&domain.name)).told.get(&part).cloned().flatten();
        cluster_copy.ran_here && cluster_copy.has_rested && told.is_some_and(|told| told.deleted)
    }

    /// Makes libvirt create a part anew. The deleted content is left beside it, in case the deletion was a mistake.
    fn discard(&self, domain: &VmDefinition, part: Part, location: &Path, deleted: &LocalStateItem) -> io::Result<()> {
        let known = self.known(&domain.name);
        let mut known = lock(&known);
        known.new_tpm |= part == Part::Tpm;
        if let Some(file) = state_of_tpm(location)? {
            self.set_aside(location, &file)?;
        }
        let files = deleted.files.as_ref().ok().and_then(|files| unpack(files).ok());
        let Some((_, content)) = files.and_then(|files| files.into_iter().next()) else { return Ok(()) };
        let aside = with_suffix(location, DELETED);
        write(&aside, &content, None)?;
        log!("note: {} gets new {}; the deleted file is kept as {}", domain.name, part.describe(), aside.display());
        Ok(())
    }

    /// Moves the whole directory only if it is libvirt's own. One that the definition names may contain other files of the
    /// administrator.
    fn set_aside(&self, location: &Path, file: &Path) -> io::Result<()> {
        set_aside(if location.parent() == Some(&self.folders.tpms) { location } else { file })
    }

    /// Writes the cluster's copy of the TPM state or the UEFI variables to this host. An existing file with the same
    /// content is left alone, and one that differs is set aside first.
    fn write_part(
        &self,
        domain: &VmDefinition,
        part: Part,
        location: &Path,
        files: &PackedFiles,
    ) -> Result<(), String> {
        let files = unpack(files)?;
        let (name, content) = files.into_iter().next().ok_or("the cluster's copy of it is empty")?;
        // At the default location, the file's extension depends on the firmware, so keep the name that it had on the
        // last host.
        let own = location.with_file_name(&name);
        let location = if part == Part::Variables && domain.nvram.is_none() { &own } else { location };
        let known = self.known(&domain.name);
        // Hold the lock, so that the file watch reports no intermediate state.
        let _known = lock(&known);
        let replace = || {
            if let Some(file) = state_of_tpm(location)? {
                if open(&file).and_then(reading::content)? == content {
                    return Ok(());
                }
                self.set_aside(location, &file)?;
            }
            match &domain.tpm {
                Some(tpm) if part == Part::Tpm && !tpm.in_file => {
                    let version = if name.starts_with("tpm2") { "tpm2" } else { "tpm1.2" };
                    let folder = if tpm.state.is_some() { location.to_owned() } else { location.join(version) };
                    // The same modes as libvirt uses: swtpm's user must be able to enter the outer directory.
                    create_folder(location, 0o711)?;
                    create_folder(&folder, 0o700)?;
                    write(&folder.join(&name), &content, None)
                }
                Some(_) if part == Part::Tpm => write(location, &content, self.swtpm_user()),
                _ => write(location, &content, None),
            }
        };
        replace().map_err(|error: io::Error| format!("{}: {error}", location.display()))
    }
}

/// The newest files, or older ones if an administrator accepts them.
fn files_for<'a>(
    location: &Path,
    carried: &'a LocalStateItem,
    older: Option<&'a PackedFiles>,
) -> Result<&'a PackedFiles, String> {
    let (Err(why), Some(older)) = (&carried.files, older) else { return carried.files.as_ref().map_err(Clone::clone) };
    if is_older_accepted(location) {
        return Ok(older);
    }
    let consent = word(&with_suffix(location, USE_OLDER).display().to_string());
    Err(format!("{why}. To start with an older state and lose the changes since, run on one host: touch {consent}"))
}

/// Whether root has recently created the consent file. It expires, so that it does not apply to a later failure.
fn is_older_accepted(location: &Path) -> bool {
    let is_recent =
        |file: &fs::Metadata| file.modified().is_ok_and(|at| at.elapsed().unwrap_or_default() < CONSENT_LASTS);
    with_suffix(location, USE_OLDER).symlink_metadata().is_ok_and(|file| file.uid() == 0 && is_recent(&file))
}

/// Renames a file or directory to `.replaced`, overwriting an earlier one of that name.
fn set_aside(location: &Path) -> io::Result<()> {
    refuse_foreign_links(location)?;
    let aside = with_suffix(location, REPLACED);
    remove(&aside)?;
    file::rename(location, &aside)?;
    log!(
        "note: the cluster has a different version of {}; this host's version was moved to {}",
        location.display(),
        aside.display()
    );
    Ok(())
}

/// QEMU's user owns some of these directories, and must not make root write elsewhere by replacing one with a link.
fn refuse_foreign_links(path: &Path) -> io::Result<()> {
    let existing = path.ancestors().skip(1).find(|folder| folder.symlink_metadata().is_ok());
    existing.map_or(Ok(()), |folder| resolve(folder).map(drop))
}

fn remove(path: &Path) -> io::Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Atomically writes a file that only its owner can read. Without a `user`, it gets the owner of its directory.
fn write(path: &Path, content: &[u8], user: Option<u32>) -> io::Result<()> {
    refuse_foreign_links(path)?;
    let folder = path.parent().unwrap_or(path);
    create_folder(folder, 0o711)?;
    // libvirt normally hands the file to QEMU's user at the start, but not with `dynamic_ownership = 0`. So inherit the
    // directory's owner.
    let owner = folder.metadata()?;
    file::replace(
        path,
        content,
        Access { user: user.or(Some(owner.uid())), group: Some(owner.gid()), ..Access::PRIVATE },
    )
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(suffix);
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local_state::files::{Files, pack};
    use crate::paths::StorageProber;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    const UUID: &str = "be1a0000-0000-4000-8000-000000000001";

    /// A host that has web1 defined, with a TPM and firmware.
    struct Host {
        folder: tempfile::TempDir,
        local_state: Arc<LocalStateFiles>,
    }

    impl Host {
        fn new() -> Self {
            let folder = tempfile::tempdir().expect("a folder");
            let uri = format!("qemu:///embed?root={}", folder.path().display());
            let local_state =
                LocalStateFiles::start(&uri, StorageProber::default(), Arc::default()).expect("it has files");
            Self { folder, local_state }
        }

        fn path(&self, name: &str) -> PathBuf {
            self.folder.path().join("lib").join(name)
        }

        fn read(&self, name: &str) -> Option<String> {
            fs::read_to_string(self.path(name)).ok()
        }

        fn write(&self, name: &str, content: &str) {
            let path = self.path(name);
            fs::create_dir_all(path.parent().expect("a folder"))
                .and_then(|()| fs::write(path, content))
                .expect("written");
        }

        fn restore(&self, had: &LocalState) -> Result<(), String> {
            let variables = self.path("qemu/nvram/web1_VARS.fd");
            let xml = format!(
                "<domain><name>web1</name><uuid>{UUID}</uuid><os><nvram>{}</nvram></os><devices><tpm model='tpm-crb'>
                 <backend type='emulator'/></tpm></devices></domain>",
                variables.display()
            );
            self.local_state.restore(&VmDefinition::read(&xml).expect("a definition"), had)
        }
    }

    fn tpm() -> String {
        format!("swtpm/{UUID}/tpm2/tpm2-00.permall")
    }

    fn carried(name: &str, content: &str) -> LocalStateItem {
        let files = pack(&Files::from([(name.to_owned(), content.as_bytes().to_vec())]));
        LocalStateItem::new(files)
    }

    /// The domain ran on another host.
    fn from_node1() -> LocalState {
        let tpm = (Part::Tpm, carried("tpm2-00.permall", "keys"));
        let variables = (Part::Variables, carried("web1_VARS.fd", "boot order"));
        let carried = BTreeMap::from([tpm, variables]);
        LocalState { ran_on: Some("node1".to_owned()), carried, ..LocalState::default() }
    }

    #[test]
    fn a_host_gets_what_the_domain_had_and_keeps_what_it_replaces() {
        let host = Host::new();
        host.write(&tpm(), "old keys");
        host.write(&format!("swtpm/{UUID}/tpm2/.lock"), "");
        host.write("qemu/nvram/web1_VARS.fd.new", "draft");
        assert_eq!(host.restore(&from_node1()), Ok(()));
        assert_eq!(host.read("qemu/nvram/web1_VARS.fd.new").as_deref(), Some("draft"));
        assert_eq!(host.read(&tpm()).as_deref(), Some("keys"));
        assert_eq!(host.read(&format!("swtpm/{UUID}.replaced/tpm2/tpm2-00.permall")).as_deref(), Some("old keys"));
        assert_eq!(host.read("qemu/nvram/web1_VARS.fd").as_deref(), Some("boot order"));
        assert_eq!(host.restore(&from_node1()), Ok(()), "the start is repeated");
        let kept = host.read(&format!("swtpm/{UUID}.replaced/tpm2/tpm2-00.permall"));
        assert_eq!(kept.as_deref(), Some("old keys"), "equal files replace nothing");
    }

    #[test]
    fn the_host_that_ran_the_domain_last_has_the_newest_and_gets_only_what_it_lacks() {
        let host = Host::new();
        host.write(&tpm(), "newer keys");
        let had = LocalState { ran_here: true, ran_on: None, ..from_node1() };
        assert_eq!(host.restore(&had), Ok(()));
        assert_eq!(host.read(&tpm()).as_deref(), Some("newer keys"));
        assert_eq!(host.read("qemu/nvram/web1_VARS.fd").as_deref(), Some("boot order"));
    }

    #[test]
    fn the_last_host_gets_the_clusters_copy_if_its_own_file_is_older_or_empty() {
        let host = Host::new();
        for (own, age_of_copy, wanted) in [("restored", 0, "keys"), ("", 1, "keys"), ("newer", 1, "newer")] {
            host.write(&tpm(), own);
            let written = host.path(&tpm()).metadata().expect("a file").mtime().unsigned_abs() * 1000;
            let mut had = LocalState { ran_here: true, ran_on: None, ..from_node1() };
            let changed = belay_proto::Timestamp(written + 1000 - age_of_copy * 2000);
            had.carried.values_mut().for_each(|carried| carried.changed = Some(changed));
            assert_eq!((host.restore(&had), host.read(&tpm()).as_deref()), (Ok(()), Some(wanted)), "{own}");
        }
    }

    #[test]
    fn what_was_deleted_on_the_last_host_is_not_restored_on_another_one() {
        let (host, mut had) = (Host::new(), from_node1());
        host.write(&tpm(), "older keys");
        had.carried.values_mut().for_each(|carried| carried.deleted = true);
        assert_eq!(host.restore(&had), Ok(()));
        assert_eq!((host.read(&tpm()), host.read("qemu/nvram/web1_VARS.fd")), (None, None));
        assert_eq!(host.read(&format!("swtpm/{UUID}.deleted")).as_deref(), Some("keys"));
        host.write(&tpm(), "put back by hand");
        assert_eq!(host.restore(&LocalState { ran_here: true, ran_on: None, ..had }), Ok(()));
        assert_eq!(host.read(&tpm()).as_deref(), Some("put back by hand"));
    }

    #[test]
    fn a_domain_does_not_start_with_a_new_tpm_if_another_host_has_the_old_one() {
        let host = Host::new();
        let mut had = from_node1();
        had.carried.insert(Part::Tpm, LocalStateItem::new(Err("it is too large".to_owned())));
        let refused = "its TPM's state cannot be copied to this host from node1: it is too large";
        assert_eq!(host.restore(&had), Err(refused.to_owned()));
        assert_eq!(host.read(&tpm()), None);
        had.carried.remove(&Part::Tpm);
        assert_eq!(host.restore(&had), Ok(()), "it had none, so libvirt creates one");
    }

    #[test]
    #[ignore = "needs root"]
    fn a_domain_starts_with_an_older_tpm_only_if_an_administrator_accepts_that() {
        let (host, mut had) = (Host::new(), from_node1());
        let unreadable = LocalStateItem::new(Err("it cannot be read".to_owned()));
        had.older.extend(had.carried.insert(Part::Tpm, unreadable).and_then(|old| Some((Part::Tpm, old.files.ok()?))));
        let consent = format!("swtpm/{UUID}.use-older");
        assert!(host.restore(&had).is_err_and(|why| why.ends_with(&consent)));
        host.write(&consent, "");
        assert_eq!((host.restore(&had), host.read(&tpm()).as_deref()), (Ok(()), Some("keys")));
    }

    #[test]
    fn other_files_in_the_folder_that_a_definition_names_for_its_tpm_stay() {
        let host = Host::new();
        host.write("web1/tpm2-00.permall", "old keys");
        host.write("web1/disk", "data");
        let source = format!("<source type='dir' path='{}'/>", host.path("web1").display());
        let xml = format!(
            "<domain><name>web1</name><devices><tpm><backend type='emulator'>{source}</backend></tpm></devices></domain>"
        );
        assert_eq!(host.local_state.restore(&VmDefinition::read(&xml).expect("a definition"), &from_node1()), Ok(()));
        assert_eq!(host.read("web1/tpm2-00.permall").as_deref(), Some("keys"));
        assert_eq!(host.read("web1/disk").as_deref(), Some("data"));
    }

    #[test]
    fn what_lies_on_shared_storage_is_used_as_it_is() {
        let host = Host::new();
        host.write(&tpm(), "newest keys");
        let location = host.path(&format!("swtpm/{UUID}"));
        let storage = same_storage::identity(&StorageProber::default(), &location);
        assert!(storage.is_some());
        let mut had = from_node1();
        had.carried.entry(Part::Tpm).and_modify(|carried| carried.storage = storage);
        assert_eq!(host.restore(&had), Ok(()));
        assert_eq!(host.read(&tpm()).as_deref(), Some("newest keys"));
        had.carried.entry(Part::Tpm).and_modify(|carried| carried.storage = Some("another one".to_owned()));
        assert_eq!(host.restore(&had), Ok(()));
        assert_eq!(host.read(&tpm()).as_deref(), Some("keys"), "only the path is the same");
    }
}

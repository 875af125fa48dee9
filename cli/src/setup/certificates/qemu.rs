//! Certificates with which QEMU encrypts the memory of a migrating VM.
//!
//! They have an authority of their own. QEMU can read its keys, and a guest that breaks out of QEMU must not get a
//! certificate with which libvirt gives it the rights of root.

use super::authority::{Authority, Holder};
use super::libvirt::{OWN_FOLDER, PKI};
use super::trust::{self, Trust};
use crate::setup::files::{create, rename, write, write_for};
use crate::shared::console::Failure;
use belay_system::Scratch;
use belay_system::migration_keys::{FOLDER, KEYS, MARK, qemu_group};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const TRUSTED: &str = "ca-cert.pem";
const CERTIFICATES: [&str; 2] = ["server-cert.pem", "client-cert.pem"];
const EXPLANATION: &str = "Belay made these certificates, and replaces them when the cluster renews its secrets.\n\
                           Without this file, Belay leaves the folder alone, and does not encrypt migrations of this host.\n";

/// QEMU's certificates on this host.
pub(crate) struct QemuCertificates {
    folder: PathBuf,
    authority: PathBuf,
}

impl QemuCertificates {
    pub(crate) fn of_this_host() -> Self {
        Self { folder: FOLDER.into(), authority: Path::new(PKI).join(OWN_FOLDER).join("qemu-authority.pem") }
    }

    /// The authority of this host's cluster. Clusters that an older version has set up have none before their first renewal.
    pub(crate) fn authority(&self) -> Option<Authority> {
        Authority::from_pem(&fs::read_to_string(&self.authority).ok()?)
    }

    /// Makes it the authority of this host.
    pub(crate) fn store(&self, authority: &Authority) -> Result<(), Failure> {
        write(&self.authority, authority.to_pem().as_bytes(), 0o600)
    }

    pub(crate) fn trust(&self, trust: Trust, authority: &Authority) -> Result<(), Failure> {
        if self.is_ours() { trust::change(&self.folder.join(TRUSTED), trust, authority) } else { Ok(()) }
    }

    /// Replaces the certificates that Belay made. The key stays, so a migration that begins meanwhile finds a pair.
    pub(crate) fn certify_again(&self, authority: &Authority, holder: Holder<'_>) -> Result<(), Failure> {
        if self.is_ours() { fill(&self.folder, authority, holder) } else { Ok(()) }
    }

    /// Gives QEMU certificates, unless it has some. The folder appears whole.
    pub(crate) fn create(&self, authority: &Authority, holder: Holder<'_>) -> Result<(), Failure> {
        if self.folder.symlink_metadata().is_ok() || qemu_group().is_none() {
            return Ok(());
        }
        let failed = |error| Failure::of_file("write", &self.folder, &error);
        let above = self.folder.parent().unwrap_or(Path::new("/"));
        create(above).map_err(failed)?;
        let new = Scratch::folder_in(above).map_err(failed)?;
        write(&new.path().join(MARK), EXPLANATION.as_bytes(), 0o644)?;
        write(&new.path().join(TRUSTED), authority.certificate.as_bytes(), 0o644)?;
        fill(new.path(), authority, holder)?;
        fs::set_permissions(new.path(), Permissions::from_mode(0o755)).map_err(failed)?;
        rename(new.path(), &self.folder)
    }

    /// Takes away what Belay made, and returns the file of the authority.
    pub(crate) fn remove(self) -> Result<PathBuf, Failure> {
        if self.is_ours() {
            let failed = |error| Failure::of_file("write", &self.folder, &error);
            let files = KEYS.iter().chain(&CERTIFICATES).chain(&[TRUSTED, MARK]).map(|name| self.folder.join(name));
            files.filter(|file| file.exists()).try_for_each(fs::remove_file).map_err(failed)?;
            // It stays if an administrator has put other files there.
            let _ = fs::remove_dir(&self.folder);
        }
        Ok(self.authority)
    }

    fn is_ours(&self) -> bool {
        self.folder.join(MARK).exists()
    }
}

fn fill(folder: &Path, authority: &Authority, holder: Holder<'_>) -> Result<(), Failure> {
    let old_key = fs::read_to_string(folder.join(KEYS[0])).ok();
    let (certificate, key) = authority.sign(holder, old_key.as_deref())?;
    KEYS.iter().try_for_each(|name| write_for(qemu_group(), &folder.join(name), key.as_bytes(), 0o640))?;
    CERTIFICATES.iter().try_for_each(|name| write(&folder.join(name), certificate.as_bytes(), 0o644))
}

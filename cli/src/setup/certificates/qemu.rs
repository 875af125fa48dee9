//! Certificates with which QEMU encrypts the memory of a migrating VM.
//!
//! They have a separate CA. QEMU can read their keys, and a guest that escapes from QEMU must not obtain a certificate
//! that libvirt accepts, because that would give it root on every host.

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
                           Without this file, Belay leaves the folder alone, and tunnels the migrations of this host.\n";

/// QEMU's certificates on this host.
pub(crate) struct QemuCertificates {
    folder: PathBuf,
    authority: PathBuf,
}

impl QemuCertificates {
    pub(crate) fn of_this_host() -> Self {
        Self { folder: FOLDER.into(), authority: Path::new(PKI).join(OWN_FOLDER).join("qemu-authority.pem") }
    }

    /// The cluster's CA for QEMU. A cluster that an older version set up has none until its first key rotation.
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

    /// Reissues the certificates if Belay made them. The key is reused, so a migration that starts meanwhile still
    /// finds a matching pair.
    pub(crate) fn certify_again(&self, authority: &Authority, holder: Holder<'_>) -> Result<(), Failure> {
        if self.is_ours() { fill(&self.folder, authority, holder) } else { Ok(()) }
    }

    /// Creates QEMU's certificates, unless their directory exists. It is filled under another name and then renamed, so
    /// QEMU never sees it incomplete.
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

    /// Removes the certificates if Belay made them. Returns the path of the CA's file, which the caller must deal with.
    pub(crate) fn remove(self) -> Result<PathBuf, Failure> {
        if self.is_ours() {
            let failed = |error| Failure::of_file("write", &self.folder, &error);
            let files = KEYS.iter().chain(&CERTIFICATES).chain(&[TRUSTED, MARK]).map(|name| self.folder.join(name));
            files.filter(|file| file.exists()).try_for_each(fs::remove_file).map_err(failed)?;
            // This fails harmlessly if an administrator has put other files there.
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

//! The files of libvirt's certificates on this host.

use super::authority::{Authority, Holder, blocks, is_of_belay, is_surely_of_belay};
use super::openssl;
use super::trust::{self, Trust};
use crate::setup::files::write;
use crate::shared::console::Failure;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

pub(super) const PKI: &str = "/etc/pki";
/// For the keys of the authorities, below [`PKI`].
pub(super) const OWN_FOLDER: &str = "belay/private";

/// A certificate and its key, below the folder in which libvirt looks for them.
#[derive(Clone, Copy)]
pub(super) struct Pair {
    pub(crate) certificate: &'static str,
    pub(crate) key: &'static str,
}

/// libvirt does not need this key. Older versions of Belay kept theirs there, and so does OpenSSL for a company's authority.
pub(super) const AUTHORITY: Pair = Pair { certificate: "CA/cacert.pem", key: "CA/private/cakey.pem" };
pub(super) const SERVER: Pair = Pair { certificate: "libvirt/servercert.pem", key: "libvirt/private/serverkey.pem" };
pub(super) const CLIENT: Pair = Pair { certificate: "libvirt/clientcert.pem", key: "libvirt/private/clientkey.pem" };

/// The certificates of a host, in the folder where libvirt looks for them.
pub(crate) struct Certificates(pub(crate) PathBuf);

impl Certificates {
    pub(crate) fn of_this_host() -> Self {
        Self(PKI.into())
    }

    /// The authority of this host's cluster, if Belay made it.
    pub(crate) fn authority(&self) -> Option<Authority> {
        let trusted = self.read(AUTHORITY.certificate)?;
        let own = fs::read_to_string(self.authority_file()).ok().and_then(|text| Authority::from_pem(&text));
        own.filter(|own| trusted.contains(own.certificate.trim())).or_else(|| self.former_authority())
    }

    /// The authority as older versions kept it.
    fn former_authority(&self) -> Option<Authority> {
        let (trusted, key) = (self.read(AUTHORITY.certificate)?, self.read(AUTHORITY.key)?);
        let certificate = blocks(&trusted).next()?.to_owned();
        self.is_made_by_belay(AUTHORITY).then_some(Authority { certificate, key })
    }

    /// Whether libvirt trusts an authority of Belay, which a renewal must replace. The key of that authority may be gone.
    pub(crate) fn are_renewable(&self) -> Result<bool, Failure> {
        let file = self.0.join(AUTHORITY.certificate);
        let trusted = match fs::read_to_string(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            text => text.map_err(|error| Failure::of_file("read", &file, &error))?,
        };
        let any = blocks(&trusted).try_fold(false, |any, block| is_surely_of_belay(block).map(|ours| any || ours))?;
        if any {
            [SERVER, CLIENT].into_iter().try_for_each(|pair| self.refuse_others(pair))?;
        }
        Ok(any)
    }

    /// Makes it the only authority of a host that is in no cluster yet.
    pub(crate) fn store(&self, authority: &Authority) -> Result<(), Failure> {
        self.refuse_others(AUTHORITY)?;
        self.sign_with(authority)?;
        write(&self.0.join(AUTHORITY.certificate), authority.certificate.as_bytes(), 0o644)
    }

    /// Keeps an authority for further hosts, in the place of the one before.
    pub(crate) fn sign_with(&self, authority: &Authority) -> Result<(), Failure> {
        write(&self.authority_file(), authority.to_pem().as_bytes(), 0o600)?;
        if self.former_authority().is_some() { self.remove(AUTHORITY.key) } else { Ok(()) }
    }

    pub(crate) fn trust(&self, trust: Trust, authority: &Authority) -> Result<(), Failure> {
        trust::change(&self.0.join(AUTHORITY.certificate), trust, authority)
    }

    /// Gives this host certificates of an authority. Its keys stay, so libvirt finds a pair at each moment.
    pub(crate) fn certify(&self, authority: &Authority, holder: Holder<'_>) -> Result<(), Failure> {
        for pair in [SERVER, CLIENT] {
            self.refuse_others(pair)?;
            let (certificate, key) = authority.sign(holder, self.read(pair.key).as_deref())?;
            // A key alone could be an administrator's, and the command could not be repeated after an interruption.
            write(&self.0.join(pair.certificate), certificate.as_bytes(), 0o644)?;
            write(&self.0.join(pair.key), key.as_bytes(), 0o600)?;
        }
        Ok(())
    }

    /// The files that Belay made. Each key comes before its certificate: a key alone could be an administrator's.
    pub(crate) fn ours(&self) -> Vec<PathBuf> {
        let ours = [AUTHORITY, SERVER, CLIENT].into_iter().filter(|pair| self.is_ours(*pair));
        let mut files: Vec<_> = ours.flat_map(|pair| self.present(pair)).collect();
        files.extend(Some(self.authority_file()).filter(|file| file.exists()));
        files.reverse();
        files
    }

    fn authority_file(&self) -> PathBuf {
        self.0.join(OWN_FOLDER).join("libvirt-authority.pem")
    }

    pub(super) fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.0.join(name)).ok()
    }

    fn remove(&self, name: &str) -> Result<(), Failure> {
        let file = self.0.join(name);
        match fs::remove_file(&file) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(Failure::of_file("remove", &file, &error)),
            _ => Ok(()),
        }
    }

    /// The files of a pair that exist.
    pub(super) fn present(&self, pair: Pair) -> impl Iterator<Item = PathBuf> {
        let files = [pair.certificate, pair.key].map(|name| self.0.join(name));
        files.into_iter().filter(|file| file.symlink_metadata().is_ok())
    }

    /// Whether Belay may replace a pair, or take it away. An administrator may have added other authorities to the file.
    pub(super) fn is_ours(&self, pair: Pair) -> bool {
        self.is_made_by_belay(pair)
            && self.read(pair.certificate).is_some_and(|text| blocks(&text).skip(1).all(is_of_belay))
    }

    /// An administrator may have put the key of a company beside a certificate of Belay.
    fn is_made_by_belay(&self, pair: Pair) -> bool {
        let [certificate, key] = [pair.certificate, pair.key].map(|name| self.0.join(name));
        self.read(pair.certificate).is_some_and(|text| is_of_belay(&text))
            && (key.symlink_metadata().is_err() || openssl::belong_together(&certificate, &key))
    }

    fn refuse_others(&self, pair: Pair) -> Result<(), Failure> {
        let Some(file) = self.present(pair).next() else { return Ok(()) };
        if self.is_ours(pair) {
            return Ok(());
        }
        Err(Failure::of(format!("Belay did not make {}, and leaves it alone. Move it away first", file.display())))
    }
}

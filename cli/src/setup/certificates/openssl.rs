//! Runs the `openssl` program to create and verify certificates.

use crate::shared::console::Failure;
use belay_system::describe;
use belay_system::file::Scratch;
use belay_system::program::Program;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A temporary directory for openssl's files, including keys. It is removed on drop.
///
/// If the command is killed, the directory stays until the next command runs, and only this user can read it.
pub(super) struct TemporaryFolder(Scratch);

impl TemporaryFolder {
    pub(super) fn open(name: &str, alternatives: &str) -> Result<Self, Failure> {
        let folder = Scratch::folder_in(&std::env::temp_dir());
        let work = Self(folder.map_err(|error| failed(&describe(&error)))?);
        let alternatives = if alternatives.is_empty() { "DNS:none" } else { alternatives };
        let settings = include_str!("../openssl.cnf").replace("@NAME@", name).replace("@ALTERNATIVES@", alternatives);
        work.write("settings", &settings)?;
        work.write("index", "")?;
        Ok(work)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(self.path(name));
        file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| failed(&describe(&error)))
    }

    pub(super) fn read(&self, name: &str) -> Result<String, Failure> {
        fs::read_to_string(self.path(name)).map_err(|error| failed(&describe(&error)))
    }

    pub(super) fn openssl(&self, arguments: &str) -> Result<(), Failure> {
        stdout_or_error(openssl().args(arguments.split(' ')).args(["-config", "settings"]).current_dir(self.0.path()))
            .map(|_| ())
            .map_err(|reason| failed(&reason))
    }
}

/// The distinguished name of the authority that signed a certificate.
pub(super) fn issuer(certificate: &str) -> Option<String> {
    let said =
        openssl().args(["x509", "-noout", "-issuer", "-nameopt", "RFC2253"]).input(certificate).run().ok()?.stdout;
    Some(said.trim().strip_prefix("issuer=")?.trim().to_owned())
}

/// Whether a key belongs to a certificate. The empty `-passin` keeps openssl from prompting for an encrypted key.
pub(super) fn belong_together(certificate: &Path, key: &Path) -> bool {
    let public = |arguments: &[&str], file| stdout_or_error(openssl().args(arguments).arg("-in").arg(file)).ok();
    let of_key = public(&["pkey", "-pubout", "-passin", "pass:"], key);
    of_key.is_some() && of_key == public(&["x509", "-noout", "-pubkey"], certificate)
}

/// Why a host that trusts these authorities would refuse a certificate for this purpose.
pub(super) fn refusal(authorities: &Path, purpose: &[&str], certificate: &Path) -> Option<String> {
    let said = stdout_or_error(openssl().arg("verify").arg("-CAfile").arg(authorities).args(purpose).arg(certificate))
        .err()?;
    let reason = said.lines().find_map(|line| Some(line.split_once("lookup: ")?.1));
    Some(reason.unwrap_or(&said).to_owned())
}

/// Runs in the foreground, because openssl may prompt for a key's password on the terminal.
fn openssl() -> Program {
    Program::new("openssl", Duration::from_secs(300)).in_foreground()
}

/// What openssl prints, or its error.
fn stdout_or_error(openssl: Program) -> Result<String, String> {
    let ended = openssl.run().map_err(|error| error.to_string())?;
    if ended.status.success() { Ok(ended.stdout.trim().to_owned()) } else { Err(ended.stderr.trim().to_owned()) }
}

fn failed(reason: &str) -> Failure {
    Failure::of(format!("cannot create a certificate: {reason}"))
}

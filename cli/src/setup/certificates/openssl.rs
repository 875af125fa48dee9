//! openssl makes the certificates, and judges those that are there.

use crate::shared::client::describe;
use crate::shared::console::Failure;
use belay_system::Scratch;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A folder for openssl's files, keys included. It ends with this value. If the command is killed, it stays until the
/// next one, and only this user can look into it.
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
        let mut command = Command::new("openssl");
        command.args(arguments.split(' ')).args(["-config", "settings"]).current_dir(self.0.path());
        said(&mut command).map(|_| ()).map_err(|reason| failed(&reason))
    }
}

/// The distinguished name of the authority that signed a certificate.
pub(super) fn issuer(certificate: &str) -> Option<String> {
    let mut command = Command::new("openssl");
    command.args(["x509", "-noout", "-issuer", "-nameopt", "RFC2253"]);
    let mut openssl = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;
    // openssl reads only the first certificate.
    let _ = openssl.stdin.take()?.write_all(certificate.as_bytes());
    let said = openssl.wait_with_output().ok()?.stdout;
    Some(String::from_utf8_lossy(&said).trim().strip_prefix("issuer=")?.trim().to_owned())
}

/// Whether a key is that of a certificate. openssl must not ask for the password of an encrypted one.
pub(super) fn belong_together(certificate: &Path, key: &Path) -> bool {
    let public = |arguments: &[&str], file| said(Command::new("openssl").args(arguments).arg("-in").arg(file)).ok();
    let of_key = public(&["pkey", "-pubout", "-passin", "pass:"], key);
    of_key.is_some() && of_key == public(&["x509", "-noout", "-pubkey"], certificate)
}

/// Why a host that trusts these authorities would refuse a certificate for this purpose.
pub(super) fn refusal(authorities: &Path, purpose: &[&str], certificate: &Path) -> Option<String> {
    let mut command = Command::new("openssl");
    command.arg("verify").arg("-CAfile").arg(authorities).args(purpose).arg(certificate);
    let said = said(&mut command).err()?;
    let reason = said.lines().find_map(|line| Some(line.split_once("lookup: ")?.1));
    Some(reason.unwrap_or(&said).to_owned())
}

/// What openssl prints, or its error.
fn said(command: &mut Command) -> Result<String, String> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("openssl: {}", describe(&error)))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn failed(reason: &str) -> Failure {
    Failure::of(format!("no certificate can be made: {reason}"))
}

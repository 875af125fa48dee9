//! Fetches the certificate of a TLS server, such as a BMC, without sending it anything else.

use crate::program::Program;
use std::time::Duration;

/// A certificate that nobody has vouched for.
#[derive(Debug)]
pub struct Certificate {
    /// Its SHA-256 fingerprint, as pairs of capital hexadecimal digits with colons between them.
    pub fingerprint: String,
    /// Its public key, in PEM form.
    pub public_key: String,
}

/// Why a server must not get a password.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The server does not answer, or `openssl` is missing.
    #[error("its certificate cannot be fetched: {0}")]
    Unavailable(String),
    /// It has another certificate than the confirmed one.
    #[error(
        "its certificate has changed, so the password was not sent. If the BMC itself shows the fingerprint {0}, store that \
         as the device's ssl_fingerprint"
    )]
    Changed(String),
}

impl Certificate {
    /// The certificate at `HOST:PORT`.
    ///
    /// # Errors
    /// When there is none within this time.
    pub fn fetch(endpoint: &str, within: Duration) -> Result<Self, CertificateError> {
        let openssl = |arguments: &[&str], input: &str| {
            let ended = Program::new("openssl", within).args(arguments).input(input).run();
            ended.map(|ended| ended.stdout).map_err(|error| CertificateError::Unavailable(error.to_string()))
        };
        let handshake = openssl(&["s_client", "-connect", endpoint], "")?;
        let said = openssl(&["x509", "-noout", "-fingerprint", "-sha256", "-pubkey"], &handshake)?;
        let (fingerprint, key): (Vec<&str>, Vec<&str>) = said.lines().partition(|line| line.contains("Fingerprint="));
        let no_answer = || CertificateError::Unavailable(format!("{endpoint} does not answer with TLS"));
        let (_, fingerprint) = fingerprint.first().and_then(|line| line.split_once('=')).ok_or_else(no_answer)?;
        Ok(Self { fingerprint: fingerprint.to_owned(), public_key: key.join("\n") + "\n" })
    }

    /// Checks that the certificate at `HOST:PORT` has this fingerprint, in upper or lower case, with or without colons.
    ///
    /// # Errors
    /// When it has another one, or cannot be fetched.
    pub fn confirm(endpoint: &str, fingerprint: &str, within: Duration) -> Result<(), CertificateError> {
        let found = Self::fetch(endpoint, within)?.fingerprint;
        let is_same = found.replace(':', "").eq_ignore_ascii_case(&fingerprint.trim().replace(':', ""));
        if is_same { Ok(()) } else { Err(CertificateError::Changed(found)) }
    }
}

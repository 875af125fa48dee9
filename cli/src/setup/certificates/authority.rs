//! An authority that Belay makes. It signs the certificates of the hosts.

use super::openssl::{self, TemporaryFolder};
use crate::shared::console::Failure;
use serde::{Deserialize, Serialize};

/// The name of each authority of Belay begins so. It tells Belay's certificates from those of an administrator.
const NAME: &str = "Belay cluster";
const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
/// The clocks of the hosts may differ, and a certificate that expires would stop all migrations.
const VALID: &str = "-startdate 20200101000000Z -enddate 20991231235959Z -notext -batch";

/// The certificate and the key of an authority.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Authority {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

/// The host that a certificate is for.
#[derive(Clone, Copy)]
pub(crate) struct Holder<'a> {
    pub(crate) name: &'a str,
    /// Where the other hosts reach it: an IP address, or a name.
    pub(crate) address: &'a str,
}

impl Authority {
    /// The first one of a cluster. Hosts with an older version of Belay know it only by its exact name.
    pub(crate) fn first() -> Result<Self, Failure> {
        Self::named(NAME)
    }

    /// One with a name of its own. A host that trusts two authorities finds the right one by that.
    pub(crate) fn unique() -> Result<Self, Failure> {
        Self::named(&format!("{NAME} {}", uuid::Uuid::new_v4().simple()))
    }

    pub(crate) fn named(name: &str) -> Result<Self, Failure> {
        let work = TemporaryFolder::open(name, "")?;
        work.openssl(&format!("req -new {NEW_KEY} -keyout key -out request"))?;
        work.openssl(&format!("ca -selfsign {VALID} -extensions authority -keyfile key -in request -out certificate"))?;
        Ok(Self { certificate: work.read("certificate")?, key: work.read("key")? })
    }

    /// Reads the text of [`Authority::to_pem`].
    pub(super) fn from_pem(text: &str) -> Option<Self> {
        match blocks(text).collect::<Vec<_>>()[..] {
            [certificate, key] => Some(Self { certificate: certificate.to_owned(), key: key.to_owned() }),
            _ => None,
        }
    }

    /// Certificate and key in one text, so that they can be replaced in one step.
    pub(super) fn to_pem(&self) -> String {
        format!("{}{}", self.certificate, self.key)
    }

    /// The certificate of a host, and its key: the given one, or a new one.
    pub(crate) fn sign(&self, holder: Holder<'_>, key: Option<&str>) -> Result<(String, String), Failure> {
        let Holder { name, address } = holder;
        let kind = if address.parse::<std::net::IpAddr>().is_ok() { "IP" } else { "DNS" };
        let work = TemporaryFolder::open(name, &format!("DNS:{name},{kind}:{address}"))?;
        work.write("authority", &self.certificate)?;
        work.write("authority-key", &self.key)?;
        match key {
            Some(key) => work.write("key", key).and_then(|()| work.openssl("req -new -key key -out request"))?,
            None => work.openssl(&format!("req -new {NEW_KEY} -keyout key -out request"))?,
        }
        work.openssl(&format!(
            "ca {VALID} -extensions host -cert authority -keyfile authority-key -in request -out certificate"
        ))?;
        Ok((work.read("certificate")?, work.read("key")?))
    }
}

/// Whether an authority of Belay has signed this certificate.
pub(super) fn is_of_belay(certificate: &str) -> bool {
    is_surely_of_belay(certificate).unwrap_or(false)
}

/// The same where a wrong "no" would leave an old authority in force.
pub(super) fn is_surely_of_belay(certificate: &str) -> Result<bool, Failure> {
    if !certificate.contains("-----BEGIN CERTIFICATE-----") {
        return Ok(false);
    }
    let issuer = openssl::issuer(certificate);
    let issuer = issuer.ok_or_else(|| Failure::of("openssl cannot read a certificate in /etc/pki"))?;
    let is_ours = |rest: &str| rest.is_empty() || uuid::Uuid::try_parse(rest.trim_start()).is_ok();
    Ok(issuer.strip_prefix(&format!("CN={NAME}")).is_some_and(is_ours))
}

/// The certificates or keys in a text, each with the comments before it.
pub(crate) fn blocks(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let last_line = text.find("-----END ")?;
        let end = text[last_line..].find('\n').map_or(text.len(), |length| last_line + length + 1);
        let block;
        (block, text) = text.split_at(end);
        Some(block)
    })
}

//! What is wrong with a service that has a host.

use belay_proto::{Protocol, Since};
use serde::{Deserialize, Serialize};
use std::fmt;

/// What a hypervisor reports. A snapshot has it as the text of its `Display`, so that text is a format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Trouble {
    /// Its guest is paused, with libvirt's reason.
    Paused(String),
    /// A disk failed.
    IoError(String),
    /// Its hypervisor does not answer, with the error.
    Unknown(String),
    /// Only a sentence.
    Said(String),
}

const PAUSED: &str = "paused (";
const IO_ERROR: &str = "I/O error: ";
const UNKNOWN: &str = "its state is unknown, so Belay leaves it alone: ";

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Paused(why) => write!(f, "{PAUSED}{why})"),
            Self::IoError(detail) => write!(f, "{IO_ERROR}{detail}"),
            Self::Unknown(reason) => write!(f, "{UNKNOWN}{reason}"),
            Self::Said(text) => f.write_str(text),
        }
    }
}

impl From<Trouble> for String {
    fn from(trouble: Trouble) -> Self {
        trouble.to_string()
    }
}

impl From<String> for Trouble {
    fn from(text: String) -> Self {
        let after = |prefix| text.strip_prefix(prefix).map(str::to_owned);
        let paused = after(PAUSED).and_then(|rest| Some(Self::Paused(rest.strip_suffix(')')?.to_owned())));
        let known = paused.or_else(|| after(IO_ERROR).map(Self::IoError)).or_else(|| after(UNKNOWN).map(Self::Unknown));
        known.unwrap_or(Self::Said(text))
    }
}

impl Since for Trouble {
    fn since(&self) -> Protocol {
        Protocol::FIRST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_stored_as_the_text_that_releases_have_written() {
        let of = |text: &str| text.to_owned();
        for (trouble, stored) in [
            (Trouble::Paused(of("enospc: /vms/a (1).img")), r#""paused (enospc: /vms/a (1).img)""#),
            (Trouble::IoError(of("vda eio paused")), r#""I/O error: vda eio paused""#),
            (Trouble::Unknown(of("no answer")), r#""its state is unknown, so Belay leaves it alone: no answer""#),
            (Trouble::Said(of("paused (without an end")), r#""paused (without an end""#),
        ] {
            assert_eq!(serde_json::to_string(&trouble).unwrap(), stored);
            assert_eq!(serde_json::from_str::<Trouble>(stored).unwrap(), trouble);
        }
    }
}

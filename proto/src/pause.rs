//! Why a guest is paused, as its host reports it.
//!
//! Entries and snapshots store these values as text, so the texts are a format and must not be reworded. Parsing a text
//! and printing it again must give the same text, because members hash what they have parsed.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Why a guest is paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum PauseReason {
    /// Its kernel panicked, and libvirt keeps it.
    Crashed,
    /// It has suspended itself.
    Sleeps,
    /// A disk failed.
    IoError,
    /// The storage of this file is full.
    DiskFull(String),
    /// Its watchdog paused it.
    Watchdog,
    /// An administrator or a program paused it.
    User,
    /// It was reverted to a snapshot of a paused guest.
    FromSnapshot,
    /// libvirt does not say why.
    Unknown,
    /// libvirt migrates it.
    Migration,
    /// Another reason, in libvirt's word: `save`, `dump`, …
    Other(String),
}

/// libvirt's words for the operations that pause a guest while they copy its memory to a file.
pub const COPYING: [&str; 3] = ["save", "dump", "snapshot"];

const DISK_FULL: &str = "enospc: ";

impl fmt::Display for PauseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Crashed => "crashed",
            Self::Sleeps => "pmsuspended",
            Self::IoError => "ioerror",
            Self::DiskFull(file) => return write!(f, "{DISK_FULL}{file}"),
            Self::Watchdog => "watchdog",
            Self::User => "user",
            Self::FromSnapshot => "from_snapshot",
            Self::Unknown => "unknown",
            Self::Migration => "migration",
            Self::Other(word) => word,
        })
    }
}

impl From<&str> for PauseReason {
    fn from(text: &str) -> Self {
        match text {
            "crashed" => Self::Crashed,
            "pmsuspended" => Self::Sleeps,
            "ioerror" => Self::IoError,
            "watchdog" => Self::Watchdog,
            "user" => Self::User,
            "from_snapshot" => Self::FromSnapshot,
            "unknown" => Self::Unknown,
            "migration" => Self::Migration,
            _ => match text.strip_prefix(DISK_FULL) {
                Some(file) => Self::DiskFull(file.to_owned()),
                None => Self::Other(text.to_owned()),
            },
        }
    }
}

/// An error of a guest's disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct DiskError {
    error: String,
    paused: bool,
}

const PAUSED: &str = " paused";

impl DiskError {
    /// The disk and libvirt's error.
    #[must_use]
    pub fn error(&self) -> &str {
        &self.error
    }

    /// Whether libvirt has paused the guest. Otherwise the guest got the error, or libvirt ignored it.
    #[must_use]
    pub fn has_paused(&self) -> bool {
        self.paused
    }
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.error, if self.paused { PAUSED } else { "" })
    }
}

impl From<&str> for DiskError {
    fn from(text: &str) -> Self {
        let error = text.strip_suffix(PAUSED);
        Self { error: error.unwrap_or(text).to_owned(), paused: error.is_some() }
    }
}

macro_rules! stored_as_text {
    ($($name:ty),+) => {$(
        impl From<String> for $name {
            fn from(text: String) -> Self {
                text.as_str().into()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.to_string()
            }
        }

        impl crate::Since for $name {
            fn since(&self) -> crate::Protocol {
                crate::Protocol::FIRST
            }
        }
    )+};
}

stored_as_text!(PauseReason, DiskError);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_text_is_written_as_it_was_read() {
        let words = "crashed pmsuspended ioerror watchdog user from_snapshot unknown migration save enospc:".split(' ');
        for text in words.chain(["", "enospc: ", "enospc: crashed", " paused", "vda eio paused paused"]) {
            assert_eq!(PauseReason::from(text).to_string(), text);
            assert_eq!(DiskError::from(text).to_string(), text);
        }
    }
}

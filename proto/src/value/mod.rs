//! Parsers for values as people write them: durations, amounts of memory, booleans, addresses and names.
//!
//! All commands, flags, environment variables and files use these parsers, so a text has the same meaning everywhere. A
//! parser never guesses: it refuses an ambiguous text, and says why.
//!
//! Every member parses `cluster.conf` with them, and all must get the same result. So the meaning of a
//! [usual](Understood::usual) spelling must never change, and a new spelling needs a new [`Protocol`](crate::Protocol).

mod address;
mod amounts;
mod characters;

pub use address::{bracketed, host, ip};
pub use amounts::{bytes_per, duration, mebibytes};
pub use characters::{described, misleading, visible};

use crate::Span;

/// A parsed value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Understood<T> {
    /// The value.
    pub value: T,
    /// Whether all versions of Belay read this spelling. If not, the caller tells the user what it understood.
    pub usual: bool,
}

/// Why a text was refused, and what to write instead. It does not repeat the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// As in `1h30`. It carries the duration that results if the last number means seconds, because an already active
    /// `cluster.conf` is still read that way.
    #[error("the last number has no unit: write 1h30m for 90 minutes, or 1h30s")]
    NoLastUnit(Option<Span>),
    /// A character that is invisible, or looks like another one.
    #[error("it has {}: type it again", described(*.0))]
    Misleading(char),
    /// Any other cause.
    #[error("{0}")]
    Other(&'static str),
}

impl ValueError {
    /// The misleading character of a text that could not be read, or else this advice.
    fn of(text: &str, advice: &'static str) -> Self {
        misleading(text).map_or(Self::Other(advice), Self::Misleading)
    }
}

/// Reads a boolean: a word such as `yes` or `off`, or an integer, of which only 0 is false.
///
/// # Errors
/// If the text is neither on nor off.
pub fn switch(text: &str) -> Result<Understood<bool>, ValueError> {
    let (value, usual) = match text.trim().to_ascii_lowercase().as_str() {
        "yes" | "true" | "on" => (true, true),
        "no" | "false" | "off" => (false, true),
        "y" => (true, false),
        "n" => (false, false),
        other => (other.parse::<i64>().map_err(|_| ValueError::of(text, "write 1 or 0"))? != 0, true),
    };
    Ok(Understood { value, usual })
}

#[cfg(test)]
mod tests;

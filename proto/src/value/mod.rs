//! Reads values as people write them: durations, amounts of memory, switches, addresses and names.
//!
//! All commands, flags, settings of the environment and files use these readers, so a text has the same meaning everywhere. A
//! reader never guesses. It refuses a text with two possible meanings, and names the cause.
//!
//! Every member derives its model from `cluster.conf` with them. So the meaning of a [usual](Understood::usual) text must
//! never change, and a further spelling needs a new [`Protocol`](crate::Protocol).

mod address;
mod amounts;
mod characters;

pub use address::{host, ip};
pub use amounts::{bytes_per, duration, mebibytes};
pub use characters::{described, misleading, visible};

use crate::Span;

/// What a reader understood.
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
    /// `1h30`. It has the sum if the last number counts seconds, which is how a `cluster.conf` in force is read.
    #[error("the last number has no unit: write 1h30m for 90 minutes, or 1h30s")]
    NoLastUnit(Option<Span>),
    /// A character that looks like another one, or like none.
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

/// Reads a switch: a word, or a whole number. Only 0 is off.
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

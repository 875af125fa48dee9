//! What a row in [`super::rows`] says about an attribute.

use crate::model::Cluster;
use std::ops::Range;

/// An attribute of `cluster.conf` that Belay uses.
#[derive(Debug)]
pub struct Attribute {
    /// Its name.
    pub name: &'static str,
    /// Its description as Markdown, with a leading space. Links are relative to `docs`.
    pub help: &'static str,
    /// Whether a file without it is refused.
    pub required: bool,
    /// Whether RHCS did not have it.
    pub new: bool,
    /// Whether an element of a template takes it over from the active element, unless the template sets it.
    pub(crate) inherited: bool,
    /// Limits `inherited` to the configurations in which a command has chosen the value.
    pub(crate) condition: fn(&Cluster) -> bool,
    pub(super) kind: Kind,
    /// The default of its field in the model; null without one.
    #[cfg(test)]
    pub(super) default: fn() -> serde_json::Value,
}

/// The kind of an attribute's values.
#[derive(Debug)]
pub(super) enum Kind {
    /// Any text.
    Text,
    /// A text that is not empty.
    Name,
    /// A host name or an IP address.
    Host,
    /// The name of a program, without a directory.
    Program,
    /// `member:target` pairs with commas between them.
    Mapping,
    /// On or off.
    Switch(OldMeaning),
    /// A whole number from the first to the second.
    Number(u64, u64),
    /// Whole seconds.
    Duration,
    /// An amount of memory. A number without a unit means MiB. Outside this range it gets a warning, because the author
    /// may have meant GiB, or KiB as in libvirt.
    Memory(Range<u64>),
    /// One of these words, which are the serde names of an enum in the model. Any other word is an error with this
    /// advice.
    Words(&'static [&'static str], &'static str),
    /// Like `Words`, but RHCS accepted unknown words, so those only get a warning and are read as the first word.
    OldWords(&'static [&'static str], &'static str),
}

/// How RHCS interpreted a boolean. The reader warns if a value means the opposite in Belay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OldMeaning {
    /// Any integer other than zero was on. A word, even `yes`, was off.
    Integer,
    /// `no` and 0 were off, everything else was on.
    OffIfNo,
    /// RHCS read it like Belay.
    Same,
}

impl Attribute {
    /// The values of a switch or an enumeration; none for other attributes.
    #[must_use]
    pub fn words(&self) -> &'static [&'static str] {
        match self.kind {
            Kind::Switch(_) => &["0", "1"],
            Kind::Words(words, _) | Kind::OldWords(words, _) => words,
            _ => &[],
        }
    }
}

//! What a row in [`super::rows`] says about an attribute.

use std::ops::Range;

/// An attribute of `cluster.conf` that Belay uses.
#[derive(Debug)]
pub struct Attribute {
    /// Its name.
    pub name: &'static str,
    /// What it means, as Markdown with a blank before it. Links start in `docs`.
    pub help: &'static str,
    /// Whether a file without it is refused.
    pub required: bool,
    /// Whether RHCS did not have it.
    pub new: bool,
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
    /// The name of a program, without a folder.
    Program,
    /// `member:target` pairs with commas between them.
    Mapping,
    /// On or off.
    Switch(OldMeaning),
    /// A whole number from the first to the second.
    Number(u64, u64),
    /// Whole seconds.
    Duration,
    /// An amount of memory. A number without a unit gets a warning outside of this range of MiB: it may be meant as GiB, or
    /// as KiB like in libvirt.
    Memory(Range<u64>),
    /// One of these words, which are serde's names of an enum of the model. Another word is an error with this advice.
    Words(&'static [&'static str], &'static str),
    /// The same, but another word is only a warning and counts as the first one, because RHCS accepted it.
    OldWords(&'static [&'static str], &'static str),
}

/// How RHCS read a switch. The reader warns if RHCS took the value for the opposite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OldMeaning {
    /// An integer other than zero was on. A word counted as 0.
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

//! Which tests run.

use std::collections::BTreeSet;

/// The part of a name: `lab` of `lab/fencing/…`.
#[must_use]
pub fn part(name: &str) -> &str {
    name.split('/').next().unwrap_or(name)
}

/// The tests of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    /// `make test`.
    All,
    /// `make check`: [`crate::plan`] says which tests are quick.
    Quick,
    /// `make test ONLY=PART/TEXT`: the tests of this part whose names contain this text.
    Only {
        /// The first word of their names.
        part: String,
        /// It may be empty.
        text: String,
    },
    /// `make test FAILED=1`: the tests with these names.
    Named(BTreeSet<String>),
}

impl Selection {
    /// Reads `PART` or `PART/TEXT`.
    #[must_use]
    pub fn only(pattern: &str) -> Self {
        let (part, text) = pattern.split_once('/').unwrap_or((pattern, ""));
        Self::Only { part: part.to_owned(), text: text.to_owned() }
    }

    /// The tests that have failed. If a build has failed, its tests are not known, so these are all that it is for.
    #[must_use]
    pub fn failed(names: BTreeSet<String>) -> Self {
        let builds = Vec::from_iter(names.iter().filter(|name| part(name) == "build"));
        if builds.is_empty() {
            Self::Named(names)
        } else if builds.iter().all(|build| crate::plan::QUICK_BUILDS.contains(&build.as_str())) {
            Self::Quick
        } else {
            Self::All
        }
    }

    /// Whether it may have tests of a part for which `is_it` holds.
    pub fn has_part(&self, is_it: impl Fn(&str) -> bool) -> bool {
        match self {
            Self::All | Self::Quick => true,
            Self::Only { part, .. } => is_it(part),
            Self::Named(names) => names.iter().any(|name| is_it(part(name))),
        }
    }

    /// Whether it has this test.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Quick => crate::plan::is_quick(name),
            Self::Only { part, text } => {
                name.split_once('/').is_some_and(|(first, rest)| first == part && rest.contains(text))
            }
            // A suite of the lab fails under its own name if it fails after its last scene.
            Self::Named(names) => {
                names.contains(name) || name.rsplit_once('/').is_some_and(|(suite, _)| names.contains(suite))
            }
        }
    }
}

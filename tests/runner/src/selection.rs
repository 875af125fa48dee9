//! Which tests the user has asked for.

use crate::groups::{self, Group};
use crate::plan;
use std::collections::BTreeSet;

/// The part of a name: `lab` of `lab/fencing/…`.
#[must_use]
pub fn part(name: &str) -> &str {
    name.split('/').next().unwrap_or(name)
}

/// The tests that match any of these filters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection(Vec<Filter>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Filter {
    Group(&'static Group),
    /// Names that begin with the prefix, and contain the text after it.
    Text {
        prefix: String,
        text: String,
    },
    Name(String),
}

impl Selection {
    /// All tests of these groups.
    pub fn of_groups(groups: impl IntoIterator<Item = &'static Group>) -> Self {
        Self(groups.into_iter().map(Filter::Group).collect())
    }

    /// Reads `PART` or `PART/TEXT`. A text that begins with the name of a program or a suite selects only tests of that
    /// one, so that nothing else has to be built. `known` has prefixes such as `engine/policy/`.
    #[must_use]
    pub fn only(pattern: &str, known: &[String]) -> Self {
        let (folder, text) = pattern.split_once('/').unwrap_or((pattern, ""));
        let (program, rest) = text.split_once('/').unwrap_or((text, ""));
        let prefix = format!("{folder}/{program}/");
        Self(vec![if known.contains(&prefix) {
            Filter::Text { prefix, text: rest.to_owned() }
        } else {
            Filter::Text { prefix: format!("{folder}/"), text: text.to_owned() }
        }])
    }

    /// The tests that have failed. If a build of test programs has failed, the names of its tests are not known, so
    /// this selects what the build is for.
    #[must_use]
    pub fn failed(names: BTreeSet<String>) -> Self {
        let filters = |name: String| match name.as_str() {
            plan::TESTS => vec![Filter::Group(&groups::CARGO)],
            plan::PROGRAMS => groups::TEST.map(Filter::Group).to_vec(),
            plan::SIMULATOR => vec![Filter::Group(&groups::SIMULATOR)],
            _ => match name.strip_prefix("build/").filter(|built| built.contains('/')) {
                Some(program) => vec![Filter::Text { prefix: format!("{program}/"), text: String::new() }],
                None => vec![Filter::Name(name)],
            },
        };
        Self(names.into_iter().flat_map(filters).collect())
    }

    /// Whether it has all tests of a group.
    #[must_use]
    pub fn has_group(&self, group: &'static Group) -> bool {
        self.0.contains(&Filter::Group(group))
    }

    /// The groups of which it may have tests.
    pub fn groups(&self) -> impl Iterator<Item = &'static Group> {
        let touches = |filter: &Filter, group: &Group| match filter {
            Filter::Group(selected) => *selected == group,
            _ => group.tests.iter().any(|prefix| filter.may_have(prefix)),
        };
        groups::all().filter(move |group| self.0.iter().any(|filter| touches(filter, group)))
    }

    /// Whether it may have tests whose names begin with this, apart from those of [`groups::CARGO`].
    #[must_use]
    pub fn may_have(&self, prefix: &str) -> bool {
        self.0.iter().any(|filter| filter.may_have(prefix))
    }

    /// Whether it has this test. A run plays each scenario in only one build.
    #[must_use]
    pub fn has(&self, name: &str, group: &Group) -> bool {
        if name.starts_with(groups::UNOPTIMISED_SCENARIOS) && self.has_group(&groups::SIMULATOR) {
            return false;
        }
        self.0.iter().any(|filter| match filter {
            Filter::Group(selected) => *selected == group,
            Filter::Text { prefix, text } => name.strip_prefix(prefix).is_some_and(|rest| rest.contains(text)),
            // A suite of the lab fails under its own name if it fails after its last scene.
            Filter::Name(failed) => {
                name.strip_prefix(failed).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
        })
    }
}

impl Filter {
    fn may_have(&self, prefix: &str) -> bool {
        let overlaps = |other: &str| other.starts_with(prefix) || prefix.starts_with(other);
        match self {
            Self::Group(group) => group.tests.iter().copied().any(overlaps),
            Self::Text { prefix: own, .. } | Self::Name(own) => overlaps(own),
        }
    }
}

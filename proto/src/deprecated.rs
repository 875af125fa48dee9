//! The former names of public items, so that clients which were written against an earlier release still compile.
//!
//! Each type is re-exported from the module that had it. Public fields and variants are never renamed, because Rust has
//! no aliases for them.

/// The former name of [`EntryPayload`](crate::entry::EntryPayload).
#[deprecated(since = "0.4.0", note = "renamed to `EntryPayload`")]
pub type What = crate::entry::EntryPayload;

/// The former name of [`Observation`](crate::entry::Observation).
#[deprecated(since = "0.4.0", note = "renamed to `Observation`")]
pub type Seen = crate::entry::Observation;

/// The former name of [`FeatureGate`](crate::FeatureGate).
#[deprecated(since = "0.4.0", note = "renamed to `FeatureGate`")]
pub type Rule = crate::FeatureGate;

/// The former name of [`SurvivorEvidence`](crate::ring::SurvivorEvidence).
#[deprecated(since = "0.4.0", note = "renamed to `SurvivorEvidence`")]
pub type Outlived = crate::ring::SurvivorEvidence;

/// The former name of [`LocalStateItem`](crate::local_state::LocalStateItem).
#[deprecated(since = "0.4.0", note = "renamed to `LocalStateItem`")]
pub type Carried = crate::local_state::LocalStateItem;

/// The former name of [`ResourceGroup`](crate::tree::ResourceGroup).
#[deprecated(since = "0.4.0", note = "renamed to `ResourceGroup`")]
pub type Tree = crate::tree::ResourceGroup;

/// The former name of [`local_state`](crate::local_state).
#[deprecated(since = "0.3.0", note = "renamed to `local_state`")]
pub mod belongings {
    #[allow(deprecated)]
    pub use crate::local_state::{Carried, LocalState as Belongings, PackedFiles, Part};
}

impl crate::Protocol {
    /// The former name of [`Self::LOCAL_STATE`].
    #[deprecated(since = "0.3.0", note = "renamed to `LOCAL_STATE`")]
    pub const BELONGINGS: Self = Self::LOCAL_STATE;
}

impl crate::ServiceName {
    /// The former name of [`Self::RESOURCE_GROUP`].
    #[deprecated(since = "0.4.0", note = "renamed to `RESOURCE_GROUP`")]
    pub const TREE: &'static str = Self::RESOURCE_GROUP;

    /// The former name of [`Self::is_resource_group`].
    #[deprecated(since = "0.4.0", note = "renamed to `is_resource_group`")]
    #[must_use]
    pub fn is_tree(&self) -> bool {
        self.is_resource_group()
    }
}

impl crate::control::CopyFate {
    /// The former name of [`Self::describe`].
    #[deprecated(since = "0.4.0", note = "renamed to `describe`")]
    #[must_use]
    pub fn words(self) -> &'static str {
        self.describe()
    }
}

impl crate::entry::GoneReason {
    /// The former name of [`Self::describe`].
    #[deprecated(since = "0.4.0", note = "renamed to `describe`")]
    #[must_use]
    pub fn words(self) -> &'static str {
        self.describe()
    }
}

impl crate::local_state::Part {
    /// The former name of [`Self::describe`].
    #[deprecated(since = "0.4.0", note = "renamed to `describe`")]
    #[must_use]
    pub fn words(self) -> &'static str {
        self.describe()
    }
}

impl crate::patch::PatchStep {
    /// The former name of [`Self::describe`].
    #[deprecated(since = "0.4.0", note = "renamed to `describe`")]
    #[must_use]
    pub fn words(self) -> &'static str {
        self.describe()
    }
}

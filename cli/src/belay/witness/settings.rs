//! Changes of `<witness>` in `cluster.conf`.

use crate::shared::config::edits::set;
use belay_config::edit::{Edit, Subject};

/// Sets attributes of `<witness>`. An empty value removes one.
pub(super) fn edits(attributes: &[(&str, &str)]) -> Vec<Edit> {
    set(&Subject::Witness, attributes.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
}

//! Changes of `<witness>` in `cluster.conf`, and of the settings that its vote replaces.

use super::edits::set;
use super::fallback::use_watchdog_if;
use belay_config::Cluster;
use belay_config::edit::{Edit, Subject};

fn of(subject: &Subject, attributes: &[(&str, &str)]) -> Vec<Edit> {
    set(subject, attributes.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
}

/// Sets attributes of `<witness>`. An empty value removes one.
pub(crate) fn edits(attributes: &[(&str, &str)]) -> Vec<Edit> {
    of(&Subject::Witness, attributes)
}

pub(crate) fn give_vote(cluster: &Cluster, arms_watchdogs: bool) -> Vec<Edit> {
    let mut all = edits(&[("vote", "1")]);
    if cluster.two_node || cluster.expected_votes.is_some() {
        all.extend(of(&Subject::Cman, &[("two_node", ""), ("expected_votes", "")]));
    }
    if arms_watchdogs {
        all.extend(use_watchdog_if(cluster, true));
    }
    all
}

/// Without the vote, a pair needs `two_node` again to survive the loss of a host.
pub(crate) fn take_vote(cluster: &Cluster) -> Vec<Edit> {
    let mut all = if cluster.witness.vote { edits(&[("vote", "")]) } else { Vec::new() };
    if cluster.tie_breaker().is_some() && cluster.nodes.values().map(|node| node.votes).eq([1, 1]) {
        all.extend(of(&Subject::Cman, &[("two_node", "1"), ("expected_votes", "1")]));
    }
    all
}

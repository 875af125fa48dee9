//! Reads `<witness>`.
//!
//! Releases before 0.4 ignore this element. All members must agree on whether a file is valid, so nothing in it is an
//! error, and it needs no protocol. It takes effect once the cluster has the feature gate.

use super::fields::Model;
use super::findings::Findings;
use super::values::Values;
use super::xml::Xml;
use crate::model::{Cluster, WitnessSettings};
use belay_proto::Span;
use belay_proto::witness::Witness;

const INIT: &str = "let this command write both attributes: belay witness init PATH";
/// The surviving half must notice the loss, win its claim and disarm its watchdogs within this time.
const WATCHDOG_TIMEOUT: Span = Span::seconds(10);

pub(super) fn read(element: Option<Xml<'_>>, findings: &mut Findings<'_>) -> WitnessSettings {
    let mut settings = WitnessSettings::default();
    let Some(element) = element else { return settings };
    let mut values = Values::of(element, findings);
    settings.read_all(&mut values);
    settings.configured = configured(&mut values);
    settings
}

/// Warns if the vote has no effect, and adapts the watchdog's default to a tie-breaker.
pub(super) fn review_vote(
    [witness, fence_daemon]: [Option<Xml<'_>>; 2],
    cluster: &mut Cluster,
    findings: &mut Findings<'_>,
) {
    if cluster.tie_breaker().is_some()
        && fence_daemon.is_none_or(|it| Values::of(it, findings).at("watchdog_timeout").is_none())
    {
        cluster.fence_daemon.watchdog_timeout = WATCHDOG_TIMEOUT;
    }
    let Some(at) = witness.and_then(|it| Values::of(it, findings).at("vote")) else { return };
    let sum = cluster.nodes.values().map(|node| node.votes).fold(0, u32::saturating_add);
    let (why, help) = if !cluster.witness.vote {
        return;
    } else if cluster.two_node {
        ("two_node is set", "remove two_node and expected_votes")
    } else if cluster.voting_witness().is_none() {
        ("no witness with path and id is in use", "run: belay witness init --vote PATH")
    } else if cluster.expected_votes.is_some_and(|expected| expected > sum) {
        ("expected_votes is more than the votes of the hosts", "remove expected_votes")
    } else {
        return;
    };
    findings.warning(at, format!("the witness has no vote, because {why}")).help(help);
}

fn configured(values: &mut Values<'_, '_, '_>) -> Option<Witness> {
    let (path, id) = match (values.text("path"), values.text("id")) {
        (Some(path), Some(id)) => (path, id),
        (None, None) => return None,
        (Some(only), None) | (None, Some(only)) => {
            values.mistake(only.at, "the witness is not used, because it needs both path and id").help(INIT);
            return None;
        }
    };
    if !path.value.starts_with('/') || path.value.contains(char::is_control) {
        values.mistake(path.at, "the witness is not used, because its path is not an absolute path").help(INIT);
        return None;
    }
    match id.value.parse() {
        Ok(id) => Some(Witness { id, path: path.value.to_owned(), mount: None }),
        Err(error) => {
            values.mistake(id.at, format!("the witness is not used, because its id is wrong: {error}")).help(INIT);
            None
        }
    }
}

//! Reads the quorum settings, and checks that the votes can make a quorum.

use super::fields::Model;
use super::findings::{Findings, quoted};
use super::members::Members;
use super::rows::Quorum;
use super::values::Values;
use super::xml::{self, Xml};

/// Reads `cman/@two_node` and `@expected_votes`. Findings about the votes of all nodes point to the element
/// `report_at`.
pub(super) fn read(
    cman: Option<Xml<'_>>,
    members: &Members,
    witness_votes: bool,
    report_at: Xml<'_>,
    findings: &mut Findings<'_>,
) -> Quorum {
    let mut quorum = Quorum::default();
    // This sum is too low if an invalid node was left out, so the checks that use it require `members.complete()`.
    let sum = members.nodes.values().map(|node| node.votes).fold(0, u32::saturating_add);
    if let Some(cman) = cman {
        let mut values = Values::of(cman, findings);
        quorum.read_all(&mut values);
        if quorum.two_node {
            check_two_node(&mut values, members);
        }
        if quorum.two_node || members.complete() {
            check_expected_votes(&mut values, &mut quorum, sum);
        }
    }
    if !quorum.two_node && members.complete() && members.declared_count > 0 {
        let needed = quorum.expected_votes.map_or(sum, |expected| expected.max(sum)) / 2 + 1;
        let breaks_tie = witness_votes && 2 * (needed - 1) == sum;
        check_majority(members, sum, needed - u32::from(breaks_tie), report_at, findings);
    }
    quorum
}

/// Warns if `expected_votes` is not the sum of the votes.
///
/// A value so high that the nodes could never reach quorum is ignored. In a file from RHCS, it usually includes the
/// votes of a quorum disk.
fn check_expected_votes(values: &mut Values<'_, '_, '_>, quorum: &mut Quorum, sum: u32) {
    let (Some(expected), Some(at)) = (quorum.expected_votes, values.at("expected_votes")) else { return };
    let needed = expected.max(sum) / 2 + 1;
    if quorum.two_node {
        if expected != 1 {
            values
                .warning(at, format!("two_node is set, but expected_votes is {expected}, not 1"))
                .help("with two_node one vote makes quorum; write expected_votes=\"1\"");
        }
    } else if needed > sum && sum > 0 {
        quorum.expected_votes = None;
        values
            .warning(
                at,
                format!(
                    "expected_votes is ignored: with {expected}, the {sum} votes of the nodes could never reach quorum"
                ),
            )
            .help("remove expected_votes: the default is the sum of the votes");
    } else if expected != sum {
        values
            .warning(at, format!("expected_votes is {expected}, but the nodes have {sum} votes: quorum is {needed}"))
            .help("remove expected_votes: the default is the sum of the votes");
    }
}

/// Reports votes that can never make a quorum, or only if one particular node is present.
///
/// The vote of a quorum device is not counted: this runs only without `two_node`, and `<qdevice>` is then ignored.
fn check_majority(members: &Members, sum: u32, needed: u32, report_at: Xml<'_>, findings: &mut Findings<'_>) {
    if sum == 0 {
        findings
            .error(xml::tag(report_at), "no node has a vote: the cluster would never have quorum")
            .help("remove the attribute votes to get the default of one vote");
        return;
    }
    let Some(heaviest_node) = members.nodes.values().max_by_key(|node| node.votes) else { return };
    if members.declared_count <= 1 || sum - heaviest_node.votes >= needed {
        return;
    }
    if members.declared_count == 2 && sum == 2 {
        findings
            .warning(xml::tag(report_at), "if one of the two nodes is lost, the other has no quorum and recovers no VM")
            .help("write <cman two_node=\"1\" expected_votes=\"1\"/>");
    } else {
        findings
            .warning(
                xml::tag(report_at),
                format!("if {} is lost, the others have no quorum and recover no VM", quoted(&heaviest_node.name)),
            )
            .help(format!("quorum needs {needed} of {sum} votes; remove votes and expected_votes, or add a node"));
    }
}

/// `two_node` makes each node quorate alone. It is an error with more than two nodes, or if one of the two does not
/// have exactly one vote.
fn check_two_node(values: &mut Values<'_, '_, '_>, members: &Members) {
    let Some(at) = values.at("two_node") else {
        return;
    };
    let findings = &mut *values.findings;
    match members.declared_count {
        2 if members.nodes.values().any(|node| node.votes != 1) => {
            findings.error(at, "two_node is set, but not every node has one vote").help("remove the attribute votes");
        }
        2 => {}
        0 | 1 => {
            findings.warning(at, "two_node is set, but there are fewer than two nodes").help("remove two_node");
        }
        many => {
            findings
                .error(at, format!("two_node is set, but there are {many} nodes"))
                .help("each host would have quorum alone, which risks split brain: remove two_node");
        }
    }
}

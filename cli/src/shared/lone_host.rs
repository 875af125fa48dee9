//! Warns when only one host of a two-node cluster has stored a change, because that change can still be lost.
//!
//! In larger clusters a majority stores each change, and every later majority includes one of those hosts. With
//! `two_node` the absent host can continue by itself later, without ever having learnt of the change. A
//! tie-breaker prevents that.

use super::client::status_at;
use super::console::Console;
use belay_proto::control::{MemberState, MemberStatus, Status};
use belay_proto::{ClusterRequest, Request};
use std::path::Path;

/// Whether to call [`warn`] after this request has succeeded. Checking this first saves larger clusters a second status
/// call.
pub(crate) fn may_need_warning(status: &Status, request: &Request) -> bool {
    // These requests are about the absent host itself, or are intermediate steps of a longer command, so the warning
    // would not help.
    let leaves_nothing_to_lose = matches!(
        request,
        Request::Cluster(
            ClusterRequest::AcknowledgeFence { .. }
                | ClusterRequest::SwitchOn { .. }
                | ClusterRequest::PrepareRestore { .. }
                | ClusterRequest::ReportPatch { .. }
                | ClusterRequest::ReportRenewal { .. }
        )
    );
    configured(status).len() == 2 && !leaves_nothing_to_lose
}

/// Warns if the peer in a two-node cluster is absent. Fetches the status again, because the peer may have left while
/// the command ran.
pub(crate) fn warn(socket: &Path, console: &mut Console) {
    let Ok(status) = status_at(socket) else { return };
    let [first, second] = configured(&status)[..] else { return };
    let (here, other) = if first.local { (first, second) } else { (second, first) };
    let has_tie_breaker = status.witnesses.iter().any(|witness| witness.votes);
    // A host that has never joined has no older state to continue with.
    if !other.online && other.state != MemberState::Unknown && !has_tie_breaker {
        let (here, other) = (&here.name, &other.name);
        console.print_error(&format!(
            "warning: only {here} has this change, because {other} is offline. The change is lost if {other} continues without \
             {here}, so keep {here} running until {other} is back, or start {here} first"
        ));
    }
}

fn configured(status: &Status) -> Vec<&MemberStatus> {
    status.members.iter().filter(|member| member.configured).collect()
}

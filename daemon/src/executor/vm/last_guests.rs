//! Shuts down the guests that are left on a host that goes down: those that Belay does not manage, or that are frozen.
//!
//! libvirt would only delay the shutdown for them, and systemd would then kill them.

use crate::executor::agent::Agent;
use belay_proto::Span;
use belay_proto::agent::{Answer, CallKind};
use belay_proto::text::clean;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::JoinSet;

const LIST_WITHIN: Duration = Duration::from_secs(10);
/// The time for libvirt to force a guest off, and to clean up.
const SLACK: Duration = Duration::from_secs(30);

/// Asks all guests at once, and forces those off that are still running after `grace`, unless they are `spared`.
pub(super) async fn shut_down(agent: Agent, grace: Span, spared: BTreeSet<String>) {
    let domains = match agent.list(LIST_WITHIN).await {
        Ok(listing) => listing.domains,
        Err(fault) => return tracing::warn!("cannot find out which guests are left on this host: {fault}"),
    };
    let mut stops = JoinSet::new();
    for name in domains.into_iter().map(|domain| domain.name) {
        let (agent, shown, destroy) = (agent.clone(), clean(&name), !spared.contains(&name));
        tracing::info!("asking {shown} to shut down, because this host is shutting down");
        stops.spawn(async move {
            let what = CallKind::Stop { name, grace_ms: grace.0, extra_ms: 0, destroy };
            match agent.call(what, Duration::from(grace) + SLACK).await {
                Ok(Answer::Stopped { destroyed: true }) => {
                    tracing::warn!("{shown} did not shut down, and was forced off")
                }
                Ok(_) => tracing::info!("{shown} has shut down"),
                Err(fault) => tracing::warn!("{shown} may be killed with this host: {}", clean(&fault.message)),
            }
        });
    }
    while stops.join_next().await.is_some() {}
}

//! Passes clients' requests to the node, and first pings any host that a request declares to be off.
//!
//! `belay ack-fence` and the removal of a lost host both let that host's VMs start elsewhere. But a host is also
//! missing from the ring if only its corosync has stopped or hangs, and then its VMs are still writing. Its kernel
//! still answers ping in that case, so an answer makes the daemon refuse the request.
//!
//! The daemon sends the ping instead of the command, so that every Varlink client gets the check and none needs
//! `CAP_NET_RAW`.

use super::state::{Pinged, Shell, Submission};
use crate::executor::fence::first_echo;
use crate::settings::RingKind;
use belay_engine::node::Event;
use belay_proto::control::Verdict;
use belay_proto::{ClusterRequest, Code, Request};
use std::time::Duration;

/// How long the host must stay silent. This leaves time to resolve its name and to repeat a lost ARP request.
const PING_FOR: Duration = Duration::from_secs(2);

impl Shell {
    pub(super) fn receive(&mut self, submission: Submission) {
        let state = self.node.state();
        let hosts = match &submission.parameters.request {
            // The hosts of a local ring are processes on one machine, so an answer to ping says nothing about them.
            _ if self.settings.ring != RingKind::Corosync => Vec::new(),
            Request::Cluster(ClusterRequest::AcknowledgeFence { node, storage_cut_off: false, ignore_ping: false }) => {
                vec![*node]
            }
            Request::Cluster(ClusterRequest::Configure { text, .. }) => state.assumed_off_by(text),
            _ => Vec::new(),
        };
        if hosts.is_empty() {
            return self.submit(submission);
        }
        let hosts: Vec<_> = hosts.into_iter().map(|host| (host, state.addresses_to_ping(host))).collect();
        let pinged = self.pinged.clone();
        tokio::spawn(async move {
            let mut echo = None;
            for (host, names) in hosts {
                if let Some(place) = first_echo(host, &names, PING_FOR).await {
                    echo = Some((host, place));
                    break;
                }
            }
            // This fails only if the main loop has exited.
            let _ = pinged.send(Pinged { submission, echo });
        });
    }

    pub(super) fn after_ping(&mut self, Pinged { submission, echo }: Pinged) {
        let (state, id) = (self.node.state(), &submission.parameters.id);
        // A client that repeats a request must get the original verdict, even if the host has been powered on since
        // (invariant S12).
        if state.knows_request(id) || self.waiting.contains_key(id) {
            return self.submit(submission);
        }
        let Some((host, place)) = echo else { return self.submit(submission) };
        // Prefer the more specific reason from the state, but not without quorum, when its membership is stale.
        let in_state = if self.node.quorate() { state.evidence_against_off(host) } else { None };
        let reason = in_state.unwrap_or_else(|| {
            let name = state.node_name(host);
            format!(
                "{name} still answers {place}, so it is not off and its VMs may be running. Power it off, or start \
                 corosync and belayd on it. If another machine has that address now, run: belay ack-fence --help"
            )
        });
        tracing::warn!("refused a request of {}: {reason}", submission.by);
        // The client may have disconnected.
        let _ = submission.answer.send(Verdict { code: Code::Invalid, reason, owner: None });
    }

    fn submit(&mut self, Submission { parameters, by, answer }: Submission) {
        self.waiting.entry(parameters.id.clone()).or_default().push(answer);
        self.step(Event::Submit { id: parameters.id, by, request: parameters.request });
    }
}

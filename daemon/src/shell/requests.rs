//! Passes the requests of clients to the node. Before a `belay ack-fence` or the removal of a lost host, it pings that host.
//!
//! A host whose corosync has stopped or hangs is not in the ring, but its kernel still answers and its VMs still write. The daemon
//! sends the ping, rather than the command, so that every Varlink client gets the check and none needs `CAP_NET_RAW`.

use super::Shell;
use crate::executor::fence::first_echo;
use crate::settings::RingKind;
use belay_engine::node::Event;
use belay_proto::control::{SubmitParameters, Verdict};
use belay_proto::{ClusterRequest, Code, NodeId, Request};
use std::time::Duration;
use tokio::sync::oneshot;

/// How long the host must be silent. This leaves time to resolve its name and to repeat a lost ARP request.
const PING_FOR: Duration = Duration::from_secs(2);

/// A request, and the client that waits for its verdict.
pub(super) struct Submission {
    pub(super) parameters: SubmitParameters,
    pub(super) by: String,
    pub(super) answer: oneshot::Sender<Verdict>,
}

/// A request that says that hosts are off, and the first of them that has answered, with its address.
pub(super) struct Pinged {
    submission: Submission,
    echo: Option<(NodeId, String)>,
}

impl Shell {
    pub(super) fn receive(&mut self, submission: Submission) {
        let state = self.node.state();
        let hosts = match &submission.parameters.request {
            // The hosts of a local ring are processes on one machine, so whatever answers at their names is not the host.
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
            // Fails only when the main loop has ended.
            let _ = pinged.send(Pinged { submission, echo });
        });
    }

    pub(super) fn after_ping(&mut self, Pinged { submission, echo }: Pinged) {
        let (state, id) = (self.node.state(), &submission.parameters.id);
        // A client that repeats a request must get the original verdict, even if the host has been switched on since (S12).
        if state.knows_request(id) || self.waiting.contains_key(id) {
            return self.submit(submission);
        }
        let Some((host, place)) = echo else { return self.submit(submission) };
        // Without quorum, the members in the state are outdated.
        let in_state = if self.node.quorate() { state.evidence_against_off(host) } else { None };
        let reason = in_state.unwrap_or_else(|| {
            let name = state.node_name(host);
            format!(
                "{name} still answers {place}, so it is not off and its VMs may be running. Switch it off, or start corosync and \
                 belayd there. If another machine has that address now, see: belay ack-fence --help"
            )
        });
        tracing::warn!("refused a request of {}: {reason}", submission.by);
        // The client may have closed its connection.
        let _ = submission.answer.send(Verdict { code: Code::Invalid, reason, owner: None });
    }

    fn submit(&mut self, Submission { parameters, by, answer }: Submission) {
        self.waiting.entry(parameters.id.clone()).or_default().push(answer);
        self.step(Event::Submit { id: parameters.id, by, request: parameters.request });
    }
}

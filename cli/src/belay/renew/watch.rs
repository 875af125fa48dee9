//! Sends the requests of a key rotation, and waits for it to finish.

use crate::setup::renewal::{self, last};
use crate::shared::console::{Console, Failure};
use crate::shared::request::{TIMEOUT_STATUS, submit_expecting_success};
use belay_config::Cluster;
use belay_proto::ClusterRequest;
use belay_proto::renewal::{Renewal, RenewalReply, RenewalStep};
use std::fmt::Write;
use std::path::Path;
use std::time::{Duration, Instant};

pub(super) const ASK_EVERY: Duration = Duration::from_millis(100);

const REMIND_EVERY: Duration = Duration::from_secs(10);

/// The overall timeout. The hosts' own timeouts are shorter, so it normally expires only if none of them is working on
/// the rotation.
const WAIT: Duration = Duration::from_secs(180);

/// Waits until the rotation has finished, and returns whether it has replaced corosync's key.
pub(super) fn watch(socket: &Path, cluster: &Cluster, console: &mut Console) -> Result<bool, Failure> {
    let (began, mut told, mut remind_at) = (Instant::now(), None, REMIND_EVERY);
    loop {
        let RenewalReply { renewal, runs, trouble } = match last(socket) {
            // The daemon may be restarting.
            Err(_) if began.elapsed() < WAIT => RenewalReply { runs: true, ..RenewalReply::default() },
            reply => reply?,
        };
        if let Some(trouble) = trouble {
            return Err(Failure::of(unfinished_message(&trouble, &renewal)));
        } else if !runs {
            return Ok(renewal.with_key);
        } else if began.elapsed() > WAIT {
            let text =
                "the renewal is not finished. See why with: belay status, and on each host: journalctl -u belay-renew";
            return Err(Failure::with_status(TIMEOUT_STATUS, text));
        } else if console.stderr_is_terminal && told < Some(renewal.reached) {
            told = Some(renewal.reached);
            console.print_error(match renewal.reached {
                RenewalStep::Asked => "Waiting for all hosts. The renewal continues after Ctrl-C …",
                RenewalStep::Ready => "The hosts are receiving the new secrets …",
                RenewalStep::Trusts => "The hosts are replacing their certificates …",
                RenewalStep::Uses => "The hosts are removing the old secrets …",
                RenewalStep::Done => "Corosync is changing its key …",
            });
        }
        if began.elapsed() > remind_at && renewal.reached < RenewalStep::Done {
            remind_at += REMIND_EVERY;
            let behind = renewal.hosts.iter().filter(|(_, host)| host.step == renewal.reached);
            let names: Vec<&str> = behind.filter_map(|(id, _)| Some(cluster.nodes.get(id)?.name.as_str())).collect();
            console.print_error(&format!(
                "waiting for {}",
                if names.is_empty() { "belayd".to_owned() } else { names.join(", ") }
            ));
        }
        std::thread::sleep(ASK_EVERY);
    }
}

fn unfinished_message(trouble: &str, renewal: &Renewal) -> String {
    let mut text = format!(
        "the renewal did not finish: {trouble}\n\
         The old secrets may still be valid. Fix the cause, and run belay renew again before you restart a host."
    );
    if renewal.with_key && renewal.reached >= RenewalStep::Uses {
        let other = renewal::other_key(renewal.round);
        let key = other.with_extension("");
        // The backup that `cp` makes of the replaced key gets this suffix, so that the next successful rotation deletes
        // it.
        let _ = write!(
            text,
            "\nIf a host cannot join, run there: cp -pb -S .renewal-old {} {} && systemctl restart corosync",
            other.display(),
            key.display()
        );
    }
    text
}

/// Sends a request, and prints nothing if it succeeds.
pub(super) fn request(socket: &Path, request: ClusterRequest, console: &mut Console) -> Result<(), Failure> {
    let (verb, late) = (request.verb(), "the cluster does not answer; see: belay status");
    submit_expecting_success(socket, request.into(), verb, Some((WAIT, late)), console).map(drop)
}

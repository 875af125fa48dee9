//! `belay renew`: replaces the secrets that a former member knows, on all hosts, while the VMs run.
//!
//! This command only asks for it and watches. Each host does its own part (`this_host.rs`), so Ctrl-C interrupts nothing.

mod left;
mod parcel;
mod this_host;

use super::certificates::Certificates;
use super::options::Renew;
use super::valid;
use crate::belay::config::change::confirmed;
use crate::belay::config::versions::Versions;
use crate::belay::request::{TIMEOUT_STATUS, report};
use crate::belay::{connect, refused};
use crate::client::{Client, REPLY_TIMEOUT};
use crate::console::{Console, Failure};
use crate::submit::{Submitted, Timeouts, submit};
use belay_config::Cluster;
use belay_proto::renewal::{Renewal, RenewalReply, RenewalStep};
use belay_proto::{ClusterRequest, Code};
use left::{Left, Made};
use serde::Serialize;
use std::fmt::Write;
use std::path::Path;
use std::time::{Duration, Instant};
pub(super) use this_host::remove_other_keys;

const ASK_EVERY: Duration = Duration::from_millis(100);
const REMIND_EVERY: Duration = Duration::from_secs(10);
/// Each host gives up earlier, unless none of them works.
const WAIT: Duration = Duration::from_secs(180);

/// The result.
#[derive(Serialize)]
struct Renewed {
    hosts: Vec<String>,
    renewed: Vec<&'static str>,
    left: Vec<Left>,
}

pub(in crate::belay) fn run(socket: &Path, options: &Renew, console: &mut Console) -> Result<u8, Failure> {
    if options.this_host {
        return this_host::run(socket, console);
    }
    let cluster = valid("cluster.conf", &Versions::new(socket.to_owned()).text_or_in_force(None)?.1)?;
    let hosts: Vec<String> = cluster.nodes.values().map(|node| node.name.clone()).collect();
    let question = format!(
        "These hosts get new keys and certificates while their VMs run: {}.\n\
         A host that you do not trust must be removed (belay node remove HOST) and off the network.\nGo on?",
        hosts.join(", ")
    );
    if !options.yes && !confirmed(&question, console)? {
        console.print("Nothing was changed.\n")?;
        return Ok(1);
    }
    request(socket, ClusterRequest::Renew {}, console)?;
    let with_key = watch(socket, &cluster, console)?;
    let made = Made { corosync_key: with_key, libvirt: Certificates::of_this_host().are_renewable()? };
    let all = [
        (made.corosync_key, "corosync's key"),
        (made.libvirt, "the certificates of libvirt"),
        (true, "the certificates that Belay makes for QEMU"),
    ];
    let renewed = all.into_iter().filter_map(|(is_renewed, what)| is_renewed.then_some(what)).collect();
    console.print_result(&Renewed { hosts, renewed, left: left::list(&cluster, made) }, |result, _| result.screen())?;
    Ok(0)
}

/// Waits for the end, and returns whether corosync has got a new key.
fn watch(socket: &Path, cluster: &Cluster, console: &mut Console) -> Result<bool, Failure> {
    let (began, mut told, mut remind_at) = (Instant::now(), None, REMIND_EVERY);
    loop {
        let RenewalReply { renewal, runs, trouble } = match last(socket) {
            // The daemon may be restarting.
            Err(_) if began.elapsed() < WAIT => RenewalReply { runs: true, ..RenewalReply::default() },
            reply => reply?,
        };
        if let Some(trouble) = trouble {
            return Err(Failure::new(1, unfinished(&trouble, &renewal)));
        } else if !runs {
            return Ok(renewal.with_key);
        } else if began.elapsed() > WAIT {
            let text = "belay: the renewal is not finished. See why with: belay status, and on each host: journalctl -u belay-renew";
            return Err(Failure::new(TIMEOUT_STATUS, text));
        } else if console.hints && told < Some(renewal.reached) {
            told = Some(renewal.reached);
            console.print_error(match renewal.reached {
                RenewalStep::Asked => "Waiting for all hosts. They go on after Ctrl-C, too …",
                RenewalStep::Ready => "The hosts get the new secrets …",
                RenewalStep::Trusts => "The hosts change their certificates …",
                RenewalStep::Uses => "The hosts drop the old secrets …",
                RenewalStep::Done => "Corosync changes its key …",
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

fn unfinished(trouble: &str, renewal: &Renewal) -> String {
    let mut text = format!(
        "belay: the renewal did not finish: {trouble}\nThe old secrets may still count. Correct that, and run belay renew again before you restart a host."
    );
    if renewal.with_key && renewal.reached >= RenewalStep::Uses {
        let other = this_host::other_key(renewal.round);
        let key = other.with_extension("");
        let _ = write!(
            text,
            "\nIf a host cannot join, run there: cp -pb {} {} && systemctl restart corosync",
            other.display(),
            key.display()
        );
    }
    text
}

impl Renewed {
    fn screen(&self) -> String {
        let mut text = format!("Renewed on {}: {}.\n\n", self.hosts.join(", "), self.renewed.join(", "));
        text.push_str(
            "A former member knows these too. Change each where it is used, then run the command, if it has one:\n",
        );
        for Left { what, command } in &self.left {
            let _ = writeln!(text, "  {what}");
            if let Some(command) = command {
                let _ = writeln!(text, "      {command}");
            }
        }
        crate::console::plain(&text)
    }
}

/// The last renewal.
pub(super) fn last(socket: &Path) -> Result<RenewalReply, Failure> {
    Client::connect(socket)?.call("Renewal", &serde_json::json!({}), Some(REPLY_TIMEOUT)).map_err(refused)
}

/// Sends a request, and prints nothing if it succeeds.
fn request(socket: &Path, request: ClusterRequest, console: &mut Console) -> Result<(), Failure> {
    let (client, status) = connect(socket)?;
    let (verb, timeouts) = (request.verb(), Timeouts { wait: Some(WAIT), ..Timeouts::from_environment() });
    match submit(client, socket, request.into(), timeouts, console).map_err(refused)? {
        Submitted::Verdict(verdict) if verdict.code == Code::Success => Ok(()),
        // Fails with the reason.
        Submitted::Verdict(verdict) => report(verb, &verdict, false, &status, console).map(drop),
        Submitted::TimedOut(_) => {
            Err(Failure::new(TIMEOUT_STATUS, "belay: the cluster does not answer; see: belay status"))
        }
    }
}

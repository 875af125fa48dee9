//! Starts a round of checks and collects the results, for `belay vm check`, `belay service check` and `belay doctor`.
//!
//! In a round, each host checks itself and whether it could run each VM and service.

use super::client::Client;
use super::console::{Console, Failure};
use super::daemon::{call, refused};
use super::names::{at_most, member_name};
use super::request::{TIMEOUT_STATUS, report};
use super::submit::{Submitted, Timeouts, submit};
use belay_proto::check::NAME;
use belay_proto::control::{ChecksParameters, ChecksReply, ShareReport, Status, Unprotected};
use belay_proto::entry::ClusterRequest;
use belay_proto::text::word;
use belay_proto::{Code, NodeId, Span};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

/// The interval at which the command polls for the results.
const ASK_EVERY: Duration = Duration::from_millis(300);
/// How many VMs a line lists by name before it says "and N more".
const NAMED: usize = 8;
/// Ends a verdict that rests on an incomplete check.
pub(crate) const AS_FAR_AS_CHECKED: &str = ", as far as that could be checked";
/// The default of `--wait`.
pub(crate) const WAIT: Span = Span::seconds(120);

/// Starts a round of checks on all hosts, and returns the results. Hosts that have not finished within `wait` are
/// listed in `waiting_for`.
pub(crate) fn round(
    client: Client,
    socket: &Path,
    status: &Status,
    wait: Span,
    console: &mut Console,
) -> Result<ChecksReply, Failure> {
    let began = Instant::now();
    let timeouts = Timeouts { wait: Some(wait.into()), ..Timeouts::from_environment() };
    let request = ClusterRequest::CheckVms {};
    match submit(client, socket, request.clone().into(), timeouts, console).map_err(refused)? {
        Submitted::Verdict(verdict) if verdict.code == Code::Success => {}
        // `report` turns a refusal into an error with the reason, so this arm returns early.
        Submitted::Verdict(verdict) => {
            report(request.verb(), &verdict, None, status, console)?;
        }
        Submitted::TimedOut(_) => {
            return Err(Failure::with_status(TIMEOUT_STATUS, format!("the cluster did not answer within {wait}")));
        }
    }
    results_until(began + Duration::from_millis(wait.0), socket, status, console)
}

/// Polls until all hosts have finished the current round or the deadline has passed, and returns the results.
pub(crate) fn results_until(
    until: Instant,
    socket: &Path,
    status: &Status,
    console: &mut Console,
) -> Result<ChecksReply, Failure> {
    let mut told = Vec::new();
    let mut tell_at = Instant::now() + Duration::from_secs(3);
    loop {
        let results = results(socket)?;
        if results.waiting_for.is_empty() || Instant::now() >= until {
            return Ok(results);
        }
        if Instant::now() >= tell_at && told != results.waiting_for {
            tell_at = Instant::now() + Duration::from_secs(1);
            told.clone_from(&results.waiting_for);
            console.print_error(&format!("waiting for {}", names(&told, status)));
        }
        std::thread::sleep(ASK_EVERY);
    }
}

/// The latest results of all hosts, without starting a new round.
pub(crate) fn results(socket: &Path) -> Result<ChecksReply, Failure> {
    call(socket, &ChecksParameters {})
}

/// The VMs or services (by `kind`) that have no host to fail over to, grouped by cause.
///
/// Each group has the only place where they can run, the reason why no other host will do, and their names.
pub(crate) fn unprotected(results: &ChecksReply, status: &Status, kind: &str) -> Vec<(String, String, Vec<String>)> {
    let mut alike: BTreeMap<(Option<NodeId>, &str), Vec<String>> = BTreeMap::new();
    for Unprotected { service, only, reason } in results.unprotected.iter().filter(|found| found.service.kind() == kind)
    {
        alike.entry((*only, reason)).or_default().push(service.name().to_owned());
    }
    let place = |only: Option<NodeId>| {
        only.map_or_else(|| "no host".to_owned(), |only| format!("{} only", names(&[only], status)))
    };
    alike.into_iter().map(|((only, reason), vms)| (place(only), reason.to_owned(), vms)).collect()
}

/// A sentence for each NFS 4 share, which says whether a failover waits for the dead host's lease.
pub(crate) fn nfs_shares(results: &ChecksReply, status: &Status) -> Vec<String> {
    let sentence = |ShareReport { share, hosts, waits, .. }: &ShareReport| {
        let failover = format!("{share}: a failover from {}", names(hosts, status));
        match waits {
            Some(reason) => format!("{failover} waits for the server's lease, because {reason}"),
            None => format!("{failover} does not wait for the server's lease"),
        }
    };
    results.nfs_shares.iter().map(sentence).collect()
}

/// Fills the names of VMs into the fix command of a finding. For several VMs, the result is a shell loop.
pub(crate) fn command(fix: &str, vms: &[String]) -> String {
    match vms {
        _ if !fix.contains(NAME) => fix.to_owned(),
        [only] => fix.replace(NAME, &word(only)),
        several => {
            let all: Vec<String> = several.iter().map(|vm| word(vm)).collect();
            format!("for vm in {}; do {}; done", all.join(" "), fix.replace(NAME, "\"$vm\""))
        }
    }
}

/// Lists the first few names, followed by the number of the others.
pub(crate) fn several(vms: &[String]) -> String {
    at_most(NAMED, vms)
}

pub(crate) fn names(hosts: &[NodeId], status: &Status) -> String {
    hosts.iter().map(|id| member_name(status, *id)).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_treats_each_name_as_one_word() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(command("virsh undefine {name}", &names(&["web1"])), "virsh undefine web1");
        assert_eq!(command("virsh undefine {name}", &names(&["a;reboot"])), "virsh undefine 'a;reboot'");
        let both = command("virsh undefine {name}", &names(&["a", "$b"]));
        assert_eq!(both, "for vm in a '$b'; do virsh undefine \"$vm\"; done");
    }
}

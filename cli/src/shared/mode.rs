//! Puts a host into maintenance or standby. Migrating the VMs takes time, so the command waits, prints the remaining
//! VMs whenever they change, and ends when the host is empty or the remaining VMs cannot leave.

use super::client::Client;
use super::console::{Console, Failure};
use super::daemon::{ask, no_member, refused};
use super::names::find_member;
use super::request::{TIMEOUT_STATUS, report};
use super::spans::span;
use super::submit::{Submitted, Timeouts, submit_and_watch};
use belay_proto::control::{MemberStatus, Verdict};
use belay_proto::entry::{ClusterRequest, NodeMode, Request};
use belay_proto::{Code, NodeId, Span};
use clap::Args;
use std::ops::ControlFlow;
use std::path::Path;

/// The arguments of `maintenance` and `standby`.
#[derive(Debug, Args)]
pub(crate) struct Host {
    /// The host (its name, short name or number)
    pub(crate) node: String,
    /// Put the host back into service
    #[arg(long)]
    pub(crate) off: bool,
    /// The reason, which status shows
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Wait at most this long until the host is empty (90, 10m) [default: no limit]
    #[arg(long, value_name = "SPAN", value_parser = span)]
    pub(crate) wait: Option<Span>,
    /// Do not wait until the host is empty
    #[arg(long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
}

pub(crate) fn run(socket: &Path, request_for: NodeMode, host: &Host, console: &mut Console) -> Result<u8, Failure> {
    let (client, status) = ask(socket, console)?;
    let member = find_member(&status, &host.node).map_err(|text| no_member(&text))?;
    let mode = if host.off { NodeMode::Active } else { request_for };
    let request = request(request_for, host, member)?;
    let mut timeouts = Timeouts::from_environment();
    timeouts.wait = host.wait.map(Into::into);
    let mut watch = Watch { socket, node: member.id, mode, last_detail: String::new(), stay: !host.no_wait };
    let ended =
        submit_and_watch(client, socket, request.clone(), timeouts, &mut |console| watch.look(console), console);
    let (name, word) = (&member.name, mode.word());
    match ended.map_err(refused)? {
        Submitted::Verdict(verdict) if verdict.code == Code::Success => {
            console.print_result(&verdict, |verdict, _| done(name, mode, verdict))?;
            Ok(0)
        }
        Submitted::Verdict(verdict) if verdict.code == Code::Warning => {
            console.print_result(&verdict, |_, _| String::new())?;
            let text = format!(
                "belay: {name} is in {word}, but {}\nThe cluster migrates them when that becomes possible. To stop a VM and start it \
                 elsewhere: belay relocate SERVICE",
                verdict.reason
            );
            Err(Failure::new(Code::Warning.exit_status(), text))
        }
        Submitted::Verdict(verdict) => report(&format!("{} {name}", request.verb()), &verdict, false, &status, console),
        Submitted::TimedOut(_) if host.no_wait => {
            console.print(&format!("{name} is in {word}; see what is still there with: belay status\n"))?;
            Ok(0)
        }
        Submitted::TimedOut(_) => {
            let waited = timeouts.wait.map(|wait| Span::from(wait).to_string()).unwrap_or_default();
            let text = format!(
                "belay: {name} is in {word}, but is not empty after {waited}; its VMs are still leaving, see: belay status"
            );
            Err(Failure::new(TIMEOUT_STATUS, text))
        }
    }
}

/// Migrates all VMs away from this host, which leaves the cluster.
pub(crate) fn empty(socket: &Path, name: &str, wait: Span, console: &mut Console) -> Result<u8, Failure> {
    let host = Host {
        node: name.to_owned(),
        off: false,
        reason: Some("leaves the cluster".to_owned()),
        wait: Some(wait),
        no_wait: false,
    };
    run(socket, NodeMode::Standby, &host, console)
}

/// The request of `belay maintenance` or `belay standby`.
pub(crate) fn request(request_for: NodeMode, host: &Host, member: &MemberStatus) -> Result<Request, Failure> {
    let mode = if host.off { NodeMode::Active } else { request_for };
    if host.off && member.mode != request_for && member.mode != NodeMode::Active {
        let is = member.mode.word();
        let text = format!("belay: {0} is in {is}: end that with: belay {is} {0} --off", member.name);
        return Err(Failure::new(2, text));
    }
    let reason = host.reason.clone().unwrap_or_default();
    Ok(ClusterRequest::SetMode { node: member.id, mode, reason }.into())
}

fn done(name: &str, mode: NodeMode, verdict: &Verdict) -> String {
    let because = if verdict.reason.is_empty() { String::new() } else { format!(": {}", verdict.reason) };
    match mode {
        NodeMode::Active => format!("{name} is active again{because}\n"),
        NodeMode::Maintenance | NodeMode::Standby => format!("{name} is in {}{because}\n", mode.word()),
    }
}

/// Prints the progress while the command waits.
struct Watch<'a> {
    socket: &'a Path,
    node: NodeId,
    mode: NodeMode,
    last_detail: String,
    stay: bool,
}

impl Watch<'_> {
    fn look(&mut self, console: &mut Console) -> ControlFlow<()> {
        // Ignore an error here: `submit` reports it.
        let Ok(status) = Client::connect(self.socket).and_then(|mut client| client.status()) else {
            return ControlFlow::Continue(());
        };
        let Some(member) = status.members.iter().find(|member| member.id == self.node) else {
            return ControlFlow::Continue(());
        };
        if member.mode != self.mode {
            return ControlFlow::Continue(());
        }
        if !self.stay {
            return ControlFlow::Break(());
        }
        self.tell(member, console);
        ControlFlow::Continue(())
    }

    fn tell(&mut self, member: &MemberStatus, console: &mut Console) {
        if !member.detail.is_empty() && member.detail != self.last_detail {
            console.print_error(&format!("{}: {}", member.name, member.detail));
            self.last_detail.clone_from(&member.detail);
        }
    }
}

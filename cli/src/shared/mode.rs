//! Puts a host into maintenance or standby, which drains it, or makes it active again.
//!
//! Migrating the VMs takes time, so the command waits and prints the remaining VMs whenever they change. It exits when
//! the host is empty, or when the remaining VMs cannot leave.

use super::client::status_at;
use super::console::{Console, Failure};
use super::daemon::{connect_and_warn, named_member, refused};
use super::request::{ASK_EVERY, TIMEOUT_STATUS, report, wait_until};
use super::submit::{Submitted, Timeouts, submit_and_watch};
use super::{drain_plan, lone_host, warning};
use belay_proto::control::{MemberStatus, ServiceStatus, Status, Verdict};
use belay_proto::entry::{ClusterRequest, NodeMode, Request};
use belay_proto::serving::Serving;
use belay_proto::text::several;
use belay_proto::{Code, NodeId, ServiceState, Span};
use clap::Args;
use std::ops::ControlFlow;
use std::path::Path;

/// The arguments of `maintenance` and `standby`.
#[derive(Debug, Args)]
pub(crate) struct Host {
    /// The host (its name, short name or number)
    #[arg(value_name = "HOST")]
    pub(crate) node: String,
    /// End the maintenance or standby, so that the host can run VMs again
    #[arg(long)]
    pub(crate) off: bool,
    /// The reason, which `belay status` shows
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Wait at most this long for the host to be drained or, with --off, for its VMs to migrate back (90, 10m)
    /// [default: no limit]
    #[arg(long, value_name = "SPAN")]
    pub(crate) wait: Option<Span>,
    /// Do not wait for the migrations
    #[arg(long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
    /// Succeed even if the other hosts need this one for quorum, or unmanaged VMs are running on it
    #[arg(long, conflicts_with = "off")]
    pub(crate) force: bool,
    /// Only show where each VM would go, which would stay, and about how long the migrations would take
    #[arg(long, conflicts_with = "off")]
    pub(crate) dry_run: bool,
}

/// Changes the mode and waits for the result.
pub(crate) fn run(socket: &Path, command_mode: NodeMode, host: &Host, console: &mut Console) -> Result<u8, Failure> {
    let (client, status) = connect_and_warn(socket, console)?;
    let member = named_member(&status, &host.node)?;
    let mode = if host.off { NodeMode::Active } else { command_mode };
    if host.dry_run {
        return drain_plan::print(socket, (member, mode), host.force, console);
    }
    let request = request(command_mode, host, member)?;
    let mut timeouts = Timeouts::from_environment();
    timeouts.wait = host.wait.map(Into::into);
    let mut told = String::new();
    let mut watcher = |console: &mut Console| {
        // The watcher only shows progress, so it ignores errors. If the daemon is gone, `submit` reports that.
        let members = status_at(socket).map(|status| status.members).unwrap_or_default();
        match members.into_iter().find(|now| now.id == member.id && now.mode == mode) {
            Some(_) if host.no_wait => return ControlFlow::Break(()),
            Some(now) if !now.detail.is_empty() && now.detail != told => {
                console.print_error(&format!("{}: {}", now.name, now.detail));
                told = now.detail;
            }
            _ => {}
        }
        ControlFlow::Continue(())
    };
    let ended = submit_and_watch(client, socket, request.clone(), timeouts, &mut watcher, console);
    console.set_json_fields(serde_json::json!({ "changed": member.mode != mode }));
    let (name, word) = (&member.name, mode.word());
    let ended = ended.map_err(refused)?;
    let is_refused =
        matches!(&ended, Submitted::Verdict(verdict) if !matches!(verdict.code, Code::Success | Code::Warning));
    if !is_refused && lone_host::may_need_warning(&status, &request) {
        lone_host::warn(socket, console);
    }
    match ended {
        Submitted::Verdict(verdict) if verdict.code == Code::Success && host.off => {
            console.print_result(&verdict, |verdict, _| done(name, mode, verdict))?;
            if let Some(limit) = timeouts.wait {
                wait_until(socket, limit, |status| still_away(status, member.id), console)?;
            } else if !host.no_wait {
                console.out.flush()?;
                while status_at(socket).is_ok_and(|status| are_returning(&status, member.id)) {
                    std::thread::sleep(ASK_EVERY);
                }
            }
            Ok(0)
        }
        Submitted::Verdict(verdict) if matches!(verdict.code, Code::Success | Code::Warning) => {
            // Fetch the status again: another host may have left during the drain, so that quorum now depends on this
            // one.
            let now = status_at(socket).unwrap_or_else(|_| status.clone());
            report_drain(verdict, &now, (member, mode), host.force, console)
        }
        Submitted::Verdict(verdict) => report(&format!("{} {name}", request.verb()), &verdict, None, &status, console),
        Submitted::TimedOut(_) if host.no_wait => {
            console.print(&format!("{name} is in {word}; to see which VMs are still on it, run: belay status\n"))?;
            Ok(0)
        }
        Submitted::TimedOut(_) => {
            let waited = timeouts.wait.map(|wait| Span::from(wait).to_string()).unwrap_or_default();
            let text = format!(
                "{name} is in {word}, but is not drained after {waited}; Belay continues to move its VMs, see: \
                 belay status"
            );
            Err(Failure::with_status(TIMEOUT_STATUS, text))
        }
    }
}

/// Reports the result of a drain.
///
/// Fails if services or unmanaged VMs remain on the host or, for maintenance, if the others would have no quorum
/// without it. `force` accepts all of these except remaining services.
fn report_drain(
    mut verdict: Verdict,
    status: &Status,
    (member, mode): (&MemberStatus, NodeMode),
    force: bool,
    console: &mut Console,
) -> Result<u8, Failure> {
    let member = status.members.iter().find(|now| now.id == member.id).unwrap_or(member);
    let is_there = |it: &ServiceStatus| {
        it.owner == Some(member.id) || it.state == ServiceState::Failed && it.last_owner == Some(member.id)
    };
    let keeps_services =
        verdict.code == Code::Warning && (member.unmanaged_vms.is_empty() || status.services.iter().any(is_there));
    let mut reasons = Vec::from_iter((verdict.code == Code::Warning).then(|| verdict.reason.clone()));
    let mut advice = Vec::from_iter(keeps_services.then_some(
        "Belay migrates the remaining VMs when that becomes possible. To stop a VM and start it elsewhere, run: belay \
         relocate SERVICE",
    ));
    if !member.unmanaged_vms.is_empty() {
        advice.push("To let Belay move a VM that it does not manage, run: belay vm add NAME");
    }
    if member.needed_for_quorum && mode == NodeMode::Maintenance && status.members.len() > 1 {
        reasons.push("the other hosts have no quorum without it".to_owned());
        advice.push(
            "While this host is off, the cluster recovers no VMs. Start the missing hosts first, or accept that with \
             --force.",
        );
    }
    if reasons.is_empty() {
        return console.print_result(&verdict, |verdict, _| done(&member.name, mode, verdict)).map(|()| 0);
    }
    (verdict.code, verdict.reason) = (Code::Warning, reasons.join("; "));
    let text = format!("{} is in {}, but {}\n", member.name, mode.word(), verdict.reason);
    if force && !keeps_services {
        return console.print_result(&verdict, |_, _| text).map(|()| 0);
    }
    console.print_result(&verdict, |_, _| String::new())?;
    Err(Failure::with_status(Code::Warning.exit_status(), format!("{text}{}", advice.join("\n"))))
}

/// Whether to keep waiting for VMs to migrate back to this host.
///
/// That is the case while some are still away and any migration is running, since they may be queued behind it. If
/// nothing migrates, they cannot return now, and must not block the command forever.
fn are_returning(status: &Status, host: NodeId) -> bool {
    let is_online = |id| status.members.iter().any(|it| it.id == id && it.online);
    let migrates = |it: &ServiceStatus| it.serving() == Serving::Yes && it.migration.is_some_and(|it| is_online(it.to));
    let is_current = status.quorate && warning::age(status).is_none();
    is_current && is_online(host) && still_away(status, host).is_some() && status.services.iter().any(migrates)
}

fn still_away(status: &Status, host: NodeId) -> Option<String> {
    let away = status.services.iter().filter(|it| it.home == Some(host) && it.owner.is_some() && !it.frozen);
    let names: Vec<String> = away.map(|it| it.name.to_string()).collect();
    (!names.is_empty()).then(|| format!("not migrated back yet: {}", several(&names)))
}

/// Puts a host into a mode with this reason, and waits at most `wait` for the drain. Without a reason, makes the host
/// active again. For commands that drain a host as one of their steps.
pub(crate) fn set(
    socket: &Path,
    mode: NodeMode,
    name: &str,
    reason: Option<&str>,
    wait: Span,
    console: &mut Console,
) -> Result<u8, Failure> {
    let (node, reason) = (name.to_owned(), reason.map(str::to_owned));
    // Unmanaged VMs are no obstacle to standby, which leaves them running. After maintenance the caller may power the
    // host off, which would kill them.
    let (off, force) = (reason.is_none(), mode == NodeMode::Standby);
    let host = Host { node, off, reason, wait: (!off).then_some(wait), no_wait: false, force, dry_run: false };
    run(socket, mode, &host, console)
}

/// The request of `belay maintenance` or `belay standby`.
pub(crate) fn request(command_mode: NodeMode, host: &Host, member: &MemberStatus) -> Result<Request, Failure> {
    let mode = if host.off { NodeMode::Active } else { command_mode };
    if host.off && member.mode != command_mode && member.mode != NodeMode::Active {
        let is = member.mode.word();
        let text = format!("{0} is in {is}; to take it out, run: belay {is} {0} --off", member.name);
        return Err(Failure::with_status(2, text));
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

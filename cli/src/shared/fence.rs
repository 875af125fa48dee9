//! Fences a host at the administrator's request, for `belay fence` and `cman_tool kill`, and waits for it to rejoin.

use super::client::{Client, status_at};
use super::console::{Console, Failure};
use super::daemon::{connect_and_warn, named_member, refused};
use super::request::{TIMEOUT_STATUS, progress, report};
use super::submit::{Submitted, Timeouts, submit_and_watch};
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::control::{MemberState, MemberStatus, ServiceStatus, Status};
use belay_proto::entry::{ClusterRequest, Request};
use belay_proto::text::clean;
use belay_proto::{Code, NodeId, ServiceState, Span};
use std::path::Path;
use std::time::{Duration, Instant};

/// The interval at which the command polls whether the host has rejoined.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Asks for confirmation unless `yes` is set, and fences the host. With `wait`, also waits that long for it to rejoin.
pub(crate) fn run(
    socket: &Path,
    node: &str,
    yes: bool,
    wait: Option<Span>,
    console: &mut Console,
) -> Result<u8, Failure> {
    let (client, status) = connect_and_warn(socket, console)?;
    let member = named_member(&status, node)?;
    if !yes && !agrees(&warning(&status, member), member, console)? {
        return Ok(1);
    }
    let began = Instant::now();
    let code = fence_now(client, socket, member, &status, console)?;
    match wait {
        Some(wait) if code == 0 => wait_until_back(socket, member, began, wait, Awaits::Fencing, console),
        _ => Ok(code),
    }
}

/// Fences the host for `cman_tool kill`, whose prompt must not change because scripts may match it.
pub(crate) fn kill(socket: &Path, node: &str, console: &mut Console) -> Result<u8, Failure> {
    let (client, status) = connect_and_warn(socket, console)?;
    let member = named_member(&status, node)?;
    let vms = match running_on(&status, member.id).as_slice() {
        [] => "No service runs there.".to_owned(),
        some => format!("It kills these services hard and starts them on other hosts: {}", some.join(", ")),
    };
    if !agrees(&format!("This cuts the power of {} at once. {vms}", member.name), member, console)? {
        return Ok(1);
    }
    fence_now(client, socket, member, &status, console)
}

/// Says what fencing does to the host, and lists the VMs and services on it in any state, including unmanaged VMs.
fn warning(status: &Status, member: &MemberStatus) -> String {
    let here = status.services.iter().filter(|service| service.owner == Some(member.id));
    let (frozen, managed): (Vec<_>, Vec<_>) = here.partition(|service| service.frozen);
    let names = |services: Vec<&ServiceStatus>| Vec::from_iter(services.iter().map(|it| it.name.to_string()));
    let unmanaged = Vec::from_iter(member.unmanaged_vms.iter().map(|vm| clean(&vm.name)));
    let mut lines = vec![format!(
        "This fences {} at once, without shutting down its VMs and services.\n\
         Depending on its fence method, the host is powered off, reset, or cut off from its storage.",
        member.name
    )];
    for (label, list) in [
        ("Belay normally restarts these on other hosts", names(managed)),
        ("These are frozen, but are also affected", names(frozen)),
        ("Belay does not manage these VMs, and does not restart them", unmanaged),
    ] {
        if !list.is_empty() {
            lines.push(format!("{label}: {}", list.join(", ")));
        }
    }
    if lines.len() == 1 {
        lines.push("Belay knows of no VM or service on that host.".to_owned());
    }
    lines.join("\n")
}

/// Shows the warning, and has the administrator type the host's name, which nobody does by habit.
fn agrees(warning: &str, member: &MemberStatus, console: &mut Console) -> Result<bool, Failure> {
    let name = &member.name;
    let answer = console.typed(&format!("{warning}\nTo go on, type the name of the host: "))?;
    let agrees = answer.eq_ignore_ascii_case(name);
    if !agrees {
        console.print("Aborted.\n")?;
    }
    Ok(agrees)
}

pub(crate) fn running_on(status: &Status, node: NodeId) -> Vec<&str> {
    let here = status.services.iter().filter(|service| service.owner == Some(node));
    here.filter(|service| service.state == ServiceState::Started).map(|service| service.name.as_str()).collect()
}

pub(crate) fn fence_now(
    client: Client,
    socket: &Path,
    member: &MemberStatus,
    status: &Status,
    console: &mut Console,
) -> Result<u8, Failure> {
    let request: Request = ClusterRequest::Fence { node: member.id }.into();
    let began = Instant::now();
    let mut watcher = progress(socket, |status| {
        let member = status.members.iter().find(|other| other.id == member.id && !other.detail.is_empty())?;
        Some(format!("{}: {}", member.name, member.detail))
    });
    let submitted = submit_and_watch(client, socket, request, Timeouts::from_environment(), &mut watcher, console);
    match submitted.map_err(refused)? {
        Submitted::Verdict(verdict) if verdict.code == Code::Success => {
            console.print_result(&verdict, |verdict, _| format!("{} after {}\n", verdict.reason, rounded(began)))?;
            Ok(0)
        }
        Submitted::Verdict(verdict) if verdict.code == Code::Failure => {
            console.print_result(&verdict, |_, _| String::new())?;
            let (name, reason) = (&member.name, &verdict.reason);
            let advice = if member.state == MemberState::Down {
                "switch it on with: belay switch-on"
            } else {
                "see why with: belay why"
            };
            let text = format!("fence {name}: Failure ({reason}); {advice} {name}");
            Err(Failure::with_status(verdict.code.exit_status(), text))
        }
        Submitted::Verdict(verdict) => report(&format!("fence {}", member.name), &verdict, None, status, console),
        Submitted::TimedOut(_) => {
            Err(Failure::with_status(TIMEOUT_STATUS, "the cluster did not answer; see: belay status"))
        }
    }
}

pub(crate) fn rounded(began: Instant) -> Span {
    Span::millis(u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX) / 100 * 100)
}

/// The action after which the command waits for a host to rejoin.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Awaits {
    /// The host was fenced. If it stays off, keep waiting, because an administrator may still power it on by hand.
    Fencing,
    /// `belay switch-on`. The wait fails as soon as the cluster has stopped trying to power the host on.
    SwitchOn,
}

/// Waits until the host is a member again. Fails if it rejoins without having rebooted, which shows that the fencing
/// did not work.
pub(crate) fn wait_until_back(
    socket: &Path,
    member: &MemberStatus,
    began: Instant,
    wait: Span,
    after: Awaits,
    console: &mut Console,
) -> Result<u8, Failure> {
    let (id, name) = (member.id, &member.name);
    let mut told = String::new();
    while began.elapsed() < Duration::from(wait) {
        std::thread::sleep(POLL_INTERVAL);
        // Ignore errors, because the daemon may restart during the wait.
        let Ok(status) = status_at(socket) else { continue };
        let Some(member) = status.members.iter().find(|member| member.id == id) else { continue };
        if member.online {
            // If a host survives its fencing, the cluster raises an alarm and clears the `fenced` timestamp. So while
            // the timestamp is set, this fencing has worked, and an alarm is about another of the host's fence methods.
            let is_wrong = |alarm: &&Alarm| alarm.is(AlarmKind::FenceMethodWrong) && alarm.hosts.contains(name);
            let wrong = Vec::from_iter(status.alarm_details.iter().filter(is_wrong).map(|alarm| alarm.text.as_str()));
            if after == Awaits::Fencing && member.fenced.is_none() && !wrong.is_empty() {
                let text = format!("the fencing of {name} has failed. {}", wrong.join("\n"));
                return Err(Failure::with_status(Code::Failure.exit_status(), text));
            }
            console.print(&format!("{name} is back after {}\n", rounded(began)))?;
            return Ok(0);
        }
        let stays_off = |alarm: &&Alarm| alarm.is(AlarmKind::HostStaysOff) && alarm.hosts.contains(name);
        let news = match status.alarm_details.iter().find(stays_off) {
            Some(alarm) if after == Awaits::SwitchOn => {
                let text = format!("{}\nThe output of the fence agent: belay why {name}", alarm.text);
                return Err(Failure::with_status(TIMEOUT_STATUS, text));
            }
            Some(alarm) => alarm.text.clone(),
            None => format!("{name}: {}", member.detail),
        };
        if news != told {
            told = news;
            console.print_error(&told);
        }
    }
    let fenced = if after == Awaits::Fencing { "was fenced, but " } else { "" };
    let text = format!("{name} {fenced}is not back after {wait}: look at its console, and switch it on if it is off");
    Err(Failure::with_status(TIMEOUT_STATUS, text))
}

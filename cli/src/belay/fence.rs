//! `belay fence` and `belay fence test`: fence a host on purpose, and show that its fence devices work.

use super::options::{Fence, FenceTest, Host};
use super::request::{TIMEOUT_STATUS, progress, report};
use super::{ask, maintenance, no_member, refused, simulate};
use crate::client::Client;
use crate::console::{Console, Failure};
use crate::names::find_member;
use crate::submit::{Submitted, Timeouts, submit_and_watch};
use belay_engine::state::State;
use belay_proto::control::{MemberStatus, Status};
use belay_proto::entry::{ClusterRequest, Request};
use belay_proto::{Code, NodeId, NodeMode, ServiceState, Span};
use std::path::Path;
use std::time::{Duration, Instant};

/// How often the command looks whether the host is back.
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(super) fn run(socket: &Path, fence: &Fence, console: &mut Console) -> Result<u8, Failure> {
    let (client, status) = ask(socket, console)?;
    let node = fence.node.as_deref().unwrap_or_default();
    let member = find_member(&status, node).map_err(|text| no_member(&text))?;
    if !fence.yes && !agrees(&status, member, console)? {
        return Ok(1);
    }
    let began = Instant::now();
    let code = fence_now(client, socket, member, &status, console)?;
    if code != 0 || fence.no_wait {
        return Ok(code);
    }
    wait_until_back(socket, member, began, fence.wait, console)
}

/// Asks for the host's name. Its running VMs are killed, and no administrator types a name by habit.
fn agrees(status: &Status, member: &MemberStatus, console: &mut Console) -> Result<bool, Failure> {
    let vms: Vec<&str> = running_on(status, member.id);
    let name = &member.name;
    let vms = match vms.as_slice() {
        [] => "No service runs there.".to_owned(),
        some => format!("It kills these services hard and starts them on other hosts: {}", some.join(", ")),
    };
    console
        .print_now(&format!("This cuts the power of {name} at once. {vms}\nTo go on, type the name of the host: "))?;
    let mut answer = String::new();
    console.input.read_line(&mut answer)?;
    let agrees = answer.trim().eq_ignore_ascii_case(name);
    if !agrees {
        console.print("Aborted.\n")?;
    }
    Ok(agrees)
}

fn running_on(status: &Status, node: NodeId) -> Vec<&str> {
    let here = status.services.iter().filter(|service| service.owner == Some(node));
    here.filter(|service| service.state == ServiceState::Started).map(|service| service.name.as_str()).collect()
}

fn fence_now(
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
            let text = format!("belay: fence {name}: Failure ({reason}); see why with: belay why {name}");
            Err(Failure::new(verdict.code.exit_status(), text))
        }
        Submitted::Verdict(verdict) => report(&format!("fence {}", member.name), &verdict, false, status, console),
        Submitted::TimedOut(_) => {
            Err(Failure::new(TIMEOUT_STATUS, "belay: the cluster did not answer; see: belay status"))
        }
    }
}

fn rounded(began: Instant) -> Span {
    Span::millis(u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX) / 100 * 100)
}

/// Waits until the host is a member again.
fn wait_until_back(
    socket: &Path,
    member: &MemberStatus,
    began: Instant,
    wait: Span,
    console: &mut Console,
) -> Result<u8, Failure> {
    let (id, name) = (member.id, &member.name);
    let mut told = String::new();
    while began.elapsed() < Duration::from(wait) {
        std::thread::sleep(LOOK_EVERY);
        // The daemon may be restarted meanwhile.
        let Ok(status) = Client::connect(socket).and_then(|mut client| client.status()) else { continue };
        let Some(member) = status.members.iter().find(|member| member.id == id) else { continue };
        if member.online {
            console.print(&format!("{name} is back after {}\n", rounded(began)))?;
            return Ok(0);
        }
        if member.detail != told {
            told.clone_from(&member.detail);
            console.print_error(&format!("{name}: {told}"));
        }
    }
    let text = format!(
        "belay: {name} was fenced, but is not back after {wait}: look at its console, and switch it on if it is off"
    );
    Err(Failure::new(TIMEOUT_STATUS, text))
}

/// Empties each host, fences it, waits until it is back, and returns its VMs.
pub(super) fn test(socket: &Path, test: &FenceTest, console: &mut Console) -> Result<u8, Failure> {
    let (_, status) = ask(socket, console)?;
    let named = test.nodes.iter().map(|name| find_member(&status, name).map_err(|text| no_member(&text)));
    let mut members = named.collect::<Result<Vec<_>, _>>()?;
    if let Some(own) = members.iter().find(|member| member.local) {
        let text = format!("belay: this command runs on {}, and would end with it: run it on another host", own.name);
        return Err(Failure::new(1, text));
    }
    if members.is_empty() {
        members = status.members.iter().filter(|member| member.online && member.configured && !member.local).collect();
        console.print("This host is left out. Test it from another one.\n")?;
    }
    for member in members {
        let (_, status) = ask(socket, console)?;
        keeps_quorum(&simulate::copy(socket)?, &status, member)?;
        if !test.yes && !agrees_to_test(member, console)? {
            continue;
        }
        test_one(socket, member, &status, test.wait, console)?;
    }
    Ok(0)
}

/// Without quorum, the others could neither confirm that the host is off nor switch it on again.
fn keeps_quorum(state: &State, status: &Status, member: &MemberStatus) -> Result<(), Failure> {
    let others = status.members.iter().filter(|other| other.online && other.id != member.id);
    if state.decide(&others.map(|other| other.id).collect::<Vec<_>>()) {
        return Ok(());
    }
    let absent = status.members.iter().filter(|other| other.configured && !other.online);
    let advice = match absent.map(|other| other.name.as_str()).collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => "add a host, or see two_node in cluster.conf".to_owned(),
        names => format!("first start {names}"),
    };
    Err(Failure::new(
        1,
        format!("belay: {} is not tested, because the others have no quorum without it: {advice}", member.name),
    ))
}

fn agrees_to_test(member: &MemberStatus, console: &mut Console) -> Result<bool, Failure> {
    let name = &member.name;
    console
        .print_now(&format!("Migrate all VMs away from {name}, cut its power, and wait until it is back [y/N]? "))?;
    let mut answer = String::new();
    console.input.read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "yes"))
}

fn test_one(
    socket: &Path,
    member: &MemberStatus,
    status: &Status,
    wait: Span,
    console: &mut Console,
) -> Result<(), Failure> {
    let host = |off| Host {
        node: member.name.clone(),
        off,
        reason: (!off).then(|| "test of its fence devices".to_owned()),
        wait: Some(wait),
        no_wait: false,
    };
    maintenance::run(socket, NodeMode::Maintenance, &host(false), console)?;
    let (client, now) = ask(socket, console)?;
    let left = running_on(&now, member.id);
    if !left.is_empty() {
        let text = format!("belay: {} was not fenced, because these are still there: {}", member.name, left.join(", "));
        return Err(Failure::new(1, text));
    }
    let began = Instant::now();
    let fenced = fence_now(client, socket, member, status, console);
    if fenced.is_ok()
        && let Err(problem) = wait_until_back(socket, member, began, wait, console)
    {
        let name = &member.name;
        let text = format!("{problem}\nIt stays in maintenance. When it is back: belay maintenance {name} --off");
        return Err(Failure::new(TIMEOUT_STATUS, text));
    }
    maintenance::run(socket, NodeMode::Maintenance, &host(true), console)?;
    fenced?;
    console.print(&format!("The record of this test: belay events --node {}\n", member.name))
}

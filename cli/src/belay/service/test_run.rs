//! `belay service test`: starts, checks and stops a resource group on each host in turn.

use crate::shared::console::{Console, Failure, declines, plain};
use crate::shared::daemon::{connect, connect_and_warn, named_member, named_service, refused};
use crate::shared::request::{TIMEOUT_STATUS, submit_expecting_success};
use crate::shared::submit::{Submitted, Timeouts, submit};
use crate::shared::{names, simulation};
use belay_proto::control::{MemberStatus, Status, Verdict};
use belay_proto::text::{several, word};
use belay_proto::{Code, ServiceName, ServiceRequest, ServiceState};
use clap::Args;
use std::path::Path;
use std::time::Instant;

/// The exit status if the service did not pass on each host.
const PROBLEMS: u8 = 3;

/// Test a service by starting, checking and stopping it on each host in turn
#[derive(Debug, Args)]
#[command(after_help = "\
The test interrupts the service. If it is running, it is disabled first, and
starts on its original host again at the end. It really runs on each host for a
few seconds, with its virtual IPs and its data.

A failed stop does not get the host fenced during the test. If no resource is
left active, the host passes with a warning. Otherwise the test is aborted, and
the service stays down.

Examples:
  belay service test web
  belay service test web node2 --yes

Exit status: 0 the test passed on every host; 3 it failed on a host, or could
not run there; any other status: the test did not begin, or was interrupted.")]
pub(in crate::belay) struct Test {
    /// The service
    name: String,
    /// The hosts to test it on [default: all that its failover domain allows]
    #[arg(value_name = "HOST")]
    nodes: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(super) fn run(socket: &Path, options: &Test, console: &mut Console) -> Result<u8, Failure> {
    let (_, mut status) = connect_and_warn(socket, console)?;
    status.services.retain(|service| service.name.is_resource_group());
    let name = named_service(&status, &options.name)?;
    let hosts = hosts(socket, &name, &options.nodes, &status)?;
    let enabled = names::service(&status, &name).filter(|it| it.state != ServiceState::Disabled);
    let places = several(&hosts.iter().map(|host| host.name.clone()).collect::<Vec<_>>());
    let outage = if enabled.is_some() { " It is down for most of that time." } else { "" };
    if declines(options.yes, &format!("This starts and stops {name} on {places}.{outage} Continue?"), console)? {
        return Ok(1);
    }
    let enable = format!("belay enable {}", word(name.as_str()));
    if enabled.is_some() {
        console.print_now(&format!("Disabling {name}. If the test is interrupted, run: {enable}\n"))?;
        submit_expecting_success(
            socket,
            ServiceRequest::Disable { service: name.clone() }.into(),
            &format!("disable {name}"),
            None,
            console,
        )?;
    }
    let mut exit_status = 0;
    for host in hosts {
        if test_on(socket, &name, host, console)?.code != Code::Success {
            exit_status = PROBLEMS;
        }
        if names::service(&connect(socket)?.1, &name).is_some_and(|it| it.state == ServiceState::Failed) {
            let text = format!(
                "{name} failed to stop completely on {0}, so the test is aborted. Outside a test, Belay could \
                 fence {0} for that.\nStop the remaining resources, and fix the cause. The service then stays disabled \
                 until you run: {enable}",
                host.name
            );
            return Err(Failure::with_status(PROBLEMS, text));
        }
    }
    if let Some(before) = enabled {
        let is_online = |status: &Status, id| status.members.iter().any(|it| it.id == id && it.online);
        let now = connect(socket)?.1;
        let target = before.owner.filter(|owner| is_online(&now, *owner));
        let request = ServiceRequest::Enable { service: name.clone(), target, by_domain: target.is_none() };
        let owner = submit_expecting_success(socket, request.into(), &format!("enable {name}"), None, console)?.owner;
        let place = owner.map(|owner| format!(" on {}", names::member_name(&status, owner))).unwrap_or_default();
        console.print(&format!("{name} is running again{place}.\n"))?;
    }
    Ok(exit_status)
}

/// The hosts to test. Fails if the test would stop more than this service, or could not start it again.
fn hosts<'a>(
    socket: &Path,
    name: &ServiceName,
    named: &[String],
    status: &'a Status,
) -> Result<Vec<&'a MemberStatus>, Failure> {
    let state = simulation::copy(socket)?;
    let (dependants, shown) = (state.dependant_names(name), names::service(status, name).map(|it| it.state));
    let obstacle = if !state.protocol().carries(&ServiceRequest::Test { service: name.clone(), target: status.node }) {
        "some hosts have an older version of Belay; upgrade them first".to_owned()
    } else if status.locked {
        "the services are locked; first run: belay unlock".to_owned()
    } else if names::service(status, name).is_some_and(|it| it.frozen) {
        format!("it is frozen; first run: belay unfreeze {}", word(name.as_str()))
    } else if !matches!(shown, Some(ServiceState::Started | ServiceState::Disabled)) {
        format!("it is neither started nor disabled; first run: belay disable {}", word(name.as_str()))
    } else if shown == Some(ServiceState::Started) && !dependants.is_empty() {
        format!(
            "{} would stop with it; if that is right, first run: belay disable {}",
            several(&dependants),
            word(name.as_str())
        )
    } else if named.is_empty() {
        let domain =
            state.config().and_then(|config| config.failover_domains.get(config.policy(name)?.domain.as_ref()?));
        let allows = |id| domain.is_none_or(|it| !it.restricted || it.members.iter().any(|(member, _)| *member == id));
        return Ok(status.members.iter().filter(|host| host.configured && allows(host.id)).collect());
    } else {
        return named.iter().map(|host| named_member(status, host)).collect();
    };
    Err(Failure::of(format!("{name} is not tested: {obstacle}")))
}

fn test_on(socket: &Path, name: &ServiceName, host: &MemberStatus, console: &mut Console) -> Result<Verdict, Failure> {
    console.print_now(&format!("{}: ", host.name))?;
    let (request, began) = (ServiceRequest::Test { service: name.clone(), target: host.id }, Instant::now());
    let submitted = submit(connect(socket)?.0, socket, request.into(), Timeouts::from_environment(), console);
    let Submitted::Verdict(verdict) = submitted.map_err(refused)? else {
        return Err(Failure::with_status(TIMEOUT_STATUS, "the test has no result yet; see: belay events"));
    };
    console.print_now(&plain(&match verdict.code {
        Code::Success => format!("started, checked and stopped in {:.1} s\n", began.elapsed().as_secs_f64()),
        Code::Failure | Code::Aborted => format!("FAILED: {}\n", verdict.reason),
        _ => format!("not tested: {}\n", verdict.reason),
    }))?;
    if verdict.code == Code::Success && !verdict.reason.is_empty() {
        console.print_now(&plain(&format!("  WARNING: {}\n", verdict.reason)))?;
    }
    Ok(verdict)
}

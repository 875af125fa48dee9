//! `belay fence` fences a host on request. `belay fence test` drains a host first, to test its fence devices.

use crate::shared::config::versions::text_in_force;
use crate::shared::console::{Console, Failure, confirmed};
use crate::shared::daemon::{connect_and_warn, named_member};
use crate::shared::fence::{self, Awaits, fence_now, rounded, running_on, wait_until_back};
use crate::shared::request::TIMEOUT_STATUS;
use crate::shared::{mode, simulation, storage_hooks};
use belay_config::Cluster;
use belay_config::model::Survivor;
use belay_engine::state::State;
use belay_proto::control::{MemberStatus, Status};
use belay_proto::{NodeId, NodeMode, Span};
use clap::{Args, Subcommand};
use std::path::Path;
use std::time::{Duration, Instant};

/// The delay before the storage `ready` hooks are run again after an objection.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(15);

/// The margin by which `survivor_delay` should exceed the measured fencing time. The two hosts do not detect a
/// partition at the same moment, and a device's speed varies.
const SURVIVOR_MARGIN: Span = Span::seconds(1);

/// Fence a host now (STONITH), which kills its VMs
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = "\
Belay fences the host with its fence methods from cluster.conf, usually by
cutting its power, which kills the VMs that are running there. It then restarts
them on other hosts and, by default, powers the host on again. The command waits
until the host has rejoined.

Examples:
  belay fence node2
  belay fence test node2     migrate its VMs away first, and back afterwards
  belay fence test           test all other hosts, one at a time

Exit status: 0 the host was fenced and has rejoined; 124 it was fenced, but has
not rejoined within --wait; 255 the fencing failed, or the host returned without
having rebooted."
)]
pub(super) struct Fence {
    #[command(subcommand)]
    command: Option<FenceCommand>,
    /// The host (its name, short name or number)
    #[arg(required = true, value_name = "HOST")]
    node: Option<String>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Wait at most this long for the host to rejoin
    #[arg(long, value_name = "SPAN", default_value = "10m")]
    wait: Span,
    /// Do not wait for the host to rejoin
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
}

#[derive(Debug, Subcommand)]
enum FenceCommand {
    /// Test fencing: drain a host, fence it, and migrate its VMs back when it has rejoined
    #[command(after_help = "\
The test really cuts the host's power. If the fence device has a wrong address
or outlet, it powers off another host with its VMs, so run the first test before
the cluster has VMs. A host cannot test itself, and the command refuses to test
a host that the others need for quorum.

The command prints how long each step took. The date of the test is recorded in
`belay events` and `belay status --json`. In a two-node cluster, the test warns
if survivor_delay is too short for the fence device.

Example:
  belay fence test node2

Exit status: 0 the test passed; 1 no host was tested; 124 a host has not
rejoined; 255 the fencing failed, or the host returned without having rebooted.")]
    Test(FenceTest),
}

#[derive(Debug, Args)]
struct FenceTest {
    /// The hosts to test [default: all other online hosts, one at a time]
    #[arg(value_name = "HOST")]
    nodes: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Do not wait until Ceph or DRBD can tolerate the loss of the host
    #[arg(long)]
    ignore_storage: bool,
    /// Wait at most this long for each step
    #[arg(long, value_name = "SPAN", default_value = "10m")]
    wait: Span,
}

pub(super) fn run(socket: &Path, options: &Fence, console: &mut Console) -> Result<u8, Failure> {
    if let Some(FenceCommand::Test(options)) = &options.command {
        return test(socket, options, console);
    }
    let (node, wait) = (options.node.as_deref().unwrap_or_default(), (!options.no_wait).then_some(options.wait));
    fence::run(socket, node, options.yes, wait, console)
}

/// Tests one host after another: drains it, fences it, waits until it has rejoined, and lets its VMs migrate back.
fn test(socket: &Path, test: &FenceTest, console: &mut Console) -> Result<u8, Failure> {
    let (_, status) = connect_and_warn(socket, console)?;
    let named = test.nodes.iter().map(|name| named_member(&status, name));
    let mut members = named.collect::<Result<Vec<_>, _>>()?;
    if let Some(own) = members.iter().find(|member| member.local) {
        let text = format!("{} cannot test its own fencing: run this command on another host", own.name);
        return Err(Failure::of(text));
    }
    if members.is_empty() {
        members = status.members.iter().filter(|member| member.online && member.configured && !member.local).collect();
        console.print("This host is left out. Test it from another one.\n")?;
    }
    if members.is_empty() {
        return Err(Failure::of("no host was tested, because no other one is online; see: belay status"));
    }
    let mut has_tested = false;
    for member in members {
        let (_, status) = connect_and_warn(socket, console)?;
        let state = simulation::copy(socket)?;
        ensure_others_keep_quorum(&state, &status, member)?;
        // Only root can read the configuration with its fence devices. For other users this check is skipped, and a
        // misconfigured method shows only when the fencing itself fails.
        text_in_force(socket).map_or(Ok(()), |text| ensure_usable_method(&text, member.id))?;
        if !test.yes && !agrees_to_test(member, console)? {
            continue;
        }
        if !test.ignore_storage {
            wait_for_storage(&status, &member.name, test.wait, console)?;
            // Another host may have failed during that wait.
            ensure_others_keep_quorum(&simulation::copy(socket)?, &connect_and_warn(socket, console)?.1, member)?;
        }
        test_one(socket, member, &status, state.config().map(|config| -> &Cluster { config }), test.wait, console)?;
        has_tested = true;
    }
    if has_tested { Ok(0) } else { Err(Failure::of("no host was tested. Answer with y, or add --yes in a script")) }
}

/// Waits until the storage hooks allow the host to go down. Replicated storage on the hosts needs time to recover, in
/// particular from the test of the previous host.
fn wait_for_storage(status: &Status, host: &str, wait: Span, console: &mut Console) -> Result<(), Failure> {
    let began = Instant::now();
    while let Some(objection) = storage_hooks::objection(status, host) {
        let Some(left) = Duration::from(wait).checked_sub(began.elapsed()) else {
            return Err(Failure::of(format!(
                "{host} is not tested: {objection}. To test it regardless, add --ignore-storage"
            )));
        };
        console.print_error(&format!("The test of {host} waits: {objection}"));
        std::thread::sleep(left.min(ASK_AGAIN_AFTER));
    }
    Ok(())
}

/// Refuses the test if the other hosts would lose quorum. They could then neither confirm that the host is off nor
/// power it on again.
fn ensure_others_keep_quorum(state: &State, status: &Status, member: &MemberStatus) -> Result<(), Failure> {
    let others = status.members.iter().filter(|other| other.online && other.id != member.id);
    if state.could_go_on(&others.map(|other| other.id).collect::<Vec<_>>()) {
        return Ok(());
    }
    let absent = status.members.iter().filter(|other| other.configured && !other.online);
    let advice = match absent.map(|other| other.name.as_str()).collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => "add a host, or see two_node in cluster.conf".to_owned(),
        names => format!("first start {names}"),
    };
    Err(Failure::of(format!("{} is not tested, because the others have no quorum without it: {advice}", member.name)))
}

/// Refuses the test if all of the host's fence methods are misconfigured, for example with another host's outlet. Belay
/// never uses such a method, so the host would be drained in vain.
fn ensure_usable_method(text: &str, host: NodeId) -> Result<(), Failure> {
    let Some(config) = belay_config::read("cluster.conf", text).cluster else { return Ok(()) };
    let flaws = config.fence_flaws();
    let flaw_of = |at| flaws.iter().find(|flaw| flaw.node.id == host && flaw.method == Some(at));
    let methods = config.nodes.get(&host).map_or(0, |node| node.methods.len());
    match flaw_of(0) {
        Some(flaw) if (0..methods).all(|at| flaw_of(at).is_some()) => {
            Err(Failure::of(format!("{} is not tested: {flaw}", flaw.node.name)))
        }
        _ => Ok(()),
    }
}

fn agrees_to_test(member: &MemberStatus, console: &mut Console) -> Result<bool, Failure> {
    let name = &member.name;
    confirmed(&format!("Migrate all VMs away from {name}, cut its power, and wait until it is back?"), console)
}

fn test_one(
    socket: &Path,
    member: &MemberStatus,
    status: &Status,
    config: Option<&Cluster>,
    wait: Span,
    console: &mut Console,
) -> Result<(), Failure> {
    mode::set(socket, NodeMode::Maintenance, &member.name, Some("test of its fence devices"), wait, console)?;
    let (client, now) = connect_and_warn(socket, console)?;
    let left = running_on(&now, member.id);
    if !left.is_empty() {
        let text =
            format!("{} was not fenced, because these are still running on it: {}", member.name, left.join(", "));
        return Err(Failure::of(text));
    }
    let began = Instant::now();
    let mut is_off = false;
    let fenced = fence_now(client, socket, member, status, console).and_then(|_| {
        if let Some(warning) = config.and_then(|config| short_survivor_delay(config, member.id, rounded(began))) {
            console.print_error(&warning);
        }
        is_off = true;
        wait_until_back(socket, member, began, wait, Awaits::Fencing, console)
    });
    if is_off && let Err(Failure::Message { status: TIMEOUT_STATUS, text }) = &fenced {
        let name = &member.name;
        let text =
            format!("{text}\n{name} stays in maintenance. When it has rejoined, run: belay maintenance {name} --off");
        return Err(Failure::with_status(TIMEOUT_STATUS, text));
    }
    mode::set(socket, NodeMode::Maintenance, &member.name, None, wait, console)?;
    fenced?;
    console.print(&format!("The record of this test: belay events --node {}\n", member.name))
}

/// Returns a warning if fencing this host of a two-node cluster takes too long for `survivor_delay`.
///
/// In a network partition the preferred survivor fences at once, and the other host waits for `survivor_delay` first.
/// If that host is still running when the delay expires, it fences the survivor too, and both go down.
fn short_survivor_delay(config: &Cluster, host: NodeId, fenced_after: Span) -> Option<String> {
    let (node, delay) = (config.nodes.get(&host)?, config.fence_daemon.survivor_delay);
    if [Survivor::None, Survivor::Node(host)].contains(&config.fence_daemon.survivor) {
        return None;
    }
    // With a power switch, the measured time includes the 2.2 token timeouts that corosync needs to notice that the
    // host is gone. In a partition, that detection happens before the delay begins, so subtract it.
    let cuts_power = node.methods.first().is_some_and(|method| config.cuts_power(node, method));
    let detection_ms = if cuts_power { u64::from(config.totem.token_ms) * 22 / 10 } else { 0 };
    let took = Span::millis(fenced_after.0.saturating_sub(detection_ms));
    (took.0 + SURVIVOR_MARGIN.0 > delay.0).then(|| {
        let advised = Span::seconds((2 * took.0.max(SURVIVOR_MARGIN.0)).div_ceil(1000));
        format!(
            "warning: the fence device of {} needed about {took}, and survivor_delay is only {delay}. If the network \
             between the two hosts fails, both may be fenced. Set survivor_delay=\"{advised}\" in <fence_daemon> with: \
             belay config edit",
            node.name
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_that_is_slower_than_the_survivor_delay_gets_a_warning() {
        let warning = |setting: &str, fenced_after_ms| {
            let text = format!(
                "<cluster name='c' config_version='1'><cman two_node='1' expected_votes='1'/>{setting}<clusternodes>\
                 <clusternode name='n1' nodeid='1'/><clusternode name='n2' nodeid='2'><fence><method name='m'>\
                 <device name='bmc'/></method></fence></clusternode></clusternodes><fencedevices>\
                 <fencedevice name='bmc' agent='fence_ipmilan' ip='192.0.2.9'/></fencedevices></cluster>"
            );
            let config = belay_config::read("cluster.conf", &text).cluster.unwrap();
            short_survivor_delay(&config, NodeId(2), Span::millis(fenced_after_ms))
        };
        let slow = warning("", 10_200).unwrap();
        assert!(slow.contains("about 8s") && slow.contains("survivor_delay=\"16s\""), "{slow}");
        assert_eq!(warning("", 6000), None);
        for setting in [
            "<totem token='3000'/>",
            "<qdevice host='q'/>",
            "<fence_daemon survivor='n2'/>",
            "<fence_daemon survivor_delay='16s'/>",
        ] {
            assert_eq!(warning(setting, 10_200), None, "{setting}");
        }
    }

    #[test]
    fn a_host_with_the_outlet_of_another_is_not_emptied_for_a_test() {
        let host = |(id, port)| {
            format!(
                "<clusternode name='n{id}' nodeid='{id}'><fence><method name='m'><device name='pdu' port='{port}'/></method>\
                 </fence></clusternode>"
            )
        };
        let text = format!(
            "<cluster name='c' config_version='1'><clusternodes>{}</clusternodes><fencedevices>\
             <fencedevice name='pdu' agent='fence_apc' ip='192.0.2.9'/></fencedevices></cluster>",
            [(1, 1), (2, 2), (3, 2)].map(host).concat()
        );
        assert_eq!([1, 2, 3].map(|id| ensure_usable_method(&text, NodeId(id)).is_ok()), [true, false, false]);
    }
}

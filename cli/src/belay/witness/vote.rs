//! `belay witness init --vote`: checks that a witness can break ties in this cluster, and gives it the vote.

use crate::shared::config::change::{ActiveConfig, apply_anew_quietly};
use crate::shared::config::corosync::hand_written;
use crate::shared::config::fallback::ride_out;
use crate::shared::config::witness::give_vote;
use crate::shared::console::{Console, Failure, plain};
use belay_config::Cluster;
use belay_config::corosync::has_witness_device;
use belay_config::model::WitnessUse;
use belay_proto::Span;
use belay_proto::control::Status;
use belay_proto::witness::Fault;
use belay_witness::storage;
use std::path::Path;

/// Must pass before anything is written, because a new witness may replace the one that has the vote.
pub(super) fn check(cluster: &Cluster, status: &Status, path: &str) -> Result<(), Failure> {
    let absent = status.members.iter().filter(|host| host.configured && !host.online);
    let absent = Vec::from_iter(absent.map(|host| host.name.as_str())).join(", ");
    // A LUN has several names, all of which are links to the same device.
    let real = |path: &str| Path::new(path).canonicalize().unwrap_or_else(|_| path.into());
    let is_same = |device: &str| device.starts_with("/dev/") && real(device) == real(path);
    let lists_it = |(_, value): &(String, String)| value.split(',').map(str::trim).any(is_same);
    let fence_device = cluster.fence_devices.iter().find(|(_, device)| device.arguments.iter().any(lists_it));
    let why = if !absent.is_empty() {
        format!("all hosts must be online. First start {absent}")
    } else if cluster.witness.usage == WitnessUse::Never {
        "heartbeats are turned off. First run: belay witness enable".to_owned()
    } else if cluster.qdevice.is_some() {
        "the cluster has a quorum device. First remove <qdevice> with `belay config edit`, and run on each host: \
         systemctl disable --now corosync-qdevice"
            .to_owned()
    } else if hand_written().is_some_and(|text| !has_witness_device(&text)) {
        "corosync.conf was written by hand, and lacks the quorum device for that vote. First let Belay write it: belay \
         config corosync"
            .to_owned()
    } else if let Some((name, _)) = fence_device {
        format!("the fence device {name} lists it, so a fenced host could lose it for good. Use another LUN")
    } else if let Err(Fault::Fails(why)) = storage::check_mount(path, true) {
        why
    } else {
        return Ok(());
    };
    Err(Failure::of(plain(&format!("{path} cannot have a vote: {why}"))))
}

pub(super) fn check_sum_of_votes(cluster: &Cluster) -> Result<(), Failure> {
    match cluster.nodes.values().map(|node| node.votes).sum::<u32>() {
        sum if sum.is_multiple_of(2) => Ok(()),
        sum => Err(Failure::of(format!("the sum of the hosts' votes is {sum}, so they cannot tie. Leave out --vote"))),
    }
}

/// What an administrator must know before agreeing to the vote.
pub(super) fn consequences(cluster: &Cluster, arms_watchdogs: bool) -> String {
    let instead = if cluster.two_node { ", instead of two_node" } else { "" };
    let mut text = format!(
        "Its vote will decide which half of the hosts goes on{instead}. The storage must never forget a write, and \
         must not depend on one of the hosts.\n"
    );
    if arms_watchdogs {
        text += &format!(
            "A host that loses a tie will reset itself. If the network and the storage both fail for more than {}, all \
             hosts will reset themselves.\n",
            ride_out(cluster, true)
        );
    }
    text
}

pub(super) fn turn_on(socket: &Path, arms_watchdogs: bool, console: &mut Console) -> Result<u8, Failure> {
    apply_anew_quietly(socket, |active| active.edited(&give_vote(&active.cluster, arms_watchdogs)), console)?;
    console.print("The witness has a vote. If half of the hosts are lost, it lets exactly one half go on.\n")?;
    let cluster = ActiveConfig::ask(socket)?.cluster;
    if cluster.nodes.keys().any(|host| cluster.uses_watchdog(*host)) {
        let settings = &cluster.fence_daemon;
        let timeout = Span(settings.watchdog_timeout.0 + settings.ride_out.unwrap_or_default().0);
        console.print(&format!(
            "A host on the other side resets itself {timeout} after its lease has ended, if it has a watchdog.\n"
        ))?;
    } else {
        console.print("To survive a host that loses power with its BMC, repeat this command with --watchdog.\n")?;
    }
    Ok(0)
}

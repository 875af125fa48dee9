//! Checks before a restore that no host of the lost cluster is still alive.
//!
//! The new cluster can neither see nor fence such a host, so it would start a second copy of each VM that runs there.
//!
//! The check uses ping, because the kernel answers that even if corosync and `belayd` are dead while QEMU keeps
//! running. Silence proves nothing, so the administrator must still make sure that the hosts are off.

use crate::shared::console::{Console, Failure, plain};
use belay_config::Cluster;
use belay_config::model::Node;
use belay_proto::control::Status;
use belay_system::ping::{Echo, first_to_answer};
use belay_system::{addresses_in_time, in_parallel};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};

/// Fails if a host of the `old` cluster answers a ping and is not an online member of the `new` one.
pub(super) fn refuse_if_alive(
    old: &Cluster,
    new: &Cluster,
    status: &Status,
    console: &mut Console,
) -> Result<(), Failure> {
    let online = status.members.iter().filter(|member| member.online).filter_map(|member| new.nodes.get(&member.id));
    let mut alive = Vec::new();
    for (host, answer) in ping_outsiders(old, &online.flat_map(networks).collect::<Vec<_>>(), answers_ping) {
        match answer {
            Ok(address) => alive.push(format!("{host} at {address}")),
            Err(why) => {
                console.print_error(&plain(&format!("warning: cannot check whether the old host {host} is off: {why}")))
            }
        }
    }
    if alive.is_empty() {
        return Ok(());
    }
    Err(Failure::of(format!(
        "nothing was restored, because hosts of the backup answer a ping and are not online in this cluster: {}. They \
         may still be running the VMs, and a VM that runs twice destroys its disk. Power them off, or join them to \
         this cluster. If you are sure that they run none of the VMs and services, add --ignore-old-hosts",
        alive.join(", ")
    )))
}

/// The name or address of a host in each of its networks, the main one first.
fn networks(host: &Node) -> impl Iterator<Item = &String> {
    [host.address.as_ref().unwrap_or(&host.name)].into_iter().chain(&host.altname).chain(&host.migration_address)
}

/// Pings the old hosts that are not among the `members`. Returns each address that answers, and each reason why a host
/// could not be pinged.
fn ping_outsiders<'a>(
    old: &'a Cluster,
    members: &[&String],
    ping: fn(IpAddr) -> io::Result<bool>,
) -> Vec<(&'a str, Result<IpAddr, String>)> {
    let is_member = |host: &Node| networks(host).next().is_some_and(|main| members.contains(&main));
    let outsiders = old.nodes.values().filter(|host| !is_member(host));
    let names: Vec<_> = outsiders.flat_map(|host| networks(host).map(|name| (host.name.as_str(), name))).collect();
    if names.is_empty() {
        return Vec::new();
    }
    // A new host may have taken over the address of an old one under another name, and its answer must not count.
    let taken = in_parallel(members, |name| addresses_in_time(name));
    in_parallel(&names, |&(host, name)| {
        let addresses = addresses_in_time(name);
        if addresses.is_empty() {
            return vec![(host, Err(format!("{name} cannot be resolved")))];
        } else if addresses.iter().any(|address| taken.contains(address)) {
            return Vec::new();
        }
        in_parallel(&addresses, |&address| match ping(address) {
            Ok(answers) => answers.then_some((host, Ok(address))),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                Some((host, Err("a ping needs root".to_owned())))
            }
            Err(error) => Some((host, Err(format!("{address}: {error}")))),
        })
    })
}

fn answers_ping(address: IpAddr) -> io::Result<bool> {
    let echo = Echo::open(SocketAddr::new(address, 0))?;
    Ok(!echo.is_this_host() && first_to_answer(&[echo]).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hosts_that_answer_outside_the_new_cluster_are_reported() {
        let text = r#"<cluster name="old" config_version="1"><clusternodes>
            <clusternode name="joined" nodeid="1" address="192.0.2.1" migration_address="192.0.2.11"/>
            <clusternode name="alive" nodeid="2" address="192.0.2.2"/>
            <clusternode name="off" nodeid="3" address="192.0.2.3"/>
            <clusternode name="half" nodeid="4" address="192.0.2.4" migration_address="192.0.2.14"/>
            </clusternodes></cluster>"#;
        let old = belay_config::read("old", text).cluster.unwrap();
        let found = ping_outsiders(&old, &[&"192.0.2.1".to_owned()], |address| {
            Ok(!["192.0.2.3", "192.0.2.4"].contains(&address.to_string().as_str()))
        });
        assert_eq!(found, [("alive", Ok([192, 0, 2, 2].into())), ("half", Ok([192, 0, 2, 14].into()))]);
    }
}

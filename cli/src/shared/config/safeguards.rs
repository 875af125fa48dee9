//! Warns of changes that are valid, but take away a safeguard that a host depends on right now.

use crate::shared::witness::needs_heartbeat;
use belay_config::Cluster;
use belay_config::model::{FenceDevice, Node};
use belay_proto::control::{MemberStatus, Status};
use belay_proto::text::{clean, command};
use belay_proto::witness::WitnessStatus;
use belay_proto::{ServiceName, UnmanagedVm};

/// A line for each such effect of the change from `old` to `new`.
pub(crate) fn warnings(old: &Cluster, new: &Cluster, status: &Status) -> String {
    of_hosts(old, new, &status.members, &status.witnesses)
}

fn of_hosts(old: &Cluster, new: &Cluster, hosts: &[MemberStatus], witnesses: &[WitnessStatus]) -> String {
    let remaining = hosts.iter().filter(|host| new.nodes.contains_key(&host.id));
    let of_host = |host| [stays_blocked(old, new, host), lacks_tie_breaker(old, new, witnesses, host)];
    remaining.flat_map(of_host).flatten().map(|text| format!("warning: {}\n", clean(&text))).collect()
}

/// A warning for each running VM that the change adds with `autostart="0"`, and thus as disabled.
pub(crate) fn left_unprotected(new: &Cluster, hosts: &[MemberStatus]) -> Vec<String> {
    let running = hosts.iter().flat_map(|host| host.unmanaged_vms.iter().map(move |vm| (host, vm)));
    let warning = |(host, vm): (&MemberStatus, &UnmanagedVm)| {
        let (name, _) = new.services.iter().find(|(name, service)| {
            name.kind() == ServiceName::VM && name.name() == vm.name && !service.policy.autostart
        })?;
        let enable = command(&["belay", "enable", name.as_str()]);
        Some(format!(
            "warning: {name} is running on {}, but with autostart=\"0\" it stays unprotected until you run: {enable}",
            host.name
        ))
    };
    running.filter_map(warning).collect()
}

/// A host removes itself from Ceph's blocklist when it boots, and needs the fence device for that.
fn stays_blocked(old: &Cluster, new: &Cluster, host: &MemberStatus) -> Option<String> {
    let unblocks = |cluster: &Cluster| {
        let used = cluster.nodes.get(&host.id).into_iter().flat_map(|node: &Node| &node.unfence);
        used.filter_map(|used| cluster.fence_devices.get(&used.fence_device)).any(FenceDevice::is_blocklist)
    };
    (!host.online && unblocks(old) && !unblocks(new)).then(|| {
        format!(
            "{} may be on Ceph's blocklist, and without that fence device it stays there for years. Let it boot first, or \
             see afterwards: ceph osd blocklist ls",
            host.name
        )
    })
}

/// The witness's vote takes effect when the sum of the hosts' votes becomes even, for example because a host leaves.
fn lacks_tie_breaker(old: &Cluster, new: &Cluster, witnesses: &[WitnessStatus], host: &MemberStatus) -> Option<String> {
    let id = new.tie_breaker()?.id;
    let witness = witnesses.iter().find(|witness| witness.id == id)?;
    let is_missing = needs_heartbeat(host) && !witness.writers.contains(&host.name);
    (old.tie_breaker().is_none() && is_missing).then(|| {
        format!(
            "the witness {} will break ties, but {} does not write to it, and so could never win one; see: belay witness \
             status",
            witness.path, host.name
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_engine::what_if::WhatIf;
    use belay_proto::NodeId;
    use belay_proto::witness::WitnessId;
    use std::collections::BTreeSet;

    /// A cluster of this many hosts, each with `devices`, whose witness may vote.
    fn text(hosts: u32, devices: &str) -> String {
        let node = |id| format!("<clusternode name='n{id}' nodeid='{id}'>{devices}</clusternode>");
        format!(
            "<cluster name='c' config_version='1'><witness path='/vms' id='{}' vote='1'/><clusternodes>{}</clusternodes>\
             <fencedevices><fencedevice name='ceph' agent='fence_belay_ceph'/></fencedevices></cluster>",
            "01".repeat(16),
            (1..=hosts).map(node).collect::<String>()
        )
    }

    /// The warnings for a change while n2 is or is not online, and only n1 writes to the witness.
    fn said(old: &str, new: &str, is_online: bool) -> String {
        let mut hosts = WhatIf::cold(old, &BTreeSet::new()).unwrap().0.state().member_statuses(NodeId(1));
        hosts[1].online = is_online;
        let (path, writers, problems) = ("/vms".to_owned(), vec!["n1".to_owned()], Vec::new());
        let witness = WitnessStatus {
            id: WitnessId([1; 16]),
            path,
            automatic: false,
            shared: true,
            votes: false,
            writers,
            problems,
        };
        let [old, new] = [old, new].map(|text| belay_config::read("cluster.conf", text).cluster.unwrap());
        of_hosts(&old, &new, &hosts, &[witness])
    }

    #[test]
    fn removing_the_blocklist_names_a_host_that_may_be_on_it() {
        let with = text(
            3,
            "<fence><method><device name='ceph'/></method></fence><unfence><device name='ceph' action='on'/></unfence>",
        );
        assert!(said(&with, &text(3, ""), false).starts_with("warning: n2 may be on Ceph's blocklist"));
        assert_eq!([said(&with, &text(3, ""), true), said(&with, &with, false)], ["", ""]);
    }

    #[test]
    fn a_running_vm_that_is_added_as_disabled_is_named() {
        let mut hosts = WhatIf::cold(&text(2, ""), &BTreeSet::new()).unwrap().0.state().member_statuses(NodeId(1));
        hosts[1].unmanaged_vms = ["a", "b"].map(|name| UnmanagedVm { name: name.into(), size: None }).into();
        let vms = "<rm><vm name='a' autostart='0'/><vm name='b'/><vm name='off' autostart='0'/></rm></cluster>";
        let new = belay_config::read("cluster.conf", &text(2, "").replace("</cluster>", vms)).cluster.unwrap();
        let found = left_unprotected(&new, &hosts);
        assert!(
            matches!(&*found, [it] if it.contains("vm:a is running on n2") && it.ends_with("enable vm:a")),
            "{found:?}"
        );
    }

    #[test]
    fn a_vote_that_takes_effect_names_the_remaining_host_that_cannot_use_it() {
        let found = said(&text(3, ""), &text(2, ""), true);
        assert!(found.lines().count() == 1 && found.contains("but n2 does not write to it"), "{found}");
        assert_eq!(said(&text(4, ""), &text(2, ""), true), "");
    }
}

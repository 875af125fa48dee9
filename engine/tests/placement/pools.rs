//! Huge pages as pools of their own, and the memory that a host keeps for itself.

use crate::cluster::{conf, vm};
use crate::storm::Storm;
use belay_engine::what_if::{Survival, WhatIf};
use belay_proto::entry::EntryPayload;
use belay_proto::huge_pages::{HugeMemory, Pool, Pools};
use belay_proto::{HostFacts, NodeId, Protocol, ServiceRequest, Size};

/// Three hosts of 10,000 MiB. node1 has 8,000 of them in huge pages of 2 MiB, node2 has 4,000, and node3 has none.
///
/// The VMs are disabled. Those whose names begin with `huge` need huge pages of the default size.
fn cluster(protocol: Protocol, reserve: &str, vms: &[(&str, u64)]) -> Storm {
    let line = |(name, mib): &(&str, u64)| format!("<vm name='{name}' memory='{mib}' autostart='0'/>");
    let rm: String = vms.iter().map(line).collect();
    let text = conf(3, "", &rm).replace("<rm>", &format!("<rm {reserve}>")).replace("version='1'", "version='2'");
    let mut storm = Storm::new(1, 3, protocol, |_| rm);
    storm.apply(NodeId(1), EntryPayload::Config { text });
    (storm.memory_mib, storm.checks_every) = (|_| 10_000, 1);
    storm.hardware = |id, facts: &mut HostFacts| {
        let reserved_mib = [8000, 4000, 0][usize::try_from(id.0).unwrap() - 1];
        facts.huge_pages = Some(Pools { two_mib: Pool { reserved_mib, surplus_mib: 0 }, ..Pools::default() });
    };
    storm.finish();
    for (name, mib) in vms.iter().filter(|(name, _)| name.starts_with("huge")) {
        let huge_pages_mib = HugeMemory { default_size: *mib, ..HugeMemory::default() };
        storm.report_sizes(NodeId(1), Some((&vm(name), Size { huge_pages_mib, ..Size::new(*mib, 1) })));
    }
    storm
}

/// Enables a VM, and returns its host or the reason why it has none.
fn start(storm: &mut Storm, name: &str) -> Result<u32, String> {
    let verdict = storm.answer(ServiceRequest::Enable { service: vm(name), target: None, by_domain: true });
    storm.on(name).ok_or(verdict.reason)
}

#[test]
fn a_vm_with_huge_pages_migrates_only_to_a_pool_with_room_and_starts_elsewhere_as_the_last_resort() {
    let mut storm =
        cluster(Protocol::NEWEST, "reserve_percent='0'", &[("huge1", 5000), ("huge2", 4000), ("huge3", 3500)]);
    assert_eq!((start(&mut storm, "huge1"), start(&mut storm, "huge2")), (Ok(1), Ok(2)));
    let reason = storm.answer(ServiceRequest::Migrate { service: vm("huge2"), target: NodeId(1) }).reason;
    assert!(reason.contains("3000 of 4000 MiB free in huge pages of 2 MiB"), "{reason}");
    assert_eq!(start(&mut storm, "huge3"), Ok(3), "a hook may allocate them");
}

#[test]
fn idle_huge_pages_are_no_room_for_other_vms() {
    let mut storm = cluster(Protocol::NEWEST, "reserve_percent='0'", &[("a", 7000), ("b", 5000), ("c", 3500)]);
    assert_eq!((start(&mut storm, "a"), start(&mut storm, "b")), (Ok(3), Ok(2)));
    let reason = start(&mut storm, "c").unwrap_err();
    assert!(reason.ends_with("no host has 3500 MiB free: node1 has 2000, node2 has 1000, node3 has 3000"), "{reason}");
}

#[test]
fn the_reserve_comes_out_of_ordinary_memory_only() {
    let mut storm = cluster(Protocol::NEWEST, "reserve_percent='10'", &[("huge", 8000), ("a", 9001)]);
    assert_eq!(start(&mut storm, "huge"), Ok(1));
    let reason = start(&mut storm, "a").unwrap_err();
    assert!(reason.ends_with("no host has 9001 MiB free: node1 has 1800, node2 has 5400, node3 has 9000"), "{reason}");
}

#[test]
fn a_cluster_gets_the_default_reserve_with_its_protocol() {
    for (protocol, fits) in [(Protocol::V0_5, true), (Protocol::NEWEST, false)] {
        let mut storm = cluster(protocol, "", &[("a", 9501)]);
        assert_eq!(start(&mut storm, "a").is_ok(), fits, "protocol {protocol}");
    }
}

#[test]
fn the_check_of_failover_capacity_counts_the_pools_with_and_without_a_reserve() {
    for reserve in ["", "reserve_percent='5'"] {
        let mut storm = cluster(Protocol::NEWEST, reserve, &[("huge", 5000), ("a", 6500)]);
        assert_eq!((start(&mut storm, "huge"), start(&mut storm, "a")), (Ok(1), Ok(3)));
        let what_if = WhatIf::of(storm.state.clone()).unwrap();
        let stranded = |host| {
            let loss = Survival::before(&what_if).play(&what_if, &[NodeId(host)].into()).unwrap();
            Vec::from_iter(loss.without_a_place.into_keys())
        };
        assert_eq!([1, 2, 3].map(stranded), [vec![vm("huge")], vec![], vec![vm("a")]], "{reserve}");
    }
}

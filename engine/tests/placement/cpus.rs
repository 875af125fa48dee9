//! Hosts with different CPUs, and the forecast of a drain.

use crate::cluster::vm;
use crate::storm::{Storm, name};
use belay_engine::Fate;
use belay_engine::life::Phase;
use belay_engine::placement::Threshold;
use belay_proto::cpu::Cpu;
use belay_proto::entry::{EntryPayload, Observation};
use belay_proto::migration::{MigrationLink, Unmigratable};
use belay_proto::{ClusterRequest, Code, HostFacts, NodeId, NodeMode, Protocol, ServiceName, ServiceRequest, Span};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Each generation has the features of the earlier ones, and one more.
fn cpu(generation: u32) -> Arc<Cpu> {
    let features = ["sse2", "avx", "avx2", "avx512f"].into_iter().take(generation.try_into().unwrap());
    Arc::new(Cpu::new("model", Some("Intel"), features))
}

/// Hosts whose number is the generation of their CPU, and which migrate over corosync's link of 1 Gbit/s.
fn cluster(seed: u64, hosts: u32, rm: &str) -> Storm {
    let mut storm = Storm::new(seed, hosts, Protocol::NEWEST, |_| rm.to_owned());
    storm.checks_every = 3;
    storm.hardware = |id, facts: &mut HostFacts| {
        (facts.cpu, facts.link) = (Some(cpu(id.0)), Some(MigrationLink { mbit: 1000, carries_corosync: true }));
    };
    storm.finish();
    storm
}

/// Three hosts, with one VM of 256 GiB that has booted on this host.
fn with_vm_on(host: u32, settings: &str) -> Storm {
    let mut storm = cluster(1, 3, &format!("<vm name='a' memory='256G' autostart='0' {settings}/>"));
    storm.answer(ServiceRequest::Enable { service: vm("a"), target: Some(NodeId(host)), by_domain: false });
    storm
}

fn migrate(storm: &mut Storm, to: u32) -> (Code, String) {
    let verdict = storm.answer(ServiceRequest::Migrate { service: vm("a"), target: NodeId(to) });
    (verdict.code, verdict.reason)
}

fn observe(storm: &mut Storm, seen: Observation) {
    let (host, epoch) = (storm.on("a").unwrap(), storm.state.service(&vm("a")).unwrap().epoch);
    storm.apply(NodeId(host), EntryPayload::Observation { service: vm("a"), epoch, seen });
}

fn set_mode(node: NodeId, mode: NodeMode) -> ClusterRequest {
    ClusterRequest::SetMode { node, mode, reason: String::new() }
}

#[test]
fn a_guest_migrates_to_a_better_cpu_and_back_until_it_reboots_there() {
    let mut storm = with_vm_on(2, "");
    let (code, reason) = migrate(&mut storm, 1);
    assert!(code == Code::Depend && reason.starts_with("the CPU of node1 lacks avx, which"), "{reason}");
    assert_eq!([3, 2, 3].map(|to| migrate(&mut storm, to).0), [Code::Success; 3]);
    observe(&mut storm, Observation::Rebooted);
    assert!(migrate(&mut storm, 2).1.starts_with("the CPU of node2 lacks avx2"));
}

#[test]
fn a_guest_with_a_named_model_needs_only_that_until_its_next_start() {
    let mut storm = with_vm_on(3, "");
    observe(&mut storm, Observation::CpuModel(cpu(1)));
    observe(&mut storm, Observation::Rebooted);
    assert_eq!([1, 3].map(|to| migrate(&mut storm, to).0), [Code::Success; 2]);
    storm.answer(ServiceRequest::Restart { service: vm("a") });
    assert_eq!((storm.on("a"), migrate(&mut storm, 1).0), (Some(3), Code::Depend));
}

#[test]
fn an_administrator_can_turn_the_comparison_off() {
    assert_eq!(migrate(&mut with_vm_on(3, "compare_cpu='0'"), 1).0, Code::Success);
}

#[test]
fn a_guest_keeps_its_cpu_when_an_update_gives_its_host_more_features() {
    let mut storm = with_vm_on(1, "");
    storm.hardware = |_, facts| facts.cpu = Some(cpu(4));
    storm.report_sizes(NodeId(1), None);
    assert_eq!(migrate(&mut storm, 2).0, Code::Success);
}

#[test]
fn no_guest_migrates_to_a_host_that_is_still_probing_its_cpu() {
    let mut storm = with_vm_on(1, "");
    storm.hardware = |_, facts| facts.cpu_is_pending = true;
    storm.report_sizes(NodeId(2), None);
    assert_eq!([2, 3].map(|to| migrate(&mut storm, to).0), [Code::Again, Code::Success]);
}

#[test]
fn the_plans_name_a_guest_that_cannot_leave_its_host() {
    let mut storm = with_vm_on(3, "");
    assert_eq!(
        storm.state.patch_blockers(NodeId(3), false),
        ["node3: vm:a cannot move (the CPU of node1 lacks avx, avx2)"]
    );
    assert!(matches!(storm.state.drain_forecast(NodeId(3)).services[&vm("a")], Fate::Stays(_)));
    assert_eq!(
        storm.state.cpu_mismatches(&vm("a")),
        ["the CPU of node1 lacks avx, avx2", "the CPU of node2 lacks avx2"]
    );
    observe(&mut storm, Observation::CpuModel(cpu(2)));
    observe(&mut storm, Observation::Unmigratable(Some(Unmigratable::TransientDisk)));
    assert_eq!(storm.state.patch_blockers(NodeId(3), false), ["node3: vm:a cannot move (it has a transient disk)"]);
    observe(&mut storm, Observation::Unmigratable(Some(Unmigratable::MediatedDevice)));
    assert_eq!(storm.state.patch_blockers(NodeId(3), false), [""; 0]);
    let fate = &storm.state.drain_forecast(NodeId(3)).services[&vm("a")];
    assert!(matches!(fate, Fate::Migrates { to: NodeId(2), doubt: Some(_), .. }), "{fate:?}");
}

#[test]
fn the_time_of_a_drain_follows_from_memory_and_link() {
    let (forecast, allowed) = with_vm_on(1, "").state.reboot_forecast(NodeId(1));
    // 70 % of 1 Gbit/s is 83 MiB/s.
    assert_eq!((forecast.memory_mib(), forecast.time()), (262_144, Some(Span::seconds(262_144_u64.div_ceil(83)))));
    assert_eq!(allowed, Span::seconds(26 * 60));
    assert_eq!(with_vm_on(1, "on_shutdown='stop'").state.reboot_forecast(NodeId(1)).0.memory_mib(), 0);
}

#[test]
fn no_drain_failback_or_balancing_takes_a_guest_to_an_older_cpu_than_it_booted_on() {
    let domain = "<failoverdomains><failoverdomain name='old' ordered='1'><failoverdomainnode name='node1' priority='1'/>\
        </failoverdomain></failoverdomains><placement><affinity name='pair' vms='v0001 v0002' required='1'/></placement>";
    let line =
        |n| format!("<vm name='{}' memory='100G' {}/>", name(n).name(), if n % 3 == 0 { "domain='old'" } else { "" });
    let rm = format!("{domain}{}", (0..10).map(line).collect::<String>());
    let mut migrations = 0;
    for seed in 0..12 {
        let mut storm = cluster(seed, 4, &rm);
        let host_of = |storm: &Storm, vm: &ServiceName| storm.state.service(vm).unwrap().phase.owner().unwrap();
        let mut booted_on: BTreeMap<ServiceName, NodeId> =
            (0..10).map(|n| (name(n), host_of(&storm, &name(n)))).collect();
        for _ in 0..6 {
            let (host, kind) = (NodeId(u32::try_from(storm.below(4)).unwrap() + 1), storm.below(3));
            for is_over in [false, true] {
                match kind {
                    0 => storm.switch(host),
                    1 => {
                        storm.ask(set_mode(host, if is_over { NodeMode::Active } else { NodeMode::Maintenance }).into())
                    }
                    _ => {
                        if let Some(next) = storm.state.next_balance_move(Threshold::ON_REQUEST, &|_| false) {
                            assert!(next.to >= booted_on[&next.vm], "seed {seed}: {next:?}");
                            storm.ask(ServiceRequest::Migrate { service: next.vm, target: next.to }.into());
                        }
                    }
                }
                while {
                    for (vm, record) in storm.state.services() {
                        match record.phase {
                            Phase::Starting { owner } => drop(booted_on.insert(vm.clone(), owner)),
                            Phase::Migrating { to, .. } => {
                                assert!(to >= booted_on[vm], "seed {seed}: {vm} migrates to {to}");
                                migrations += 1;
                            }
                            _ => {}
                        }
                    }
                    storm.step()
                } {}
                assert_eq!(storm.running().iter().sum::<usize>(), 10, "seed {seed}: a restart may use any CPU");
            }
        }
    }
    assert!(migrations > 100, "{migrations}");
}

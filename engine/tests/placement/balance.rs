//! `belay balance`, in examples and against a what-if simulation of each loss. VMs that Belay does not manage count
//! too.

use crate::cluster::{Cluster, conf, vm};
use belay_engine::placement::Threshold;
use belay_engine::what_if::{Survival, WhatIf, possible_losses};
use belay_proto::entry::{Entry, EntryPayload};
use belay_proto::{ClusterRequest, Code, NodeId, NodeMode, Size, UnmanagedVm};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::BTreeMap;

/// VMs `v0`, `v1` … with this memory, on hosts with 1000 MiB. The last host has just returned.
fn returned(hosts: u32, sizes: &[u64], attributes: &str, rules: &str) -> Cluster {
    let vm = |(number, size)| format!("<vm name='v{number}' path='/v' memory='{size}M' {attributes}/>");
    let vms: String = sizes.iter().enumerate().map(vm).collect();
    let mut cluster = Cluster::without(conf(hosts, "memory='1000M'", &format!("{rules}{vms}")), &[hosts]);
    cluster.join(hosts);
    cluster
}

fn loads(cluster: &Cluster) -> Vec<u64> {
    cluster.what_if.state().loads().into_values().collect()
}

/// How many VMs the loss of each host leaves without a place, as `belay check --survives 1` says.
fn stranded(cluster: &Cluster) -> Vec<usize> {
    let survival = Survival::before(&cluster.what_if);
    let play = |lost| survival.play(&cluster.what_if, &lost).unwrap().without_a_place.len();
    possible_losses(&cluster.what_if, 1).into_iter().map(play).collect()
}

#[test]
fn one_run_brings_the_hosts_within_ten_points_and_a_second_one_finds_nothing() {
    for sizes in [&[200; 6][..], &[20; 60], &[400, 50, 50, 50, 50, 50, 50, 50, 50, 50, 50, 50, 50, 50, 50]] {
        let mut cluster = returned(3, sizes, "", "");
        assert!(!cluster.what_if.balance().is_empty());
        let loads = loads(&cluster);
        assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 100, "{loads:?}");
        assert_eq!(cluster.what_if.balance(), []);
    }
}

#[test]
fn the_status_does_not_advise_balancing_hosts_that_are_half_empty() {
    for (size, is_advised) in [(120, false), (200, true)] {
        let mut cluster = returned(3, &[size; 6], "", "");
        assert_eq!(cluster.what_if.state().balance_hint().is_some(), is_advised, "{size}");
        assert!(!cluster.what_if.balance().is_empty());
    }
}

#[test]
fn a_vm_stays_for_its_setting_its_domain_or_a_migration_that_only_swaps_the_loads() {
    let domain = "<failoverdomains><failoverdomain name='d'><failoverdomainnode name='node1'/>\
                  <failoverdomainnode name='node2'/></failoverdomain></failoverdomains>";
    for attributes in ["balance='0'", "migrate='pause'", "domain='d'"] {
        assert_eq!(returned(3, &[200; 4], attributes, domain).what_if.balance(), [], "{attributes}");
    }
    assert_eq!(returned(3, &[500; 2], "", "").what_if.balance(), []);
}

#[test]
fn small_vms_do_not_fill_the_gap_that_a_large_one_needs() {
    let mut cluster = returned(3, &[800, 150, 150, 150, 150], "", "");
    cluster.what_if.balance();
    assert_eq!((loads(&cluster), stranded(&cluster)), (vec![800, 450, 150], vec![0; 3]));
}

#[test]
fn an_unmanaged_vm_takes_room_and_keeps_its_host_from_being_empty_until_it_is_protected() {
    let vms = "<vm name='v0' path='/v' memory='600M'/><vm name='v1' path='/v' memory='600M'/>";
    let mut cluster = Cluster::of(conf(3, "memory='1000M'", vms));
    assert_eq!(cluster.what_if.state().best_target(&vm("v0")), Ok(NodeId(3)));
    let (mut state, size) = (cluster.what_if.state().clone(), Some(Size::new(500, 1)));
    let domains = BTreeMap::from([("u".to_owned(), UnmanagedVm { name: "test".to_owned(), size })]).into();
    state.apply(&Entry::new(NodeId(3), state.time(), EntryPayload::Unprotected { domains }));
    assert!(state.best_target(&vm("v0")).unwrap_err().1.ends_with("node3 has 500 of 600 MiB free"));
    assert_eq!(state.patch_blockers(NodeId(3), true).len(), 1);
    cluster.what_if = WhatIf::of(state).unwrap();
    assert_eq!(stranded(&cluster), [1, 1, 0]);
    let set = |mode| ClusterRequest::SetMode { node: NodeId(3), mode, reason: String::new() };
    let warning = (Code::Warning, "test still runs there, and Belay does not manage it".to_owned());
    assert_eq!(cluster.answer(set(NodeMode::Maintenance)), warning);
    cluster.ask(set(NodeMode::Active));
    cluster.what_if.runs(vm("test"), NodeId(3));
    cluster.change("</rm>", "<vm name='test' path='/v' memory='500M'/></rm>");
    assert_eq!(loads(&cluster), [600, 600, 500]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow"]
    fn no_migration_breaks_a_rule_or_makes_a_loss_worse(
        hosts in 3..5u32,
        sizes in prop::collection::vec(prop_oneof![3 => 40..200u64, 1 => 300..800u64], 6..13),
        (together, apart, depends) in any::<(bool, bool, bool)>(),
    ) {
        let rules = [(together, "<affinity name='t' vms='v1 v4' required='1'/>"), (apart, "<anti-affinity name='a' vms='v0 v3' required='1'/>")];
        let rules: String = rules.iter().filter(|(has, _)| *has).map(|(_, rule)| *rule).collect();
        let mut cluster = returned(hosts, &sizes, "", &format!("<placement max_starts='2'>{rules}</placement>"));
        if depends {
            cluster.change("name='v2'", "name='v2' depend='vm:v5'");
        }
        let mut before = stranded(&cluster);
        while let Some(next) = cluster.what_if.state().next_balance_move(Threshold::ON_REQUEST, &|_| false) {
            prop_assert_eq!(cluster.migrate(next.vm.name(), next.to.0).0, Code::Success);
            let after = stranded(&cluster);
            prop_assert!(after.iter().zip(&before).all(|(after, before)| after <= before), "{next:?}: {before:?} {after:?}");
            let shares = |a, b| cluster.on(a).zip(cluster.on(b)).map(|(a, b)| a == b);
            prop_assert!(!together || shares("v1", "v4") != Some(false));
            prop_assert!(!apart || shares("v0", "v3") != Some(true));
            before = after;
        }
    }
}

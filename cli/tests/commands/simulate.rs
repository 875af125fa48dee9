//! `belay simulate` and `belay check --survives`, on a file and on a copy of a running cluster's state.

use crate::support::{CommandOutput, Script, TestCluster, alpha, run};
use belay_cli::client::Client;
use belay_engine::what_if::WhatIf;
use belay_proto::control::{SnapshotParameters, Status};
use std::collections::BTreeSet;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Three hosts of 8 GiB and three VMs of 5.
pub(crate) const ROOMY: &str = r#"<cluster name="try" config_version="1">
  <clusternodes>
    <clusternode name="node1" nodeid="1" memory="8G" cpus="8"><fence><method name="bmc"><device name="b1"/></method></fence></clusternode>
    <clusternode name="node2" nodeid="2" memory="8G" cpus="8"><fence><method name="bmc"><device name="b2"/></method></fence></clusternode>
    <clusternode name="node3" nodeid="3" memory="8G" cpus="8"><fence><method name="bmc"><device name="b3"/></method></fence></clusternode>
  </clusternodes>
  <fencedevices>
    <fencedevice name="b1" agent="fence_ipmilan"/>
    <fencedevice name="b2" agent="fence_ipmilan"/>
    <fencedevice name="b3" agent="fence_ipmilan" passwd="secret"/>
  </fencedevices>
  <rm>
    <vm name="db" path="/vms" memory="3G" vcpus="2"/>
    <vm name="web1" path="/vms" memory="3G" vcpus="2"/>
    <vm name="web2" path="/vms" memory="3G" vcpus="2"/>
  </rm>
</cluster>
"#;

/// A daemon that runs this configuration.
fn world(conf: &str) -> TestCluster {
    let (what_if, _) = WhatIf::cold(conf, &BTreeSet::new()).unwrap();
    let world = TestCluster::new(Script { snapshot: what_if.state().snapshot(), ..Script::new(alpha()) });
    let file = world.folder.path().join("cluster.conf");
    std::fs::write(&file, conf).unwrap();
    std::fs::set_permissions(&file, Permissions::from_mode(0o640)).unwrap();
    world
}

fn ask(world: &TestCluster, line: &str) -> CommandOutput {
    let file = world.folder.path().join("cluster.conf");
    let mut said = run(world.socket(), 100, &line.replace("FILE", &shown(&file)));
    said.out = said.out.replace(&shown(&file), "cluster.conf");
    said.err = said.err.replace(&shown(&file), "cluster.conf");
    said
}

fn shown(file: &Path) -> String {
    file.display().to_string()
}

#[test]
fn a_simulation_shows_each_effect_of_the_loss_and_return_of_a_host() {
    let world = world(ROOMY);
    insta::assert_snapshot!("simulate_fail_join", ask(&world, "belay simulate --fail node2 --join node2").to_string());
}

#[test]
fn a_simulation_without_quorum_says_that_its_copy_is_outdated() {
    let snapshot = WhatIf::cold(ROOMY, &BTreeSet::new()).unwrap().0.state().snapshot();
    for quorate in [true, false] {
        let world =
            TestCluster::new(Script { snapshot: snapshot.clone(), ..Script::new(Status { quorate, ..alpha() }) });
        for line in ["belay simulate --fail node2", "belay check --survives 1"] {
            let said = ask(&world, line);
            assert_eq!(said.out.contains("as it was before it lost quorum"), !quorate, "{said}");
        }
    }
}

#[test]
fn a_simulated_failure_warns_of_a_bmc_without_a_fallback() {
    let world = world(ROOMY);
    for (setting, warns) in [("bmc_only=warn", true), ("bmc_only=accept", false), ("watchdog=fallback", false)] {
        let said = ask(&world, &format!("belay simulate --set fence_daemon.{setting} --fail node2"));
        assert_eq!((said.status, said.out.contains("does not cover a loss of power")), (0, warns), "{said}");
    }
}

#[test]
fn a_configuration_is_simulated_as_a_new_cluster() {
    let world = world(ROOMY);
    let line = "belay simulate --config FILE --set vm:db.memory=9000 --fail node1";
    insta::assert_snapshot!("simulate_config", ask(&world, line).to_string());
}

#[test]
fn services_without_a_host_are_listed_and_set_the_exit_status() {
    let world = world(&ROOMY.replace("3G", "5G"));
    let said = ask(&world, "belay simulate --fail node1 --set node:node2.memory=1G --fail node3");
    assert_eq!(said.status, 3, "{said}");
    assert!(said.out.contains("no quorum") && said.out.contains("has no host"), "{said}");
}

#[test]
fn no_password_is_shown() {
    let world = world(ROOMY);
    for line in ["belay simulate --verbose --fail node3", "belay check --survives 1"] {
        let said = ask(&world, line);
        assert!(!said.out.contains("secret") && !said.err.contains("secret"), "{said}");
    }
}

#[test]
fn the_daemon_sends_no_passwords_with_its_state() {
    let world = world(ROOMY);
    let mut client = Client::connect(world.socket()).unwrap();
    let reply = client.call(&SnapshotParameters {}).unwrap();
    assert!(!reply.snapshot.contains("secret") && reply.snapshot.contains("fence_ipmilan"), "{}", reply.snapshot);
    // `--set` works on the configuration without passwords.
    let said = ask(&world, "belay simulate --set vm:db.memory=4G --fail node3");
    assert_eq!(said.status, 0, "{said}");
}

#[test]
#[ignore = "needs the package fence-agents"]
fn check_reports_whether_the_cluster_survives_the_loss_of_any_host() {
    insta::assert_snapshot!("check_survives", ask(&world(ROOMY), "belay check --survives 1").to_string());
    let tight = world(&ROOMY.replace("3G", "5G"));
    insta::assert_snapshot!("check_survives_not", ask(&tight, "belay check --survives 1 FILE").to_string());
    let unknown = ROOMY
        .replace(" memory=\"3G\" vcpus=\"2\"", "")
        .replace("node1\" nodeid=\"1\" memory=\"8G\"", "node1\" nodeid=\"1\"");
    insta::assert_snapshot!("check_survives_unknown", ask(&world(&unknown), "belay check --survives 1").to_string());
}

#[test]
fn findings_about_a_changed_setting_are_shown() {
    let said = ask(&world(ROOMY), "belay simulate --set vm:web1.recovery=maybe");
    assert!(said.out.contains("warning") && said.out.contains("maybe"), "{said}");
}

#[test]
fn invalid_steps_get_an_error_with_an_example() {
    let world = world(ROOMY);
    for (line, status, part) in [
        ("belay simulate", 2, "say what should happen"),
        ("belay simulate --fail node7", 244, "the members are: node1, node2, node3"),
        ("belay simulate --join node1", 1, "node1 is online already"),
        ("belay simulate --set web1=3", 2, "SUBJECT.ATTRIBUTE=VALUE"),
        ("belay simulate --set vm:web9.memory=3", 1, "there is no VM 'web9'; did you mean"),
        ("belay simulate --set node:node1.nodeid=2", 1, "cannot be used"),
        ("belay simulate --request status", 2, "is not a request"),
        ("belay simulate --config /nowhere --fail node1", 1, "cannot read /nowhere"),
    ] {
        let said = ask(&world, line);
        assert_eq!((said.status, said.out.as_str()), (status, ""), "{line}: {said}");
        assert!(said.err.contains(part), "{line}: {said}");
    }
}

#[test]
fn hosts_that_would_reset_themselves_are_named() {
    let world = world(&ROOMY.replace("<clusternodes>", "<fence_daemon watchdog='fallback'/><clusternodes>"));
    let said = ask(&world, "belay simulate --config FILE --fail node2 node3").out;
    assert!(
        said.contains("node1 is reset by its watchdog") && said.contains("unchanged: 0, without a host: 3"),
        "{said}"
    );
    let said = ask(&world, "belay check --survives 2 FILE").out;
    assert!(said.contains("without node1 and node3: node2 is reset by its watchdog"), "{said}");
    let said = ask(&world, "belay simulate --config FILE --fail node2 node3 --join node2").out;
    assert!(!said.contains("which its watchdog has reset"), "{said}");
}

#[test]
fn check_warns_of_a_bmc_where_simulate_does() {
    let world = world(ROOMY);
    let simulated = ask(&world, "belay simulate --fail node2").out;
    let warning = simulated.lines().find(|line| line.starts_with("warning: if the BMC of node2")).unwrap();
    assert!(ask(&world, "belay check --survives 1").out.contains(warning));
}

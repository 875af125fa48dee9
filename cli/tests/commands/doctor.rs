//! `belay doctor`.

use crate::hosts::{CONF, Hosts};
use crate::simulate::ROOMY;
use crate::support::{Script, TestCluster, alpha, binary, run, said, set_alarms};
use belay_engine::what_if::WhatIf;
use belay_proto::NodeId;
use belay_proto::alarm::AlarmKind;
use belay_proto::check::{Finding, FindingKind};
use belay_proto::control::{CheckReport, ChecksReply, MemberState};
use belay_proto::repair::Repair;
use std::collections::BTreeSet;
use std::process::Command;

fn world(findings: Vec<(Finding, &[u32])>) -> TestCluster {
    world_with(&[], findings)
}

fn world_with(vms: &[String], findings: Vec<(Finding, &[u32])>) -> TestCluster {
    let report = |(finding, hosts): (Finding, &[u32])| CheckReport {
        services: Vec::new(),
        finding,
        vms: vms.to_vec(),
        hosts: hosts.iter().copied().map(NodeId).collect(),
    };
    let checks = ChecksReply { findings: findings.into_iter().map(report).collect(), ..ChecksReply::default() };
    let (what_if, _) = WhatIf::cold(ROOMY, &BTreeSet::new()).unwrap();
    TestCluster::new(Script { checks, snapshot: what_if.state().snapshot(), ..Script::new(alpha()) })
}

#[test]
fn problems_are_listed_by_subject_with_the_commands_that_solve_them() {
    let migration = "VMs cannot migrate to node3: Connection refused";
    let world = world(vec![
        (Finding::new(FindingKind::Migration, migration), &[1, 2]),
        (Finding::new(FindingKind::Clock, "its clock is not synchronised").fixed_safely_by(&Repair::Clock), &[2]),
    ]);
    insta::assert_snapshot!("doctor", run(world.socket(), 100, "belay doctor").to_string());
    let output = run(world.socket(), 100, "belay doctor --json");
    let found: serde_json::Value = serde_json::from_str(&output.out).unwrap();
    let texts = found["problems"].as_array().unwrap().iter().filter(|problem| problem["text"] == migration);
    assert_eq!((output.status, texts.count()), (3, 1));
}

#[test]
fn an_alarm_is_left_out_by_its_name_and_not_by_its_words() {
    let mut status = alpha();
    let hidden = AlarmKind::MigrationBroken.alarm("other words");
    set_alarms(&mut status, [hidden, AlarmKind::VmDown.alarm("see why with: belay why")]);
    let snapshot = WhatIf::cold(ROOMY, &BTreeSet::new()).unwrap().0.state().snapshot();
    let world = TestCluster::new(Script { snapshot, ..Script::new(status) });
    let found: serde_json::Value = serde_json::from_str(&run(world.socket(), 100, "belay doctor --json").out).unwrap();
    let alarms = found["problems"].as_array().unwrap().iter().filter(|problem| problem["subject"] == "alarms");
    assert_eq!(alarms.map(|problem| &problem["alarm"]).collect::<Vec<_>>(), ["vm-down"]);
}

#[test]
fn a_host_that_has_left_is_missed() {
    let mut status = alpha();
    set_alarms(&mut status, []);
    status.members[2].state = MemberState::Left;
    let snapshot = WhatIf::cold(ROOMY, &BTreeSet::new()).unwrap().0.state().snapshot();
    let world = TestCluster::new(Script { snapshot, ..Script::new(status) });
    let found = run(world.socket(), 100, "belay doctor");
    assert!(found.out.contains("node3.example.com: it is not in the cluster"), "{found}");
    assert!(found.status == 3 && !found.out.contains("survives the loss"), "{found}");
}

#[test]
fn a_host_whose_libvirt_does_not_answer_counts_as_not_checked() {
    let mut status = alpha();
    set_alarms(&mut status, [AlarmKind::HypervisorSilent.alarm("it hangs").on(["node2"])]);
    let snapshot = WhatIf::cold(ROOMY, &BTreeSet::new()).unwrap().0.state().snapshot();
    let world = TestCluster::new(Script { snapshot, ..Script::new(status) });
    let found = run(world.socket(), 100, "belay doctor");
    assert!(
        found.out.contains("node2: its checks cannot run") && !found.out.contains("No problems found in"),
        "{found}"
    );
    let found: serde_json::Value = serde_json::from_str(&run(world.socket(), 100, "belay doctor --json").out).unwrap();
    let alarm = found["problems"].as_array().unwrap().iter().find(|problem| problem["alarm"] == "hypervisor-silent");
    assert_eq!(alarm.unwrap()["hosts"], serde_json::json!(["node2"]));
}

fn safe(repair: &Repair) -> Finding {
    Finding::new(FindingKind::Network, "it is off").fixed_safely_by(repair)
}

/// Runs `belay doctor --fix` with programs that only note their arguments. Returns its output, and their calls.
fn fix(world: &TestCluster) -> (String, Vec<String>) {
    let folder = tempfile::tempdir().unwrap();
    let program = r#"#!/bin/sh
        case $1 in show|is-*) exit 1;; esac
        (IFS='|'; printf '%s\n' "${0##*/}|$*") >>calls
        case $* in *libvirtd|*broken) exit 1;; esac"#;
    // A child of another test could have a file open that this process writes, and the kernel would not run it then.
    let install = r#"for name in virsh timedatectl systemctl touch; do printf %s "$0" >$name; chmod +x $name; done"#;
    assert!(Command::new("sh").args(["-c", install, program]).current_dir(&folder).status().unwrap().success());
    let mut belay = binary(folder.path(), "belay");
    belay.args(["doctor", "--fix"]).current_dir(&folder).env("BELAY_SOCKET", world.socket());
    let found = said(&belay.env("PATH", format!("{}:/usr/bin:/bin", folder.path().display())).output().unwrap());
    assert_eq!(found.status, 3, "the prepared findings stay: {found}");
    let calls = std::fs::read_to_string(folder.path().join("calls")).unwrap_or_default();
    (found.out, calls.lines().map(str::to_owned).collect())
}

#[test]
fn only_the_repairs_for_this_host_are_run_and_never_the_text_of_a_command() {
    let (_, calls) = fix(&world(vec![
        (safe(&Repair::Clock), &[1, 2]),
        (safe(&Repair::ResourceAgent), &[2]),
        (Finding { repair: None, ..safe(&Repair::Network("a".into())) }, &[1]),
        (safe(&Repair::Clock).fixed_by("touch unknown"), &[1]),
    ]));
    assert_eq!(calls, ["timedatectl|set-ntp|true"]);
}

#[test]
fn a_repair_ends_at_a_failure_unless_it_has_another_way() {
    let (_, calls) =
        fix(&world(vec![(safe(&Repair::LoadHook), &[1]), (safe(&Repair::Network("broken".into())), &[1])]));
    assert_eq!(calls, ["systemctl|reload|libvirtd", "systemctl|reload|virtqemud", "virsh|net-start|--network=broken"]);
}

#[test]
fn the_name_of_a_network_is_one_word() {
    for (name, quoted) in
        [("lan;touch ran;true", "'lan;touch ran;true'"), ("VM Network", "'VM Network'"), ("--help", "--help")]
    {
        let printed = format!("virsh net-start --network={quoted} && virsh net-autostart --network={quoted}");
        let (out, calls) = fix(&world(vec![(safe(&Repair::Network(name.into())), &[1])]));
        assert_eq!(calls, ["start", "autostart"].map(|verb| format!("virsh|net-{verb}|--network={name}")));
        assert!(out.contains(&format!("run there: {printed}\n")), "{out}");
    }
}

#[test]
fn autostart_is_turned_off_for_each_vm_whatever_its_name() {
    let vms = ["--help", "broken", "it's $(touch ran)"].map(str::to_owned);
    let (_, calls) = fix(&world_with(&vms, vec![(safe(&Repair::Autostart), &[1])]));
    assert_eq!(calls, vms.map(|vm| format!("virsh|autostart|--disable|--domain={vm}")));
}

#[test]
fn a_host_whose_daemon_runs_and_one_whose_daemon_cannot_start_are_examined() {
    let mut hosts = Hosts::start();
    let found = hosts.run(1, "belay doctor --wait 1s");
    assert!(found.out.contains("This cluster of 2 hosts survives the loss of one host."), "{found}");
    assert!(found.out.contains("node1, node2 did not finish within 1s"), "they have no libvirt: {found}");
    hosts.kill(1);
    hosts.write(1, &CONF.replace("nodeid=\"2\"", "nodeid=\"1\""));
    let found = hosts.run(1, "belay doctor");
    assert!(found.status == 3 && found.out.contains("configuration\n  node1/cluster.conf:"), "{found}");
}

#[test]
fn a_cluster_that_answers_no_request_is_a_problem() {
    for (age_ms, problem) in
        [(22_000, "ring\n  corosync has delivered nothing for 22s"), (0, "did not finish within 1s")]
    {
        let (what_if, _) = WhatIf::cold(ROOMY, &BTreeSet::new()).unwrap();
        let mut script = Script { hangs: true, snapshot: what_if.state().snapshot(), ..Script::new(alpha()) };
        script.status.age_ms = age_ms;
        let found = run(TestCluster::new(script).socket(), 100, "belay doctor --wait 1s");
        assert!(
            found.status == 3 && found.out.contains(problem) && !found.out.contains("No problems found in"),
            "{found}"
        );
    }
}

#[test]
fn the_checks_end_also_if_systemd_never_answers() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().unwrap();
    let systemctl = folder.path().join("systemctl");
    std::fs::write(&systemctl, "#!/bin/sh\nwhile [ -e \"$0\" ]; do /bin/sleep 1; done\n").unwrap();
    std::fs::set_permissions(&systemctl, std::fs::Permissions::from_mode(0o755)).unwrap();
    let (conf, mut belay) = (folder.path().join("cluster.conf"), binary(folder.path(), "belay"));
    std::fs::write(&conf, CONF).unwrap();
    let found = said(&belay.arg("doctor").env("PATH", folder.path()).env("BELAY_CONFIG", conf).output().unwrap());
    assert!(found.status == 3 && found.out.contains("did not answer in time"), "{found}");
}

#[test]
fn a_new_host_gets_one_piece_of_advice() {
    let folder = tempfile::tempdir().unwrap();
    let systemctl = folder.path().join("systemctl");
    std::fs::write(&systemctl, "#!/bin/sh\necho LoadState=loaded\n").unwrap();
    std::fs::set_permissions(systemctl, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let mut doctor = binary(folder.path(), "belay");
    doctor.arg("doctor").env("PATH", folder.path()).env("BELAY_CONFIG", folder.path().join("none"));
    let found = said(&doctor.output().unwrap());
    assert!(found.out.contains("belay init") && !found.out.contains("systemctl"), "{found}");
}

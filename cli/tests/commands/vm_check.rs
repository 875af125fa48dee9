//! `belay vm check`.

use crate::support::{Script, TestCluster, alpha, repeated, run, service};
use belay_proto::check::{Finding, FindingKind};
use belay_proto::control::{CheckReport, ChecksReply, ShareReport, Unprotected};
use belay_proto::entry::ClusterRequest;
use belay_proto::{NodeId, ServiceState};

fn report(finding: Finding, vms: &[&str], hosts: &[u32]) -> CheckReport {
    let vms = vms.iter().map(|vm| (*vm).to_owned()).collect();
    CheckReport { finding, vms, services: Vec::new(), hosts: hosts.iter().copied().map(NodeId).collect() }
}

fn script(checks: ChecksReply) -> Script {
    let mut status = alpha();
    status.services = ["vm:db", "vm:mail", "vm:web"].map(|name| service(name, ServiceState::Started, 1, 0)).into();
    Script { checks, ..Script::new(status) }
}

fn findings() -> ChecksReply {
    let new = Finding::new;
    let same_disk = "they write to the same disk /vms/a.img, which destroys its data: give each its own";
    let findings = vec![
        report(new(FindingKind::Conflict, same_disk), &["db", "web"], &[1, 2, 3]),
        report(new(FindingKind::Network, "there is no bridge br0"), &["web"], &[2, 3]),
        report(
            new(FindingKind::OtherManager, "libvirt has a definition of its own").fixed_by("virsh undefine {name}"),
            &["db", "web"],
            &[2],
        ),
        report(
            new(FindingKind::OtherManager, "libvirt starts it when this host boots")
                .fixed_by("virsh autostart --disable --domain={name}"),
            &["mail"],
            &[1],
        ),
        report(
            new(FindingKind::OtherManager, "libvirt-guests is enabled").fixed_by("systemctl disable libvirt-guests"),
            &[],
            &[1, 2],
        ),
    ];
    let reason = "node2.example.com, node3.example.com: there is no bridge br0".to_owned();
    let unprotected = vec![Unprotected { service: "vm:web".parse().unwrap(), only: Some(NodeId(1)), reason }];
    ChecksReply { waiting_for: Vec::new(), findings, unprotected, nfs_shares: Vec::new() }
}

#[test]
fn each_finding_is_printed_once_for_its_vms_and_hosts() {
    let world = TestCluster::new(script(findings()));
    insta::assert_snapshot!("vm_check", run(world.socket(), 80, "belay vm check").to_string());
    insta::assert_snapshot!("vm_check_one", run(world.socket(), 80, "belay vm check mail").to_string());
    assert_eq!(world.daemon.submitted.lock().unwrap()[0].request, ClusterRequest::CheckVms {}.into());
    assert_eq!(run(world.socket(), 80, "belay vm check nobody").status, 252);
}

#[test]
fn the_result_can_be_read_by_programs() {
    let world = TestCluster::new(script(findings()));
    let output = run(world.socket(), 80, "belay vm check --json");
    assert_eq!(serde_json::from_str::<ChecksReply>(&output.out).unwrap(), findings());
}

#[test]
fn a_cluster_without_problems_says_so_and_a_host_that_does_not_finish_is_named() {
    let world = TestCluster::new(script(ChecksReply::default()));
    insta::assert_snapshot!("vm_check_good", run(world.socket(), 80, "belay vm check").to_string());
    let world = TestCluster::new(script(ChecksReply { waiting_for: vec![NodeId(2)], ..ChecksReply::default() }));
    // The second may be over before the daemon has taken the request.
    let late =
        repeated(|| run(world.socket(), 80, "belay vm check --wait 1s"), |said| !said.err.contains("did not answer"));
    insta::assert_snapshot!("vm_check_late", late.to_string());
}

#[test]
fn each_nfs_share_of_a_vm_is_named_with_whether_a_failover_waits() {
    let share = |share: &str, vm: &str, waits: Option<&str>| ShareReport {
        share: share.to_owned(),
        hosts: vec![NodeId(2)],
        vms: vec![vm.to_owned()],
        waits: waits.map(str::to_owned),
    };
    let nfs_shares = vec![share("nas:/vms", "web", None), share("old:/vms", "db", Some("it is mounted with vers=4.0"))];
    let world = TestCluster::new(script(ChecksReply { nfs_shares, ..ChecksReply::default() }));
    let fast = "nas:/vms: a failover from node2.example.com does not wait for the server's lease";
    let slow = "old:/vms: a failover from node2.example.com waits for the server's lease, because it is mounted with";

    let all = run(world.socket(), 200, "belay vm check");
    assert!(all.status == 0 && all.out.contains(fast) && all.out.contains(slow), "{all}");
    let one = run(world.socket(), 200, "belay vm check web");
    assert!(one.out.contains(fast) && !one.out.contains("old:/vms"), "{one}");
}

//! `--json`, and its description in `docs/reference/json.md`.

use crate::support::{Script, TestCluster, alpha, binary, event, run, said};
use belay_engine::what_if::WhatIf;
use belay_proto::history::{EventName, HistoryEvent, Severity};
use serde_json::Value;
use std::collections::BTreeSet;

const CONF: &str = r#"<cluster name="alpha" config_version="7">
  <clusternodes><clusternode name="node1" nodeid="1"><fence><method name="1"><device name="b1"/></method></fence></clusternode></clusternodes>
  <fencedevices><fencedevice name="b1" agent="fence_ipmilan" passwd="s3cret"/></fencedevices>
  <rm><failoverdomains><failoverdomain name="west" ordered="1"><failoverdomainnode name="node1" priority="2"/></failoverdomain></failoverdomains>
    <placement><anti-affinity name="apart" vms="guest1 guest2"/></placement>
    <service name="db"><systemd name="db"/></service>
    <vm name="guest1" path="/vms" domain="west"/><vm name="guest2" path="/vms"/></rm>
</cluster>"#;

/// The fields of a value in the documentation.
pub(crate) fn documented(value: &str) -> BTreeSet<String> {
    let text = include_str!("../../../docs/reference/json.md");
    let fields = text.lines().find_map(|line| line.strip_prefix(&format!("| `{value}` | "))).unwrap();
    let fields = fields.split(';').next().unwrap();
    fields.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[test]
fn each_value_has_the_documented_fields() {
    let mut status = alpha();
    status.members[1].unprotected = Some("no fence device".to_owned());
    status.members[2].unmanaged_vms = serde_json::from_str(r#"[{"name":"stray"}]"#).unwrap();
    status.forecast = Some(belay_proto::control::Forecast::default());
    let (what_if, _) = WhatIf::cold(CONF, &BTreeSet::new()).unwrap();
    let mut script = Script { snapshot: what_if.state().snapshot(), ..Script::new(status) };
    let restarting = event(11, "restarting", Some(10), Severity::Notice);
    script.events = vec![HistoryEvent { name: Some(EventName::RecoveryDecided), ..restarting }];
    let world = TestCluster::new(script);
    let versions = world.folder.path().join("configurations");
    std::fs::create_dir(&versions).unwrap();
    std::fs::write(versions.join("7"), CONF).unwrap();
    let file = versions.join("7").display().to_string();
    for (line, value) in [
        ("status", "Status"),
        ("events", "Event"),
        ("why vm:guest1", "WhyService"),
        ("why node1", "WhyHost"),
        ("node list", "Member"),
        ("check --protected", "Member"),
        ("vm list", "Vm"),
        ("vm list --unmanaged", "UnmanagedVm"),
        ("notify show", "Notifications"),
        ("service list", "ServiceWithResources"),
        ("service check", "VmChecks"),
        ("convalesce mail", "Verdict"),
        ("fence-device list", "FenceDevice"),
        ("domain list", "Domain"),
        ("rule list", "Rule"),
        ("config history", "Version"),
        ("vm check", "VmChecks"),
        (&format!("check {file}"), "Check"),
        ("check --survives 1", "Survival"),
        ("simulate --fail node1", "Simulation"),
        ("balance", "Balance"),
        ("patch --dry-run", "PatchPlan"),
        ("timing", "Timing"),
        ("doctor --wait 1", "DoctorReport"),
        ("freeze guest1", "StateVerdict"),
        ("lock", "StateVerdict"),
        ("disarm --for 5m --reason test", "Verdict"),
        ("maintenance node2 --dry-run", "DrainPlan"),
        ("maintenance node2", "StateVerdict"),
        ("fence node2 --yes --no-wait", "Verdict"),
        ("config show", "Text"),
    ] {
        let mut command = binary(world.folder.path(), "belay");
        let output = command.env("BELAY_STATE_DIR", world.folder.path()).args(line.split(' ')).arg("--json").output();
        let said = said(&output.unwrap());
        let printed: Value = serde_json::from_str(&said.out).unwrap_or_else(|error| panic!("{line}: {error}: {said}"));
        let first = printed.get(0).unwrap_or(&printed);
        let fields: BTreeSet<String> = first.as_object().unwrap().keys().cloned().collect();
        assert_eq!(fields, documented(value), "{line}: {said}");
        if let Some(forecast) = first.get("forecast").and_then(Value::as_object) {
            assert_eq!(forecast.keys().cloned().collect::<BTreeSet<_>>(), documented("Forecast"));
        }
        if line == "status" {
            assert_eq!(
                first["services"][0].as_object().unwrap().keys().cloned().collect::<BTreeSet<_>>(),
                documented("Service")
            );
        }
        if let Some(resources) = first.get("resources") {
            assert_eq!(
                resources[0].as_object().unwrap().keys().cloned().collect::<BTreeSet<_>>(),
                documented("Resource")
            );
        }
        assert!(!said.out.contains("s3cret"), "{line}: {said}");
    }
}

#[test]
fn a_command_that_fails_prints_its_verdict_and_says_why() {
    let mut script = Script::new(alpha());
    script.verdict = crate::support::verdict(belay_proto::Code::Frozen, "", 0);
    let world = TestCluster::new(script);
    let said = run(world.socket(), 80, "belay enable guest1 --json");
    assert_eq!(said.out, "{\"code\":\"frozen\",\"reason\":\"\",\"owner\":null}\n");
    assert!(said.status != 0 && said.err.contains("unfreeze it first"), "{said}");
    let said = run(world.socket(), 80, "belay enable nosuch --json");
    assert!(said.out.is_empty() && said.err.contains("does not exist"), "{said}");
}

#[test]
fn a_repeated_request_reports_no_change() {
    let hosts = crate::hosts::Hosts::start();
    for line in ["disable web1", "freeze web1", "unfreeze web1", "lock", "unlock"] {
        for changed in [true, false] {
            let said = hosts.run(1, &format!("belay {line} --json"));
            assert!(said.out.contains(&format!("\"changed\":{changed}")), "{line}: {said}");
        }
    }
}

//! `belay`'s own commands.

use crate::support::{
    CommandOutput, Daemon, Script, TestCluster, alpha, binary, completed, event, repeated, run, run_answering,
    run_on_terminal, said, service, set_alarms, verdict,
};
use belay_proto::alarm::AlarmKind;
use belay_proto::control::{Disarmed, HostVerdict, Phase, Status};
use belay_proto::entry::{ClusterRequest, Request, ServiceRequest};
use belay_proto::history::{EventKind, EventName, HistoryEvent, Severity};
use belay_proto::{Code, NodeId, ServiceState};
use std::fs::Permissions;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

fn snapshot(name: &str, script: Script, line: &str) {
    let world = TestCluster::new(script);
    insta::assert_snapshot!(name, run(world.socket(), 80, line).to_string());
}

fn history() -> Vec<HistoryEvent> {
    vec![
        event(10, "died on node1.example.com: its process died", None, Severity::Warning),
        event(11, "restarting on node1.example.com (restart 1 of 2 within 10m)", Some(10), Severity::Notice),
        event(12, "cannot be started: node3.example.com must be fenced first", Some(11), Severity::Error),
    ]
}

#[test]
fn the_status_is_one_screen_with_alarms_first() {
    snapshot("belay_status", Script::new(alpha()), "belay status");
}

#[test]
fn an_old_status_and_one_without_quorum_say_so() {
    let mut status = alpha();
    status.quorate = false;
    status.phase = Phase::Joining;
    status.age_ms = 125_000;
    crate::support::set_alarms(&mut status, []);
    status.services.clear();
    snapshot("belay_status_alone", Script::new(status), "belay status");
}

#[test]
fn without_quorum_only_members_that_answer_are_online() {
    let mut status = alpha();
    status.quorate = false;
    (status.members[1].online, status.members[2].online) = (false, true);
    let world = TestCluster::new(Script::new(status));
    let shown = run(world.socket(), 80, "belay status").to_string();
    assert!(shown.contains("node2.example.com  absent") && shown.contains("node3.example.com  online"), "{shown}");
}

#[test]
fn the_status_as_json_is_the_daemons_reply() {
    let world = TestCluster::new(Script::new(alpha()));
    let said = run(world.socket(), 80, "belay status --json");
    let reply = Status { services: alpha().services.iter().map(completed).collect(), ..alpha() };
    assert_eq!(serde_json::from_str::<Status>(&said.out).unwrap(), reply);
}

#[test]
fn the_history_is_listed_oldest_first() {
    let mut script = Script::new(alpha());
    script.events = history();
    snapshot("belay_events", script.clone(), "belay events --service guest1");
    snapshot("belay_events_causes", script.clone(), "belay events --causes");
    snapshot("belay_events_json", script.clone(), "belay events --json");
    script.events = fencing();
    snapshot("belay_events_node", script.clone(), "belay events --node node3 --since 10m");
    snapshot("belay_events_no_node", script, "belay events --node node9");
}

/// Events about a lost host, about the cluster, and about a host that is not configured.
fn fencing() -> Vec<HistoryEvent> {
    let about = |index, kind, severity, node: Option<u32>, text, cause| HistoryEvent {
        kind,
        node: node.map(NodeId),
        service: None,
        ..event(index, text, cause, severity)
    };
    vec![
        about(20, EventKind::Quorum, Severity::Notice, None, "quorate with node1, node2 (ring 1.8, term 3)", None),
        about(21, EventKind::Member, Severity::Warning, Some(3), "node3 is lost; its VMs may still run", Some(20)),
        about(22, EventKind::Fence, Severity::Notice, Some(3), "node1 fences node3 (attempt 1)", Some(21)),
        about(23, EventKind::Fence, Severity::Error, Some(3), "fencing of node3 failed: no answer", Some(22)),
        about(24, EventKind::Member, Severity::Notice, Some(9), "a member that no one knows joined", None),
    ]
}

#[test]
fn why_shows_the_events_of_a_host() {
    let mut script = Script::new(alpha());
    script.events = fencing();
    snapshot("belay_why_host", script.clone(), "belay why node3");
    let world = TestCluster::new(script.clone());
    let said = run(world.socket(), 80, "belay why node3 --json");
    let value: serde_json::Value = serde_json::from_str(&said.out).unwrap();
    assert_eq!((value["member"]["id"].as_u64(), value["events"].as_array().map(Vec::len)), (Some(3), Some(3)));
    script.events.clear();
    snapshot("belay_why_host_new", script, "belay why node1");
}

#[test]
fn why_keeps_the_loss_of_a_host_before_many_attempts_to_fence_it() {
    let about = |index, name: EventName, text| HistoryEvent {
        name: Some(name),
        kind: name.kind(),
        node: Some(NodeId(3)),
        service: None,
        state: None,
        ..event(index, text, None, name.severity())
    };
    let mut script = Script::new(alpha());
    script.events = vec![about(1, EventName::HostLost, "it fell silent")];
    script.events.extend((2..50).map(|index| about(index, EventName::FencingFailed, "no answer")));
    let world = TestCluster::new(script);
    let said = run(world.socket(), 80, "belay why node3").out;
    assert!(said.contains("it fell silent") && said.matches("no answer").count() <= 16, "{said}");
}

#[test]
fn a_chain_of_causes_is_indented() {
    let mut script = Script::new(alpha());
    script.events = history();
    let verdict = |id, obstacle: &str| HostVerdict {
        node: NodeId(id),
        obstacle: obstacle.into(),
        lacks: None,
        preferred: false,
        cpu_mismatch: None,
    };
    script.hosts = vec![verdict(1, ""), verdict(2, ""), verdict(3, "node3.example.com is not online")];
    snapshot("belay_why", script.clone(), "belay why vm:guest1");
    snapshot("belay_why_unknown", script, "belay why nosuch");
}

#[test]
fn why_names_the_libvirt_for_which_a_vm_waits() {
    let mut status = alpha();
    let alarm = |text, vm: &str| AlarmKind::HypervisorSilent.alarm(text).of([&vm.parse().unwrap()]);
    set_alarms(
        &mut status,
        [alarm("libvirt hangs on node1", "vm:guest1"), alarm("libvirt hangs on node2", "vm:other")],
    );
    let said = run(TestCluster::new(Script::new(status)).socket(), 80, "belay why vm:guest1").out;
    assert!(
        said.contains("Blocked by a host problem: libvirt hangs on node1\n") && !said.contains("hangs on node2"),
        "{said}"
    );
}

#[test]
fn following_events_continues_after_a_restart_of_the_daemon() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("control.sock");
    let mut script = Script::new(alpha());
    script.events = history();
    let first = Daemon::start(&socket, script.clone());
    let mut child = binary(folder.path(), "belay")
        .args(["events", "--follow", "--json"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<HistoryEvent>(&lines.next().unwrap().unwrap()).unwrap().id.index.0;
    assert_eq!([next(), next(), next()], [10, 11, 12]);
    let live = event(13, "vm:guest1 is started", Some(12), Severity::Notice);
    first.feed.send(Arc::new(live.clone())).unwrap();
    assert_eq!(next(), 13);
    drop(first);
    std::thread::sleep(Duration::from_millis(200));
    script.events.push(live);
    script.events.push(event(14, "while the daemon was away", None, Severity::Info));
    let _second = Daemon::start(&socket, script);
    assert_eq!(next(), 14, "nothing twice, nothing lost");
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn events_fetches_several_replies_to_show_the_requested_number() {
    let mut script = Script::new(alpha());
    script.events = (1..=3500).map(|n| event(n, &format!("number {n}"), None, Severity::Info)).collect();
    let world = TestCluster::new(script);
    for (last, first) in [(5, 3496), (1000, 2501), (2500, 1001), (9999, 1)] {
        let said = run(world.socket(), 80, &format!("belay events --last {last}"));
        let lines: Vec<&str> = said.out.lines().collect();
        assert_eq!(lines.len(), 3501 - first, "{last}");
        assert!(lines[0].ends_with(&format!("number {first}")), "{}", lines[0]);
        assert!(lines.last().unwrap().ends_with("number 3500"));
    }
    let mut child = binary(world.folder.path(), "belay")
        .args(["events", "--follow", "--last", "2500"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines: Vec<_> = BufReader::new(child.stdout.take().unwrap()).lines().take(2500).map(Result::unwrap).collect();
    assert!(lines[0].ends_with("number 1001") && lines[2499].ends_with("number 3500"), "{}", lines[0]);
    child.kill().unwrap();
    child.wait().unwrap();
}

/// The texts may come from fence agents, libvirt, and members of older versions.
#[test]
fn control_characters_from_the_daemon_do_not_reach_the_terminal() {
    let harmful = "\u{1b}]0;owned\u{7}\u{9b}2J\u{202e}gnp\nvm:web1 is started";
    let mut status = alpha();
    let alarm = belay_proto::alarm::Alarm { name: harmful.into(), text: harmful.into(), ..Default::default() };
    crate::support::set_alarms(&mut status, [alarm]);
    status.members[0].detail = harmful.into();
    status.members[1].name = harmful.into();
    status.services[0].waiting = Some(harmful.into());
    status.disarmed = Some(Disarmed { until: status.time, reason: harmful.into(), by: harmful.into() });
    let mut script = Script::new(status);
    script.events = vec![event(1, harmful, None, Severity::Error)];
    script.verdict = verdict(Code::Failure, harmful, 0);
    let world = TestCluster::new(script);
    for line in [
        "belay status",
        "belay events",
        "belay events --json",
        "belay why vm:guest1",
        "belay why node1",
        "belay enable vm:guest1",
        "clustat",
        "clustat -l",
        "clustat -x",
        "clusvcadm -e vm:guest1",
    ] {
        let said = run(world.socket(), 80, line);
        let all = format!("{}{}", said.out, said.err);
        assert!(!all.is_empty(), "{line}");
        for shown in all.lines() {
            assert_eq!(belay_proto::text::check(shown, usize::MAX), Ok(()), "{line}: {shown:?}");
            assert!(!shown.starts_with("vm:web1"), "{line}: a line of its own");
        }
    }
}

#[test]
fn a_request_is_reported_in_one_line() {
    for (name, code, reason, line) in [
        ("belay_enable", Code::Success, "", "belay enable guest1 --to node2"),
        ("belay_running", Code::Running, "", "belay enable vm:guest1"),
        ("belay_no_quorum", Code::Quorum, "", "belay disable web"),
        ("belay_failure", Code::Failure, "the definition is not XML", "belay restart vm:guest1"),
        ("belay_locked", Code::Again, "the services are locked; unlock them with: belay unlock", "belay enable guest1"),
        ("belay_lock", Code::Success, "", "belay lock"),
        ("belay_no_service", Code::Success, "", "belay stop nosuch"),
        ("belay_wrong_kind", Code::Success, "", "belay stop service:guest1"),
        ("belay_no_member", Code::Success, "", "belay migrate vm:guest1 --to node9"),
    ] {
        let mut script = Script::new(alpha());
        script.verdict = verdict(code, reason, if code == Code::Success { 2 } else { 0 });
        snapshot(name, script, line);
    }
}

#[test]
fn each_command_sends_its_request() {
    let world = TestCluster::new(Script::new(alpha()));
    let guest = || "vm:guest1".parse().unwrap();
    let requests: [(&str, Request); 11] = [
        ("belay enable guest1", ServiceRequest::Enable { service: guest(), target: None, by_domain: true }.into()),
        (
            "belay enable guest1 --to 2",
            ServiceRequest::Enable { service: guest(), target: Some(NodeId(2)), by_domain: false }.into(),
        ),
        ("belay disable guest1", ServiceRequest::Disable { service: guest() }.into()),
        ("belay stop guest1", ServiceRequest::Disable { service: guest() }.into()),
        ("belay restart guest1", ServiceRequest::Restart { service: guest() }.into()),
        (
            "belay relocate guest1 --to node2",
            ServiceRequest::Relocate { service: guest(), target: Some(NodeId(2)) }.into(),
        ),
        ("belay migrate guest1 --to node2", ServiceRequest::Migrate { service: guest(), target: NodeId(2) }.into()),
        ("belay freeze guest1", ServiceRequest::Freeze { service: guest() }.into()),
        ("belay unfreeze guest1", ServiceRequest::Unfreeze { service: guest() }.into()),
        ("belay lock", ClusterRequest::Lock {}.into()),
        ("belay unlock", ClusterRequest::Unlock {}.into()),
    ];
    for (line, request) in requests {
        assert_eq!(run(world.socket(), 80, line).status, 0, "{line}");
        assert_eq!(world.daemon.submitted.lock().unwrap().pop().unwrap().request, request, "{line}");
    }
}

#[test]
fn several_vms_get_one_request_each_unless_a_name_is_wrong() {
    let world = TestCluster::new(Script::new(alpha()));
    assert_ne!(run(world.socket(), 80, "belay disable guest1 nosuch").status, 0);
    assert!(world.daemon.submitted.lock().unwrap().is_empty());
    assert_eq!(run(world.socket(), 80, "belay disable mail guest1").status, 0);
    let submitted = world.daemon.submitted.lock().unwrap();
    let names = Vec::from_iter(submitted.iter().map(|it| it.request.service().unwrap().name()));
    assert_eq!(names, ["mail", "guest1"]);
}

#[test]
fn a_remark_that_several_hosts_share_stands_once() {
    let mut status = alpha();
    for host in &mut status.members[..2] {
        host.unprotected = Some(format!("it was never fenced: belay fence test {}", host.name));
    }
    let world = TestCluster::new(Script::new(status));
    assert_eq!(run(world.socket(), 80, "belay node list").out.lines().count(), 3);
    let out = run_on_terminal(world.socket(), 200, "belay status").out;
    assert_eq!((out.matches("UNPROTECTED").count(), out.matches("never fenced").count()), (2, 1), "{out}");
    assert!(
        out.contains("For node1.example.com, node2.example.com: it was never fenced: belay fence test HOST"),
        "{out}"
    );
}

#[test]
fn a_limited_wait_ends_and_leaves_the_request_in_force() {
    let folder = tempfile::tempdir().unwrap();
    // The daemon takes the request and never answers.
    let socket = folder.path().join("control.sock");
    let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let daemon = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let mut call = Vec::new();
        reader.read_until(0, &mut call).unwrap();
        let status = serde_json::json!({ "parameters": alpha() }).to_string() + "\0";
        std::io::Write::write_all(&mut stream, status.as_bytes()).unwrap();
        // Wait until the command closes the connection.
        let _ = std::io::copy(&mut reader, &mut std::io::sink());
    });
    let said = run(&socket, 80, "belay stop guest1 --wait 1s");
    assert_eq!(said.status, 124);
    assert!(said.err.contains("no outcome after 1s") && said.err.contains("remains pending"), "{said}");
    daemon.join().unwrap();
}

#[test]
fn the_options_of_ack_fence_reach_the_daemon_and_the_question_names_what_is_confirmed() {
    let world = TestCluster::new(Script::new(alpha()));
    for (option, question, storage_cut_off, ignore_ping) in
        [("--storage-cut-off", "host is cut off from", true, false), ("--ignore-ping", "host is off", false, true)]
    {
        let said = run_answering(world.socket(), 80, &format!("belay ack-fence node3 {option}"), "node3.example.com\n");
        assert!(said.status == 0 && said.out.contains(question), "{said}");
        let asked = world.daemon.submitted.lock().unwrap().last().unwrap().request.clone();
        assert_eq!(asked, ClusterRequest::AcknowledgeFence { node: NodeId(3), storage_cut_off, ignore_ping }.into());
    }
}

#[test]
fn only_the_name_of_a_host_confirms_that_it_is_off() {
    let world = TestCluster::new(Script::new(alpha()));
    for typed in ["", "\n", "yes\n", "absolutely\n", "node2.example.com\n"] {
        let said = run_answering(world.socket(), 80, "belay ack-fence node3", typed);
        assert_eq!(said.status, 1, "{typed:?}");
        assert!(said.out.ends_with("type the name of the host: Aborted.\n"), "{said}");
    }
    assert!(world.daemon.submitted.lock().unwrap().is_empty());
    let said = run_answering(world.socket(), 80, "belay ack-fence node3", "node3.example.com\n");
    insta::assert_snapshot!("belay_ack_fence", said.to_string());
    assert_eq!(run(world.socket(), 80, "belay ack-fence 3 --yes-i-am-sure").status, 0);
    let asked: Vec<_> = world.daemon.submitted.lock().unwrap().iter().map(|asked| asked.request.clone()).collect();
    let acknowledge: Request = ClusterRequest::confirm_off(NodeId(3)).into();
    assert_eq!(asked, [acknowledge.clone(), acknowledge]);
    insta::assert_snapshot!("belay_ack_fence_online", run(world.socket(), 80, "belay ack-fence node2").to_string());
}

#[test]
fn a_host_is_fenced_only_after_its_name_was_typed() {
    let world = TestCluster::new(Script::new(alpha()));
    for typed in ["", "\n", "yes\n", "node1.example.com\n"] {
        let said = run_answering(world.socket(), 80, "belay fence node2 --no-wait", typed);
        assert_eq!(said.status, 1, "{typed:?}");
        assert!(said.out.ends_with("type the name of the host: Aborted.\n"), "{said}");
    }
    assert!(world.daemon.submitted.lock().unwrap().is_empty());
    let said = run_answering(world.socket(), 80, "belay fence node2 --no-wait", "node2.example.com\n");
    assert!(said.status == 0 && said.out.contains("frozen, but are also affected: service:db"), "{said}");
    assert_eq!(run(world.socket(), 80, "fence_node node2").err, "fence node2.example.com success\n");
    let asked: Vec<_> = world.daemon.submitted.lock().unwrap().iter().map(|asked| asked.request.clone()).collect();
    let fence: Request = ClusterRequest::Fence { node: NodeId(2) }.into();
    assert_eq!(asked, [fence.clone(), fence]);
}

#[test]
fn fence_tool_prints_what_scripts_parse() {
    let world = TestCluster::new(Script::new(alpha()));
    insta::assert_snapshot!("fence_tool_ls", run(world.socket(), 80, "fence_tool ls -n").to_string());
    let silent = run(&world.folder.path().join("nowhere"), 80, "fence_tool ls");
    assert_eq!((silent.status, silent.out.as_str(), silent.err.as_str()), (1, "", ""));
}

#[test]
fn fence_node_has_the_exit_statuses_of_the_cluster_suite() {
    for (code, status, word) in [(Code::Failure, 1, "failed"), (Code::Invalid, 2, "undefined")] {
        let mut script = Script::new(alpha());
        script.verdict = verdict(code, "no answer", 0);
        let world = TestCluster::new(script);
        let said = run(world.socket(), 80, "fence_node node2");
        assert_eq!((said.status, said.err), (status, format!("fence node2.example.com {word}\nno answer\n")));
    }
}

#[test]
fn hosts_that_could_not_be_fenced_are_marked_and_found_by_scripts() {
    let mut status = alpha();
    status.members.truncate(2);
    let world = TestCluster::new(Script::new(status.clone()));
    assert_eq!(run(world.socket(), 80, "belay check --protected").status, 0);
    status.members[1].unprotected = Some("no other host can fence it: device bmc2: no answer".into());
    let world = TestCluster::new(Script::new(status));
    let said = run(world.socket(), 80, "belay check --protected");
    let text = "node2.example.com is UNPROTECTED: no other host can fence it: device bmc2: no answer\n";
    assert_eq!((said.status, said.out.as_str()), (3, text));
    assert!(run(world.socket(), 80, "belay status").out.contains("UNPROTECTED: no other host can fence it"));
}

#[test]
fn a_host_that_the_daemon_does_not_judge_does_not_count_as_protected() {
    let check = |hosts: usize, quorate: bool| {
        let mut status = alpha();
        status.members.truncate(hosts);
        status.quorate = quorate;
        let world = TestCluster::new(Script::new(status));
        let said = run(world.socket(), 200, "belay check --protected");
        assert_eq!(said.status, 3, "{}", said.out);
        said.out + &said.err
    };
    assert!(check(3, true).starts_with("node3.example.com may be UNPROTECTED: it is not in the cluster"));
    assert!(check(2, false).starts_with("node1.example.com may be UNPROTECTED: no host is fenced or checked without"));
    assert!(check(1, true).starts_with("node1.example.com is UNPROTECTED: it is the only host"));
    assert!(check(0, false).contains("no configuration is active yet"));
}

#[test]
fn help_has_examples_and_invalid_command_lines_exit_with_2() {
    let folder = tempfile::tempdir().unwrap();
    let nowhere = folder.path().join("nowhere");
    insta::assert_snapshot!("belay_help", run(&nowhere, 80, "belay --help").to_string());
    insta::assert_snapshot!("belay_help_migrate", run(&nowhere, 80, "belay migrate --help").to_string());
    insta::assert_snapshot!("belay_mistake", run(&nowhere, 80, "belay migrate --to node1").to_string());
}

#[test]
fn each_way_to_the_help_has_the_sections_of_the_manual() {
    let page = include_str!("../../../docs/reference/commands.md");
    let headings: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix("## ")).collect();
    for (width, line) in [(100, "belay --help"), (80, "belay -h"), (30, "belay help")] {
        let help = run(std::path::Path::new("/nowhere"), width, line).to_string();
        let found = help.lines().filter(|line| !line.starts_with(' ')).filter_map(|line| line.strip_suffix(':'));
        assert_eq!(found.take_while(|heading| *heading != "Options").collect::<Vec<_>>(), headings, "{help}");
        assert!(
            help.contains("\nMonitor and diagnose:\n  status") && help.contains("\nOther commands:\n  clustat"),
            "{help}"
        );
    }
}

#[test]
fn why_suggests_a_host_or_a_vm_for_a_mistyped_name() {
    let world = TestCluster::new(Script::new(alpha()));
    for (typed, meant) in [("nod3", "node3"), ("gest1", "guest1")] {
        let said = run(world.socket(), 80, &format!("belay why {typed}"));
        assert!(said.status != 0 && said.err.contains(&format!("did you mean {meant}?")), "{said}");
    }
}

#[test]
fn without_a_daemon_there_is_one_sentence_and_what_to_do() {
    let folder = tempfile::tempdir().unwrap();
    let said = run(&folder.path().join("control.sock"), 80, "belay status").to_string();
    insta::assert_snapshot!("belay_no_socket", said.replace(&*folder.path().to_string_lossy(), "DIR"));
}

#[test]
fn a_closed_pipe_ends_the_command_without_an_error() {
    let mut script = Script::new(alpha());
    script.events = (0..20_000).map(|n| event(n, "again", None, Severity::Info)).collect();
    let world = TestCluster::new(script);
    let mut child = binary(world.folder.path(), "belay")
        .args(["events", "--last", "20000"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let said = said(&child.wait_with_output().unwrap());
    assert_eq!((said.status, said.err.as_str()), (0, ""));
}

#[test]
fn a_configuration_is_checked_without_a_daemon() {
    let folder = tempfile::tempdir().unwrap();
    let nowhere = folder.path().join("nowhere");
    let check = |text: &str| {
        let file = folder.path().join("cluster.conf");
        std::fs::write(&file, text).unwrap();
        run(&nowhere, 80, &format!("belay check {}", file.display()))
    };
    let good = r#"<cluster name="alpha" config_version="7"><clusternodes><clusternode name="node1" nodeid="1"/></clusternodes><rm><vm name="web1"/></rm></cluster>"#;
    let said = check(good);
    assert_eq!(said.status, 0, "{said}");
    assert!(said.out.contains("can be used: cluster alpha, version 7, members: 1, VMs: 1"), "{said}");
    let said = check("<cluster name=\"alpha\"\n  <oops");
    assert_eq!(said.status, 1, "{said}");
    assert!(said.out.contains("cluster.conf:2:") && said.out.contains("cannot be used"), "{said}");
    let said = run(&nowhere, 80, "belay check /nonexistent/cluster.conf");
    assert_eq!(said.err, "belay: cannot read /nonexistent/cluster.conf: No such file or directory\n");
}

#[test]
#[ignore = "needs the package fence-agents"]
fn a_check_asks_the_fence_agents_for_their_parameters_and_runs_no_other_program() {
    let folder = tempfile::tempdir().unwrap();
    let (file, program, ran) =
        (folder.path().join("cluster.conf"), folder.path().join("halt"), folder.path().join("ran"));
    std::fs::write(&program, format!("#!/bin/sh\ntouch {}\n", ran.display())).unwrap();
    std::fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    let text =
        "<cluster name='alpha' config_version='7'><clusternodes><clusternode name='node1' nodeid='1'/></clusternodes>
<fencedevices><fencedevice name='a' agent='fence_ipmilan' ipaddr='192.0.2.1' lanplsu='1'/>
<fencedevice name='b' agent='fence_nothing'/><fencedevice name='c' agent='halt'/></fencedevices></cluster>";
    std::fs::write(&file, text).unwrap();
    let path = format!("{}:/usr/sbin:/usr/bin:/bin", folder.path().display());
    let output = binary(folder.path(), "belay").env("PATH", path).arg("check").arg(&file).output().unwrap();
    let said = said(&output);
    assert_eq!(said.status, 0, "{said}");
    for part in [
        "cluster.conf:2:78: warning: fence_ipmilan ignores 'lanplsu', which it does not know\n  help: did you mean 'lanplus'?",
        "cluster.conf:3:23: warning: fence agent fence_nothing is not installed on this host",
    ] {
        assert!(said.out.contains(part), "{part}: {said}");
    }
    assert!(!ran.exists(), "a file from another person could name any program");
}

#[test]
fn a_check_warns_of_files_that_other_users_can_read_or_change() {
    let folder = tempfile::tempdir().unwrap();
    let vms = folder.path().join("vms");
    std::fs::create_dir(&vms).unwrap();
    for vm in ["web1", "web2.xml"] {
        std::fs::write(vms.join(vm), "<domain/>").unwrap();
    }
    let file = folder.path().join("cluster.conf");
    let check = |writers: &str, file_mode, folder_mode| {
        let text = format!(
            "<cluster name='alpha' config_version='7'><clusternodes><clusternode name='node1' nodeid='1'/></clusternodes>\
             <fencedevices><fencedevice name='b' agent='fence_ipmilan' passwd='secret'/></fencedevices>\
             <rm {writers}><vm name='web1' path='{0}'/><vm name='web2' path='{0}'/></rm></cluster>",
            vms.display()
        );
        std::fs::write(&file, text).unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(file_mode)).unwrap();
        std::fs::set_permissions(&vms, Permissions::from_mode(folder_mode)).unwrap();
        let said = run(&folder.path().join("nowhere"), 80, &format!("belay check {}", file.display()));
        assert_eq!(said.status, 0, "{said}");
        said.out
    };
    let said = check("", 0o644, 0o777);
    assert!(said.contains(&format!("every user read it; run: chmod o= {}\n", file.display())), "{said}");
    let refused = format!("every user can change {0}; let only root change it (chmod go-w {0})", vms.display());
    assert_eq!(said.matches(&refused).count(), 1, "the folder of both definitions is named once: {said}");
    assert!(!check("", 0o640, 0o755).contains("chmod"));
    assert!(!check("definition_writers='any'", 0o640, 0o777).contains("chmod"));
}

#[test]
fn a_terminal_shows_problems_of_200_services_and_each_reason_once() {
    let mut status = alpha();
    status.services = (0..200)
        .map(|number| {
            let mut vm = service(&format!("vm:web{number:03}"), ServiceState::Started, 1 + number % 2, 0);
            if number < 10 {
                vm.state = ServiceState::Stopped;
                vm.owner = None;
                vm.waiting = Some("no host has enough memory".to_owned());
            }
            vm
        })
        .collect();
    status.services[150].frozen = true;
    let world = TestCluster::new(Script::new(status));
    let said = run_on_terminal(world.socket(), 80, "belay status");
    assert!(said.out.lines().all(|line| line.chars().count() <= 80), "{said}");
    insta::assert_snapshot!("belay_status_terminal", said.to_string());
    let listed = run(world.socket(), 80, "belay vm list");
    assert_eq!(listed.out.matches("no host has enough memory").count(), 1);
    assert_eq!(listed.out.lines().count(), 203);
}

#[test]
fn a_terminal_shows_what_a_request_waits_for() {
    let world = TestCluster::new(Script { hangs: true, ..Script::new(alpha()) });
    let shows =
        |said: &CommandOutput| said.err.starts_with("vm:guest1 is stopped: node3.example.com must be fenced first\n");
    // The wait may be over before the command has asked for the status.
    let said = repeated(|| run_on_terminal(world.socket(), 80, "belay enable guest1 --wait 2s"), shows);
    assert!(shows(&said), "{said}");
}

#[test]
fn a_typing_mistake_in_a_name_gets_a_suggestion_if_only_one_is_similar() {
    let world = TestCluster::new(Script::new(alpha()));
    for (line, suggestion) in [
        ("belay stop gest1", "did you mean guest1?"),
        ("belay stop vm:gest1", "did you mean vm:guest1?"),
        ("belay migrate guest1 --to ndoe2", "did you mean node2?"),
        ("belay migrate guest1 --to node9", "the members are: node1.example.com, node2.example.com"),
        ("belay statsu", "similar subcommands exist: 'start', 'status'"),
    ] {
        let said = run(world.socket(), 80, line);
        assert!(said.err.contains(suggestion), "{line}: {said}");
    }
}

#[test]
fn the_shell_completes_hosts_vms_and_settings() {
    let world = TestCluster::new(Script::new(alpha()));
    let completed = |words: &[&str]| {
        let mut command = crate::support::binary(world.folder.path(), "belay");
        command.env("BELAY_COMPLETE", "bash").env("_CLAP_IFS", "\n").env("BELAY_SOCKET", world.socket());
        command.env("_CLAP_COMPLETE_INDEX", (words.len() - 1).to_string()).env("_CLAP_COMPLETE_COMP_TYPE", "9");
        crate::support::said(&command.arg("--").args(words).output().unwrap())
    };
    // The command offers no names if the daemon needs more than 250 ms.
    let offers =
        |words: &[&str], name: &str| repeated(|| completed(words), |said| said.out.contains(name)).out.contains(name);
    let without_flags =
        |said: &CommandOutput| said.out.lines().filter(|word| !word.starts_with('-')).collect::<Vec<_>>().join(" ");
    assert!(offers(&["belay", "why", "node"], "node2.example.com"));
    assert!(offers(&["belay", "migrate", "gue"], "guest1"));
    assert!(offers(&["belay", "migr"], "migrate"));
    // Bash makes three words of `name=value`, and passes an empty word for an `=` at the cursor.
    for (line, expected) in [
        ("vm set guest1 rec", "recovery="),
        ("vm set guest1 recovery=rel", "recovery=relocate"),
        ("vm set guest1 recovery = res", "restart restart-disable"),
        ("vm add new autostart ", "0 1"),
        ("vm set guest1 memory = ", ""),
        ("vm set guest1 on_shutdown = migrate mig", "migrate= migration_mapping= migration_uri="),
        ("vm set guest1 domain = max_r", "max_restarts="),
        ("service set web dep", "depend= depend_mode="),
        ("service remove n", "nfs"),
        ("service remove gue", ""),
        ("vm remove n", ""),
        ("node set node1 vo", "votes="),
        ("domain add west no", "nofailback="),
        ("rule add shop affinity req", "required="),
    ] {
        let words: Vec<&str> = ["belay"].into_iter().chain(line.split(' ')).collect();
        let said = repeated(|| completed(&words), |said| without_flags(said) == expected);
        assert_eq!(without_flags(&said), expected, "{line}");
    }
    assert!(offers(&["belay", "rule", "add", "shop", "affinity", "gue"], "guest1"));
    assert_eq!(completed(&["belay", "help", "host-not-f"]).out, "host-not-fenced");
    assert_eq!(completed(&["belay", "help", "ala"]).out, "alarms");
    assert_eq!(completed(&["belay", "help", "migrate"]).out, "migrate");
}

#[test]
fn the_test_of_fencing_spares_the_host_on_which_it_runs() {
    let world = TestCluster::new(Script::new(alpha()));
    let said = run(world.socket(), 80, "belay fence test node1 --yes");
    assert!(said.status == 1 && said.err.contains("run this command on another host"), "{said}");
}

//! `rg_test`, with prepared answers of the daemon and the resource agent.

use crate::support::{CommandOutput, Script, TestCluster, alpha, binary, said, service};
use belay_proto::ServiceState;
use belay_proto::resources::{self, Answer, Call, Condition, Failure, Message, Order, Presence, Running};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::thread::JoinHandle;

const CONF: &str = r#"<cluster name="alpha" config_version="7">
<clusternodes><clusternode name="node1" nodeid="1"/></clusternodes><rm>
<resources><nfsclient name="all" target="*"/></resources>
<service name="web">
  <script name="httpd" file="/etc/init.d/httpd"/>
  <ocf name="db" agent="pgsql" __independent_subtree="1"><parameter name="monitor_password" value="s3cret"/></ocf>
  <ip address="192.0.2.3"/>
  <fs name="data" device="/dev/sdb1" mountpoint="/data">
    <nfsexport name="a"><nfsclient ref="all"/></nfsexport><nfsexport name="b" path="/data/b"><nfsclient ref="all"/></nfsexport>
  </fs>
</service>
<service name="bad"><ip address="none"/></service></rm></cluster>"#;

fn run(folder: &Path, line: &str) -> CommandOutput {
    std::fs::write(folder.join("a"), CONF).unwrap();
    let mut command = binary(folder, "rg_test");
    said(&command.current_dir(folder).env("BELAY_RESOURCES", folder).args(line.split(' ')).output().unwrap())
}

/// An agent for one call. It returns the order.
fn agent(folder: &Path, presence: Presence, answer: Answer) -> JoinHandle<Order> {
    let path = folder.join(resources::SOCKET);
    let listener = UnixListener::bind(&path).unwrap();
    std::thread::spawn(move || {
        let (client, _) = listener.accept().unwrap();
        std::fs::remove_file(path).unwrap();
        let send = |message: Message| writeln!(&client, "{}", serde_json::to_string(&message).unwrap()).unwrap();
        send(Message::Hello { version: resources::VERSION });
        let call: Call = serde_json::from_str(&BufReader::new(&client).lines().next().unwrap().unwrap()).unwrap();
        send(Message::Condition { name: "web".to_owned(), condition: Condition { presence, ..Condition::default() } });
        send(Message::Condition { name: "other".to_owned(), condition: Condition::default() });
        send(Message::Answer { id: call.id, answer });
        call.what
    })
}

#[test]
fn the_listings_need_neither_daemon_nor_agent() {
    let folder = tempfile::tempdir().unwrap();
    let changed = CONF.replace("/data/b", "/data/c").replace("192.0.2.3", "192.0.2.4");
    std::fs::write(folder.path().join("b"), changed.replace("httpd\"/>", "httpd\" self_fence=\"1\"/>")).unwrap();
    let lines = [
        "test a",
        "noop a start service web",
        "noop a stop service web",
        "noop a status service web",
        "noop a start service bad",
        "noop a start service nothing",
        "delta a b",
    ];
    let all: String = lines.iter().map(|line| format!("$ rg_test {line}\n{}\n", run(folder.path(), line))).collect();
    assert!(!all.contains("s3cret"));
    insta::assert_snapshot!("rg_test", all);
    assert!(
        run(folder.path(), "rules").out.contains("Resource Rules for \"ip\"\nAttributes:\n  address [ required ]\n")
    );
    assert_eq!((run(folder.path(), "noop").status, run(folder.path(), "test missing").status), (1, 255));
}

#[test]
fn the_agent_runs_the_resources() {
    let folder = tempfile::tempdir().unwrap();
    let ask = |operation: &str, presence, answer| {
        let agent = agent(folder.path(), presence, answer);
        let said = run(folder.path(), &format!("test a {operation} service web"));
        assert!(!said.err.contains("no answer"), "{said}");
        (said, agent.join().unwrap())
    };
    let (said, order) = ask("start", Presence::Busy, Answer::Done);
    assert_eq!((said.status, said.out.as_str()), (0, "Starting web...\nStart of web complete\n"));
    assert!(matches!(order, Order::Start { name, tree } if name == "web" && tree.resources.len() == 8));
    let (said, order) = ask("stop", Presence::Busy, Answer::Failed("fs:data is busy".to_owned()));
    assert!(said.status == 255 && said.err.ends_with("fs:data is busy\n"), "{said}");
    assert_eq!(order, Order::Stop { name: "web".to_owned() });
    let (said, order) = ask("status", Presence::Running(Running::default()), Answer::Done);
    assert_eq!((said.status, order), (0, Order::Look { name: "web".to_owned() }));
    let failed = vec![Failure { resource: "ip:192.0.2.3".to_owned(), reason: "no link".to_owned() }];
    let (said, _) = ask("status", Presence::Running(Running { failed, ..Running::default() }), Answer::Done);
    assert!(said.status == 1 && said.err.ends_with("ip:192.0.2.3: no link\n"), "{said}");
    assert_eq!(ask("status", Presence::Absent, Answer::Done).0.status, 1);
}

#[test]
fn a_service_that_the_cluster_manages_is_left_alone() {
    let here = alpha().node.0;
    // No agent listens, so a permitted operation ends there.
    let permitted = "no answer from the resource agent";
    for (name, state, owner, frozen, operation, expected) in [
        ("service:web", ServiceState::Started, here, false, "stop", "belay freeze service:web"),
        ("service:web", ServiceState::Stopped, 0, false, "start", "belay freeze service:web"),
        ("service:web", ServiceState::Started, here + 1, true, "start", "another host may run"),
        ("service:else", ServiceState::Disabled, 0, false, "start", "does not know service:web"),
        ("service:web", ServiceState::Started, here, true, "stop", permitted),
        ("service:web", ServiceState::Disabled, 0, false, "start", permitted),
        ("service:web", ServiceState::Started, here, false, "status", permitted),
    ] {
        let mut status = alpha();
        status.services = vec![service(name, state, owner, owner)];
        status.services[0].frozen = frozen;
        let world = TestCluster::new(Script::new(status));
        let said = run(world.folder.path(), &format!("test a {operation} service web"));
        assert!(said.status == 255 && said.err.contains(expected), "{state:?} {operation}: {said}");
    }
}

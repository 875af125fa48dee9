//! `belay shutdown`.

use crate::support::{Script, TestCluster, alpha, run, run_answering, verdict};
use belay_proto::control::Status;
use belay_proto::{ClusterRequest, Code};

#[test]
fn a_shutdown_needs_the_name_of_the_cluster_or_yes() {
    let name = format!("{}\n", alpha().cluster);
    for (line, typed, request) in [
        ("belay shutdown", "", None),
        ("belay shutdown", "y\n", None),
        ("belay shutdown", &name, Some(ClusterRequest::ShutDown {})),
        ("belay shutdown --yes", "", Some(ClusterRequest::ShutDown {})),
        ("belay shutdown --cancel", "", Some(ClusterRequest::CancelShutdown {})),
    ] {
        let world = TestCluster::new(Script::new(alpha()));
        assert_eq!(run_answering(world.socket(), 80, line, typed).status == 0, request.is_some(), "{line}: {typed}");
        let submitted = world.daemon.submitted.lock().unwrap().pop();
        assert_eq!(submitted.map(|submitted| submitted.request), request.map(Into::into), "{line}: {typed}");
    }
}

#[test]
fn a_shutdown_that_is_not_complete_fails_and_says_what_is_left() {
    for (code, status, text) in [(Code::Warning, 237, "the reason"), (Code::Quorum, 247, "systemctl poweroff")] {
        let world = TestCluster::new(Script { verdict: verdict(code, "the reason", 0), ..Script::new(alpha()) });
        let output = run(world.socket(), 80, "belay shutdown --yes");
        assert_eq!(output.status, status);
        assert!(output.to_string().contains(text), "{output}");
    }
}

#[test]
fn a_shutdown_does_not_wait_for_a_ring_that_stands_still() {
    let world = TestCluster::new(Script { hangs: true, ..Script::new(Status { age_ms: 60_000, ..alpha() }) });
    let output = run(world.socket(), 80, "belay shutdown --yes");
    assert_eq!(output.status, 124);
    assert!(output.to_string().contains("systemctl poweroff"), "{output}");
}

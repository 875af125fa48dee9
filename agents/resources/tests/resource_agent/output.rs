//! The output of programs, and a full `/run`.

use crate::host::{Host, assert_fails, eventually};
use crate::trees::{actions, script, tree};
use belay_proto::resources::{Answer, Condition, Order};

/// A host whose agent has 1 MiB for the notes of its programs.
fn small_host() -> Host {
    let host = Host::new();
    host.must("mount -t tmpfs -o size=1m notes $D/agent/processes; ln -s $D/agent/processes /run/t/notes");
    host
}

const FILL: &str = "! cat /dev/zero >$D/agent/processes/filler";

/// Prints 20 MB for each file `go`, and notes whether that has worked.
const DAEMON: &str = "echo 'while sleep 0.05; do [ -e go ] || continue; rm go; head -c 20M /dev/zero; echo $? >result; done &' \
                      >/run/t/a.start";

#[track_caller]
fn daemon_prints(host: &Host) {
    host.must("cd /run/t; rm -f result; touch go");
    eventually("the daemon has printed", || host.is("test -s /run/t/result"));
    assert_eq!(host.must("cat /run/t/result"), "0");
}

#[test]
fn a_daemon_prints_without_a_limit_and_fills_nothing_also_while_no_agent_runs() {
    let host = small_host();
    host.must(DAEMON);
    let tree = tree([script(&host, "a")]);
    host.started(&tree);
    daemon_prints(&host);
    // The last SIGTERM of a shutdown reaches all processes, and the daemon may still want to print then.
    host.must("cat=$(pgrep --parent $(cat /run/t/agent) --exact cat); kill -TERM $cat; grep -q 'ShdPnd.*4000$' /proc/$cat/status");
    host.end_agent("KILL");
    daemon_prints(&host);
    host.start_agent();
    daemon_prints(&host);
    assert_eq!(host.watch(&tree).stop("web"), Answer::Done);
    eventually("the reader has ended", || !host.runs("cat"));
}

#[test]
fn a_daemon_survives_the_end_of_the_process_that_reads_its_output() {
    let host = small_host();
    host.must(DAEMON);
    host.started(&tree([script(&host, "a")]));
    for _ in 0..2 {
        daemon_prints(&host);
        host.must("kill -KILL $(pgrep --parent $(cat /run/t/agent) --exact cat)");
    }
    daemon_prints(&host);
}

#[test]
fn the_cause_is_found_at_the_end_of_a_long_output() {
    let host = small_host();
    host.must("echo 'yes | head -c 20M; echo no licence; exit 1' >/run/t/a.start");
    let tree = tree([script(&host, "a")]);
    assert_fails(host.watch(&tree).start("web", &tree), "start ended with status 1: no licence");
}

#[test]
fn a_check_that_cannot_be_launched_is_no_failure_and_names_the_full_folder() {
    let host = small_host();
    let mut client = host.started(&tree([script(&host, "a")]));
    let names_folder = |it: &Condition| format!("{it:?}").contains("agent/processes: No space left on device");
    // A check that is under way frees the space of its note.
    eventually("the agent reports something", || {
        host.must(FILL);
        client.call(Order::Look { name: "web".into() });
        *client.running() != Default::default()
    });
    assert_eq!(client.running().failed, []);
    assert!(names_folder(client.condition()), "{:?}", client.condition());
    host.must("rm $D/agent/processes/filler");
    client.until(|it| !names_folder(it));
    assert_eq!((client.running(), actions(&host).as_str()), (&Default::default(), "start a"));
}

/// From then on no program can be launched.
const BLOCK: &str = "mount -o remount,ro /run/t/notes";

#[test]
fn a_start_that_could_not_be_launched_leaves_nothing_to_stop() {
    let host = small_host();
    let tree = tree([script(&host, "a")]);
    host.must(BLOCK);
    let mut client = host.watch(&tree);
    assert_fails(client.start("web", &tree), "Read-only file system");
    assert_eq!((client.stop("web"), actions(&host).as_str()), (Answer::Done, ""));
}

#[test]
fn what_a_failed_start_has_left_is_not_gone_because_no_look_can_be_launched() {
    let host = small_host();
    let tree = tree([script(&host, "a")]);
    host.must(&format!("echo 'touch a; {BLOCK}; exit 1' >/run/t/a.start"));
    let mut client = host.watch(&tree);
    assert_fails(client.start("web", &tree), "start ended with status 1");
    assert_fails(client.stop("web"), "Read-only file system");
    host.must("test -e /run/t/a; mount -o remount,rw /run/t/notes");
    assert_eq!(client.stop("web"), Answer::Done);
    host.must("test ! -e /run/t/a");
}

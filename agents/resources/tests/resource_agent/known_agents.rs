//! What Belay does for particular OCF agents. Most stand-ins only note what they get.

use crate::host::{Host, assert_fails};
use crate::trees::{below, fs, ocf, tree};
use belay_proto::resources::{Answer, Order};

/// Notes the environment of each action in `/run/t/ACTION`.
const NOTES: &str = "cd /run/t; env >$1.$$; mv $1.$$ $1; runs=$OCF_RESOURCE_INSTANCE
    case $1 in start) touch $runs;; stop) rm -f $runs;; monitor) [ -e $runs ] || exit 7;; esac";

fn got(host: &Host, action: &str, parameter: &str) -> String {
    host.must(&format!("sed -n s/^OCF_RESKEY_{parameter}=//p /run/t/{action}"))
}

#[test]
fn locks_are_dropped_only_with_their_file_system_and_while_the_server_runs() {
    let mut host = Host::new();
    host.write_agent("exportfs", NOTES);
    host.must("mount -t tmpfs none /proc/fs; mkdir /proc/fs/nfsd; echo 8 >/proc/fs/nfsd/threads");
    let export = ocf("test", "exportfs", &[("directory", "/run/t/data/vm"), ("unlock_on_stop", "1")]);
    let disk = fs(&host.disk(), |it| (it.mountpoint, it.force_unmount) = ("/run/t/data".into(), true));
    let tree = tree([disk, below(0, export), ocf("heartbeat", "Dummy", &[])]);
    let mut client = host.started(&tree);
    for (resource, unlocks) in [("ocf:exportfs", "0"), ("fs:data", "1")] {
        assert_eq!(client.call(Order::Restart { name: "web".into(), resource: resource.into() }), Answer::Done);
        assert_eq!(got(&host, "stop", "unlock_on_stop"), unlocks, "{resource}");
    }
    host.must("echo 0 >/proc/fs/nfsd/threads; cd /run/t/data; sleep 1001 >/dev/null 2>&1 &");
    assert_eq!((client.stop("web"), &*got(&host, "stop", "unlock_on_stop")), (Answer::Done, "0"));
    assert_eq!(host.must("ls /proc/fs/nfsd"), "threads");
}

#[test]
fn agents_get_the_clients_ports_and_depths_that_they_can_work_with() {
    let host = Host::new();
    host.must("cd /run/t; echo 192.0.2.9 n1.example.com n1 >hosts; mount --bind hosts /etc/hosts; echo port=5544 >postgresql.conf");
    for (agent, given, parameter, expected) in [
        ("exportfs", ("clientspec", "n1"), "clientspec", "n1.example.com"),
        ("exportfs", ("clientspec", "fd00::/64"), "clientspec", "[fd00::]/64"),
        ("exportfs", ("clientspec", "*.example.com"), "clientspec", "*.example.com"),
        ("pgsql", ("pgdata", "/run/t"), "pgport", "5544"),
        ("LVM-activate", ("vgname", "absent"), "OCF_CHECK_LEVEL", "10"),
    ] {
        host.write_agent(agent, &format!("[ $1 != monitor -o $OCF_CHECK_LEVEL = 0 ] || env >>/run/t/deep; {NOTES}"));
        let mut deep = ocf("test", agent, &[given]);
        (deep.checks[0].depth, deep.checks[0].interval.0) = (20, 200);
        let mut client = host.started(&tree([deep]));
        host.must("until [ -s /run/t/deep ]; do sleep 0.1; done");
        assert_eq!((client.stop("web"), got(&host, "deep", parameter).lines().next()), (Answer::Done, Some(expected)));
        host.must("rm /run/t/deep");
    }
}

#[test]
fn a_second_mysql_needs_a_pid_file_and_a_socket_of_its_own() {
    let host = Host::new();
    host.write_agent("mysql", NOTES);
    let server = |parameters: &[_]| tree([ocf("test", "mysql", parameters)]);
    let mut client = host.started(&server(&[("datadir", "/a")]));
    assert_fails(client.start("other", &server(&[("datadir", "/b")])), "the same pid");
    assert_fails(client.start("other", &server(&[("pid", "/b.pid")])), "the same socket");
    assert!(!host.is("test -e /run/t/stop"), "that would have ended the first server");
    assert_eq!(client.start("other", &server(&[("pid", "/b.pid"), ("socket", "/b.sock")])), Answer::Done);
}

#[test]
fn a_dns_record_that_stays_fails_no_stop() {
    let host = Host::new();
    for agent in ["dnsupdate", "aws-vpc-route53"] {
        host.write_agent(agent, "echo $1 >/run/t/last");
        assert_eq!(host.started(&tree([ocf("test", agent, &[])])).stop("web"), Answer::Done);
        assert_eq!(host.must("cat /run/t/last"), "stop");
    }
}

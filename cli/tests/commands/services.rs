//! `belay service`, and what the other commands do with services: with real daemons and resource agents that run
//! scripts.

use crate::hosts::{CONF, Hosts};
use crate::support::{CommandOutput, Script, TestCluster, alpha, repeated, run, service};
use belay_proto::entry::Request;
use belay_proto::{ServiceName, ServiceState};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// An init script that runs as long as a file beside it exists, and notes its starts and stops in another.
const SCRIPT: &str = r#"#!/bin/sh
case $1 in
start) touch "$0.runs"; echo start >> "$0.log" ;;
stop) rm -f "$0.runs"; echo stop >> "$0.log" ;;
status) test -e "$0.runs" || exit 3 ;;
esac
"#;

fn script(folder: &Path, name: &str) -> PathBuf {
    let file = folder.join(name);
    fs::write(&file, SCRIPT).unwrap();
    // All hosts of this test share the script's state, so an idle host would find the owner's program and hold back its
    // starts. Idle hosts do not run a script that its group can write.
    fs::set_permissions(&file, Permissions::from_mode(0o775)).unwrap();
    file
}

fn actions(script: &Path) -> String {
    fs::read_to_string(script.with_extension("log")).unwrap_or_default().trim_end().replace('\n', " ")
}

/// Two hosts with these services, and without a VM.
fn hosts(services: &str) -> Hosts {
    Hosts::with_agents(&CONF.replace("<vm name=\"web1\" path=\"/nowhere\"/>", services))
}

/// Runs a command on the first host, and checks its exit status and a part of what it says.
#[track_caller]
fn expect(hosts: &Hosts, line: &str, status: u8, part: &str) {
    let said = hosts.run(1, line);
    assert!(said.status == status && (said.out.contains(part) || said.err.contains(part)), "{line}: {said}");
}

/// The same for a result that needs the daemons to have noticed the start or the end of an agent.
#[track_caller]
fn expect_soon(hosts: &Hosts, line: &str, status: u8, part: &str) {
    let fits = |said: &CommandOutput| said.status == status && said.out.contains(part);
    let said = repeated(|| hosts.run(1, line), fits);
    assert!(fits(&said), "{line}: {said}");
}

#[test]
#[ignore = "needs root"]
fn a_service_is_added_moved_stopped_and_removed() {
    let hosts = hosts("");
    let web = script(&hosts.path(1, ""), "web");
    let add = format!("belay service add web --script {} autostart=0 --yes", web.display());
    expect(&hosts, &add, 0, "service:web can run on two hosts or more.");
    expect(&hosts, &add, 1, "'web' already");
    expect(&hosts, "clusvcadm -e web -m node2", 0, "service:web is now running on node2");
    expect(&hosts, "clustat -s web", 0, " service:web                    node2                          started");
    expect(&hosts, "clustat -x", 0, "<group name=\"service:web\" state=\"112\"");
    expect(&hosts, "belay service list", 0, "service:web starts, in this order\n  script:web  node1/web\n");
    let vms = hosts.run(1, "belay vm list");
    assert!(vms.status == 0 && vms.out.starts_with("No VM is protected"), "{vms}");
    expect(&hosts, "belay vm remove web --yes", 1, "there is no VM 'web'");
    expect(&hosts, "belay service remove web --yes", 1, "First run: belay disable service:web");
    let migration = hosts.run(1, "clusvcadm -M web -m node1");
    assert!(migration.status != 0 && migration.err.contains("relocate it"), "{migration}");
    expect(&hosts, "belay simulate --set service:web.recovery=relocate --fail node2", 0, "service:web: node2 -> node1");
    expect(&hosts, "belay service set web recovery=relocate --yes", 0, "is active on");
    assert_eq!(actions(&web), "start");

    expect(&hosts, "clusvcadm -r web", 0, "service:web is now running on node1");
    expect(&hosts, "clusvcadm -R web", 0, "Success");
    expect(&hosts, "clusvcadm -Z web", 0, "Success");
    expect(&hosts, "clustat", 0, "started    [Z]");
    expect(&hosts, "clusvcadm -U web", 0, "Success");
    expect(&hosts, "belay why web", 0, "service:web is started on node1");
    expect(&hosts, "belay events --service web", 0, "service:web");
    expect(&hosts, "clusvcadm -s web", 0, "Success");
    expect(&hosts, "clustat -s web", 110, "(node1)");
    expect(&hosts, "clusvcadm -d web", 0, "Success");
    assert_eq!(actions(&web), "start stop start stop start stop");

    expect(
        &hosts,
        "belay vm add web path=/nowhere autostart=0 depend=service:web --dry-run",
        0,
        "depend=\"service:web\"",
    );
    expect(&hosts, "belay service remove web --yes", 0, "is active on");
    assert_eq!(hosts.run(1, "belay service list --json").out, "[]\n");
}

#[test]
#[ignore = "needs root"]
fn a_resource_is_restored_or_changed_while_the_others_run_on() {
    let folder = tempfile::tempdir().unwrap();
    let [main, extra, other] = ["main", "extra", "other"].map(|name| script(folder.path(), name));
    let hosts = hosts(&format!(
        r#"<service name="web"><script name="main" file="{}"/>
        <script name="extra" file="{}" __independent_subtree="2"><action name="status" interval="1"/></script></service>"#,
        main.display(),
        extra.display()
    ));
    hosts.until("the service to run", || hosts.run(1, "clustat -s web").out.contains("started"));
    fs::remove_file(extra.with_extension("runs")).unwrap();
    hosts.until("the flag", || hosts.run(1, "clustat").out.contains("started    [P]"));
    expect(&hosts, "belay status", 0, "runs without script:extra");
    expect(&hosts, "belay convalesce web", 0, "convalesce service:web: done");
    expect(&hosts, "clustat -x", 0, "flags=\"0\"");
    assert_eq!(actions(&extra), "start stop start");

    hosts.write(1, &hosts.read(1).replace("/extra\"", "/other\""));
    expect(&hosts, "belay config diff", 1, "\n  service:web restarts script:extra\n");
    expect(&hosts, "belay config apply --dry-run", 0, "moved: 0, restarted: 1, unchanged: 0");
    expect(&hosts, "belay config apply --yes", 0, "\n  service:web restarts script:extra\n");
    hosts.until("the other script to run", || actions(&other) == "start");
    expect(&hosts, "belay wait", 0, "1 of 1 service running");
    assert_eq!((actions(&main), actions(&extra)), ("start".into(), "start stop start stop".into()));
}

#[test]
#[ignore = "needs root"]
fn the_checks_name_what_is_missing_and_where() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("web");
    let mut hosts = hosts(&format!(
        r#"<service name="web" autostart="0"><script name="web" file="{}"/></service>"#,
        file.display()
    ));
    expect_soon(
        &hosts,
        "belay service check",
        3,
        "Unprotected, can run on no host: web\n  node1, node2: script:web: the script",
    );
    expect(&hosts, "belay check", 0, "warning: service:web on node1, node2: script:web: the script");
    expect(&hosts, "belay check", 0, "VMs: 0, services: 1,");
    expect(&hosts, "belay doctor", 3, "needs of services\n  each of node1, node2: web: script:web: the script");
    expect(&hosts, "belay status", 0, "[service-unprotected] service:web can run on no host");
    expect(&hosts, "belay vm check", 0, "There is no VM");
    expect(&hosts, "belay vm check web", 252, "does not exist");
    script(folder.path(), "web");
    expect(&hosts, "belay service check web", 0, "service:web can run on two hosts or more.");
    hosts.kill_agent(2);
    expect_soon(&hosts, "belay service check", 3, "run there: systemctl start belay-resources.socket");
    expect(&hosts, "belay service add db --ocf galera --yes", 1, "Pacemaker");
}

#[test]
fn options_become_resources_that_start_in_a_useful_order() {
    let hosts = Hosts::start();
    let add = "belay service add nas --ocf pgsql,pgdata=/srv/a/db,start_opt=a\\,b --systemd nginx --ip 192.0.2.5/24 \
               --nfs-export /srv/a:2001:db8::/64,fsid=1,options=rw,sync --nfs-server /srv/a --ocf ocf:heartbeat:Dummy \
               --fs /dev/disk/by-path/pci-0:1:/srv/a,fstype=xfs --lvm data/a --drbd r0 autostart=0";
    let plain = "belay service add web --script /usr/local/bin/web --ip 192.0.2.6 --nfs-export /srv/b:*,fsid=2 \
                 --fs LABEL=b:/srv/b --fs filer:/c:/srv/c,options=ro,vers=4 --clusterfs /dev/d:/srv/d,fstype=gfs2 autostart=0";
    let added = |line: &str| {
        let shown = hosts.run(1, &format!("{line} --dry-run"));
        assert!(shown.status == 0 && !shown.out.contains("warning"), "{shown}");
        shown.out.split_inclusive('\n').filter_map(|line| line.strip_prefix("+ ")).collect::<String>()
    };
    insta::assert_snapshot!("service_add", added(add) + &added(plain));
    for (wrong, complaint) in [
        ("", "required"),
        ("--fs /dev/sdb", "write it as DEVICE:MOUNTPOINT"),
        ("--lvm data/", "write it as GROUP[/VOLUME]"),
        ("--ip 192.0.2.1,address=192.0.2.2", "address is there twice"),
        ("--systemd nginx,fast", "write it as fast=VALUE"),
    ] {
        expect(&hosts, &format!("belay service add wrong {wrong}"), 2, complaint);
    }
    expect(&hosts, "belay service add wrong --ip 192.0.2 --yes", 1, "192.0.2");
    expect(
        &hosts,
        "belay service add db --ocf mysql,test_passwd=x --dry-run",
        0,
        "can read test_passwd on the command line",
    );
}

#[test]
#[ignore = "needs the package resource-agents"]
fn a_parameter_that_the_installed_agent_does_not_list_is_named_before_the_change() {
    let hosts = hosts("");
    let add = |parameters| hosts.run(1, &format!("belay service add db --ocf pgsql,{parameters} --dry-run"));
    let said = add("pgdta=/srv/db,trace_ra=1").to_string();
    assert!(said.contains("pgsql does not list the parameter 'pgdta'") && said.contains("mean 'pgdata'?"), "{said}");
    assert_eq!(said.matches("does not list").count(), 1, "{said}");
    let said = add("pgdata=/srv/db");
    assert!(said.status == 0 && !said.to_string().contains("does not list"), "{said}");
}

#[test]
fn a_name_that_a_vm_and_a_service_have_is_not_guessed() {
    let mut status = alpha();
    status.services.push(service("vm:web", ServiceState::Started, 1, 0));
    let world = TestCluster::new(Script::new(status));
    let said = run(world.socket(), 80, "belay disable web");
    assert_eq!(
        (said.status, said.err.as_str()),
        (252, "belay: web can be vm:web or service:web: write the whole name\n")
    );
    for line in ["belay migrate web --to node2", "belay disable service:web", "clusvcadm -d web"] {
        assert_eq!(run(world.socket(), 80, line).status, 0, "{line}");
    }
    let submitted = world.daemon.submitted.lock().unwrap();
    let named = submitted.iter().filter_map(|call| Request::service(&call.request)).map(ServiceName::as_str);
    assert_eq!(named.collect::<Vec<_>>(), ["vm:web", "service:web", "service:web"]);
    drop(submitted);
    assert_eq!(run(world.socket(), 80, "belay vm check web").out, "vm:web can run on two hosts or more.\n");
}

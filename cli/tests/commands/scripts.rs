//! What scripts rely on: a second run, templates, changes as data, and no false success.

use crate::hosts::{CONF, Hosts};
use crate::json::documented;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;

#[track_caller]
fn change(hosts: &Hosts, line: &str) -> Value {
    let said = hosts.run(1, &format!("belay {line} --json"));
    assert!(said.status == 0 && !said.to_string().contains("s3c"), "{line}: {said}");
    serde_json::from_str(&said.out).unwrap()
}

#[track_caller]
fn fails(hosts: &Hosts, line: &str, status: u8, part: &str) {
    let said = hosts.run(1, &format!("belay {line}"));
    assert!(
        said.status == status && said.to_string().contains(part) && !said.to_string().contains("s3c"),
        "{line}: {said}"
    );
}

/// The dry run, the first run and the second one agree. Returns the result of the first.
#[track_caller]
fn changes_once(hosts: &Hosts, line: &str) -> Value {
    let runs = ["--dry-run", "--yes", "--dry-run", "--yes"].map(|how| change(hosts, &format!("{line} {how}")));
    assert_eq!(runs.each_ref().map(|run| run["changed"].clone()), [true, true, false, false], "{line}: {runs:?}");
    assert!(runs.iter().all(|run| run["version"].is_u64() && run["version"] == runs[0]["version"]), "{line}: {runs:?}");
    runs[1].clone()
}

fn file(hosts: &Hosts, name: &str, text: &str) -> String {
    fs::write(hosts.path(1, name), text).unwrap();
    hosts.path(1, name).display().to_string()
}

/// Each change would run a real agent to read its parameters, which takes most of the time.
fn hosts() -> Hosts {
    Hosts::with(&CONF.replace("fence_ipmilan", "fence_absent"))
}

#[test]
fn values_are_accepted_as_people_type_them_and_an_endless_file_is_refused() {
    let hosts = hosts();
    assert_eq!(change(&hosts, "timing set Patient --dry-run")["changed"], true);
    let host = belay_config::read("cluster.conf", CONF).cluster.unwrap().node_name(belay_proto::NodeId(1));
    change(&hosts, &format!("maintenance {host}.example.com --off"));
    fails(&hosts, "simulate --config /dev/zero", 1, "cannot read /dev/zero");
}

#[test]
fn changes_at_the_same_time_all_take_effect() {
    let hosts = hosts();
    let template = file(&hosts, "template.xml", "<cluster><fence_daemon post_join_delay='31'/></cluster>");
    let lines = [
        "vm add new1 path=/vms autostart=0",
        "vm add new2 path=/vms autostart=0",
        "service add shop --ip 192.0.2.77 autostart=0",
        "notify set mail=ops@example.com",
        &format!("config apply {template}"),
    ];
    let lines = lines.map(|line| format!("{line} --yes"));
    let versions: BTreeSet<Option<u64>> = std::thread::scope(|scope| {
        let hosts = &hosts;
        let commands = Vec::from_iter(lines.map(|line| scope.spawn(move || change(hosts, &line))));
        commands.into_iter().map(|command| command.join().unwrap()["version"].as_u64()).collect()
    });
    assert_eq!(versions.len(), 5);
}

#[test]
#[ignore = "slow"]
fn each_addition_and_removal_can_be_repeated_but_not_with_other_settings() {
    let hosts = hosts();
    let additions: [(&str, &[(&str, &str)]); 7] = [
        (
            "fence-device add b3 fence_absent passwd=s3cret --host node1,port=1",
            &[("s3cret", "s3cx"), ("port=1", "port=2")],
        ),
        ("node add node3 memory=8G --fence b3,port=3", &[("8G", "9G"), ("port=3", "port=4")]),
        ("vm add web2 web3 path=/nowhere priority=2", &[("=2", "=3")]),
        ("service add front --script /bin/true autostart=0", &[("true", "false"), ("=0", "=1")]),
        ("domain add west node1:1 node2:2 ordered=1", &[(" node2:2", ""), (":2", ":3")]),
        ("domain add-node west node3:3", &[(":3", ":4")]),
        ("rule add apart anti-affinity web1 web2", &[("anti-", ""), ("web2", "web3")]),
    ];
    for (line, others) in additions {
        changes_once(&hosts, &format!("{line} --if-needed"));
        fails(&hosts, &format!("{line} --yes"), 1, "already");
        for (old, new) in others {
            fails(&hosts, &format!("{} --if-needed --yes", line.replace(old, new)), 1, " exists");
        }
    }
    changes_once(&hosts, "rule set apart web1 web3 required=1");
    assert_eq!(hosts.run(1, "belay rule list").out, "apart  anti-affinity  vm:web1, vm:web3; required\n");
    assert_eq!(change(&hosts, "vm remove WEB1 --if-needed --yes")["changed"], false);
    for line in [
        "rule remove apart",
        "domain remove-node west node3",
        "domain remove west",
        "service remove front",
        "vm remove web3",
        "node remove node3",
        "fence-device remove b3",
    ] {
        changes_once(&hosts, &format!("{line} --if-needed"));
        fails(&hosts, &format!("{line} --yes"), 1, "there is no");
    }
}

#[test]
fn a_template_changes_the_cluster_once_and_drops_no_vm_unasked() {
    let hosts = hosts();
    let text = "<cluster><fencedevices><fencedevice name='b1' agent='fence_absent' passwd_from_file='bmc'/></fencedevices>\n\
                <rm><vm name='web2' path='/nowhere' priority='1'/></rm></cluster>";
    let apply = |text: &str| format!("config apply {}", file(&hosts, "template", text));
    fails(&hosts, &apply(text), 1, "passwd_from_file in line 1: cannot use that file: No such file");
    file(&hosts, "bmc", "s3c\"s3c\n");
    let first = changes_once(&hosts, &apply(text));
    assert_eq!(first["moves"], json!([{ "service": "vm:web2", "action": "start", "from": null, "to": "node2" }]));
    let fields = |value: &Value| value.as_object().unwrap().keys().cloned().collect::<BTreeSet<_>>();
    assert_eq!((fields(&first), fields(&first["moves"][0])), (documented("Change"), documented("Move")));
    let in_force = || hosts.run(1, "belay config show --with-passwords").out;
    assert!(in_force().contains("web1") && in_force().contains("passwd=\"s3c&quot;s3c\""));

    change(&hosts, "vm add web3 path=/nowhere --yes");
    let other_layout = text.replace("<cluster>", "<cluster config_version='1'> <!-- new -->");
    assert_eq!(change(&hosts, &(apply(&other_layout) + " --ignore-version --yes"))["changed"], false);
    fails(&hosts, &apply(&text.replace("priority", "priorty")), 1, "template:2:");
    fails(&hosts, &(apply("<cluster name='beta'/>") + " --dry-run"), 248, "this is 'alpha'");
    changes_once(&hosts, &(apply(text) + " --prune"));
    assert!(!in_force().contains("web1") && in_force().contains("node2"));

    let whole = in_force().replace("priority='1'", "priority='2'");
    changes_once(&hosts, &apply(&whole));
    let next = whole.replace("config_version=\"4\"", "config_version=\"6\"");
    assert_eq!(changes_once(&hosts, &apply(&next))["version"], 6, "a raised version alone is a change");
    fails(&hosts, &apply(&hosts.run(1, "belay config show").out), 1, "--with-passwords");
}

#[test]
fn a_change_names_the_hosts_that_it_leaves_unprotected() {
    let hosts = hosts();
    let template = "<cluster><clusternodes><clusternode name='node2'><fence/></clusternode></clusternodes></cluster>";
    let apply = format!("config apply {}", file(&hosts, "template", template));
    for how in ["--dry-run", "--yes"] {
        let result = change(&hosts, &format!("{apply} {how}"));
        assert!(result["text"].as_str().unwrap().contains("node2 will be UNPROTECTED: it has no fence"), "{result}");
        let named = Vec::from_iter(result["unprotected"].as_array().unwrap().iter().map(|it| &it["host"]));
        assert_eq!(named, ["node2"], "{result}");
    }
    assert_eq!(change(&hosts, "vm set web1 priority=1 --yes")["unprotected"], json!([]), "it is not the cause");
}

#[test]
fn a_definition_counts_as_a_change_only_if_it_is_another_one() {
    let hosts = hosts();
    let xml = |memory| file(&hosts, "web2.xml", &crate::vm::xml(memory));
    let add = format!("vm add web2 autostart=0 priority=3 --if-needed --file {}", xml(64));
    let text = changes_once(&hosts, &add)["text"].as_str().unwrap().to_owned();
    assert!(text.contains("moved: 0") && !text.contains("config_version") && !text.contains("Effects"), "{text}");
    let define = format!("vm define web2 {}", xml(128));
    fails(&hosts, &add, 1, "belay vm define web2");
    assert_eq!(changes_once(&hosts, &define)["code"], "success");
    assert_eq!(change(&hosts, "vm adopt web2 --yes")["changed"], false);
    let list = hosts.run(1, "belay vm list").out;
    assert!(list.contains("MEMORY  CPUS  PRIORITY  DOMAIN\n") && list.contains("128 MiB     1         3  -"), "{list}");
    assert!(change(&hosts, "vm set web2 memory=4G --yes")["text"].as_str().unwrap().contains("affect only placement"));
}

#[test]
#[ignore = "needs the package fence-agents"]
fn a_command_that_does_nothing_of_what_was_asked_fails() {
    let hosts = Hosts::with(&CONF.replace("path=", "note=\"mine\" path="));
    fails(&hosts, "fence test", 1, "no host was tested");
    fails(&hosts, "vm set web1 max_restart=3 --yes", 1, "did you mean 'max_restarts'?");
    fails(&hosts, "vm add web2 path=/nowhere depend=web1 --yes", 1, "did you mean 'vm:web1'?");
    fails(&hosts, "fence-device set b1 lanplu=1 --yes", 1, "did you mean 'lanplus'?");
    fails(&hosts, "service add web --ip 192.0.2.9,monitor_lnk=0 autostart=0 --yes", 1, "monitor_link");
    fails(&hosts, "vm add web2 path=/nowhere autostart --yes", 2, "autostart=VALUE");
    assert_eq!(change(&hosts, "vm set web1 priority=1 --yes")["version"], 2, "an old unknown name is no obstacle");
}

#[test]
fn a_label_is_stored_with_a_warning_but_a_typing_error_is_refused() {
    let hosts = hosts();
    for (line, stored) in [
        ("vm set web1 owner=shop priority=2", "owner=\"shop\""),
        ("vm add web2 path=/nowhere team=sales", "team=\"sales\""),
        ("node set node1 rack=r1", "rack=\"r1\""),
        ("service add web --ip 192.0.2.5,label=web autostart=0", "label=\"web\""),
    ] {
        let result = change(&hosts, &format!("{line} --yes"));
        assert!(result["text"].as_str().unwrap().contains("warning: unknown attribute"), "{result}");
        assert!(hosts.run(1, "belay config show").out.contains(stored), "{line}");
    }
    fails(&hosts, "vm set web1 priorty=3 --yes", 1, "did you mean to change 'priority'?");
    let template = file(&hosts, "template", "<cluster><rm><vm name='web3' colour='red'/></rm></cluster>");
    fails(&hosts, &format!("config apply {template} --yes"), 1, "error: unknown attribute 'colour'");
}

#[test]
fn a_bind_mount_is_refused_only_for_options_that_would_change_it() {
    let hosts = hosts();
    let apply = |options: &str| {
        let mount = format!("<bind-mount name='a' source='/a' mountpoint='/b' options='{options}'/>");
        let text = hosts.read(1).replace("</rm>", &format!("<service name='s' autostart='0'>{mount}</service></rm>"));
        format!("config apply {} --dry-run", file(&hosts, "next", &text))
    };
    for options in ["rw", "bind,defaults", ""] {
        assert_eq!(change(&hosts, &apply(options))["changed"], true);
    }
    for options in ["ro", "rw,nosuid", "rbind"] {
        fails(&hosts, &apply(options), 1, "<bind-mount> ignores options");
    }
}

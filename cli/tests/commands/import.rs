//! `belay import`.

mod constraints;
mod simulated;

use crate::support::{CommandOutput, binary, run, said};
use belay_proto::tree::ResourceKind;
use std::path::Path;

#[test]
fn pacemakers_configuration_becomes_a_valid_cluster_conf() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    let cib = include_str!("pacemaker-cib.xml").replace("/vms", path);
    std::fs::write(folder.path().join("cib.xml"), cib).unwrap();
    let definition = "<domain type='kvm'><name>db</name><memory>1</memory></domain>";
    std::fs::write(folder.path().join("shop-db.xml"), definition).unwrap();
    let said = run(Path::new("/nowhere"), 80, &format!("belay import pacemaker {path}/cib.xml"));
    assert_eq!(said.status, 0);
    insta::assert_snapshot!(said.to_string().replace(path, "/vms"));
}

#[test]
fn the_addresses_of_corosync_are_taken_over() {
    let folder = tempfile::tempdir().unwrap();
    let (cib, corosync) = (folder.path().join("cib.xml"), folder.path().join("corosync.conf"));
    std::fs::write(&cib, "<cib><configuration><nodes><node id='1' uname='localhost'/></nodes></configuration></cib>")
        .unwrap();
    std::fs::write(&corosync, "nodelist {\nnode {\nnodeid: 1\nring0_addr: 192.0.2.1\nring1_addr: 198.51.100.1\n}\n}\n")
        .unwrap();
    let mut command = binary(folder.path(), "belay");
    let found =
        said(&command.args(["import", "pacemaker"]).arg(&cib).env("BELAY_COROSYNC_CONF", corosync).output().unwrap());
    assert!(
        found.out.contains("address=\"192.0.2.1\"") && found.out.contains("<altname name=\"198.51.100.1\"/>"),
        "{found}"
    );
    assert!(!found.err.contains("not taken over"), "{found}");
    let with_vm = format!("</nodes><resources>{}</resources>", vm("web", ""));
    std::fs::write(&cib, std::fs::read_to_string(&cib).unwrap().replace("</nodes>", &with_vm)).unwrap();
    has(&said(&command.output().unwrap()).out, &["migration_mapping=\"localhost:localhost\""]);
}

/// Imports a cluster of the hosts `a` and `B` with these parts, saved as PowerShell saves it.
fn imported(resources: &str, rest: &str) -> CommandOutput {
    let cib = format!(
        "\u{feff}<cib><configuration><nodes><node id='1' uname='a'/><node id='2' uname='B'/></nodes>\r\n\
         <resources>{resources}</resources>{rest}</configuration></cib>"
    );
    imported_text(cib.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
}

fn imported_text(cib: impl AsRef<[u8]>) -> CommandOutput {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cib.xml");
    std::fs::write(&file, cib).unwrap();
    run(Path::new("/nowhere"), 80, &format!("belay import pacemaker {}", file.display()))
}

fn set(kind: &str, pairs: &[(&str, &str)]) -> String {
    let pairs = pairs.iter().map(|(name, value)| format!("<nvpair id='{name}' name='{name}' value='{value}'/>"));
    format!("<{kind} id='set'>{}</{kind}>", pairs.collect::<String>())
}

fn vm(name: &str, inner: &str) -> String {
    let config = set("instance_attributes", &[("config", &format!("/nowhere/{name}.xml"))]);
    format!("<primitive id='{name}' type='VirtualDomain'>{config}{inner}</primitive>")
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part} is not in:\n{text}");
    }
}

#[test]
fn a_host_map_is_read_as_pacemaker_reads_it_and_its_mistakes_are_named() {
    let pdu = |map: &str| {
        let parameters =
            set("instance_attributes", &[("pcmk_host_map", map), ("password", "lrm://"), ("port", "dynamic")]);
        imported(&format!("<primitive id='pdu' class='stonith' type='fence_apc'>{parameters}</primitive>"), "")
    };
    has(&pdu("a=1;b=2,3").out, &["port=\"1\"", "port=\"2,3\""]);
    assert!(!pdu("a=1;b=2").out.contains("dynamic"));
    has(&pdu("A:Outlet\\ 1 B:2;").out, &["port=\"Outlet 1\"", "port=\"2\""]);
    has(&pdu("a:1;b;c:3").err, &["'b' in pcmk_host_map", "'c' is not a host", "cibsecret get pdu password"]);
}

#[test]
fn sbd_leads_to_the_witness() {
    for agent in ["fence_sbd", "external/sbd"] {
        let said = imported(&format!("<primitive id='disk' class='stonith' type='{agent}'/>"), "");
        has(&said.err, &["belay witness init"]);
    }
}

#[test]
fn times_and_switches_are_read_in_each_of_pacemakers_spellings() {
    let policy =
        [("allow-migrate", "Y"), ("is-managed", "off"), ("migration-threshold", "3"), ("failure-timeout", "PT1H30M")];
    let operations = "<operations><op name='start' timeout='90500ms'/><op name='stop' timeout='2 MIN'/></operations>";
    let defaults = format!("<op_defaults>{}</op_defaults>", set("meta_attributes", &[("timeout", "1hr")]));
    let said = imported(&vm("web", &(set("meta_attributes", &policy) + operations)), &defaults);
    has(&said.out, &["autostart=\"0\" max_restarts=\"2\" restart_expire_time=\"1h30m\">"]);
    has(&said.out, &["\"start\" timeout=\"1m31s\"", "\"stop\" timeout=\"2m\"", "\"migrate\" timeout=\"1h\""]);
}

#[test]
fn of_several_values_the_one_counts_that_pacemaker_takes() {
    let threshold = |count| set("meta_attributes", &[("migration-threshold", count)]);
    let by_rule = threshold("9").replace("<nvpair", "<rule/><nvpair");
    let first = vm("first", &[by_rule, threshold("3").replace("'set'", "'shared'"), threshold("5")].concat());
    let scored = vm("scored", &(threshold("3") + &threshold("7").replace("id='set'", "score='1'")));
    let said = imported(&[first, scored, vm("same", "<meta_attributes id-ref='shared'/>")].concat(), "");
    let restarts: Vec<_> = said.out.split("max_restarts=\"").skip(1).map(|rest| &rest[..1]).collect();
    assert_eq!(restarts, ["2", "6", "2"], "{said}");
    has(&said.err, &["depend on a rule"]);
}

#[test]
fn no_setting_is_dropped_without_a_word() {
    let web = set("meta_attributes", &[("allow-migrate", "false")])
        + "<operations><op id='o' name='stop' timeout='soon' on-fail='block'/></operations>";
    let properties = [("stonith-enabled", "false"), ("no-quorum-policy", "ignore"), ("maintenance-mode", "no")];
    let rest = format!(
        "<crm_config>{}</crm_config><alerts><alert id='mail'/></alerts><constraints>\
         <rsc_location id='gone' rsc='web' node='c' score='9223372036854775807'/>\
         <rsc_colocation id='rack' rsc='web' with-rsc='db' score='INFINITY' node-attribute='rack'/>\
         <rsc_order id='optional' first='db' then='web' score='0'/></constraints>",
        set("cluster_property_set", &properties)
    );
    let said = imported(&(vm("web", &web) + &vm("db", "")), &rest);
    has(&said.err, &["web: allow-migrate is off", "db: allow-migrate is off", "'soon'", "on-fail", "stonith-enabled"]);
    has(&said.err, &["no-quorum-policy", ": mail:", ": gone:", "constraint rack", "constraint optional"]);
    has(&said.out, &["on_shutdown=\"stop\""]);
    assert!(!said.err.contains("maintenance-mode") && !said.out.contains("affinity") && !said.out.contains("depend"));
}

#[test]
fn groups_and_colocated_resources_become_services_that_start_in_the_same_order() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/commands/pacemaker-services.xml");
    let said = run(Path::new("/nowhere"), 80, &format!("belay import pacemaker {}", file.display()));
    insta::assert_snapshot!("services", said.to_string());
    let cluster = belay_config::read("cluster.conf", &said.out).cluster.unwrap();
    let (_, nfs) = cluster.trees().find(|(name, _)| name.name() == "nfs").unwrap();
    let ids: Vec<&str> = nfs.resources.iter().map(|resource| resource.id.as_str()).collect();
    assert_eq!(ids, ["drbd:r0", "lvm:nfs-lvm", "fs:nfs-fs", "ocf:nfs-export", "ip:192.0.2.50/24"]);
    assert_eq!(nfs.stop_order, [4, 3, 2, 1, 0]);
    assert!(cluster.trees().all(|(_, tree)| tree.flaw.is_none()), "{said}");
}

fn resource(id: &str, agent: &str, parameters: &[(&str, &str)]) -> String {
    let parameters = set("instance_attributes", parameters);
    format!("<primitive id='{id}' class='ocf' provider='heartbeat' type='{agent}'>{parameters}</primitive>")
}

#[test]
fn a_long_group_with_each_kind_of_mount_is_accepted() {
    let mount = |id, device, fstype, options| {
        let directory = format!("/srv/{id}");
        let parameters =
            [("device", device), ("directory", directory.as_str()), ("fstype", fstype), ("options", options)];
        resource(id, "Filesystem", &parameters)
    };
    let mounts = [
        mount("a", "//nas/share", "cifs", ""),
        mount("b", "[2001:db8::1]:/b", "nfs4", "hard"),
        mount("c", "/srv/b/c", "none", "bind"),
        mount("d", "--uuid=0a1b", "ext4", ""),
    ];
    let addresses = (1..=60).map(|at| resource(&format!("ip{at}"), "IPaddr2", &[("ip", &format!("2001:db8::1:{at}"))]));
    let said = imported(&format!("<group id='g'>{}{}</group>", mounts.concat(), addresses.collect::<String>()), "");
    let cluster = belay_config::read("cluster.conf", &said.out).cluster.unwrap_or_else(|| panic!("{said}"));
    let (_, tree) = cluster.trees().next().unwrap();
    let sources = tree.resources.iter().filter_map(|resource| match &resource.kind {
        ResourceKind::Mount(mount) => Some(mount.source.as_str()),
        _ => None,
    });
    assert_eq!(Vec::from_iter(sources), ["//nas/share", "[2001:db8::1]:/b", "/srv/b/c", "UUID=0a1b"]);
    assert_eq!((tree.resources.len(), &tree.flaw), (64, &None));
    let ids = tree.resources.iter().skip(4).map(|resource| resource.id.clone());
    assert!(
        ids.eq((1..=60).map(|at| format!("ip:2001:db8::1:{at}"))) && tree.stop_order.iter().copied().eq((0..64).rev())
    );
}

#[test]
fn drbd_with_two_primaries_and_a_replicating_database_are_named() {
    let two = set("meta_attributes", &[("master-max", "2")]);
    let drbd = format!("<master id='ms'>{two}<primitive id='r0' class='ocf' provider='linbit' type='drbd'/></master>");
    let with = "<constraints><rsc_colocation id='on' rsc='db' with-rsc='ms' with-rsc-role='Master' score='INFINITY'/></constraints>";
    let said = imported(&(drbd + &resource("db", "pgsql", &[("rep_mode", "sync")])), with);
    has(&said.err, &["r0 is in a clone", "db: the agent pgsql replicates only with Pacemaker", ": on:"]);
    assert!(!said.out.contains("<service") && !said.err.contains("does not adopt"), "{said}");
}

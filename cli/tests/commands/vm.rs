//! `belay vm`: definitions that the cluster keeps.

use crate::hosts::Hosts;
use crate::support::{Script, TestCluster, alpha, run, run_answering};
use belay_proto::agent::{DomainDefinition, Objections};
use belay_proto::control::{DefinitionReply, FoundDefinition, Status};
use belay_proto::entry::{ClusterRequest, Request};
use belay_proto::{DefinitionText, NodeId};
use std::fs;
use std::os::unix::fs::PermissionsExt;

pub(crate) fn xml(memory: u32) -> String {
    format!(
        "<domain type='kvm'>\n  <name>web2</name>\n  <uuid>be1a0000-0000-4000-8000-000000000002</uuid>\n  \
         <memory unit='MiB'>{memory}</memory>\n  <devices>\n    <graphics type='vnc' passwd='s3cret'/>\n  </devices>\n</domain>\n"
    )
}

#[test]
fn a_definition_from_a_file_is_kept_on_all_hosts_with_its_versions() {
    let hosts = Hosts::start();
    let file = hosts.conf(1).with_file_name("web2.xml");
    let write = |text: &str| fs::write(&file, text).unwrap();
    write(&xml(1).replace("be1a", ""));
    let add = format!("belay vm add web2 autostart=0 --yes --file {}", file.display());
    let refused = hosts.run(1, &add);
    assert!(refused.status == 1 && refused.err.contains("Write this into <domain>: <uuid>"), "{refused}");
    write(&xml(1));
    let added = hosts.run(1, &add);
    assert!(added.status == 0 && added.out.contains("See it with: belay vm show web2\n"), "{added}");
    assert_eq!(hosts.run(2, "belay vm show web2 --with-passwords").out, xml(1), "word for word");
    assert!(!hosts.run(2, "belay vm show web2").out.contains("s3cret"));

    write(&xml(2));
    let defined = hosts.run(2, &format!("belay vm define web2 {}", file.display()));
    assert_eq!(defined.out, "define vm:web2: done (version 2 is in force)\n", "{defined}");
    let mut edit = hosts.command(1, "belay vm edit web2");
    let edited = hosts.run_answering(edit.env("EDITOR", "sed -i 's/>2</>3</'"), "");
    assert_eq!(edited.out, "define vm:web2: done (version 3 is in force)\n", "{edited}");

    for host in [1, 2] {
        let kept = hosts.kept(host, "../definitions/web2");
        hosts.until("the versions to be kept", || (1..=3).all(|version| kept.join(version.to_string()).exists()));
        assert_eq!(fs::metadata(kept.join("..")).unwrap().permissions().mode() & 0o777, 0o700);
    }
    let history = hosts.run(2, "belay vm history web2").out;
    let last = history.lines().last().unwrap_or_default();
    assert!(last.starts_with("*    3  20") && last.ends_with("  3 MiB of memory instead of 2"), "{history}");
    let changed = hosts.run(1, "belay vm diff web2 1 3");
    assert!(changed.status == 1 && changed.out.contains("+  <memory unit='MiB'>3</memory>"), "{changed}");

    let removed = hosts.run(1, "belay vm remove web2 --yes").out;
    assert!(removed.contains("run there: virsh define node1/state/definitions/web2/3"), "{removed}");
}

#[test]
fn a_vm_with_a_path_gets_its_definition_from_the_cluster_instead() {
    let hosts = Hosts::start();
    let file = hosts.conf(1).with_file_name("web1.xml");
    fs::write(&file, xml(1).replace("web2", "web1")).unwrap();
    let defined = hosts.run(1, &format!("belay vm define web1 {} --yes", file.display()));
    assert_eq!(defined.status, 0, "{defined}");
    assert!(hosts.run(2, "belay config show").out.contains("<vm name=\"web1\"/>"));
    assert_eq!(hosts.run(2, "belay vm show web1 --with-passwords").out, xml(1).replace("web2", "web1"));
}

/// A cluster whose libvirt on node2 has another definition.
fn changed_in_libvirt() -> Script {
    let found =
        FoundDefinition { node: NodeId(2), text: xml(2).into(), reverted: false, loses: None, temporary: false };
    let definition = DefinitionReply { version: 4, text: Some(xml(1).into()), found: vec![found], edited: false };
    Script { definition, ..Script::new(alpha()) }
}

#[test]
fn a_change_in_libvirt_is_shown_and_adopted_word_for_word() {
    let cluster = TestCluster::new(changed_in_libvirt());
    let shown = run(cluster.socket(), 80, "belay vm diff web2");
    assert!(shown.out.starts_with("node2.example.com: 2 MiB of memory instead of 1\n--- version 4\n"), "{shown}");
    assert_eq!(run(cluster.socket(), 80, "belay vm adopt web2").status, 0);
    let submitted = cluster.daemon.submitted.lock().unwrap();
    let text: DefinitionText = xml(2).into();
    let expected = ClusterRequest::Define { vm: "vm:web2".parse().unwrap(), text, replaces: 4 };
    assert_eq!(submitted.last().unwrap().request, Request::Cluster(expected));
}

#[test]
fn a_change_that_would_lose_something_is_adopted_only_by_force() {
    let mut script = changed_in_libvirt();
    script.definition.found[0].loses = Some("it is old".to_owned());
    let cluster = TestCluster::new(script);
    let said = run(cluster.socket(), 200, "belay vm adopt web2 --yes");
    assert!(said.status == 1 && said.err.contains("because it is old") && said.err.contains("--force"), "{said}");
    assert!(cluster.daemon.submitted.lock().unwrap().is_empty());
    assert_eq!(run(cluster.socket(), 80, "belay vm adopt web2 --force").status, 0);
}

#[test]
fn a_new_vm_is_checked_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("web2.xml");
    fs::write(&file, xml(1)).unwrap();
    let add = format!("belay vm define web2 {}", file.display());
    let refused = Objections { refused: Some("unknown disk bus type 'vitrio'".to_owned()), ..Objections::default() };
    let cluster = TestCluster::new(Script { objections: refused, ..Script::new(alpha()) });
    let said = run(cluster.socket(), 80, &add);
    assert!(said.status == 1 && said.err.contains("'vitrio'. Correct it, and try again"), "{said}");
    assert!(cluster.daemon.submitted.lock().unwrap().is_empty(), "nothing has changed");

    let notes = vec!["libvirt ignores a part that it does not know, in <redonly> (line 3)".to_owned()];
    let cluster =
        TestCluster::new(Script { objections: Objections { notes, ..Objections::default() }, ..Script::new(alpha()) });
    let said = run(cluster.socket(), 80, &add);
    assert!(
        said.err.starts_with("Note: libvirt ignores a part that it does not know, in <redonly> (line 3)\n"),
        "{said}"
    );
}

#[test]
fn a_vm_that_cannot_be_taken_from_libvirt_is_refused_with_what_to_do() {
    let cluster = TestCluster::new(Script::new(alpha()));
    let unknown = run(cluster.socket(), 80, "belay vm add web9");
    assert!(unknown.status == 1 && unknown.err.contains("has no domain 'web9'"), "{unknown}");
    let protected = run(cluster.socket(), 80, "belay vm add guest1");
    assert!(protected.status == 1 && protected.err.contains("vm:guest1 is already protected"), "{protected}");
    let domain = DomainDefinition { persistent: Some(xml(1).into()), saved: true, ..DomainDefinition::default() };
    let cluster = TestCluster::new(Script { domain, ..Script::new(alpha()) });
    let saved = run(cluster.socket(), 80, "belay vm add web2");
    assert!(saved.status == 1 && saved.err.contains("virsh managedsave-remove web2"), "{saved}");
}

#[test]
fn libvirt_may_start_a_vm_without_the_cluster_only_after_its_name_was_typed() {
    let quorate = TestCluster::new(Script::new(alpha()));
    let said = run(quorate.socket(), 80, "belay vm permit guest1 --yes-i-am-sure");
    assert!(said.status == 1 && said.err.ends_with("To start it: belay enable vm:guest1\n"), "{said}");

    let mut status = Status { quorate: false, ..alpha() };
    status.members[1].online = false;
    let alone = TestCluster::new(Script::new(status));
    let permit = alone.folder.path().join("permits/guest1");
    for typed in ["", "\n", "yes\n", "guest2\n"] {
        let said = run_answering(alone.socket(), 80, "belay vm permit guest1", typed);
        assert!(said.status == 1 && said.out.ends_with("type the name of the VM: Aborted.\n"), "{said}");
        assert!(!permit.exists());
    }
    let said = run_answering(alone.socket(), 80, "belay vm permit vm:guest1", "guest1\n");
    assert!(said.status == 0 && said.out.ends_with("within 5 minutes: virsh start --force-boot guest1\n"), "{said}");
    let uptime = fs::read_to_string("/proc/uptime").unwrap();
    let now: u64 = uptime.split('.').next().unwrap().parse().unwrap();
    let until: u64 = fs::read_to_string(permit).unwrap().split(' ').next().unwrap().parse().unwrap();
    assert!(until > now, "the hook compares them");
}

#[test]
fn neither_a_diff_nor_the_configuration_shows_a_password_or_its_length() {
    let conf = crate::hosts::CONF.replace("s3cret", "a-much-longer-s3cret");
    let hosts = Hosts::with(&conf.replace("<vm ", "<vm status_program=\"mysqladmin -ps3cret ping\" "));
    for line in ["belay config show", "belay vm set web1 priority=1 --yes"] {
        let said = hosts.run(1, line).to_string();
        assert!(said.contains("mysqladmin ********\"") && said.contains("passwd=********/"), "{said}");
        assert!(!said.contains("s3cret"), "{said}");
    }
}

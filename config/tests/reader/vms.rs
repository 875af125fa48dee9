use super::{found, model, said, with, with_rm};
use belay_config::model::{
    Definition, DefinitionWriters, DependMode, GuestHang, GuestShutdown, Migration, OnShutdown, Policy, Recovery,
    Service, Vm,
};
use belay_proto::{ServiceName, Span};

/// A VM with a name, a path and these attributes.
fn vm(attributes: &str) -> String {
    with_rm(&format!("<vm name=\"web\" path=\"/vms\" {attributes}/>"))
}

fn folders(folders: &[&str]) -> Definition {
    Definition::Folders(folders.iter().map(|folder| (*folder).to_owned()).collect())
}

fn read(attributes: &str) -> Policy {
    named(&vm(attributes), "web").0
}

fn read_vm(attributes: &str) -> Vm {
    named(&vm(attributes), "web").1
}

fn named(text: &str, name: &str) -> (Policy, Vm) {
    let Service { policy, kind } = model(text).services[&ServiceName::vm(name).unwrap()].clone();
    let vm = kind.vm().unwrap().clone();
    (policy, vm)
}

#[test]
fn the_example_of_the_guide_has_the_documented_meaning() {
    let text = with_rm(
        r#"<vm name="mytestVM" path="/var/lib/libvirt/images/xml_defs/" autostart="0" exclusive="0" recovery="restart" max_restarts="2" restart_expire_time="600"/>"#,
    );
    assert_eq!(found(&text), Vec::<String>::new());
    let (policy, vm) = named(&text, "mytestVM");
    assert!(!policy.autostart);
    assert_eq!(policy.exclusive, None);
    assert_eq!((policy.recovery, policy.max_restarts), (Recovery::Restart, 2));
    assert_eq!(policy.restart_expire_time, Span::seconds(600));
    assert_eq!(vm.definition, folders(&["/var/lib/libvirt/images/xml_defs/"]));
}

#[test]
fn missing_attributes_have_the_defaults_of_rgmanager() {
    let expected = (Policy::default(), Vm { definition: folders(&["/vms"]), ..Vm::default() });
    assert_eq!(named(&vm(""), "web"), expected);
    let empty = "domain='' autostart='' exclusive='' recovery='' max_restarts='' restart_expire_time='' xmlfile='' \
                 migrate='' tunnelled='' migration_mapping='' hypervisor='' hypervisor_uri='' migration_uri='' \
                 no_kill='' use_virsh='' snapshot='' status_program=''";
    assert_eq!(said(&vm(empty)), Vec::<String>::new());
    assert_eq!(named(&vm(empty), "web"), expected);
}

#[test]
fn every_used_attribute_reaches_the_model() {
    let text = with_rm(
        "<failoverdomains><failoverdomain name='One'><failoverdomainnode name='n1'/></failoverdomain></failoverdomains>
         <vm name='web' domain='one' autostart='0' exclusive='2' recovery='restart-disable' max_restarts='3'
             restart_expire_time='1h30m' use_virsh='1' path='/a:/b/' migrate='pause' tunnelled='yes'
             migration_mapping='n1:t1, n2:fe80::2' hypervisor='qemu' hypervisor_uri='qemu:///system'
             migration_uri='qemu+tcp://%s/system' no_kill='true' on_shutdown='return'
             guest_hang='restart' hang_timeout='5m' max_pause='2' balance='0' status_program='ping -c1 web'>
           <action name='start' timeout='30'/><action name='stop' timeout='2m'/><action name='migrate' timeout='90s'/>
         </vm>",
    );
    assert_eq!(found(&text), Vec::<String>::new());
    let policy = Policy {
        domain: Some("one".to_owned()),
        autostart: false,
        exclusive: Some(2),
        requires_units: Vec::new(),
        recovery: Recovery::RestartDisable,
        max_restarts: 3,
        restart_expire_time: Span::seconds(5400),
        no_kill: true,
        start_timeout: Span::seconds(30),
        stop_timeout: Span::seconds(120),
        migrate_timeout: Some(Span::seconds(90)),
        priority: 0,
        depend: None,
        depend_mode: DependMode::Hard,
        guest_shutdown: GuestShutdown::Stop,
        on_shutdown: Some(OnShutdown::Return),
        memory_mib: None,
        vcpus: None,
    };
    let expected = Vm {
        compare_cpu: true,
        self_fence: false,
        definition: folders(&["/a", "/b/"]),
        define: false,
        definition_writers: DefinitionWriters::Root,
        migrate: Migration::Pause,
        tunnelled: true,
        migration_uri: Some("qemu+tcp://%s/system".to_owned()),
        migration_mapping: [("n1", "t1"), ("n2", "fe80::2")].map(|(m, t)| (m.to_owned(), t.to_owned())).into(),
        hypervisor_uri: Some("qemu:///system".to_owned()),
        guest_hang: GuestHang::Restart,
        max_pause: Span::seconds(2),
        balance: false,
        hang_timeout: Span::seconds(300),
        status_program: Some("ping -c1 web".to_owned()),
    };
    assert_eq!(named(&text, "web"), (policy, expected));
}

#[test]
fn the_model_survives_being_written_as_json() {
    let cluster = model(&vm("domain='x' migration_mapping='n1:t1'"));
    let json = serde_json::to_string(&cluster).unwrap();
    assert_eq!(serde_json::from_str::<belay_config::Cluster>(&json).unwrap(), cluster);
}

#[test]
fn auto_means_the_daemons_own_choice() {
    let vm = read_vm("hypervisor='auto' hypervisor_uri='auto' migration_uri='auto'");
    assert_eq!((vm.hypervisor_uri, vm.migration_uri), (None, None));
}

#[test]
fn recovery_policies_are_named_as_the_original_took_them() {
    for (word, recovery, taken) in [
        ("restart", Recovery::Restart, None),
        ("Relocate", Recovery::Relocate, None),
        ("disable", Recovery::Disable, None),
        ("restart-disable", Recovery::RestartDisable, None),
        ("disabled", Recovery::RestartDisable, Some("restart-disable")),
        ("restart_disable", Recovery::RestartDisable, Some("restart-disable")),
        ("reboot", Recovery::Restart, Some("restart")),
    ] {
        let attributes = format!("recovery='{word}'");
        assert_eq!(read(&attributes).recovery, recovery, "{word}");
        let expected = taken.map(|taken| format!("warning: recovery='{word}' is not known: {taken} is used"));
        assert_eq!(said(&vm(&attributes)), expected.into_iter().collect::<Vec<_>>());
    }
}

#[test]
fn restarts_are_counted_within_a_window() {
    for (attributes, findings) in [
        ("max_restarts='2'", vec!["info: without restart_expire_time, restarts never expire"]),
        ("restart_expire_time='600'", vec!["info: restart_expire_time has no effect without max_restarts"]),
        ("max_restarts='0' restart_expire_time='0'", vec![]),
        (
            "max_restarts='2' restart_expire_time='0'",
            vec!["warning: restart_expire_time is 0: restarts are never forgotten"],
        ),
        (
            "max_restarts='2' restart_expire_time='0h'",
            vec!["warning: restart_expire_time is 0: restarts are never forgotten"],
        ),
        ("max_restarts='-1'", vec!["info: max_restarts='-1' means no limit, like 0"]),
        (
            "recovery='relocate' max_restarts='2' restart_expire_time='9'",
            vec!["info: max_restarts has no effect: this VM is never restarted in place"],
        ),
        ("max_restarts='two'", vec!["error: max_restarts='two' is not a whole number from 0 to 4294967295"]),
        (
            "max_restarts='2' restart_expire_time='-1'",
            vec![
                "info: without restart_expire_time, restarts never expire",
                "error: restart_expire_time='-1' is not a length of time",
            ],
        ),
        ("restart_expire_time='10 months'", vec!["error: restart_expire_time='10 months' is not a length of time"]),
    ] {
        assert_eq!(said(&vm(attributes)), findings, "{attributes}");
    }
}

#[test]
fn switches_accept_many_words_and_differences_to_rhcs_are_warnings() {
    for (value, on, finding) in [
        ("0", false, None),
        ("no", false, None),
        ("yes", true, None),
        ("false", false, Some("warning: autostart='false' means off here; RHCS read it as on")),
    ] {
        assert_eq!(read(&format!("autostart='{value}'")).autostart, on);
        assert_eq!(said(&vm(&format!("autostart='{value}'"))), finding.into_iter().collect::<Vec<_>>());
    }
    assert_eq!(said(&vm("autostart='maybe'")), ["error: autostart='maybe' is neither on nor off"]);
}

#[test]
fn exclusive_is_a_word_or_a_priority() {
    for (value, exclusive) in
        [("0", None), ("no", None), ("1", Some(1)), ("7", Some(7)), ("yes", Some(1)), ("99999999999", Some(u32::MAX))]
    {
        assert_eq!(read(&format!("exclusive='{value}'")).exclusive, exclusive, "{value}");
        assert_eq!(said(&vm(&format!("exclusive='{value}'"))), Vec::<String>::new());
    }
    assert_eq!(said(&vm("exclusive='-1'")), ["warning: exclusive='-1' means not exclusive"]);
    assert_eq!(said(&vm("exclusive='true'")), ["warning: exclusive='true' means on here; RHCS read it as off"]);
}

#[test]
fn an_unknown_failover_domain_counts_as_none() {
    let text = vm("domain='prefer'");
    assert_eq!(said(&text), ["warning: there is no failover domain 'prefer': this VM may run everywhere"]);
    assert_eq!(named(&text, "web").0.domain, None);
}

#[test]
fn a_vm_without_a_path_has_its_definition_in_the_cluster() {
    let text = with_rm("<vm name='web' define='1'/>");
    assert_eq!(said(&text), Vec::<String>::new());
    assert!(named(&text, "web").1.define);
    assert_eq!(said(&vm("define='1'")), ["warning: define has no effect on a VM with path or xmlfile"]);
    assert_eq!(named(&text, "web").1.definition, Definition::InCluster);
    let both = vm("xmlfile='/vms/web.xml'");
    assert_eq!(said(&both), ["warning: path is not searched: xmlfile names the definition"]);
    assert_eq!(named(&both, "web").1.definition, Definition::File("/vms/web.xml".to_owned()));
    let relative = with_rm("<vm name='web' path='vms:/b'/>");
    assert_eq!(said(&relative), ["warning: path 'vms' does not begin with '/'"]);
}

#[test]
fn a_vm_is_managed_once() {
    let text = with_rm("<vm name='web' path='/vms'/>\n<vm name='web' path='/other'/>");
    assert_eq!(found(&text), ["9:5: error: vm:web exists already"]);
    assert!(belay_config::read("f", &text).cluster.is_none());
}

#[test]
fn each_unused_attribute_is_a_warning() {
    for attribute in ["migrate_options", "snapshot", "__enforce_timeouts"] {
        let text = with_rm(&format!("<vm name='web' path='/vms'\n{attribute}='x'/>"));
        assert_eq!(found(&text), [format!("9:1: warning: {attribute} of <vm> is not used by Belay yet")]);
    }
    assert_eq!(said(&vm("use_virsh='0'")), ["warning: use_virsh='0' is ignored: VMs are run through libvirt only"]);
    assert_eq!(said(&vm("hypervisor='xen'")), ["warning: hypervisor='xen' is not used by Belay yet"]);
    assert_eq!(
        said(&vm("hypervisor_uri='xen:///'")),
        ["warning: hypervisor_uri='xen:///' is not QEMU's: Belay is not tested with it"]
    );
}

#[test]
fn a_vm_by_reference_is_a_warning_and_not_managed() {
    let text = with_rm("<vm ref='web'/>");
    assert_eq!(said(&text), ["warning: 'web' is not managed: ref is not used by Belay yet"]);
    assert!(model(&text).services.is_empty());
}

#[test]
fn migration_settings_are_checked() {
    for (attributes, finding) in [
        ("migrate='cold'", "warning: migrate='cold' is not known: live is used"),
        (
            "migration_uri='qemu+tcp://n1/system'",
            "warning: migration_uri has no %s: every migration would go to the same host",
        ),
        ("migration_mapping='n1'", "error: 'n1' in migration_mapping is not member:target"),
        ("migration_mapping='n9:x'", "warning: migration_mapping names 'n9', which is not a node"),
    ] {
        assert_eq!(said(&vm(attributes)), [finding]);
    }
}

#[test]
fn time_limits_are_for_start_stop_and_migrate() {
    let text = |inner: &str| with_rm(&format!("<vm name='web' path='/vms'>{inner}</vm>"));
    let status = text("<action name='status' interval='10' timeout='5'/>");
    assert_eq!(
        said(&status),
        [
            "warning: action 'status' of <vm> is not used by Belay yet",
            "warning: interval of <action> is not used for a VM"
        ]
    );
    let zero = text("<action name='stop' timeout='0'/>");
    assert_eq!(said(&zero), ["warning: a timeout of 0 is ignored"]);
    assert_eq!(named(&zero, "web").0.stop_timeout, Span::seconds(120));
    assert_eq!(said(&text("<action name='stop' timeout='x'/>")), ["error: timeout='x' is not a length of time"]);
}

#[test]
fn definition_writers_applies_to_all_vms() {
    let rm = |attributes: &str| with(&format!("<rm {attributes}><vm name='web' path='/vms'/></rm>"));
    let writers = |attributes: &str| named(&rm(attributes), "web").1.definition_writers;
    assert_eq!(writers(""), DefinitionWriters::Root);
    assert_eq!(writers("definition_writers='root'"), DefinitionWriters::Root);
    assert_eq!(writers("definition_writers='any'"), DefinitionWriters::Any);
    assert_eq!(said(&rm("definition_writers='alice'")), ["error: definition_writers='alice' is not known"]);
    let near = belay_config::read("f", &rm("definition_writer='any'")).diagnostics;
    assert_eq!(near[0].help.as_deref(), Some("did you mean 'definition_writers'?"));
}

#[test]
fn the_migration_uri_of_rm_is_that_of_each_vm_without_its_own() {
    let rm =
        |uri: &str| with(&format!("<rm migration_uri='qemu+tls://%s/system'><vm name='web' path='/vms' {uri}/></rm>"));
    let uri = |text: &str| named(&rm(text), "web").1.migration_uri;
    assert_eq!(uri("").as_deref(), Some("qemu+tls://%s/system"));
    assert_eq!(uri("migration_uri='qemu+ssh://%s/system'").as_deref(), Some("qemu+ssh://%s/system"));
}

#[test]
fn a_disabled_resource_manager_manages_no_vm() {
    let text = |value: &str| vm("").replace("<rm", &format!("<rm disabled=\"{value}\""));
    assert_eq!(model(&text("0")).services.len(), 1);
    assert!(found(&text("0")).is_empty());
    assert!(model(&text("1")).services.is_empty());
    let [warning] = &found(&text("1"))[..] else { panic!("{:?}", found(&text("1"))) };
    assert!(warning.contains("Belay manages no VM"), "{warning}");
}

//! Tests of the reader of libvirt definitions.

use belay_config::definition::{
    DefinitionError, Disk, Interface, Secret, Source, Tpm, VmDefinition, with_accepted_firmware,
    without_devices_of_host,
};
use belay_proto::Size;
use proptest::prelude::*;

fn source(kind: &str, name: &str) -> Source {
    Source { kind: kind.to_owned(), name: name.to_owned() }
}

fn inside(xml: &str) -> VmDefinition {
    VmDefinition::read(&format!("<domain type='kvm'><name>a</name>{xml}</domain>")).unwrap()
}

#[test]
fn the_parts_of_a_definition_are_read() {
    let definition = inside(
        "<uuid>11111111222233334444-55555555555A</uuid><memory unit='GiB'>2</memory><vcpu current='1'>4</vcpu>
         <os firmware='efi'><type arch='x86_64' machine='q35'>hvm</type><loader readonly='yes'>/fw/code.fd</loader>
           <nvram template='/fw/vars.fd'>/vms/a.fd</nvram></os>
         <devices><emulator>/usr/bin/qemu</emulator></devices>",
    );
    assert_eq!(definition.name, "a");
    assert_eq!(definition.uuid.as_deref(), Some("11111111-2222-3333-4444-55555555555a"));
    assert_eq!(definition.size, Some(Size::new(2048, 4)));
    assert_eq!(definition.machine.as_deref(), Some("q35"));
    assert_eq!(definition.emulator.as_deref(), Some("/usr/bin/qemu"));
    assert_eq!(definition.loader.as_deref(), Some("/fw/code.fd"));
    assert_eq!(definition.nvram.as_deref(), Some("/vms/a.fd"));
}

#[test]
fn the_places_of_the_tpm_and_of_the_firmwares_variables_are_read() {
    let tpm = |backend: &str| inside(&format!("<devices><tpm model='tpm-crb'>{backend}</tpm></devices>")).tpm;
    assert_eq!(tpm("<backend type='emulator' version='2.0'/>"), Some(Tpm { state: None, in_file: false }));
    let own = "<backend type='emulator'><source type='dir' path='/shared/a'/></backend>";
    let mut expected = Tpm { state: Some("/shared/a".to_owned()), in_file: false };
    assert_eq!(tpm(own), Some(expected.clone()));
    expected.in_file = true;
    assert_eq!(tpm(&own.replace("'dir'", "'file'")), Some(expected));
    assert_eq!(tpm("<backend type='passthrough'><device path='/dev/tpm0'/></backend>"), None);
    let nvram = |xml: &str| inside(&format!("<os>{xml}</os>")).nvram;
    assert_eq!(nvram("<nvram type='file'>\n <source file='/vms/a.fd'/></nvram>").as_deref(), Some("/vms/a.fd"));
    assert_eq!(nvram("<nvram type='block'><source dev='/dev/vg/a'/></nvram>"), None);
}

#[test]
fn disks_say_what_the_domain_can_write_to() {
    let definition = inside(
        "<devices>
          <disk type='file' device='disk'><source file='/vms/a.img'/><target dev='vda'/></disk>
          <disk type='block'><source dev='/dev/vg/a'/><target dev='vdb'/><shareable/></disk>
          <disk type='network'><source protocol='rbd' name='pool/a'><host name='ceph'/></source><target dev='vdc'/></disk>
          <disk type='volume'><source pool='p' volume='v'/><target dev='vdd'/><readonly/></disk>
          <disk type='file' device='cdrom'><target dev='sda'/></disk></devices>",
    );
    let disk = |target: &str, source, writable, shareable| {
        let target = target.to_owned();
        Disk { target, source, writable, shareable, optional: false }
    };
    assert_eq!(
        definition.disks,
        [
            disk("vda", Some(source("file", "/vms/a.img")), true, false),
            disk("vdb", Some(source("block", "/dev/vg/a")), true, true),
            disk("vdc", Some(source("network", "rbd:pool/a")), true, false),
            disk("vdd", Some(source("volume", "p/v")), false, false),
            disk("sda", None, false, false),
        ]
    );
}

#[test]
fn interfaces_and_devices_of_the_host_are_read() {
    let definition = inside(
        "<devices>
          <interface type='bridge'><mac address='52:54:00:AA:BB:CC'/><source bridge='br0'/></interface>
          <interface type='network'><source network='lan' portid='1' bridge='virbr0'/></interface>
          <interface type='user'/>
          <hostdev mode='subsystem' type='pci'><source><address domain='0' bus='0x3' slot='10' function='0x1'/></source></hostdev>
          <hostdev mode='subsystem' type='usb'><source><vendor id='0x1'/><product id='0x2'/></source></hostdev></devices>",
    );
    assert_eq!(
        definition.interfaces,
        [
            Interface { mac: Some("52:54:00:aa:bb:cc".to_owned()), source: Some(source("bridge", "br0")) },
            Interface { mac: None, source: Some(source("network", "lan")) },
            Interface { mac: None, source: None },
        ]
    );
    assert_eq!(definition.host_devices, [source("pci", "0000:03:0a.1"), source("usb", "0x1 0x2")]);
}

#[test]
fn a_size_has_the_units_of_libvirt() {
    let is = |memory_mib, vcpus| Some(Size::new(memory_mib, vcpus));
    assert_eq!(inside("<memory>2097152</memory><vcpu>4</vcpu>").size, is(2048, 4));
    assert_eq!(inside("<memory unit='MB'>1000</memory><vcpu placement='static'>2</vcpu>").size, is(954, 2));
    assert_eq!(inside("<memory unit='b'>1</memory>").size, is(1, 1));
    for unclear in ["", "<memory/>", "<memory unit='pages'>1</memory>", "<memory>much</memory>"] {
        assert_eq!(inside(unclear).size, None, "{unclear}");
    }
    assert_eq!(inside("<memory unit='TiB'>18446744073709551615</memory>").size, None);
}

#[test]
fn a_text_that_is_no_domain_is_refused_with_the_position_of_the_mistake() {
    for (xml, place) in [
        ("", "root node"),
        ("web1", "1:1"),
        ("<domain>\n  <name>web1</nam></domain>", "2:13"),
        ("<network><name>web1</name></network>", "line 1, column 1"),
        ("<domain>\n</domain>", "line 1, column 1"),
        ("<domain xmlns:x='x'><x:name>web1</x:name></domain>", "line 1, column 1"),
    ] {
        let message = VmDefinition::read_of("web1", xml).expect_err(xml).to_string();
        assert!(message.contains(place), "{xml}: {message}");
    }
    let attributes: String = (0..400_000).map(|i| format!(" a{i:x}=''")).collect();
    let error = VmDefinition::read(&format!("<domain{attributes}><name>web1</name></domain>")).expect_err("too many");
    assert!(error.to_string().contains("too many attributes"), "it would cost the parser minutes: {error}");
}

#[test]
fn a_definition_of_another_domain_is_refused_with_the_position_of_its_name() {
    let error =
        VmDefinition::read_of("web1", "<domain>\n  <name>web<!-- -->12</name>\n</domain>").expect_err("another name");
    assert!(matches!(error, DefinitionError::WrongName { .. }));
    let message = error.to_string();
    assert!(message.contains("line 2, column 3") && message.contains("'web12'"), "{message}");
}

#[test]
fn the_parts_of_a_host_can_be_left_out() {
    let disks = "<disk type='volume'/><disk type='network'><auth><secret/></auth></disk>";
    let xml = format!(
        "<domain><devices><disk type='file'/>{disks}<interface><mac/></interface>\n<hostdev/><tpm/></devices></domain>"
    );
    let left = "<domain><devices><disk type='file'/>\n<tpm/></devices></domain>";
    assert_eq!(without_devices_of_host(&xml).as_deref(), Some(left));
}

#[test]
fn secrets_are_named_by_uuid_or_usage() {
    let disk =
        |secret: &str| format!("<disk type='network'><source protocol='rbd' name='a'/><auth>{secret}</auth></disk>");
    let disks = disk("<secret type='ceph' uuid='u'/>") + &disk("<secret type='ceph' usage='client.a'/>");
    let secrets = inside(&format!("<devices>{disks}</devices>")).secrets;
    assert_eq!(secrets, [Secret::Uuid("u".to_owned()), Secret::Usage("ceph".to_owned(), "client.a".to_owned())]);
}

proptest! {
    #[test]
    fn any_text_is_read_or_refused_without_a_panic(text in ".{0,200}", name in ".{0,10}") {
        let _ = VmDefinition::read_of(&name, &text);
        let _ = VmDefinition::read(&format!("<domain><name>{text}</name></domain>"));
    }
}

#[test]
fn what_libvirt_refuses_of_its_own_text_is_left_out() {
    let xml = |os: &str| format!("<domain><name>a</name>{os}</domain>");
    let running = xml(
        "<os><type>hvm</type><firmware><feature enabled='no' name='secure-boot'/></firmware><loader>/x</loader></os>",
    );
    assert_eq!(with_accepted_firmware(&running), Some(xml("<os><type>hvm</type><loader>/x</loader></os>")));
    let chosen = xml("<os firmware='efi'><type>hvm</type><firmware/></os>");
    assert_eq!(with_accepted_firmware(&chosen), None);
    assert_eq!(with_accepted_firmware("<domain/>"), None);
}

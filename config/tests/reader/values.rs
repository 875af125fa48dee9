//! Files and values as people write them.

use super::{found, model, said, with, with_rm};
use belay_config::definition::{VmDefinition, objections};
use belay_config::{NoPassword, Reading, corosync, password, read};
use belay_proto::{Protocol, ServiceName, Span};

fn vm(attributes: &str) -> String {
    with_rm(&format!("<vm name='web' {attributes}/>"))
}

/// The valid cluster with these attributes of its first two nodes.
fn nodes(first: &str, second: &str) -> String {
    with("")
        .replace("nodeid=\"1\"", &format!("nodeid='1' {first}"))
        .replace("nodeid=\"2\"", &format!("nodeid='2' {second}"))
}

fn as_new(text: &str, before: Option<&str>) -> Reading {
    let mut reading = read("f", text);
    reading.refuse_new_mistakes(|| before.map(str::to_owned));
    reading
}

fn help(text: &str) -> String {
    read("f", text).diagnostics.into_iter().filter_map(|finding| finding.help).collect()
}

#[test]
fn a_mistake_refuses_a_new_file_and_leaves_the_file_in_force_as_it_was() {
    let time = with_rm("<placement shutdown_timeout='1h30'/>");
    assert_eq!(model(&time).placement.shutdown_timeout, Span::seconds(3630), "as older members read it");
    assert!(!as_new(&with(""), None).has_errors());
    for (text, message, places) in [
        (time, "shutdown_timeout='1h30' is read as 1h30s", 1),
        (nodes("address='192.0.2.300'", ""), "'192.0.2.300' is neither", 1),
        (nodes("address='192.0.2.010'", ""), "'192.0.2.010' is neither", 1),
        (nodes("address='192.0.2.1:5405'", ""), "'192.0.2.1:5405' is neither", 1),
        (with("").replace("\"n1\"", "'192.0.2'"), "'192.0.2' is neither", 1),
        (nodes("address='192.0.2.1'", "address='192.0.2.1'"), "n1 and n2 have the same address", 2),
        (nodes("address='2001:db8::1'", "address='2001:DB8:0::1'"), "n1 and n2 have the same address", 2),
        (nodes("address='N2'", ""), "n1 and n2 have the same address", 2),
        (nodes("address='192.0.2.1'", "address='2001:db8::2'"), "only IPv4 or only IPv6", 1),
        (nodes("address='0.0.0.0'", ""), "cannot be the address of a host", 1),
    ] {
        let in_force = read("f", &text);
        assert!(!in_force.has_errors() && in_force.protocol == Protocol::FIRST, "{message}");
        assert_eq!(
            said(&text).iter().filter(|said| said.starts_with("warning") && said.contains(message)).count(),
            places,
            "{message}"
        );
        assert!(as_new(&text, Some(&with(""))).refusal().is_some_and(|why| why.contains(message)), "{message}");
        assert!(!as_new(&text, Some(&text)).has_errors(), "{message} does not block other changes");
    }
}

#[test]
fn a_thousand_hints_do_not_hide_a_mistake() {
    let vms: String = (0..1100).map(|n| format!("<vm name='v{n}' max_restarts='1'/>")).collect();
    assert!(as_new(&with_rm(&format!("{vms}<placement return_timeout='2h15'/>")), None).has_errors());
}

#[test]
fn an_unusual_spelling_is_explained_and_waits_until_all_members_can_read_it() {
    for (unusual, usual, understood) in [
        ("memory='1,5 GB'", "memory='1536'", "memory='1,5 GB' is read as 1536 MiB"),
        ("no_kill='Y'", "no_kill='1'", "no_kill='Y' is read as 1"),
        (
            "max_restarts='1' restart_expire_time='1.5h'",
            "max_restarts='1' restart_expire_time='90m'",
            "restart_expire_time='1.5h' is read as 1h30m",
        ),
    ] {
        assert_eq!(model(&vm(unusual)), model(&vm(usual)));
        assert_eq!(said(&vm(unusual)), [format!("info: {understood}")]);
        assert_eq!([unusual, usual].map(|text| read("f", &vm(text)).protocol), [Protocol::TRUST, Protocol::FIRST]);
        assert_eq!(said(&vm(usual)), [""; 0]);
    }
}

#[test]
fn a_value_with_two_meanings_is_an_error_with_the_cause() {
    for (attribute, cause) in [
        ("memory='2,048'", "thousands"),
        ("restart_expire_time='1:30'", "hours or minutes"),
        ("restart_expire_time='1h 30'", "no unit"),
        ("restart_expire_time='1500ms'", "whole seconds"),
        ("vcpus='4.0'", "only digits"),
    ] {
        assert!(read("f", &vm(attribute)).has_errors() && help(&vm(attribute)).contains(cause), "{attribute}");
    }
}

#[test]
fn an_unlikely_number_without_a_unit_is_a_warning_that_names_the_unit() {
    assert_eq!(said(&vm("memory='16'")), ["warning: memory='16' is read as 16 MiB"]);
    assert_eq!(help(&vm("memory='16'")), "write the unit: 16G, or 16M if that is meant");
    assert!(help(&vm("memory='2097152'")).contains("2048M"));
    assert_eq!(said(&nodes("memory='512'", "memory='65536'")), ["warning: memory='512' is read as 512 MiB"]);
    assert_eq!(said(&with("<fence_daemon daemon_grace='30000'/>")), ["warning: daemon_grace='30000' is read as 8h20m"]);
    assert_eq!([said(&vm("memory='16M'")), said(&vm("memory='512'"))].concat(), [""; 0]);
}

#[test]
fn a_misleading_character_is_shown_except_in_a_password() {
    let text = with_rm("<vm name='mail\u{200b}'/>");
    assert_eq!(said(&text), ["warning: name='mail<U+200B>' has an invisible character (U+200B)"]);
    assert!(model(&text).services.contains_key(&ServiceName::vm("mail\u{200b}").unwrap()));
    assert!(said(&vm("xmlfile='/vms/web\u{2013}1.xml'"))[0].ends_with("a typographic dash (U+2013)"));
    let text = with("").replace("s3cret", "s3cret\u{a0}");
    assert_eq!(said(&text), ["warning: passwd has a character that is invisible, or looks like another one"]);
}

#[test]
fn lists_with_other_separators_and_values_that_agents_refuse_are_warnings() {
    for (text, warning) in [
        (vm("path='/a, /b'"), "is read as one path"),
        (vm("xmlfile='/a.xml '"), "is read as one path"),
        (vm("migration_mapping='n1:a;n2:b'"), "which is not a host name or address"),
        (with("").replace("10.0.0.1", "https://10.0.0.1/"), "may not read ipaddr"),
        (with("").replace("10.0.0.1", "10.0.0.256"), "may not read ipaddr"),
        (with("").replace("port=\"1\"", "delay='5s'"), "may not read delay"),
        (with("").replace("port=\"1\"", "lanplus='y'"), "may not read lanplus"),
    ] {
        assert!(matches!(&said(&text)[..], [one] if one.starts_with("warning") && one.contains(warning)), "{warning}");
    }
}

#[test]
fn xml_from_a_word_processor_or_a_terminal_is_refused_with_the_cause() {
    for (text, place, cause) in [
        ("<cluster a='1'\u{a0}b='2'/>", "1:15", "a no-break space (U+00A0) is not allowed here"),
        ("<cluster\u{a0}a='1'/>", "1:9", "a no-break space (U+00A0) is not allowed here"),
        ("<cluster a=\u{201c}1\u{201d}/>", "1:12", "a typographic quote (U+201C) is not allowed here"),
        ("<cluster a=\"1\u{201d} b=\"2\"/>", "1:14", "a typographic quote (U+201D) does not end a value"),
        ("<cluster a=\"1\u{201d}>\n</cluster>", "1:14", "a typographic quote (U+201D) does not end a value"),
        ("<cluster>\n<!\u{2013} a \u{2013}></cluster>", "2:3", "a typographic dash (U+2013) is not allowed here"),
        ("<cluster/>\n\u{1a}", "2:1", "an invisible character (U+001A) is not allowed here"),
        ("Our cluster\n<cluster/>", "1:1", "there is text before the first element"),
        ("<?xml version='1.0'?>\n# Our cluster\n<cluster/>", "2:1", "there is text before the first element"),
    ] {
        assert_eq!(found(text), [format!("{place}: error: not well-formed XML: {cause}")]);
        assert!(VmDefinition::read(text).unwrap_err().to_string().contains(cause), "{cause}");
    }
}

#[test]
fn a_password_is_the_same_from_each_editor() {
    let utf16: Vec<u8> = "\u{feff}sé cret \r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in ["sé cret ".as_bytes(), "\u{feff}sé cret \r\n".as_bytes(), "\nsé cret \n \n".as_bytes(), &utf16] {
        assert_eq!(password(bytes).as_deref(), Ok("sé cret "));
    }
    assert_eq!(password(b"fence\nsecret\n"), Err(NoPassword::Lines(2)));
    assert_eq!(password(b"a\0b\0"), Err(NoPassword::Invisible));
    let refusal = "line 1 is not UTF-8 text: convert the file, for example with: iconv -f WINDOWS-1252 -t UTF-8";
    assert_eq!(password(b"s\xe9cret").unwrap_err().to_string(), refusal);
}

#[test]
fn values_of_a_definition_that_libvirt_refuses_or_misreads_are_named() {
    let of = |inner: &str| objections(&format!("<domain><name>a</name>\n{inner}</domain>"));
    let refused = "<memory> (line 2) must be a whole number, not '1G'; write unit='MiB' and 1024";
    assert_eq!(of("<memory>1G</memory>").refused.as_deref(), Some(refused));
    assert!(of("<vcpu>2.0</vcpu>").refused.is_some());
    assert!(of("<memory>4096</memory>").notes[0].contains("4096 KiB"));
    assert!(of("<devices><disk><source file='/a\u{a0}b'/></disk></devices>").notes[0].ends_with("'/a<U+00A0>b'"));
    assert_eq!(
        of("<memory unit='G'>4</memory><currentMemory>1048576</currentMemory><vcpu>2</vcpu>"),
        Default::default()
    );
}

#[test]
fn only_the_key_of_a_corosync_conf_is_hidden() {
    let text = "# a secret with \"corosync-keygen\".\ntotem {\n\ttoken: 3000\n\tkey: s3:cret\r\n\t#key : old\n}";
    assert_eq!(corosync::mask(text), text.replace("s3:cret", "***").replace("old", "***"));
}

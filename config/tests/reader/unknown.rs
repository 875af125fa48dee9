use super::{found, said, with, with_rm};

fn help(text: &str) -> Option<String> {
    belay_config::read("f", text).diagnostics.first().and_then(|finding| finding.help.clone())
}

#[test]
fn an_unknown_attribute_is_reported_with_the_nearest_known_one() {
    let text = with_rm("\n  <vm name='web' path='/vms' autostrat='0'/>");
    assert_eq!(found(&text), ["9:30: warning: unknown attribute 'autostrat' of <vm>"]);
    assert_eq!(help(&text).as_deref(), Some("did you mean 'autostart'?"));
    assert_eq!(help(&with_rm("<vm name='web' path='/vms' colour='red'/>")), None);
}

#[test]
fn an_unknown_element_is_reported_with_the_nearest_known_one() {
    let text = with("<clusternode name='x' nodeid='9'/>");
    assert_eq!(found(&text), ["8:1: warning: unknown element <clusternode> in <cluster>"]);
    assert_eq!(help(&text).as_deref(), Some("<clusternode> belongs in <clusternodes>"));
    let text = with("<fencedevice name='x' agent='y'/>");
    assert_eq!(help(&text).as_deref(), Some("<fencedevice> belongs in <fencedevices>"));
    let text = with_rm("<failoverdomian/>");
    assert_eq!(found(&text), ["8:5: warning: unknown element <failoverdomian> in <rm>"]);
    assert_eq!(help(&text).as_deref(), Some("did you mean <failoverdomains>?"));
}

#[test]
fn settings_that_only_rhcs_used_are_warnings() {
    for name in ["quorumd", "logging", "dlm", "gfs_controld", "uidgid"] {
        let text = with(&format!("<{name} a='1'><inner b='2'/><inner/></{name}>"));
        assert_eq!(found(&text), [format!("8:1: warning: <{name}> is not used by Belay yet")]);
        assert_eq!(found(&with(&format!("<{name}/>"))), Vec::<String>::new(), "nothing is lost");
    }
    let instead = help(&with("<quorumd label='qdisk'/>"));
    assert!(instead.as_ref().is_some_and(|it| it.contains("belay witness init --vote PATH")), "{instead:?}");
    for name in ["events", "ip"] {
        let text = with_rm(&format!("<{name} a='1'><inner b='2'/></{name}>"));
        assert_eq!(found(&text), [format!("8:5: warning: <{name}> is not used by Belay yet")]);
    }
    assert_eq!(said(&with("<cman port='5405'/>")), ["warning: port of <cman> is not used by Belay yet"]);
    assert_eq!(
        said(&with("<rm status_poll_interval='5'/>")),
        ["warning: status_poll_interval of <rm> is not used by Belay yet"]
    );
}

#[test]
fn what_is_not_used_is_named_once() {
    let text = with_rm("<events a='a'/>\n<events a='b'/>\n<ip address='1'/>\n<events a='c'/>");
    assert_eq!(
        found(&text),
        [
            "8:5: warning: <events> is not used by Belay yet (here and in 2 other places)",
            "10:1: warning: <ip> is not used by Belay yet"
        ]
    );
}

#[test]
fn text_and_instructions_are_reported() {
    assert_eq!(found(&with("  hello")), ["8:3: warning: text inside <cluster> has no meaning"]);
    assert_eq!(found(&with("<?php x?>")), ["8:1: warning: processing instructions have no meaning here"]);
    assert_eq!(found(&with("<!-- a comment -->")), Vec::<String>::new());
}

#[test]
fn a_name_from_another_namespace_is_another_name() {
    let text = with("<rm><vm xmlns='urn:x' name='web'/></rm>");
    assert_eq!(found(&text), ["8:5: warning: unknown element <vm> in <rm>"]);
    let whole = with("").replace("<cluster ", "<cluster xmlns='urn:cluster' ");
    assert_eq!(found(&whole), Vec::<String>::new(), "a file all in one namespace is as good as in none");
}

#[test]
fn another_kind_of_file_is_refused() {
    assert_eq!(found("<domain type='kvm'/>"), ["1:1: error: the file describes <domain>, not a <cluster>"]);
}

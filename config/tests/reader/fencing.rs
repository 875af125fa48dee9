use super::{found, model, said, with};
use belay_proto::{NodeId, Span};

/// The valid cluster with another fence method for its first node.
fn method(devices: &str) -> String {
    with("").replace(r#"<method name="1"><device name="bmc" port="1"/>"#, &format!("<method name=\"1\">{devices}"))
}

#[test]
fn methods_devices_and_arguments_keep_their_order() {
    let text = with("").replace(
        r#"<device name="bmc" port="1"/></method>"#,
        r#"<device name="bmc" port="1" action="off" zone="b"/><device name="bmc" port="9"/></method>
           <method name="human"><device name="bmc"/></method>"#,
    );
    let cluster = model(&text);
    let methods = &cluster.nodes[&NodeId(1)].methods;
    assert_eq!(methods.iter().map(|method| method.name.as_str()).collect::<Vec<_>>(), ["1", "human"]);
    let first = &methods[0].devices[0];
    let pair = |(key, value): &(String, String)| format!("{key}={value}");
    assert_eq!(first.arguments.iter().map(pair).collect::<Vec<_>>(), ["port=1", "action=off", "zone=b"]);
    let device = &cluster.fence_devices["bmc"];
    assert_eq!(device.agent, "fence_ipmilan");
    assert_eq!(device.arguments.iter().map(pair).collect::<Vec<_>>(), ["ipaddr=10.0.0.1", "passwd=s3cret"]);
}

#[test]
fn a_method_with_an_unknown_device_is_left_out_as_a_whole() {
    let text = method(r#"<device name="bmc"/><device name="bcm"/></method><method name="2"><device name="bmc"/>"#);
    assert_eq!(found(&text), ["3:87: warning: there is no fence device 'bcm': this method is left out"]);
    let reading = belay_config::read("f", &text);
    assert_eq!(reading.diagnostics[0].help.as_deref(), Some("did you mean 'bmc'?"));
    let methods = &model(&text).nodes[&NodeId(1)].methods;
    assert_eq!(methods.iter().map(|method| method.name.as_str()).collect::<Vec<_>>(), ["2"]);
}

#[test]
fn a_device_without_a_name_is_an_error() {
    assert_eq!(said(&method("<device port='1'/>")), ["error: <device> has no name"]);
}

#[test]
fn a_method_without_devices_is_left_out() {
    assert_eq!(
        said(&method("")),
        [
            "warning: 'n1' has no fence method that can be used",
            "warning: this fence method has no device: it is left out"
        ]
    );
}

#[test]
fn a_node_without_a_method_can_only_be_confirmed_by_hand() {
    let fence = r#"<fence><method name="1"><device name="bmc" port="1"/></method></fence>"#;
    for empty in ["", "<fence/>", "<fence></fence>"] {
        assert_eq!(said(&with("").replace(fence, empty)), ["warning: 'n1' has no fence method"], "{empty}");
    }
}

#[test]
fn a_method_that_never_switches_the_node_off_is_refused() {
    for action in ["on", "status", "MONITOR", "list", "metadata", "enable"] {
        let text = method(&format!("<device name='bmc' action='{action}'/>"));
        assert_eq!(said(&text), ["error: this fence method never switches the node off"], "{action}");
    }
    let old = method("<device name='bmc' option='status'/>");
    assert_eq!(said(&old), ["error: this fence method never switches the node off"]);
    for good in [
        "<device name='bmc'/>",
        "<device name='bmc' action='reboot'/>",
        "<device name='bmc' action='off'/><device name='bmc' action='on'/>",
    ] {
        assert_eq!(said(&method(good)), Vec::<String>::new(), "{good}");
    }
}

#[test]
fn the_fence_devices_own_action_comes_last_and_so_decides() {
    let test = with("").replace("agent=\"fence_ipmilan\"", "agent=\"fence_ipmilan\" action=\"status\"");
    assert_eq!(said(&test), vec!["error: this fence method never switches the node off"; 3]);
}

#[test]
fn an_agent_is_a_programs_name() {
    for bad in ["/usr/sbin/fence_x", "../fence_x", "fence x", "fence;reboot", "-v", ".", "fence$(id)"] {
        let text = with("").replace("fence_ipmilan", bad);
        assert_eq!(said(&text), [format!("error: '{bad}' is not a fence agent's name")]);
    }
    assert_eq!(
        model(&with("").replace("fence_ipmilan", "fence_belay_demo")).fence_devices["bmc"].agent,
        "fence_belay_demo"
    );
}

#[test]
fn a_device_without_an_agent_matters_once_a_method_uses_it() {
    let idle = with("<fencedevices><fencedevice name='x'/></fencedevices>");
    assert_eq!(
        said(&idle),
        [
            "info: another <fencedevices>; read together with the one in line 7",
            "warning: fence device 'x' has no agent and cannot fence",
            "info: no fence method uses fence device 'x'",
        ]
    );
    let used = with("").replace("agent=\"fence_ipmilan\" ", "");
    assert_eq!(
        said(&used),
        [
            "warning: 'n1' has no fence method that can be used",
            "warning: 'bmc' cannot fence: this method is left out (here and in 2 other places)",
            "warning: 'n2' has no fence method that can be used",
            "warning: 'n3' has no fence method that can be used",
            "warning: fence device 'bmc' has no agent and cannot fence",
        ]
    );
}

#[test]
fn an_agent_that_is_gone_cannot_fence() {
    let text = with("").replace("fence_ipmilan", "fence_manual");
    let findings = said(&text);
    assert_eq!(findings.last().unwrap(), "warning: fence_manual does not exist any more, so 'bmc' cannot fence");
    assert!(model(&text).nodes.values().all(|node| node.methods.is_empty()));
}

#[test]
fn duplicate_device_names_are_refused() {
    let text = with("")
        .replace("</fencedevices>", "<fencedevice name='bmc' agent='a'/><fencedevice agent='b'/></fencedevices>");
    assert_eq!(said(&text), ["error: fence device 'bmc' exists already", "error: <fencedevice> has no name"]);
}

#[test]
fn a_line_break_in_an_agents_argument_is_refused() {
    let text = method("<device name='bmc' port='1&#10;action=status'/>");
    assert_eq!(said(&text), ["error: the value of 'port' contains a line break"]);
}

#[test]
fn unnamed_and_duplicate_methods_are_warnings() {
    let unnamed = with("").replacen("<method name=\"1\">", "<method>", 1);
    assert_eq!(said(&unnamed), ["warning: a fence method of 'n1' has no name"]);
    assert_eq!(model(&unnamed).nodes[&NodeId(1)].methods[0].name, "1");
    let twice = with("").replacen("</method>", "</method><method name='1'><device name='bmc'/></method>", 1);
    assert_eq!(said(&twice), ["warning: 'n1' has two fence methods named '1'"]);
}

#[test]
fn delays_are_read_with_units_and_negative_ones_ignored() {
    let text = with("<fence_daemon post_join_delay='3' post_fail_delay='1m' clean_start='1'/>");
    let daemon = model(&text).fence_daemon;
    assert_eq!((daemon.post_join_delay, daemon.post_fail_delay), (Span::seconds(3), Span::seconds(60)));
    assert!(daemon.clean_start);
    let text = with("<fence_daemon post_join_delay='-1'/>");
    assert_eq!(said(&text), ["warning: post_join_delay='-1' is ignored, as RHCS ignored it"]);
    assert_eq!(model(&text).fence_daemon.post_join_delay, Span::seconds(6));
    let text = with("<fence_daemon post_fail_delay='soon'/>");
    assert_eq!(said(&text), ["error: post_fail_delay='soon' is not a length of time"]);
}

#[test]
fn the_times_for_outages_have_limits() {
    let text = with("<fence_daemon silent_grace='10' ride_out='2h'/>");
    let daemon = model(&text).fence_daemon;
    assert_eq!((daemon.silent_grace, daemon.ride_out), (Some(Span::seconds(10)), Some(Span::seconds(1800))));
    assert_eq!(said(&text), ["warning: a ride_out of 2h is too long: 30m is used"]);
    let grace = |totem: &str| {
        model(&with(&format!("<totem {totem}/><fence_daemon silent_grace='10'/>"))).fence_daemon.silent_grace
    };
    assert_eq!([grace("profile='fast'"), grace("token='500'")], [Some(Span::ZERO), Some(Span::seconds(10))]);
}

#[test]
fn no_debug_output_shows_a_password() {
    let text = with("").replace("port=\"1\"", "port=\"1\" snmp_priv_passwd=\"hidden\" passwd_script=\"/bin/ask\"");
    let reading = belay_config::read("f", &text);
    let debug = format!("{reading:?}");
    assert!(!debug.contains("s3cret") && !debug.contains("hidden"), "{debug}");
    assert!(debug.contains("/bin/ask") && debug.contains("***"));
}

#[test]
fn debug_arguments_are_not_passed_to_agents() {
    for (attribute, said_of_it) in [("verbose='1'", 1), ("verbose_level='5'", 1), ("verbose='0'", 0)] {
        let text = with("").replace("passwd=", &format!("{attribute} passwd="));
        let warnings = said(&text);
        assert_eq!(warnings.len(), said_of_it, "{warnings:?}");
        assert!(warnings.iter().all(|warning| warning.ends_with("is not passed to the fence agent")), "{warnings:?}");
        let arguments = &model(&text).fence_devices["bmc"].arguments;
        assert!(!arguments.iter().any(|(key, _)| key.starts_with("verbose")), "{arguments:?}");
    }
}

/// The valid cluster, whose first node is fenced by the port of a switch.
fn switched(method: &str, unfence: &str) -> String {
    let device = r#"<fencedevice name="san" agent="fence_sanbox2" ipaddr="10.0.0.8"/></fencedevices>"#;
    with("")
        .replace("</fencedevices>", device)
        .replace(r#"<device name="bmc" port="1"/></method></fence>"#, &format!("{method}</method></fence>{unfence}"))
}

#[test]
fn the_devices_of_unfence_keep_their_order_and_arguments() {
    let unfence = r#"<unfence><device name="san" port="4" action="on"/><device name="san" port="5"/></unfence>"#;
    let text = switched(r#"<device name="san" port="4"/><device name="san" port="5" action="off"/>"#, unfence);
    let cluster = model(&text);
    let devices = &cluster.nodes[&NodeId(1)].unfence;
    let ports: Vec<&str> = devices.iter().map(|device| device.arguments[0].1.as_str()).collect();
    assert_eq!(ports, ["4", "5"]);
}

#[test]
fn a_host_that_cannot_open_its_port_again_is_a_warning() {
    let text = switched(r#"<device name="san" port="4"/>"#, "");
    assert_eq!(said(&text), ["warning: 'n1' stays cut off from its storage after 'san' has fenced it"]);
}

#[test]
fn a_fence_method_must_not_open_a_port_behind_which_vms_may_still_run() {
    let unfence = r#"<unfence><device name="san" port="4" action="on"/></unfence>"#;
    let opens = r#"<device name="san" port="4" action="off"/><device name="san" port="4" action="on"/>"#;
    let error = "error: a fence method of 'n1' gives the storage behind 'san' back";
    assert_eq!(said(&switched(opens, unfence)), [error]);
    assert_eq!(said(&switched(r#"<device name="san" port="4" action="reboot"/>"#, unfence)), [error]);
}

#[test]
fn unfence_needs_devices_that_exist_and_open_ports() {
    let off = r#"<unfence><device name="san" port="4" action="off"/></unfence>"#;
    let error = "error: a device of <unfence> has to give the host its storage back";
    assert_eq!(said(&switched(r#"<device name="san" port="4"/>"#, off)), [error]);
    let unknown = r#"<unfence><device name="san" port="4"/><device name="sna" port="4"/></unfence>"#;
    let warning = "warning: there is no fence device 'sna': it cannot restore access to storage";
    assert_eq!(said(&switched(r#"<device name="san" port="4"/>"#, unknown)), [warning]);
}

use super::*;
use crate::life::Phase;
use belay_proto::control::MemberState;
use belay_proto::history::{EventKind, SubjectState};
use belay_proto::{ServiceRequest, ServiceState};

/// Three hosts that can be fenced, with these attributes, and the content of `<rm>`.
fn conf(nodes: &str, rm: &str) -> String {
    let hosts: String = (1..=3)
        .map(|id| {
            format!(
                "<clusternode name='node{id}' nodeid='{id}' {nodes}><fence><method name='bmc'><device name='bmc{id}'/>\
                 </method></fence></clusternode>"
            )
        })
        .collect();
    let devices: String = (1..=3).map(|id| format!("<fencedevice name='bmc{id}' agent='fence_ipmilan'/>")).collect();
    format!(
        "<cluster name='c' config_version='1'><clusternodes>{hosts}</clusternodes><fencedevices>{devices}</fencedevices>\
         <rm>{rm}</rm></cluster>"
    )
}

fn cold(text: &str) -> WhatIf {
    WhatIf::cold(text, &BTreeSet::new()).unwrap().0
}

fn one(node: u32) -> BTreeSet<NodeId> {
    BTreeSet::from([NodeId(node)])
}

fn owner(what_if: &WhatIf, name: &str) -> Option<NodeId> {
    what_if.places().get(&ServiceName::vm(name).unwrap()).copied().flatten()
}

#[test]
fn a_cluster_that_is_switched_on_starts_its_vms() {
    let what_if = cold(&conf("", "<vm name='a'/><vm name='b'/><vm name='c'/>"));
    let owners: BTreeSet<_> = ["a", "b", "c"].iter().filter_map(|name| owner(&what_if, name)).collect();
    assert_eq!(owners.len(), 3);
    assert!(what_if.without_a_place().is_empty());
}

#[test]
fn hosts_have_one_outlet_only_if_their_true_addresses_say_so() {
    let recovers = |text: &str| {
        let mut what_if = cold(text);
        what_if.play(&SimulatedEvent::Fail(one(1))).unwrap();
        what_if.without_a_place().is_empty()
    };
    let text =
        conf("", "<vm name='a'/>").replace("1' agent", "1' ip='one' agent").replace("2' agent", "2' ip='two' agent");
    assert!(recovers(&belay_config::without_secrets(&text).unwrap()));
    assert!(!recovers(&text.replace("'two'", "'one'")));
}

#[test]
fn a_change_leaves_only_those_hosts_unprotected_whose_fencing_it_weakens() {
    let text = conf("", "<vm name='a'/><vm name='b'/><vm name='c'/>")
        .replace("1' agent", "1' ip='one' agent")
        .replace("2' agent", "2' ip='two' agent");
    let text = text.replace("<rm>", "<fence_daemon bmc_only='accept'/><rm>");
    // All devices are tested by fencing each host once, and node3 stays away.
    let mut real = cold(&text);
    for event in
        [1, 2, 3].into_iter().flat_map(|id| [SimulatedEvent::Fail(one(id)), SimulatedEvent::Join(NodeId(id))]).take(5)
    {
        real.play(&event).unwrap();
    }
    let unprotected = |old: &str, new: &str| {
        let mut copy = State::restore(&State::without_secrets(&real.state().snapshot()).unwrap()).unwrap();
        copy.restore_secrets(&text);
        let mut what_if = WhatIf::of(copy).unwrap();
        let before = what_if.protection();
        what_if.play(&SimulatedEvent::Configure(text.replace("version='1'", "version='2'").replace(old, new))).unwrap();
        what_if.unprotected_since(&before).iter().map(|it| format!("{}: {}\n", it.host, it.reason)).collect::<String>()
    };
    assert_eq!(unprotected("<rm>", "<rm><vm name='d'/>"), "");
    assert_eq!(unprotected("accept", "warn").matches("its BMC alone").count(), 3);
    for (old, new, expected) in [
        ("'two'", "'other'", "node2: it was never fenced"),
        ("<method name='bmc'><device name='bmc3'/></method>", "", "node3: it depends on a watchdog"),
    ] {
        let found = unprotected(old, new);
        assert!(found.starts_with(expected) && found.lines().count() == 1, "{found}");
    }
}

#[test]
fn a_host_that_fails_is_fenced_and_its_vm_moves() {
    let mut what_if = cold(&conf("", "<vm name='a'/>"));
    let before = owner(&what_if, "a").unwrap();
    let played = what_if.play(&SimulatedEvent::Fail(BTreeSet::from([before]))).unwrap();
    let after = owner(&what_if, "a").unwrap();
    assert_ne!(before, after);
    let texts: Vec<&str> = played.steps.iter().map(|step| step.event.text.as_str()).collect();
    let position =
        |part: &str| texts.iter().position(|text| text.contains(part)).unwrap_or_else(|| panic!("{texts:?}"));
    assert!(position("is lost") < position("starting on"), "{texts:?}");
}

#[test]
fn a_simulation_does_not_touch_the_real_state() {
    let what_if = cold(&conf("", "<vm name='a'/>"));
    let state = what_if.state().clone();
    let mut copy = WhatIf::of(state.clone()).unwrap();
    copy.play(&SimulatedEvent::Fail(one(1))).unwrap();
    assert_eq!(state.snapshot(), what_if.state().snapshot());
    assert_ne!(copy.state().snapshot(), state.snapshot());
}

#[test]
fn without_quorum_nothing_is_started_and_what_was_lost_is_named() {
    let mut what_if = cold(&conf("", "<vm name='a'/><vm name='b'/><vm name='c'/>"));
    let played = what_if.play(&SimulatedEvent::Fail(BTreeSet::from([NodeId(1), NodeId(2)]))).unwrap();
    assert!(!played.quorate);
    assert_eq!(what_if.without_a_place().len(), 2);
}

#[test]
fn a_host_that_failed_can_come_back() {
    let mut what_if = cold(&conf("", "<vm name='a'/>"));
    what_if.play(&SimulatedEvent::Fail(one(1))).unwrap();
    assert!(matches!(what_if.play(&SimulatedEvent::Fail(one(1))), Err(WhatIfError::NotOnline(_))));
    what_if.play(&SimulatedEvent::Join(NodeId(1))).unwrap();
    assert!(matches!(what_if.play(&SimulatedEvent::Join(NodeId(1))), Err(WhatIfError::Online(_))));
    assert!(matches!(what_if.play(&SimulatedEvent::Join(NodeId(9))), Err(WhatIfError::NoMember(_))));
    assert!(what_if.without_a_place().is_empty());
}

#[test]
fn a_request_is_answered_as_the_cluster_would() {
    let mut what_if = cold(&conf("", "<vm name='a'/>"));
    let service = ServiceName::vm("a").unwrap();
    let target = NodeId(if owner(&what_if, "a") == Some(NodeId(3)) { 2 } else { 3 });
    let request = ServiceRequest::Migrate { service: service.clone(), target };
    let played = what_if.play(&SimulatedEvent::Request(request.into())).unwrap();
    assert_eq!(played.verdict.map(|verdict| verdict.code), Some(belay_proto::Code::Success));
    assert_eq!(what_if.state().service(&service).unwrap().phase, Phase::Started { owner: target });
}

#[test]
fn a_host_that_cannot_be_fenced_leaves_its_vm_without_a_place() {
    let text = conf("", "<vm name='a'/>").replace("<device name='bmc1'/>", "").replace("<device name='bmc2'/>", "");
    let text = text.replace("<device name='bmc3'/>", "");
    let text = text.replace("<fence><method name='bmc'></method></fence>", "");
    let mut what_if = cold(&text);
    let host = owner(&what_if, "a").unwrap();
    what_if.play(&SimulatedEvent::Fail(BTreeSet::from([host]))).unwrap();
    let stranded = what_if.without_a_place();
    assert!(stranded.values().all(|reason| reason.contains("ack-fence")) && stranded.len() == 1, "{stranded:?}");
}

#[test]
fn survival_names_what_has_no_place_after_the_loss_of_a_host() {
    let roomy = cold(&conf("memory='4096'", "<vm name='a' memory='2048'/><vm name='b' memory='2048'/>"));
    let given = survival(&roomy, 1).unwrap();
    assert_eq!((given.losses.len(), given.survives_all()), (3, true), "{given:?}");
    let two = survival(&roomy, 2).unwrap();
    assert!(!two.survives_all(), "one of three has no quorum");
}

#[test]
fn a_new_vm_that_runs_already_stays_where_it_is() {
    let mut what_if = cold(&conf("", ""));
    what_if.runs(ServiceName::vm("a").unwrap(), NodeId(2));
    let text = conf("", "<vm name='a'/>").replace("config_version='1'", "config_version='2'");
    let played = what_if.play(&SimulatedEvent::Configure(text)).unwrap();
    let texts: Vec<&str> = played.steps.iter().map(|step| step.event.text.as_str()).collect();
    assert_eq!(owner(&what_if, "a"), Some(NodeId(2)));
    assert!(texts.iter().all(|text| !text.contains("starting")), "{texts:?}");
}

#[test]
fn events_carry_the_new_state_of_their_host_or_service() {
    let mut what_if = cold(&conf("", "<vm name='a'/>"));
    let host = owner(&what_if, "a").unwrap();
    let played = what_if.play(&SimulatedEvent::Fail(BTreeSet::from([host]))).unwrap();
    let of_host = played.steps.iter().filter(|step| step.event.service.is_none() && step.event.node == Some(host));
    let mut states: Vec<_> = of_host.filter_map(|step| step.event.state).collect();
    states.dedup();
    assert_eq!(states, [SubjectState::Host(MemberState::Lost), SubjectState::Host(MemberState::Down)]);
    let of_service = played.steps.iter().filter(|step| step.event.kind == EventKind::Service);
    let last = of_service.filter_map(|step| step.event.state).next_back();
    assert_eq!(last, Some(SubjectState::Service(ServiceState::Started)));
}

fn survival(what_if: &WhatIf, count: usize) -> Result<Survival, WhatIfError> {
    let before = Survival::before(what_if);
    let losses =
        possible_losses(what_if, count).iter().map(|lost| before.play(what_if, lost)).collect::<Result<_, _>>()?;
    Ok(Survival { losses, ..before })
}

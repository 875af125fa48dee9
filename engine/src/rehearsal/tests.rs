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

fn cold(text: &str) -> Rehearsal {
    Rehearsal::cold(text, &BTreeSet::new()).unwrap().0
}

fn one(node: u32) -> BTreeSet<NodeId> {
    BTreeSet::from([NodeId(node)])
}

fn owner(rehearsal: &Rehearsal, name: &str) -> Option<NodeId> {
    rehearsal.places().get(&ServiceName::vm(name).unwrap()).copied().flatten()
}

#[test]
fn a_cluster_that_is_switched_on_starts_its_vms() {
    let rehearsal = cold(&conf("", "<vm name='a'/><vm name='b'/><vm name='c'/>"));
    let owners: BTreeSet<_> = ["a", "b", "c"].iter().filter_map(|name| owner(&rehearsal, name)).collect();
    assert_eq!(owners.len(), 3);
    assert!(rehearsal.without_a_place().is_empty());
}

#[test]
fn hosts_have_one_outlet_only_if_their_true_addresses_say_so() {
    let recovers = |text: &str| {
        let mut rehearsal = cold(text);
        rehearsal.play(&SimulatedEvent::Fail(one(1))).unwrap();
        rehearsal.without_a_place().is_empty()
    };
    let text =
        conf("", "<vm name='a'/>").replace("1' agent", "1' ip='one' agent").replace("2' agent", "2' ip='two' agent");
    assert!(recovers(&belay_config::without_secrets(&text).unwrap()));
    assert!(!recovers(&text.replace("'two'", "'one'")));
}

#[test]
fn a_host_that_fails_is_fenced_and_its_vm_moves() {
    let mut rehearsal = cold(&conf("", "<vm name='a'/>"));
    let before = owner(&rehearsal, "a").unwrap();
    let played = rehearsal.play(&SimulatedEvent::Fail(BTreeSet::from([before]))).unwrap();
    let after = owner(&rehearsal, "a").unwrap();
    assert_ne!(before, after);
    let texts: Vec<&str> = played.steps.iter().map(|step| step.event.text.as_str()).collect();
    let position =
        |part: &str| texts.iter().position(|text| text.contains(part)).unwrap_or_else(|| panic!("{texts:?}"));
    assert!(position("is lost") < position("starting on"), "{texts:?}");
}

#[test]
fn the_real_state_is_not_touched_by_what_is_rehearsed() {
    let rehearsal = cold(&conf("", "<vm name='a'/>"));
    let state = rehearsal.state().clone();
    let mut copy = Rehearsal::of(state.clone()).unwrap();
    copy.play(&SimulatedEvent::Fail(one(1))).unwrap();
    assert_eq!(state.snapshot(), rehearsal.state().snapshot());
    assert_ne!(copy.state().snapshot(), state.snapshot());
}

#[test]
fn without_quorum_nothing_is_started_and_what_was_lost_is_named() {
    let mut rehearsal = cold(&conf("", "<vm name='a'/><vm name='b'/><vm name='c'/>"));
    let played = rehearsal.play(&SimulatedEvent::Fail(BTreeSet::from([NodeId(1), NodeId(2)]))).unwrap();
    assert!(!played.quorate);
    assert_eq!(rehearsal.without_a_place().len(), 2);
}

#[test]
fn a_host_that_failed_can_come_back() {
    let mut rehearsal = cold(&conf("", "<vm name='a'/>"));
    rehearsal.play(&SimulatedEvent::Fail(one(1))).unwrap();
    assert!(matches!(rehearsal.play(&SimulatedEvent::Fail(one(1))), Err(RehearsalError::NotOnline(_))));
    rehearsal.play(&SimulatedEvent::Join(NodeId(1))).unwrap();
    assert!(matches!(rehearsal.play(&SimulatedEvent::Join(NodeId(1))), Err(RehearsalError::Online(_))));
    assert!(matches!(rehearsal.play(&SimulatedEvent::Join(NodeId(9))), Err(RehearsalError::NoMember(_))));
    assert!(rehearsal.without_a_place().is_empty());
}

#[test]
fn a_request_is_answered_as_the_cluster_would() {
    let mut rehearsal = cold(&conf("", "<vm name='a'/>"));
    let service = ServiceName::vm("a").unwrap();
    let target = NodeId(if owner(&rehearsal, "a") == Some(NodeId(3)) { 2 } else { 3 });
    let request = ServiceRequest::Migrate { service: service.clone(), target };
    let played = rehearsal.play(&SimulatedEvent::Request(request.into())).unwrap();
    assert_eq!(played.verdict.map(|verdict| verdict.code), Some(belay_proto::Code::Success));
    assert_eq!(rehearsal.state().service(&service).unwrap().phase, Phase::Started { owner: target });
}

#[test]
fn a_host_that_cannot_be_fenced_leaves_its_vm_without_a_place() {
    let text = conf("", "<vm name='a'/>").replace("<device name='bmc1'/>", "").replace("<device name='bmc2'/>", "");
    let text = text.replace("<device name='bmc3'/>", "");
    let text = text.replace("<fence><method name='bmc'></method></fence>", "");
    let mut rehearsal = cold(&text);
    let host = owner(&rehearsal, "a").unwrap();
    rehearsal.play(&SimulatedEvent::Fail(BTreeSet::from([host]))).unwrap();
    let stranded = rehearsal.without_a_place();
    assert!(stranded.values().all(|reason| reason.contains("ack-fence")) && stranded.len() == 1, "{stranded:?}");
}

#[test]
fn survival_names_what_has_no_place_after_the_loss_of_a_host() {
    let roomy = cold(&conf("memory='4096'", "<vm name='a' memory='2048'/><vm name='b' memory='2048'/>"));
    let given = survival(&roomy, 1).unwrap();
    assert_eq!((given.losses.len(), given.is_given()), (3, true), "{given:?}");
    let two = survival(&roomy, 2).unwrap();
    assert!(!two.is_given(), "one of three has no quorum");
}

#[test]
fn a_new_vm_that_runs_already_stays_where_it_is() {
    let mut rehearsal = cold(&conf("", ""));
    rehearsal.runs(ServiceName::vm("a").unwrap(), NodeId(2));
    let text = conf("", "<vm name='a'/>").replace("config_version='1'", "config_version='2'");
    let played = rehearsal.play(&SimulatedEvent::Configure(text)).unwrap();
    let texts: Vec<&str> = played.steps.iter().map(|step| step.event.text.as_str()).collect();
    assert_eq!(owner(&rehearsal, "a"), Some(NodeId(2)));
    assert!(texts.iter().all(|text| !text.contains("starting")), "{texts:?}");
}

#[test]
fn events_carry_the_new_state_of_their_host_or_service() {
    let mut rehearsal = cold(&conf("", "<vm name='a'/>"));
    let host = owner(&rehearsal, "a").unwrap();
    let played = rehearsal.play(&SimulatedEvent::Fail(BTreeSet::from([host]))).unwrap();
    let of_host = played.steps.iter().filter(|step| step.event.service.is_none() && step.event.node == Some(host));
    let mut states: Vec<_> = of_host.filter_map(|step| step.event.state).collect();
    states.dedup();
    assert_eq!(states, [SubjectState::Host(MemberState::Lost), SubjectState::Host(MemberState::Down)]);
    let of_service = played.steps.iter().filter(|step| step.event.kind == EventKind::Service);
    let last = of_service.filter_map(|step| step.event.state).next_back();
    assert_eq!(last, Some(SubjectState::Service(ServiceState::Started)));
}

fn survival(rehearsal: &Rehearsal, count: usize) -> Result<Survival, RehearsalError> {
    let before = Survival::before(rehearsal);
    let losses =
        possible_losses(rehearsal, count).iter().map(|lost| before.play(rehearsal, lost)).collect::<Result<_, _>>()?;
    Ok(Survival { losses, ..before })
}

//! VMs with names that some clients know only in their plain form.

use super::*;
use belay_proto::ServiceName;

const STRANGE: &str = "Home Assistant";

/// A host whose file also has a VM with such a name.
fn host() -> TestHost {
    let mut host = TestHost::blank();
    let text = CONF.replace("</rm>", &format!("<vm name='{STRANGE}' path='/vms'/></rm>"));
    host.step(Event::ConfigFile { version: 1, text });
    host.step(Event::RingView { ring: ring(1), members: vec![ME], hosts: vec![ME] });
    host.step(Event::RingQuorum { ring: ring(1), quorate: true });
    host.deliver();
    host
}

/// libvirt reports that the VM runs.
fn finds_it_running(host: &mut TestHost) {
    let running = vec![STRANGE.to_owned()];
    let inventory =
        EntryPayload::Inventory { kind: ServiceName::VM.to_owned(), boot: "boot".parse().unwrap(), running };
    host.step(Event::Report(inventory));
    host.deliver();
}

fn freeze(name: &str) -> Event {
    let request = ServiceRequest::Freeze { service: ServiceName::vm(name).unwrap() };
    Event::Submit { id: "r".parse().unwrap(), by: "root".into(), request: request.into() }
}

fn reply(actions: &[Action]) -> Option<Code> {
    actions.iter().find_map(|action| match action {
        Action::Reply { verdict, .. } => Some(verdict.code),
        _ => None,
    })
}

#[test]
fn a_vm_with_a_blank_in_its_name_is_managed() {
    let mut host = host();
    finds_it_running(&mut host);
    let name = ServiceName::vm(STRANGE).unwrap();
    assert!(host.node.state().service(&name).is_some());
    host.step(freeze("Home%20Assistant"));
    assert_eq!(reply(&host.deliver()), Some(Code::Success), "some clients know only the plain form");
    assert!(host.node.state().service(&name).unwrap().frozen);
}

//! A start on an image that another QEMU has locked.

use crate::embedded::Embedded;
use crate::guest::Guest;
use belay_proto::agent::{AgentEvent, Answer, CallKind};
use belay_proto::disk_lock::LockNews;
use belay_proto::local_state::LocalState;

#[test]
fn a_locked_image_is_named_and_its_release_is_reported() {
    let hypervisor = Embedded::new();
    let image = hypervisor.dir().join("data.img").display().to_string();
    std::fs::write(&image, vec![0; 1 << 20]).expect("an image");
    let disk = format!("<disk type='file'><source file='{image}'/><target dev='vdb' bus='virtio'/></disk></devices>");
    let [holder, waiter] =
        ["holder", "web1"].map(|name| hypervisor.definition(name, Guest::Idle).replace("</devices>", &disk));
    let mut agent = hypervisor.agent();
    agent.start_domain("holder", &holder);

    let start =
        CallKind::Start { name: "web1".into(), xml: waiter.as_str().into(), local_state: LocalState::default() };
    let answer = agent.call(start);
    assert!(matches!(&answer, Ok(Answer::DiskLocked(held)) if held.image == Some(image)), "{answer:?}");
    let released = AgentEvent::DiskLock { name: "web1".into(), news: LockNews::Released };
    assert!(!agent.events().contains(&released));

    agent.destroy("holder", 0);
    agent.expect("the release", |event| (*event == released).then_some(()));
    agent.start_domain("web1", &waiter);
    agent.destroy("web1", 0);
}

//! A hypervisor that hangs. A stopped emulator does not answer its monitor, so libvirt waits for it without end.

use crate::agent::{PATIENCE, gone, stop};
use crate::embedded::{Embedded, kill};
use crate::guest::Guest;
use belay_proto::agent::{Answer, CallKind, FaultKind};
use belay_proto::local_state::LocalState;
use std::time::{Duration, Instant};

#[test]
fn a_hung_emulator_delays_no_other_domain() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let hung = agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
    agent.start_domain("web2", &hypervisor.definition("web2", Guest::Idle));
    kill(hung, "STOP");

    // More calls than there are slots for libvirt.
    let begun = Instant::now();
    let ids: Vec<u64> = (0..40).map(|_| agent.send(stop("web1", 60_000, false), Duration::from_secs(2))).collect();
    let listed = agent.list();
    assert_eq!(listed.len(), 2, "a list is answered");
    for id in ids {
        let fault = agent.answer(id).expect_err("it hangs");
        assert_eq!(fault.kind, FaultKind::Deadline, "{fault}");
    }
    assert!(begun.elapsed() >= Duration::from_secs(2), "not before their deadline");
    assert_eq!(agent.list().len(), 2, "a hung domain is not stopped");

    let other = agent.send(stop("web2", 0, true), PATIENCE);
    let start = CallKind::Start {
        name: "web3".into(),
        xml: hypervisor.definition("web3", Guest::Idle).into(),
        local_state: LocalState::default(),
    };
    assert!(matches!(agent.call(start), Ok(Answer::Started { already: false, .. })));
    // `Agent::destroy` explains the second answer.
    let answer = agent.answer(other);
    assert!(matches!(answer, Ok(Answer::Stopped { destroyed: true } | Answer::NothingToStop)), "{answer:?}");
    agent.expect("end of web2", gone);

    // Destroying needs no answer from the emulator.
    agent.destroy("web1", 500);
    agent.expect("end of web1", gone);
    assert_eq!(agent.list().len(), 1);
}

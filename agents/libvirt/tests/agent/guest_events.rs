//! The events of a guest that is killed, powers itself off, reboots, or has a failing disk.

use crate::agent::{PATIENCE, gone};
use crate::embedded::{Embedded, kill};
use crate::guest::{Guest, with_disk};
use belay_proto::agent::{AgentEvent, AgentLine, Answer, CallKind, DomainState, FaultKind};
use belay_proto::entry::GoneReason;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

#[test]
fn a_killed_emulator_is_reported_at_once_and_its_domain_can_start_again() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let xml = hypervisor.definition("web1", Guest::Idle);
    let mut pid = agent.start_domain("web1", &xml);
    let (mut kills, mut at_once, until) = (0, false, Instant::now() + PATIENCE);
    // A busy machine may delay any report, but not all of them.
    while kills < 5 || !at_once {
        assert!(at_once || Instant::now() < until, "none of {kills} deaths was reported at once");
        let listed = agent.complete_list();
        assert_eq!((listed.len(), listed[0].pid, listed[0].state), (1, Some(pid), DomainState::Running));
        let killed = Instant::now();
        kill(pid, "KILL");
        kills += 1;
        at_once |= agent.expect_death("web1", pid) && killed.elapsed() < Duration::from_secs(1);
        // libvirt still keeps the dead domain, but it is not listed and does not prevent the next start.
        assert!(agent.list().is_empty());
        pid = agent.start_domain("web1", &xml);
    }
    let ends = agent.events().iter().filter_map(gone).count();
    assert_eq!(ends, kills, "libvirt's late events are no second ends");
}

#[test]
fn a_guest_that_powers_itself_off_is_not_reported_as_died() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let pid = agent.start_domain("web1", &hypervisor.definition("web1", Guest::PowersOff));
    agent
        .expect("shutdown", |event| matches!(event, AgentEvent::ShuttingDown { name } if name == "web1").then_some(()));
    let end = agent.expect("end", gone);
    let AgentEvent::Gone { name, why, pid: gone_pid, .. } = end else { panic!("{end:?}") };
    assert_eq!((name.as_str(), why, gone_pid), ("web1", GoneReason::GuestShutdown, Some(pid)));
    assert!(agent.list().is_empty());
}

#[test]
fn a_reboot_of_a_guest_is_no_end() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let pid = agent.start_domain("web1", &hypervisor.definition("web1", Guest::Reboots));
    assert_eq!(agent.complete_list()[0].size, Some(belay_proto::Size::new(32, 1)));
    for _ in 0..2 {
        agent.expect("reboot", |event| matches!(event, AgentEvent::Rebooted { name } if name == "web1").then_some(()));
    }
    assert_eq!(agent.list()[0].pid, Some(pid));
    assert!(agent.events().iter().filter_map(gone).next().is_none());
}

/// A small file system, which is unmounted after the test.
struct TinyDisk<'a>(&'a Path);

impl Drop for TinyDisk<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0).status();
    }
}

#[test]
fn a_guest_that_a_full_disk_paused_is_resumed_when_there_is_room() {
    let hypervisor = Embedded::new();
    let mount = hypervisor.dir().join("full");
    fs::create_dir(&mount).expect("a mount point");
    let mount_with = |options: &str| {
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", options, "belay-test"]).arg(&mount).status();
        assert!(mounted.expect("mount runs").success(), "this test needs root");
    };
    mount_with("size=16k");
    let _unmounted_at_the_end = TinyDisk(&mount);
    let disk = mount.join("disk.img");
    let bootable = fs::read(Guest::Writes.disk(hypervisor.dir())).expect("a disk can be read");
    fs::write(&disk, &bootable[..512]).expect("a disk can be written");
    File::options().write(true).open(&disk).and_then(|file| file.set_len(1024 * 1024)).expect("a sparse disk");

    let mut agent = hypervisor.agent();
    let pid = agent.start_domain("web1", &with_disk("web1", &disk, ""));
    let detail = agent.expect("I/O error", |event| match event {
        AgentEvent::IoError { name, detail } if name == "web1" => Some(detail.clone()),
        _ => None,
    });
    assert!(detail.contains("disk.img") && detail.contains("paused"), "{detail}");
    let listed = agent.complete_list();
    assert_eq!((listed[0].pid, listed[0].state), (Some(pid), DomainState::Paused));
    assert_eq!(listed[0].paused.as_deref(), Some("ioerror"));
    // libvirt reports the error and the pause separately, in any order.
    agent.wait(0, "pause", |line| match line {
        AgentLine::Event(AgentEvent::Paused { why, .. }) if why == "ioerror" => Some(()),
        _ => None,
    });
    let resume = || CallKind::Resume { name: "web1".into() };
    assert_eq!(agent.call(resume()), Ok(Answer::StorageFull { file: disk.display().to_string() }));
    assert_eq!(agent.complete_list()[0].state, DomainState::Paused);
    mount_with("remount,size=100m");
    assert_eq!(agent.call(resume()), Ok(Answer::Resumed));
    agent.expect("end of the pause", |event| matches!(event, AgentEvent::Resumed { .. }).then_some(()));
    let listed = agent.complete_list();
    assert_eq!((listed[0].state, listed[0].paused.as_deref()), (DomainState::Running, None));
    assert_eq!(agent.call(resume()).expect_err("it runs").kind, FaultKind::Failed);
}

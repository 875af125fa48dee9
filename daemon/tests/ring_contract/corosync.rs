//! The contract for three real corosync processes in network namespaces, and tests that only corosync needs.

use crate::contract;
use crate::member::{Member, WAIT_AT_MOST};
use crate::process::{Instruction, Report, RingKind, Role, now_ns};
use crate::site::Site;
use crate::stream;
use belay_lab::netns::{Corosync, Lab, Totem};
use belay_lab::{command, until};
use nix::sys::signal::Signal;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// One lab at a time: with more corosync processes on two cores, some would look silent.
static ALONE: Mutex<()> = Mutex::new(());

const TOKEN_MS: u32 = 1000;

/// How many lines of each corosync's log a failed test shows.
const LAST_WORDS: usize = 40;

pub(crate) struct Hosts {
    corosyncs: RefCell<BTreeMap<u32, Corosync>>,
    pub(crate) lab: Lab,
    totem: Totem,
    _alone: MutexGuard<'static, ()>,
}

impl Hosts {
    pub(crate) fn new() -> Self {
        Self::on_link(0)
    }

    fn on_link(link: u8) -> Self {
        let alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
        let hosts = Self {
            corosyncs: RefCell::default(),
            lab: Lab::start(3).expect("network namespaces: run as root"),
            totem: Totem { token_ms: TOKEN_MS, link },
            _alone: alone,
        };
        (1..=3).for_each(|node| hosts.start_corosync(node));
        hosts
    }

    fn start_corosync(&self, node: u32) {
        let corosync = self.lab.start_corosync(node, self.totem).expect("package corosync is installed");
        self.corosyncs.borrow_mut().insert(node, corosync);
    }

    fn kill_corosync(&self, node: u32) {
        self.corosyncs.borrow_mut().remove(&node).expect("it runs");
    }

    fn log(&self, node: u32) -> String {
        String::from_utf8_lossy(&std::fs::read(self.lab.log(node)).unwrap_or_default()).into_owned()
    }

    fn has_quorum_device(&self, node: u32) -> bool {
        let words = self.lab.host(node).expect("one of three").words();
        let mut tool = Command::new(&words[0]);
        tool.args(&words[1..]).args(["corosync-quorumtool", "-s"]);
        let status = command::run(&mut tool, WAIT_AT_MOST).expect("corosync answers").stdout;
        status.lines().any(|line| line.starts_with("Flags:") && line.contains("Qdevice"))
    }
}

impl Drop for Hosts {
    /// Shows corosync's logs after a failed test.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for node in 1..=3 {
            let text = self.log(node);
            let lines: Vec<&str> = text.lines().collect();
            println!("---- the end of the log of corosync on node {node} ----");
            println!("{}", lines[lines.len().saturating_sub(LAST_WORDS)..].join("\n"));
        }
    }
}

impl Site for Hosts {
    fn start(&self, node: u32) -> Member {
        let role = Role { node, ring: RingKind::Corosync { group: "belay:lab".to_owned() } };
        Member::start(&role, &self.lab.host(node).expect("one of three").words())
    }

    fn freeze(&self, member: &Member) {
        member.signal(Signal::SIGSTOP);
        self.corosyncs.borrow()[&member.node].signal(Signal::SIGSTOP).expect("it runs");
    }

    fn thaw(&self, member: &Member) {
        self.corosyncs.borrow()[&member.node].signal(Signal::SIGCONT).expect("it runs");
        member.signal(Signal::SIGCONT);
    }
}

#[test]
fn all_deliver_concurrent_proposals_in_one_order() {
    contract::all_deliver_concurrent_proposals_in_one_order(&Hosts::new());
}

#[test]
fn survivors_of_a_kill_agree() {
    contract::survivors_of_a_kill_agree(&Hosts::new());
}

#[test]
fn a_frozen_member_is_taken_out_and_comes_back() {
    contract::a_frozen_member_is_taken_out_and_comes_back(&Hosts::new());
}

#[test]
fn a_leaving_member_goes_at_once() {
    contract::a_leaving_member_goes_at_once(&Hosts::new());
}

#[test]
fn messages_have_a_limit() {
    contract::messages_have_a_limit(&Hosts::new());
}

#[test]
fn a_load_that_does_not_fit_at_once_arrives_in_order() {
    contract::a_load_that_does_not_fit_at_once_arrives_in_order(&Hosts::new());
}

#[test]
fn the_thread_sleeps_while_the_main_loop_is_behind_and_loses_nothing() {
    let hosts = Hosts::new();
    let mut members = hosts.start_all();
    members[0].instruct(&Instruction::PauseReading(true));
    // These are more messages than the queue of the main loop holds.
    members[1].burst("many", 3000);
    members[1].wait_message("many.3000");
    for _ in 0..10 {
        until("the thread sleeps", WAIT_AT_MOST, || members[0].sleeps("ring-corosync").then_some(())).unwrap();
        std::thread::sleep(Duration::from_millis(50));
    }
    members[0].instruct(&Instruction::PauseReading(false));
    members[0].wait_message("many.3000");
    stream::has_all(&members[0].reports(), "many", 3000);
}

#[test]
fn quorum_is_told_for_each_ring() {
    contract::quorum_is_told_for_each_ring(&Hosts::new());
}

#[test]
fn a_killed_corosync_is_a_ring_that_is_down_and_comes_back() {
    let site = Hosts::new();
    let mut members = site.start_all();
    members.iter_mut().for_each(|member| member.burst(&format!("n{}", member.node), 300));
    members[0].wait_message("n2.20");
    let killed_at = now_ns();
    site.kill_corosync(2);
    let down = members[1].wait("being down", |report| {
        report.iter().find(|(at, report)| *at > killed_at && matches!(report, Report::Down { .. })).map(|(at, _)| *at)
    });
    println!("corosync's death found after {} ms", (down - killed_at) / 1_000_000);
    assert!(!members[1].quorate());
    for member in [&members[0], &members[2]] {
        member.wait_view(&[1, 3], killed_at);
        ["n1.300", "n3.300"].into_iter().for_each(|text| {
            member.wait_message(text);
        });
    }
    let started_at = now_ns();
    site.start_corosync(2);
    for member in &members {
        member.wait_view(&[1, 2, 3], started_at);
        member.wait_quorum(true);
    }
    members[1].burst("back", 10);
    for member in &members {
        member.wait_message("back.10");
    }
    stream::check(&members.iter().map(Member::log_of).collect::<Vec<_>>());
}

#[test]
fn a_member_that_is_cut_off_is_not_quorate_and_the_others_continue() {
    let site = Hosts::new();
    let mut members = site.start_all();
    members.iter().for_each(|member| member.wait_quorum(true));
    let cut_at = now_ns();
    site.lab.disconnect(3).expect("the switch does it");
    for member in &members[..2] {
        let out = member.wait_view(&[1, 2], cut_at);
        println!("cut found after {} ms", (out - cut_at) / 1_000_000);
        member.wait_quorum(true);
    }
    members[2].wait_view(&[3], cut_at);
    members[2].wait_quorum(false);
    assert!(!members[2].quorate());
    members[0].wait_quorate();
    members[0].burst("majority", 20);
    members[2].burst("minority", 20);
    members[1].wait_message("majority.20");
    members[2].wait_message("minority.20");
    let joined_at = now_ns();
    site.lab.connect(3).expect("the switch does it");
    for member in &mut members {
        member.wait_view(&[1, 2, 3], joined_at);
        member.wait_quorum(true);
        member.wait_quorate();
    }
    members[2].burst("together", 20);
    for member in &members {
        member.wait_message("together.20");
    }
    stream::check(&members.iter().map(Member::log_of).collect::<Vec<_>>());
    let saw = |member: &Member, prefix: &str| {
        member
            .reports()
            .iter()
            .any(|(_, report)| matches!(report, Report::Message { text, .. } if text.starts_with(prefix)))
    };
    assert!(!saw(&members[0], "minority") && !saw(&members[2], "majority"));
}

#[test]
fn the_ring_is_down_until_corosync_runs() {
    let site = Hosts::new();
    site.kill_corosync(1);
    let member = site.start(1);
    member.wait("being down", |report| {
        report
            .iter()
            .find(|(_, report)| matches!(report, Report::Down { reason } if reason.contains("is it running")))?;
        Some(())
    });
    site.start_corosync(1);
    member.wait_view(&[1], 0);
}

/// Waits until the member's latest view has exactly these hosts, and returns its ring.
fn ring_of(member: &Member, all: &[u32]) -> (u32, u64) {
    member.wait(&format!("a ring of {all:?}"), |reports| {
        let latest = reports.iter().rev().find_map(|(_, report)| match report {
            Report::View { ring, hosts, .. } => Some((*ring, hosts)),
            _ => None,
        });
        latest.filter(|(_, hosts)| *hosts == all).map(|(ring, _)| ring)
    })
}

/// corosync announces a new ring to the groups, and then waits for the quorum device before it has installed the ring.
#[test]
fn a_member_that_connects_while_corosync_installs_a_ring_gets_that_ring() {
    let site = Hosts::new();
    let mut first = site.start(1);
    let ring = ring_of(&first, &[1, 2, 3]);
    first.wait_quorum(true);
    first.instruct(&Instruction::AnswerAsDevice { ring });
    // Its answer shows that it has carried out the instruction before.
    first.quorate();
    site.kill_corosync(3);
    let ring = ring_of(&first, &[1, 2]);
    let late = site.start(2);
    // It connects meanwhile, and reports nothing before corosync accepts its join.
    std::thread::sleep(Duration::from_millis(500));
    first.instruct(&Instruction::AnswerAsDevice { ring });
    assert!(ring_of(&late, &[1, 2]) >= ring);
    late.wait_quorum(true);
}

/// While corosync waits for the quorum device, a read of its settings blocks. If the member polled the device only
/// after such a read, the two would deadlock until the device's timeout.
#[test]
fn the_vote_of_the_witness_does_not_hold_up_a_change_of_membership() {
    let site = Hosts::new();
    let mut members = [site.start(1), site.start(2)];
    let mut change_with_vote = |before: &[u32], change: &dyn Fn(), after: &[u32]| {
        for member in &mut members {
            let has_registered = || {
                member.instruct(&Instruction::Vote { ring: ring_of(member, before) });
                site.has_quorum_device(member.node).then_some(())
            };
            until("the device is registered", WAIT_AT_MOST, has_registered).unwrap();
        }
        change();
        for member in &members {
            ring_of(member, after);
            member.wait_quorum(true);
            let has_withdrawn = || (!site.has_quorum_device(member.node)).then_some(());
            until("the vote ends with its ring", WAIT_AT_MOST, has_withdrawn).unwrap();
            assert!(!site.log(member.node).contains("lost contact with quorum device"));
        }
    };
    change_with_vote(&[1, 2, 3], &|| site.kill_corosync(3), &[1, 2]);
    change_with_vote(&[1, 2], &|| site.start_corosync(3), &[1, 2, 3]);
    assert!(site.log(1).contains("waiting for quorum device belay"), "corosync has never waited for the device");
}

/// Belay configures only links 0 and 1, but a hand-written `corosync.conf` can use any number up to 7.
#[test]
fn a_host_that_answers_on_any_link_shows_a_sign_of_life() {
    let site = Hosts::on_link(7);
    let mut members = site.start_all();
    assert_eq!(members[0].links_to(3), [(7, true)]);
}

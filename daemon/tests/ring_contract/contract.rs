//! The tests for both rings.

use crate::member::{Member, MemberLog};
use crate::process::{Instruction, Report, now_ns};
use crate::site::Site;
use crate::stream;
use std::time::Duration;

/// When to kill a member during a burst of messages. The same in every run.
pub(crate) const MOMENTS_MS: [u64; 6] = [31, 7, 53, 18, 2, 40];

fn logs(members: &[Member]) -> Vec<MemberLog> {
    members.iter().map(Member::log_of).collect()
}

/// Messages that several members propose at the same time are delivered to all in one order, each once.
pub(crate) fn all_deliver_concurrent_proposals_in_one_order(site: &dyn Site) {
    let mut members = site.start_all();
    for member in &mut members {
        member.burst(&format!("n{}", member.node), 500);
    }
    for member in &members {
        for node in 1..=3 {
            member.wait_message(&format!("n{node}.500"));
        }
    }
    stream::check(&logs(&members));
    for report in members.iter().map(Member::reports) {
        (1..=3).for_each(|node| stream::has_all(&report, &format!("n{node}"), 500));
    }
}

/// Kills each member in turn during a burst, and starts it again. The others lose none of their messages, deliver the
/// same messages of the dead member, and get the new view at the same place.
pub(crate) fn survivors_of_a_kill_agree(site: &dyn Site) {
    let mut members = site.start_all();
    let mut ended = Vec::new();
    for (round, moment) in MOMENTS_MS.into_iter().enumerate() {
        let victim = round % 3;
        for member in &mut members {
            member.burst(&format!("r{round}n{}", member.node), 300);
        }
        std::thread::sleep(Duration::from_millis(moment));
        let node = members[victim].node;
        ended.push(members.remove(victim).kill());
        let survivors: Vec<u32> = members.iter().map(|member| member.node).collect();
        for member in &members {
            survivors.iter().for_each(|node| {
                member.wait_message(&format!("r{round}n{node}.300"));
            });
            member.wait_view(&survivors, 0);
        }
        members.insert(victim, site.start(node));
        members.iter().for_each(|member| {
            member.wait_view(&[1, 2, 3], 0);
        });
        for member in members.iter().filter(|member| member.node != node) {
            survivors.iter().for_each(|node| stream::has_all(&member.reports(), &format!("r{round}n{node}"), 300));
        }
    }
    ended.extend(logs(&members));
    stream::check(&ended);
}

/// The ring removes a member that does not answer, and works without it. Later the member joins again and delivers the
/// same as the others.
pub(crate) fn a_frozen_member_is_taken_out_and_comes_back(site: &dyn Site) {
    let mut members = site.start_all();
    members.iter_mut().for_each(|member| member.burst(&format!("before{}", member.node), 50));
    members.iter().for_each(|member| {
        member.wait_message("before1.50");
        // The frozen member loses the messages that it has not sent by then, which the contract allows.
        member.wait_message("before2.50");
    });
    let frozen_at = now_ns();
    site.freeze(&members[1]);
    for member in [&members[0], &members[2]] {
        let out = member.wait_view(&[1, 3], frozen_at);
        println!("silence found after {} ms", (out - frozen_at) / 1_000_000);
        // Its host no longer counts as alive.
        member.wait("hosts without it", |report| {
            let hosts = report.iter().rev().find_map(|(_, report)| match report {
                Report::View { hosts, .. } => Some(hosts.clone()),
                _ => None,
            });
            (hosts == Some(vec![1, 3])).then_some(())
        });
    }
    members[0].burst("without", 50);
    members[2].wait_message("without.50");
    let thawed_at = now_ns();
    site.thaw(&members[1]);
    members.iter().for_each(|member| {
        member.wait_view(&[1, 2, 3], thawed_at);
    });
    members[1].burst("after", 50);
    members.iter().for_each(|member| {
        member.wait_message("after.50");
    });
    stream::check(&logs(&members));
    stream::has_all(&members[0].reports(), "without", 50);
}

/// When a member leaves, the others deliver all its messages and get a new view at once.
pub(crate) fn a_leaving_member_goes_at_once(site: &dyn Site) {
    let mut members = site.start_all();
    members[2].instruct(&Instruction::Burst {
        prefix: "last".to_owned(),
        count: 20,
        size: 100,
        at_once: 20,
        every_ms: 0,
    });
    members[2].wait_message("last.1");
    let asked = now_ns();
    members[2].instruct(&Instruction::Leave);
    members[2].wait("having left", |report| report.iter().any(|(_, report)| *report == Report::Left).then_some(()));
    for member in &members[..2] {
        let gone = member.wait_view(&[1, 2], asked);
        println!("seen leaving after {} us", (gone - asked) / 1000);
        stream::has_all(&member.reports(), "last", 20);
    }
}

/// The largest message arrives. A larger one is refused, and the next one arrives.
pub(crate) fn messages_have_a_limit(site: &dyn Site) {
    let mut members = site.start_all();
    let mut propose = |prefix: &str, size: usize| {
        members[0].instruct(&Instruction::Burst { prefix: prefix.to_owned(), count: 1, size, at_once: 1, every_ms: 0 });
    };
    propose("large", 1_000_000);
    propose("larger", 1024 * 1024 + 1);
    propose("small", 10);
    members.iter().for_each(|member| {
        member.wait_message("small.1");
    });
    stream::check(&logs(&members));
    for report in members.iter().map(Member::reports) {
        assert!(report.iter().any(|(_, report)| matches!(report, Report::Message { size: 1_000_000, .. })));
        assert!(!report.iter().any(|(_, report)| matches!(report, Report::Message { text, .. } if text == "larger.1")));
    }
    assert!(
        members[0]
            .reports()
            .iter()
            .any(|(_, report)| matches!(report, Report::Refused { text, .. } if text == "larger.1"))
    );
}

/// Messages that do not fit into the ring at once wait, and keep their order.
pub(crate) fn a_load_that_does_not_fit_at_once_arrives_in_order(site: &dyn Site) {
    let mut members = site.start_all();
    for member in &mut members {
        let prefix = format!("n{}", member.node);
        member.instruct(&Instruction::Burst { prefix, count: 60, size: 100_000, at_once: 60, every_ms: 0 });
    }
    for member in &members {
        for node in 1..=3 {
            member.wait_message(&format!("n{node}.60"));
        }
    }
    stream::check(&logs(&members));
    for report in members.iter().map(Member::reports) {
        (1..=3).for_each(|node| stream::has_all(&report, &format!("n{node}"), 60));
    }
}

/// The ring reports quorum for each view, and the quorum probe agrees.
pub(crate) fn quorum_is_told_for_each_ring(site: &dyn Site) {
    let mut members = vec![site.start(1), site.start(2)];
    for member in &mut members {
        member.wait_view(&[1, 2], 0);
        member.wait_quorum(true);
        member.wait_quorate();
    }
    members.push(site.start(3));
    for member in &mut members {
        member.wait_view(&[1, 2, 3], 0);
        member.wait_quorum(true);
        member.wait_quorate();
    }
}

//! Ends and explains the stalls that a broken or lossy path between two hosts causes.
//!
//! Corosync needs all hosts of a ring to reach each other. If two do not, and a third reaches both, it forms one ring after
//! another and delivers next to nothing. The log is then unavailable, so each host acts on what it can see alone: one end of
//! the path stops its corosync. To the others, that is an ordinary host that is cut off.

mod rule;
#[cfg(test)]
mod tests;

use crate::ring::corosync::{PathState, Watch};
use belay_config::Validated;
use belay_proto::NodeId;
use belay_proto::Span;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_system::lock;
use belay_system::program::Program;
pub(crate) use rule::Known;
use rule::{Rule, Step, Trouble};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

const EVERY: Duration = Duration::from_millis(200);
const SYSTEMD_ANSWERS_WITHIN: Duration = Duration::from_secs(10);

/// The main loop's handle to the thread that watches the ring.
pub(crate) struct Stalls {
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
struct Shared {
    known: Known,
    names: BTreeMap<NodeId, String>,
    alarm: Option<Alarm>,
}

impl Stalls {
    /// Starts the thread. Without a `watch`, the ring is not corosync's, and nothing happens.
    pub(crate) fn start(me: NodeId, watch: Option<Watch>) -> Self {
        let shared = Arc::default();
        let weak = Arc::downgrade(&shared);
        let thread = std::thread::Builder::new().name("stalls".to_owned());
        if let Some(Err(error)) = watch.map(|watch| thread.spawn(move || follow(me, &watch, &weak))) {
            tracing::warn!("this host will not notice a broken path to another one: {error}");
        }
        Self { shared }
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Known)) {
        change(&mut lock(&self.shared).known);
    }

    pub(crate) fn configure(&self, config: &Validated) {
        let mut shared = lock(&self.shared);
        shared.known.votes = config.nodes.values().map(|node| (node.id, node.votes)).collect();
        shared.known.votes_needed = config.votes_to_go_on();
        shared.names = config.nodes.values().map(|node| (node.id, node.name.clone())).collect();
    }

    pub(crate) fn alarm(&self) -> Option<Alarm> {
        lock(&self.shared).alarm.clone()
    }
}

fn follow(me: NodeId, watch: &Watch, shared: &Weak<Mutex<Shared>>) {
    let mut rule = Rule::new(me, Instant::now());
    loop {
        std::thread::sleep(EVERY);
        let Some(shared) = shared.upgrade() else { return };
        let now = Instant::now();
        let sight = lock(watch).sight(now);
        let mut shared = lock(&shared);
        let step = rule.advance(now, sight.as_ref(), &shared.known);
        let returns_in = rule.returns_at().map(|at| Span::from(at.saturating_duration_since(now)));
        let alarm = rule.trouble().map(|trouble| alarm(me, trouble, returns_in, &shared.names));
        let was_raised = std::mem::replace(&mut shared.alarm, alarm.clone()).is_some();
        drop(shared);
        lock(watch).wants_paths = rule.wants_paths();
        if let Some(alarm) = alarm
            && (!was_raised || step == Some(Step::StopCorosync))
        {
            tracing::error!("{}", alarm.text);
        }
        if let Some(step) = step {
            carry_out(step);
        }
    }
}

fn carry_out(step: Step) {
    let command: &[&str] = match step {
        // `systemctl stop` would send corosync a request, which it does not read during a stall.
        Step::StopCorosync => &["systemctl", "kill", "--signal=TERM", "corosync"],
        Step::StartCorosync => &["systemctl", "start", "--no-block", "corosync"],
    };
    let failure = match Program::of_words(command, SYSTEMD_ANSWERS_WITHIN).run() {
        Ok(output) if output.status.success() => return tracing::info!("ran: {}", command.join(" ")),
        Ok(output) => output.stderr.trim().to_owned(),
        Err(error) => error.to_string(),
    };
    tracing::error!("{} has failed: {failure}", command.join(" "));
}

fn alarm(me: NodeId, trouble: &Trouble, returns_in: Option<Span>, names: &BTreeMap<NodeId, String>) -> Alarm {
    let name_of = |node: &NodeId| names.get(node).cloned().unwrap_or_else(|| format!("node {node}"));
    let name = name_of(&me);
    let describe = |(peer, path): (&NodeId, &PathState)| match (name_of(peer), path) {
        (peer, PathState::Loses(percent)) => {
            format!("the path between {name} and {peer} loses {percent} % of its packets")
        }
        (peer, _) => format!("{name} and {peer} do not reach each other"),
    };
    let causes = trouble.paths.iter().map(describe).reduce(|first, next| format!("{first}, and {next}"));
    let causes = causes.unwrap_or_else(|| format!("{name} probably reaches only some of the hosts"));
    let text = match returns_in {
        Some(left) if trouble.has_stepped_aside => format!(
            "{causes}, so corosync formed no lasting ring. {name} has stopped its corosync to let the others go on, and tries \
             again in {}. Repair the network, and then run there: systemctl start corosync",
            left.rounded_up()
        ),
        _ => format!(
            "{causes}, so corosync forms no lasting ring, and Belay cannot recover VMs. Repair the network, or run on one end: \
             systemctl kill corosync"
        ),
    };
    let peers = trouble.paths.keys().map(name_of);
    AlarmKind::RingStalls.alarm(text).on(std::iter::once(name).chain(peers))
}

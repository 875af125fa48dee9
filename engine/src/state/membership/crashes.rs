//! Counts host crashes and dropouts, so that VMs can avoid a host that has them repeatedly.
//!
//! A crash is when a host is lost on its own and without notice, and returns with a new boot id. Fencing on request
//! does not count, because the host has ceased to be a member before it is powered off. A dropout is the same loss of a
//! host that returns without a reboot. The next one may last too long, and cost its guests their processes.

use super::health::{DAY, Health};
use super::{Membership, NodeRecord, NodeState};
use crate::state::context::Context;
use belay_proto::entry::View;
use belay_proto::{NodeId, NodeMode, ReplayRule, Span, Timestamp};

/// Hosts that are lost within this time of each other are assumed to have a common cause, which is not a crash.
const TOGETHER: Span = Span::seconds(30);
const AVOIDED_AFTER_SECOND: Span = Span::seconds(2 * 3600);
/// A host is drained after this many dropouts within [`DROPOUTS_WITHIN`], until it has had none for that long.
const DROPOUTS_MAX: usize = 3;
const DROPOUTS_WITHIN: Span = Span::seconds(3600);
/// How long to wait for a new daemon's health report. It needs 12 s for its networks, and health checks get 30 s.
const REPORTS_AWAITED: Span = Span::seconds(40);

impl Health {
    /// For a host that has crashed more than once: the number of crashes, how long it is avoided, and until when.
    pub(crate) fn avoided_for_crashes(&self) -> Option<(usize, Span, Timestamp)> {
        let span = match self.crashes.len() {
            0 | 1 => return None,
            2 => AVOIDED_AFTER_SECOND,
            _ => DAY,
        };
        Some((self.crashes.len(), span, *self.crashes.last()? + span))
    }

    /// For a host that keeps dropping out: until when its VMs should be elsewhere.
    pub(crate) fn drained_for_dropouts_until(&self) -> Option<Timestamp> {
        if self.dropouts.len() < DROPOUTS_MAX { None } else { Some(*self.dropouts.last()? + DROPOUTS_WITHIN) }
    }

    fn note_dropout(&mut self, now: Timestamp) {
        if self.drained_for_dropouts_until().is_some_and(|until| until > now) {
            self.dropouts.remove(0);
        } else {
            self.dropouts.retain(|at| now.since(*at) < DROPOUTS_WITHIN);
        }
        self.dropouts.push(now);
    }
}

impl Membership {
    /// Detects crashes in a new view. Must be called before the view updates the records. `resumed` is false if all
    /// daemons have been down in between.
    pub(in crate::state) fn count_crashes(&mut self, context: &Context, view: &View, resumed: bool) {
        if !context.has(ReplayRule::HostHealthCounts) {
            return;
        }
        let now = context.time;
        let member = |id: NodeId| view.members.iter().find(|member| member.node == id);
        let has_booted = |id, record: &NodeRecord| member(id).is_some_and(|it| record.boot.as_ref() != Some(&it.boot));
        let is_lost = |id, record: &NodeRecord| {
            record.node_state == NodeState::Online && (!view.hosts.contains(&id) || has_booted(id, record))
        };
        let was_just_lost =
            |record: &NodeRecord| !record.in_view() && record.health.lost_at.is_some_and(|at| now.since(at) < TOGETHER);
        let together = self.iter().filter(|(id, record)| is_lost(*id, record) || was_just_lost(record)).count() > 1;
        for (&id, record) in &mut self.nodes {
            if is_lost(id, record) && record.mode.current != NodeMode::Maintenance {
                record.health.lost_at = Some(now);
            }
            let is_new_boot = has_booted(id, record);
            let health = &mut record.health;
            health.lost_at.take_if(|at| !resumed || together && now.since(*at) < TOGETHER);
            let is_back = member(id).is_some() && health.lost_at.take().is_some();
            if is_back && is_new_boot {
                health.crashes.retain(|at| now.since(*at) < DAY);
                health.crashes.push(now);
            } else if is_back && record.quorum_grace.is_none() && context.has(ReplayRule::LostHostsGetTime) {
                // With `quorum_grace`, the host was merely the last one to return from an outage of the whole network.
                health.note_dropout(now);
            }
            if is_new_boot {
                health.report = Default::default();
            }
            let is_new_daemon = is_new_boot || member(id).is_some_and(|it| record.incarnation != Some(it.incarnation));
            if is_new_daemon && (!health.worked.is_empty() || !health.problems.is_empty()) {
                health.awaited_until = Some(now + REPORTS_AWAITED);
            }
        }
    }
}

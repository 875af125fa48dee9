//! Counts the crashes of each host: it was lost alone and without notice, and came back with a new boot.
//!
//! A host that is fenced on request is no member any more when it goes off, so that is no crash.

use super::health::{DAY, Health};
use super::{Membership, NodeRecord, Standing};
use crate::state::context::Context;
use belay_proto::entry::View;
use belay_proto::{NodeId, NodeMode, Rule, Span, Timestamp};

/// Hosts that are lost within this time have a common cause.
const TOGETHER: Span = Span::seconds(30);
const AVOIDED_AFTER_SECOND: Span = Span::seconds(2 * 3600);
/// A new daemon knows its networks after 12 s, and its programs have 30 s.
const REPORTS_AWAITED: Span = Span::seconds(40);

impl Health {
    /// If it has crashed more than once: how often, for how long it is avoided, and until when.
    pub(crate) fn avoided_for_crashes(&self) -> Option<(usize, Span, Timestamp)> {
        let span = match self.crashes.len() {
            0 | 1 => return None,
            2 => AVOIDED_AFTER_SECOND,
            _ => DAY,
        };
        Some((self.crashes.len(), span, *self.crashes.last()? + span))
    }
}

impl Membership {
    /// Compares a new view with the records, before it changes them. `resumed` says that a daemon has run all the time.
    pub(in crate::state) fn count_crashes(&mut self, context: &Context, view: &View, resumed: bool) {
        if !context.has(Rule::HostHealthCounts) {
            return;
        }
        let now = context.time;
        let member = |id: NodeId| view.members.iter().find(|member| member.node == id);
        let has_booted = |id, record: &NodeRecord| member(id).is_some_and(|it| record.boot.as_ref() != Some(&it.boot));
        let is_lost = |id, record: &NodeRecord| {
            record.standing == Standing::Online && (!view.hosts.contains(&id) || has_booted(id, record))
        };
        let was_just_lost =
            |record: &NodeRecord| !record.in_view() && record.health.lost_at.is_some_and(|at| now.since(at) < TOGETHER);
        let together = self.iter().filter(|(id, record)| is_lost(*id, record) || was_just_lost(record)).count() > 1;
        for (&id, record) in &mut self.nodes {
            if is_lost(id, record) && record.mode != NodeMode::Maintenance {
                record.health.lost_at = Some(now);
            }
            let is_new_boot = has_booted(id, record);
            let health = &mut record.health;
            health.lost_at.take_if(|at| !resumed || together && now.since(*at) < TOGETHER);
            if member(id).is_some() && health.lost_at.take().is_some() && is_new_boot {
                health.crashes.retain(|at| now.since(*at) < DAY);
                health.crashes.push(now);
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

//! The date, which only people need.
//!
//! The cluster decides by a clock that never goes back and never jumps while a member runs. That clock begins with the wall
//! clock of one host, which may be wrong by years. So each member reports how far its wall clock is ahead, and the middle one
//! dates events and statuses. No decision reads a date.

use super::State;
use super::journal::event;
use belay_proto::history::EventName;
use belay_proto::{NodeId, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A member reports no smaller change of its wall clock.
const TOLERANCE: Span = Span::seconds(5);

/// How far wall clocks are ahead of the cluster's clock, in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Calendar {
    /// The one that counts.
    ahead: i64,
    /// A host that has reported nothing agrees with it.
    reported: BTreeMap<NodeId, i64>,
}

impl Calendar {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn date(&self, time: Timestamp) -> Timestamp {
        Timestamp(time.0.saturating_add_signed(self.ahead))
    }

    fn of(&self, node: NodeId) -> i64 {
        self.reported.get(&node).copied().unwrap_or(self.ahead)
    }
}

impl State {
    /// What wall clocks show at this time of the cluster's clock.
    #[must_use]
    pub fn date(&self, time: Timestamp) -> Timestamp {
        self.context.calendar.date(time)
    }

    /// The time of the cluster's clock at this date.
    #[must_use]
    pub fn time_at(&self, date: Timestamp) -> Timestamp {
        Timestamp(date.0.saturating_add_signed(self.context.calendar.ahead.saturating_neg()))
    }

    /// Whether a member need not report that its wall clock is so far ahead.
    pub(crate) fn knows_wall_clock(&self, node: NodeId, ahead: i64) -> bool {
        self.context.calendar.of(node).abs_diff(ahead) <= TOLERANCE.0
    }

    pub(super) fn apply_wall_clock(&mut self, from: NodeId, ahead: i64) {
        let reported = &mut self.context.calendar.reported;
        reported.insert(from, ahead);
        reported.retain(|node, _| self.membership.get(*node).is_some());
        self.review_calendar();
    }

    /// Follows the middle wall clock of the members. Of two middle ones, both must have moved.
    pub(super) fn review_calendar(&mut self) {
        let mut clocks: Vec<i64> = self.online().map(|node| self.context.calendar.of(node)).collect();
        clocks.sort_unstable();
        let middle = clocks.get(clocks.len().saturating_sub(1) / 2).zip(clocks.get(clocks.len() / 2));
        let former = self.context.calendar.ahead;
        let ahead = middle.map_or(former, |(low, high)| former.clamp(*low, *high));
        if ahead.abs_diff(former) <= TOLERANCE.0 {
            return;
        }
        self.context.calendar.ahead = ahead;
        self.context.journal.set_date(self.date(self.context.time));
        let (way, by) = (if ahead < former { "back" } else { "forward" }, Span::seconds(ahead.abs_diff(former) / 1000));
        let text = format!("the date follows the clocks of the hosts, {by} {way}; earlier events keep their dates");
        self.context.note(event(EventName::DateAdjusted, text), None);
    }
}

belay_proto::since! {
    struct Calendar { POWER: ahead, reported; }
}

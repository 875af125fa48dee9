//! What recovers after a resource has failed, and when.

use crate::Moment;
use belay_proto::tree::{Resource, Subtree, Tree};
use std::collections::BTreeMap;
use std::time::Duration;

/// A service that fails so soon after a recovery has not recovered.
const SOON: Duration = Duration::from_secs(10);
/// After so many such failures in a row, recoveries get pauses. They begin with a second and double.
const WITHOUT_PAUSE: u32 = 2;
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// What to do about a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recovery<'a> {
    /// Restart this resource with its children.
    Restart(&'a str),
    /// Stop it with its children, and go on without them.
    LeaveStopped(&'a str),
    /// The recovery policy of the service applies.
    Whole,
}

/// The recoveries of one service on this host. They are forgotten with the daemon, as in rgmanager.
#[derive(Debug, Default)]
pub(super) struct Recoveries {
    restarts: BTreeMap<String, Vec<Moment>>,
    last: Option<Moment>,
    in_a_row: u32,
    failed_soon: bool,
}

impl Recoveries {
    /// The service has started, or an administrator has repaired it.
    pub(super) fn begin(&mut self, now: Moment) {
        self.restarts.clear();
        self.recovered(now);
    }

    /// A subtree was restarted.
    pub(super) fn restarted(&mut self, now: Moment, tree: Option<&Tree>, id: &str) {
        let limit = tree.and_then(|tree| tree.resources.iter().find(|it| it.id == id)?.restarts);
        if let Some(limit) = limit {
            let times = self.restarts.entry(id.to_owned()).or_default();
            times.retain(|at| now.since(*at) < limit.within.into());
            times.push(now);
        }
        self.recovered(now);
    }

    fn recovered(&mut self, now: Moment) {
        self.in_a_row = if std::mem::take(&mut self.failed_soon) { self.in_a_row.saturating_add(1) } else { 0 };
        self.last = Some(now);
    }

    /// A resource fails now. Returns until when its recovery has to wait: a program that dies at each start must not keep the
    /// cluster busy.
    pub(super) fn pause(&mut self, now: Moment) -> Option<Moment> {
        let last = self.last?;
        self.failed_soon |= now.since(last) < SOON;
        if !self.failed_soon {
            return None;
        }
        let doublings = self.in_a_row.checked_sub(WITHOUT_PAUSE)?;
        Some(last + Duration::from_secs(1 << doublings.min(8)).min(LONGEST_PAUSE)).filter(|until| *until > now)
    }

    /// The smallest subtree around a failed resource that may recover on its own.
    pub(super) fn decide<'a>(&self, now: Moment, tree: &'a Tree, failed: &str) -> Recovery<'a> {
        let mut path = tree.position(failed).into_iter().flat_map(|position| tree.path_up(position));
        let own = |resource: &'a Resource| match (resource.subtree, self.is_used_up(now, resource)) {
            (Subtree::WithParent, _) | (Subtree::Independent, Some(true)) => None,
            (Subtree::NonCritical, None | Some(true)) => Some(Recovery::LeaveStopped(&resource.id)),
            (Subtree::Independent | Subtree::NonCritical, _) => Some(Recovery::Restart(&resource.id)),
        };
        path.find_map(own).unwrap_or(Recovery::Whole)
    }

    /// `None` if its restarts have no limit.
    fn is_used_up(&self, now: Moment, resource: &Resource) -> Option<bool> {
        let limit = resource.restarts?;
        let times = self.restarts.get(&resource.id).into_iter().flatten();
        Some(times.filter(|at| now.since(**at) < limit.within.into()).count() >= limit.count as usize)
    }
}

//! Keeps the checks of a fence device from locking its account.
//!
//! BMCs lock an account after about five failed logins, and then refuse the right password too. Few agents tell a
//! wrong password from other errors, so every failure but a timeout or a missing route counts as a *refusal* here.
//!
//! A member reports a first refusal at once. As soon as two members have reported one, the others do not log in, and only
//! the first of the two tries again, in case the device was merely busy. After that, the device is taken to refuse all of
//! them. One member logs in after each pause. They take turns, because those two may have had a fault of their own, and
//! when one of them gets through, the others follow.
//!
//! This counts each port by itself, because a wrong outlet looks like a refusal too. So it does not protect the account of
//! a device with many ports.

use crate::Moment;
use belay_engine::work::{DeviceOrder, DeviceTarget};
use belay_proto::entry::DeviceProblem;
use belay_proto::fence_fault::DeviceFault;
use belay_proto::{NodeId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The pause after a refusal, which doubles with each further one. The first round can take four logins, so the next one
/// must wait until the device has stopped counting those. `pam_faillock` counts for 15 minutes by default.
const FIRST_PAUSE: Duration = Duration::from_secs(900);
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);

/// A host's port on a device.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    pub(super) node: NodeId,
    pub(super) device: String,
    /// As in [`DeviceProblem::port`].
    pub(super) number: Option<u32>,
}

impl Port {
    pub(super) fn of(order: &DeviceOrder, target: &DeviceTarget) -> Self {
        let earlier = order.targets.iter().take_while(|other| *other != target);
        let number = earlier.filter(|it| it.node == target.node && it.fence_device == target.fence_device).count();
        Self { node: target.node, device: target.fence_device.name.clone(), number: number.try_into().ok() }
    }

    fn of_problem(problem: &DeviceProblem) -> Self {
        Self { node: problem.node, device: problem.device.clone(), number: problem.port }
    }

    /// The failures of this port among the problems of one member. A device that says "off" has accepted the login.
    fn failures<'a>(&self, problems: &'a [DeviceProblem]) -> impl Iterator<Item = &'a DeviceProblem> {
        problems.iter().filter(move |it| !it.says_off && Self::of_problem(it) == *self)
    }

    /// The members that have reported a refusal, each with its report.
    fn refusals<'a>(&self, order: &'a DeviceOrder) -> BTreeMap<NodeId, &'a DeviceProblem> {
        let reports = order.others.iter().chain(order.reported.iter().map(|own| (&order.host, own)));
        reports.filter_map(|(id, report)| Some((*id, self.failures(report).find(|it| is_refusal(it.fault))?))).collect()
    }

    /// Whether it is this member's turn after so many pauses.
    fn is_turn(&self, order: &DeviceOrder, pauses: u32) -> bool {
        let others = || order.others.keys().filter(|id| **id != self.node);
        pauses as usize % (others().count() + 1) == others().filter(|id| **id < order.host).count()
    }
}

pub(super) fn is_refusal(fault: Option<DeviceFault>) -> bool {
    matches!(fault, Some(DeviceFault::Refused | DeviceFault::NoAccess | DeviceFault::Other))
}

/// What a member does in place of a query, or whether it makes it.
#[derive(Debug)]
pub(super) enum Permission {
    LogIn,
    /// Another member tries again. Count this as a failed try, and report this problem if it was the last one.
    Wait(DeviceProblem),
    /// The refusal stands.
    Refused(DeviceProblem),
}

/// A port that refuses this member.
#[derive(Debug)]
struct Refused {
    problem: DeviceProblem,
    /// The refusal is forgotten when the device's settings change, or its host joins anew, as after a repair.
    target: DeviceTarget,
    joined: Option<Timestamp>,
    /// How many pauses have ended. The members count alike, because they learn of a refusal at about the same time.
    pauses: u32,
    until: Moment,
}

/// What one member knows about refusals. It outlasts changes of the configuration, each of which begins a new round.
#[derive(Debug, Default)]
pub(super) struct Logins {
    refused: BTreeMap<Port, Refused>,
    /// The ports that have accepted a login while other members were reporting a refusal.
    accepted: BTreeSet<Port>,
}

impl Logins {
    /// Decides whether this member queries a port, after `failures` tries in this round.
    pub(super) fn permission(&mut self, order: &DeviceOrder, port: &Port, failures: u32, now: Moment) -> Permission {
        let refusals = port.refusals(order);
        if let Some(refused) = self.refused.get_mut(port) {
            if refused.until <= now {
                refused.pauses = refused.pauses.saturating_add(1);
                refused.until =
                    now + FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(refused.pauses)).min(LONGEST_PAUSE);
                if refusals.len() < 2 || port.is_turn(order, refused.pauses) {
                    return Permission::LogIn;
                }
            }
            return Permission::Refused(refused.problem.clone());
        }
        match refusals.first_key_value() {
            _ if refusals.len() < 2 || self.accepted.contains(port) => Permission::LogIn,
            Some((first, problem)) if *first != order.host || failures != 1 => Permission::Wait((*problem).clone()),
            _ => Permission::LogIn,
        }
    }

    pub(super) fn was_refused(&self, port: &Port) -> bool {
        self.refused.contains_key(port)
    }

    pub(super) fn note_login(&mut self, order: &DeviceOrder, port: &Port, has_worked: bool) {
        if has_worked && port.refusals(order).len() >= 2 {
            self.accepted.insert(port.clone());
        } else {
            self.accepted.remove(port);
        }
    }

    /// Records what this round has found for a port.
    pub(super) fn note_result(
        &mut self,
        order: &DeviceOrder,
        target: DeviceTarget,
        problem: Option<&DeviceProblem>,
        now: Moment,
    ) {
        let port = Port::of(order, &target);
        let before = self.refused.remove(&port);
        if let Some(problem) = problem.filter(|it| is_refusal(it.fault)).cloned() {
            let (pauses, until) = before.map_or((0, now + FIRST_PAUSE), |it| (it.pauses, it.until));
            let joined = joined(order, &port);
            self.refused.insert(port, Refused { problem, target, joined, pauses, until });
        }
    }

    /// Follows a new order. `old` is the previous one, if that has the same configuration. Returns whether a port that has
    /// refused this member may have been repaired.
    pub(super) fn review(&mut self, old: Option<&DeviceOrder>, new: &DeviceOrder) -> bool {
        let known = self.refused.len();
        self.refused.retain(|port, it| {
            new.targets.contains(&it.target) && joined(new, port).is_none_or(|at| Some(at) == it.joined)
        });
        let reports = old.iter().flat_map(|old| &old.others);
        for (before, now) in reports.filter_map(|(id, before)| Some((before, new.others.get(id)?))) {
            let refused = before.iter().filter(|it| is_refusal(it.fault)).map(Port::of_problem);
            for port in refused.filter(|port| port.failures(now).next().is_none()) {
                self.refused.remove(&port);
                self.accepted.insert(port);
            }
        }
        self.refused.len() < known
    }
}

fn joined(order: &DeviceOrder, port: &Port) -> Option<Timestamp> {
    order.members.get(&port.node).map(|presence| presence.since)
}

//! The outcomes that a scenario prescribes (`let starts of a fail`).
//!
//! The last rule that matches an operation decides.

use belay_proto::NodeId;

/// The operation that a rule is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A start of a VM or a resource.
    Start,
    /// A stop of a VM or a resource.
    Stop,
    /// A migration of a VM. The rule's host is the source.
    Migration,
    /// The cancellation of a migration. The rule's host is the source.
    Cancellation,
    /// Fencing. The rule's host is the victim.
    Fencing,
    /// A query of a fence device's status. The rule's host is the victim.
    Query,
    /// Switching a fenced host on.
    SwitchingOn,
    /// A guest's shutdown.
    Shutdown,
    /// A check whether a VM can run on a host.
    Check,
    /// What a host does for `belay patch`.
    Patch(belay_proto::patch::PatchTask),
}

/// How an operation ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It succeeds.
    Works,
    /// It fails and reports that.
    Fails,
    /// It has no effect and no answer before its deadline.
    Hangs,
    /// It succeeds and reports a failure.
    ReportsFailure,
    /// It fails and reports success.
    ReportsSuccess,
    /// A migration that leaves a copy at both ends.
    LeavesTwo,
    /// A migration in which the VM dies.
    LeavesNone,
    /// A migration of a guest that changes its memory faster than the network transfers it.
    NeverConverges,
    /// A migration that completes only when Belay allows a downtime of this many milliseconds.
    NeedsPause(u64),
    /// It succeeds after this many milliseconds.
    Takes(u64),
    /// A fence device cuts the power after this many milliseconds, even if its agent is stopped meanwhile.
    SwitchesLate(u64),
}

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptedOutcome {
    /// The operation.
    pub operation: Operation,
    /// The VM, the service or the resource; or every one.
    pub vm: Option<String>,
    /// The host, or every one.
    pub host: Option<NodeId>,
    /// The host that carries it out, or every one.
    pub by: Option<NodeId>,
    /// The outcome.
    pub outcome: Outcome,
}

/// All rules, oldest first.
#[derive(Clone, Debug, Default)]
pub struct ScriptedOutcomes(Vec<ScriptedOutcome>);

impl ScriptedOutcomes {
    /// Adds a rule.
    pub fn add(&mut self, rule: ScriptedOutcome) {
        self.0.push(rule);
    }

    fn last(&self, operation: Operation, fits: impl Fn(&ScriptedOutcome) -> bool) -> Option<Outcome> {
        self.0.iter().rev().find(|rule| rule.operation == operation && fits(rule)).map(|rule| rule.outcome)
    }

    pub(crate) fn of_vm(&self, operation: Operation, host: NodeId, vm: &str) -> Option<Outcome> {
        let fits = |rule: &ScriptedOutcome| {
            rule.host.is_none_or(|it| it == host) && rule.vm.as_deref().is_none_or(|it| it == vm)
        };
        self.last(operation, fits)
    }

    /// A rule may name a resource, or its service.
    pub(crate) fn of_resource(&self, operation: Operation, host: NodeId, service: &str, id: &str) -> Option<Outcome> {
        let is_meant = |name: &str| name == id || name.strip_prefix("service:") == Some(service);
        self.last(operation, |rule| rule.host.is_none_or(|it| it == host) && rule.vm.as_deref().is_none_or(is_meant))
    }

    /// Whether the scenario has a rule about checks of VMs. Without one, checks usually stay unanswered and have no
    /// effect.
    pub(crate) fn has_checks(&self) -> bool {
        self.0.iter().any(|rule| rule.operation == Operation::Check)
    }

    pub(crate) fn of_fencing(&self, victim: NodeId, by: NodeId) -> Option<Outcome> {
        self.of_power(Operation::Fencing, victim, by)
    }

    pub(crate) fn of_query(&self, victim: NodeId, by: NodeId) -> Option<Outcome> {
        self.of_power(Operation::Query, victim, by)
    }

    pub(crate) fn of_switching_on(&self, victim: NodeId, by: NodeId) -> Option<Outcome> {
        self.of_power(Operation::SwitchingOn, victim, by)
    }

    fn of_power(&self, operation: Operation, victim: NodeId, by: NodeId) -> Option<Outcome> {
        let fits =
            |rule: &ScriptedOutcome| rule.host.is_none_or(|it| it == victim) && rule.by.is_none_or(|it| it == by);
        self.last(operation, fits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_rule_that_fits_counts() {
        let mut rules = ScriptedOutcomes::default();
        let rule = |vm: Option<&str>, host: Option<u32>, outcome| ScriptedOutcome {
            operation: Operation::Start,
            vm: vm.map(str::to_owned),
            host: host.map(NodeId),
            by: None,
            outcome,
        };
        rules.add(rule(None, None, Outcome::Fails));
        rules.add(rule(Some("a"), Some(2), Outcome::Works));
        assert_eq!(rules.of_vm(Operation::Start, NodeId(1), "a"), Some(Outcome::Fails));
        assert_eq!(rules.of_vm(Operation::Start, NodeId(2), "a"), Some(Outcome::Works));
        assert_eq!(rules.of_vm(Operation::Start, NodeId(2), "b"), Some(Outcome::Fails));
        assert_eq!(rules.of_vm(Operation::Stop, NodeId(2), "a"), None);
    }
}

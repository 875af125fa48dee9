//! Hosts in maintenance and standby, disarmed times, and the lock: random requests for them, and the checks that the
//! cluster obeys them.

use crate::checks::facts::RequestRecord;
use crate::shape::domain_of;
use crate::sim::Sim;
use belay_engine::life::Phase;
use belay_engine::state::State;
use belay_engine::state::services::record::ServiceRecord;
use belay_engine::state::services::stored_waits::MoveWait;
use belay_proto::entry::{ClusterRequest, Request};
use belay_proto::history::EventKind;
use belay_proto::{Code, NodeId, NodeMode, ServiceName};

impl Sim {
    /// The last successful request of a kind, if no other request of that kind overlaps it: what it asked for must
    /// hold.
    fn holds(&self, kind: impl Fn(&Request) -> bool) -> Option<&RequestRecord> {
        let of_kind = || self.facts.requests.values().filter(|asked| kind(&asked.request) && asked.sent > 0);
        let last = of_kind().filter(|asked| asked.answer.is_some()).max_by_key(|asked| asked.answered_ms)?;
        let code = last.answer.as_ref()?.code;
        let alone = of_kind().filter(|asked| asked.answered_ms >= last.asked_ms).count() == 1;
        (alone && matches!(code, Code::Success | Code::Warning)).then_some(last)
    }

    /// Whether the last answered request locked the cluster, if this state already contains it.
    fn lock_holds(&self, state: &State) -> Option<bool> {
        let asked = self.holds(|request| {
            matches!(request, Request::Cluster(ClusterRequest::Lock {}) | Request::Cluster(ClusterRequest::Unlock {}))
        })?;
        (state.index() >= asked.answered_index).then_some(asked.request == Request::Cluster(ClusterRequest::Lock {}))
    }

    /// Whether clients were told that the cluster is locked.
    pub(crate) fn is_locked(&self, host: NodeId) -> bool {
        // With `two_node`, each host may have a history of its own.
        !self.shape.two_node && self.daemon(host).and_then(|daemon| self.lock_holds(daemon.node.state())) == Some(true)
    }

    /// What a quorate member has forgotten of the lock or of the hosts' modes (S5, S7).
    pub(crate) fn forgotten_mode(&self, host: NodeId, state: &State) -> Option<String> {
        if let Some(locked) = self.lock_holds(state).filter(|locked| *locked != state.locked()) {
            return Some(format!("node{host} is quorate and has forgotten a request: locked should be {locked}"));
        }
        self.ids().into_iter().find_map(|node| {
            let asked = self.holds(
                |request| matches!(request, Request::Cluster(ClusterRequest::SetMode { node: n, .. }) if *n == node),
            )?;
            let Request::Cluster(ClusterRequest::SetMode { mode, .. }) = asked.request else { return None };
            let known = state.node(node).map(|record| record.mode);
            let forgot = state.index() >= asked.answered_index && known != Some(mode);
            forgot.then(|| format!("node{host} is quorate and has node{node} {known:?}, which was set {mode:?}"))
        })
    }

    /// The engine decides no start on a host in maintenance or standby.
    pub(crate) fn check_host_mode(&mut self, host: NodeId, service: &ServiceName) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let Some(node) = state.node(host).filter(|node| node.mode != NodeMode::Active) else { return };
        let decided = state.service(service).filter(|record| record.phase == Phase::Starting { owner: host });
        // The event of the start itself. Later events of the service, such as a second copy, decide no start.
        let decision = |record: &ServiceRecord| {
            record.chain.iter().rev().find(|link| link.kind == EventKind::Service).map(|link| link.id.index)
        };
        let starts_of = decided.and_then(decision);
        let after = starts_of.zip(node.mode_event).is_some_and(|(starts_of, event)| starts_of > event.index);
        if after {
            let what = format!("{service} is started on node{host}, which is in {}", node.mode.word());
            self.report_violation("maintenance", what);
        }
    }

    /// No host is fenced while clients were told that the cluster is disarmed.
    pub(crate) fn check_armed(&mut self, host: NodeId, victim: NodeId) {
        if self.shape.two_node {
            return;
        }
        let Some(asked) = self.holds(|request| {
            matches!(
                request,
                Request::Cluster(ClusterRequest::Disarm { .. }) | Request::Cluster(ClusterRequest::Arm {})
            )
        }) else {
            return;
        };
        let Request::Cluster(ClusterRequest::Disarm { span, .. }) = asked.request else { return };
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let over = state.time().0 >= asked.cluster_time_ms + span.0;
        if !over && state.index() >= asked.answered_index {
            self.report_violation("disarmed", format!("node{host} fences node{victim} though the cluster is disarmed"));
        }
    }

    /// A VM that the hosts' modes still want to move.
    pub(crate) fn mode_not_converged(
        &self,
        state: &State,
        name: &ServiceName,
        record: &ServiceRecord,
    ) -> Option<String> {
        let Phase::Started { owner } = record.phase else { return None };
        // A VM that cannot move and says why is where it should be.
        if record.frozen || matches!(record.moves.waits, Some(MoveWait::Blocked(_))) {
            return None;
        }
        let active = |node: NodeId| state.node(node).is_some_and(|node| node.mode == NodeMode::Active);
        let takes = |node: NodeId| active(node) && self.is_usable(node);
        let home = record.home.filter(|home| *home != owner && takes(*home));
        let named = matches!(record.moves.waits, Some(MoveWait::Blocked(_)));
        if !named && let Some(home) = home {
            return Some(format!("{name} is not brought back to node{home}: {:?}", record.moves.waits));
        }
        let elsewhere = self.ids().into_iter().any(|node| takes(node) && self.allowed(name, node));
        (!active(owner) && self.is_usable(owner) && elsewhere)
            .then(|| format!("{name} is still on node{owner}, which is to be empty"))
    }

    fn allowed(&self, name: &ServiceName, node: NodeId) -> bool {
        let vm = self.shape.all().find(|vm| vm.name == domain_of(name));
        vm.is_some_and(|vm| vm.restricted_to.is_empty() || vm.restricted_to.contains(&node.0))
    }
}

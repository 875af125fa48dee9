//! What a host's resource driver needs to know about resource groups.

use crate::state::State;
use crate::state::context::Context;
use crate::state::services::record::ServiceRecord;
use belay_config::Validated;
use belay_proto::{Index, NodeId, ServiceName};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The cluster-wide settings for resource groups.
#[derive(Clone, Debug)]
pub struct ResourceGroups {
    /// The active configuration.
    pub config: Arc<Validated>,
    /// Whether that configuration is committed. Until then, no host may reconfigure a running service.
    pub settled: bool,
    /// Whether the cluster counts this host's resource agent as dead.
    pub agent_is_dead: bool,
}

/// Compares pointers first, because the configuration is usually the same object and may have thousands of VMs.
impl PartialEq for ResourceGroups {
    fn eq(&self, other: &Self) -> bool {
        (self.settled, self.agent_is_dead) == (other.settled, other.agent_is_dead)
            && (Arc::ptr_eq(&self.config, &other.config) || self.config == other.config)
    }
}

impl Eq for ResourceGroups {}

/// What the cluster state says about a resource group on this host. The driver reports any difference from what it
/// observes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssignedResourceGroup {
    /// The resources that were left stopped.
    pub stopped: BTreeSet<String>,
    /// A virtual IP or device of the service that this host holds outside Belay's control.
    pub unmanaged: Option<String>,
    /// Whether the cluster is waiting for this host to report `unmanaged`.
    pub unchecked: bool,
    /// Whether no host holds any of its addresses or devices outside Belay's control, so that its owner may start new
    /// resources.
    pub is_clear: bool,
    /// Whether the service is failed because this host could not stop it.
    pub failed_here: bool,
    /// A program of the service that runs on this host outside Belay's control.
    pub unmanaged_program: Option<String>,
    /// Whether such a program may block starts on other hosts. It may not if this host is outside the service's
    /// restricted failover domain, where the program may serve another purpose.
    pub program_counts: bool,
    /// Whether a program on this host currently blocks starts on other hosts.
    pub program_holds_starts: bool,
    /// Whether its start is a test.
    pub is_tested: bool,
}

impl ResourceGroups {
    pub(super) fn of(state: &State, me: NodeId, committed: Index) -> Option<Self> {
        let context = state.overview().context;
        let config = context.config().filter(|config| config.trees().next().is_some())?;
        Some(Self {
            config: Arc::clone(config),
            settled: context.configured <= committed,
            agent_is_dead: state.node(me).is_some_and(|node| node.lacks_resource_agent),
        })
    }
}

impl AssignedResourceGroup {
    pub(super) fn of(context: &Context, me: NodeId, name: &ServiceName, record: &ServiceRecord) -> Option<Self> {
        let tree = &record.resource_group;
        name.is_resource_group().then(|| Self {
            stopped: tree.stopped.clone(),
            unmanaged: tree.unmanaged.get(&me).cloned(),
            unchecked: tree.unchecked.contains(&me),
            is_clear: tree.is_clear(),
            failed_here: record.phase.is_stuck_on(me),
            unmanaged_program: tree.unmanaged_programs.get(&me).cloned(),
            program_counts: context.policy(name).is_some_and(|policy| context.allows(policy, me)),
            program_holds_starts: tree.held_by_programs.contains(&me),
            is_tested: tree.is_tested,
        })
    }
}

//! Compares the CPU of a running guest with those of the hosts, to find out where it can migrate.
//!
//! `state/services/guest_cpu.rs` explains how the state knows the CPU of a guest.

use super::Overview;
use crate::placement::{CpuComparison, PlacementRequest};
use crate::state::State;
use crate::state::services::guest_cpu::GuestCpu;
use crate::state::services::record::ServiceRecord;
use belay_config::model::Policy;
use belay_proto::cpu::Cpu;
use belay_proto::{NodeId, NodeMode, ReplayRule, ServiceName};
use std::sync::Arc;

impl<'a> Overview<'a> {
    /// The CPU that a host must have to receive this guest. `None` if any host will do.
    fn guest_cpu(self, name: &ServiceName, record: &'a ServiceRecord) -> Option<&'a Cpu> {
        let of_owner = || self.membership.get(record.phase.owner()?)?.cpu().map(Arc::as_ref);
        let cpu = record.guest_cpu.as_ref().map(GuestCpu::cpu).or_else(of_owner)?;
        self.context.cluster()?.services.get(name)?.kind.vm()?.compare_cpu.then_some(cpu)
    }

    pub(super) fn cpu_comparison(self) -> CpuComparison {
        if self.context.has(ReplayRule::OnlyHardwareOfCpusCounts) {
            CpuComparison::Hardware
        } else {
            CpuComparison::All
        }
    }

    /// The placement request for moving a running service, which for a VM is a live migration.
    pub(crate) fn move_request(
        self,
        name: &'a ServiceName,
        record: &'a ServiceRecord,
        policy: &'a Policy,
    ) -> PlacementRequest<'a> {
        PlacementRequest { cpu: self.guest_cpu(name, record), is_move: true, ..record.placement_request(name, policy) }
    }

    /// Why a running guest cannot migrate to the CPU of a host, as in `the CPU of node3 lacks avx2`.
    pub(crate) fn cpu_mismatch(self, name: &ServiceName, record: &'a ServiceRecord, host: NodeId) -> Option<String> {
        if record.phase.owner() == Some(host) {
            return None;
        }
        let mismatch =
            self.cpu_comparison().mismatch(self.guest_cpu(name, record)?, self.membership.get(host)?.cpu()?)?;
        Some(format!("the CPU of {} {mismatch}", self.context.node_name(host)))
    }
}

/// For `belay doctor` and `belay vm baseline`.
impl State {
    /// The CPUs of the hosts to which this VM might migrate, or with `None` any VM. A host in standby is left out,
    /// because it may be a small machine that only votes.
    #[must_use]
    pub fn cpus_for(&self, vm: Option<&ServiceName>) -> Vec<(NodeId, &Cpu)> {
        let Overview { context, membership, .. } = self.overview();
        let policy = vm.and_then(|vm| context.policy(vm));
        let allows = |id| context.host(id).is_some() && policy.is_none_or(|policy| context.allows(policy, id));
        let hosts = membership.iter().filter(|(id, node)| allows(*id) && node.mode.current != NodeMode::Standby);
        hosts.filter_map(|(id, node)| Some((id, &**node.cpu()?))).collect()
    }

    /// Why a running VM cannot migrate to some of those hosts.
    #[must_use]
    pub fn cpu_mismatches(&self, vm: &ServiceName) -> Vec<String> {
        let Some(record) = self.service(vm) else { return Vec::new() };
        self.cpus_for(Some(vm)).into_iter().filter_map(|(id, _)| self.overview().cpu_mismatch(vm, record, id)).collect()
    }
}

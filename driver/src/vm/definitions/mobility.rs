//! Reports what limits the live migration of a VM that runs here, so that the cluster knows it before a drain.

use super::runs_here;
use belay_config::definition::unmigratable;
use belay_engine::work::{Assigned, AssignedDefinition};
use belay_proto::agent::DomainDefinition;
use belay_proto::entry::Observation;
use belay_proto::migration::Unmigratable;

/// The first thing about the running domain that the cluster does not know yet. Once it does, the VM's assignment
/// changes, and the VM is examined again.
pub(super) fn news(assigned: &Assigned, stored: &AssignedDefinition, domain: &DomainDefinition) -> Option<Observation> {
    let (known, running) = (stored.mobility?, domain.running.as_ref()?);
    if !runs_here(assigned) {
        return None;
    }
    if known.wants_cpu_model
        && let Some(model) = &domain.cpu
    {
        return Some(Observation::CpuModel(model.clone()));
    }
    let has_unknown_image = known.takes_unknown_image && domain.has_unknown_image;
    let why = if has_unknown_image { Some(Unmigratable::UnknownImage) } else { unmigratable(running) };
    (why != known.unmigratable).then_some(Observation::Unmigratable(why))
}

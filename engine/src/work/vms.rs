//! What a host must know of the definition and the local state of a VM.

use super::{AssignedDefinition, AssignedFile, AssignedLocalState, AssignedMobility};
use crate::mutant::{self, Mutant};
use crate::state::State;
use crate::state::context::Context;
use crate::state::definitions::{Definitions, in_cluster};
use crate::state::local_state::{AllLocalState, knows_snapshots};
use crate::state::services::guest_cpu::GuestCpu;
use crate::state::services::record::ServiceRecord;
use belay_config::model::Service;
use belay_proto::FeatureGate;
use belay_proto::disks::KnownDisks;
use belay_proto::local_state::LocalState;
use belay_proto::{DefinitionText, NodeId, ServiceName};

/// What a host must know of a VM's definition; none if the cluster does not keep it.
pub(super) fn assigned_definition(
    state: &State,
    me: NodeId,
    name: &ServiceName,
    service: &ServiceRecord,
    configured: Option<&Service>,
) -> Option<AssignedDefinition> {
    let (vm, definitions, context) = (configured?.kind.vm()?, state.definitions(), state.overview().context);
    let is_last_host = service.host_history.ran_on == Some(me);
    let define = is_last_host || service.phase.may_run_on(me);
    let record = definitions.get(name);
    let found = record.and_then(|record| record.found.get(&me));
    let has_rested = service.host_history.has_rested;
    let undecided = match record {
        Some(record) if service.phase.owner() == Some(me) => {
            record.changes_that_hold_starts().map(|change| change.text.clone()).collect()
        }
        _ => Vec::new(),
    };
    let is_in_libvirt = vm.definition.is_in_libvirt(name.name());
    let kind = &configured?.kind;
    let file = (in_cluster(configured?).is_none() && context.has(FeatureGate::DefaultsAreSafe)).then(|| AssignedFile {
        source: (!vm.definition.is_written_by_libvirt(name.name())).then(|| Box::new(kind.clone())),
        text: definitions.file(name).cloned(),
    });
    let own = AssignedDefinition {
        adopts_edits: file.is_some(),
        file,
        has_rested,
        undecided,
        is_last_host,
        version: record.map_or(0, |record| record.version),
        lists_are_old: !define && service.host_history.snapshots_on.is_some_and(|host| host != me),
        disks: service.host_history.ran_on.map(|_| definitions.disks(name)),
        claims: (service.phase.owner() == Some(me)).then(|| service.claims.clone()),
        mobility: (service.phase.owner() == Some(me)).then(|| {
            let has_model = service.guest_cpu.as_ref().is_some_and(GuestCpu::is_model);
            let wants_cpu_model = !has_model && state.overview().membership.cpus_differ();
            let takes_unknown_image = context.has(FeatureGate::DisksAreTheirImages);
            AssignedMobility { wants_cpu_model, takes_unknown_image, unmigratable: service.unmigratable }
        }),
        found: found.map(|found| found.text.clone()),
        reverted: found.is_some_and(|found| found.reverted),
        define,
        sets_aside: true,
        choices: record.map(|record| record.choices.clone()).unwrap_or_default(),
        ..AssignedDefinition::default()
    };
    if !definitions.keeps(name, configured?) {
        // The definition is in a file. libvirt keeps a copy of it only on the host where the VM last ran. The exception
        // is a file in libvirt's own directory, which stays defined on all hosts and already contains every change.
        service.host_history.ran_on?;
        if is_in_libvirt {
            return Some(AssignedDefinition {
                in_file: true,
                define: true,
                lists_are_old: false,
                sets_aside: own.adopts_edits && is_last_host,
                ..own
            });
        }
        return Some(AssignedDefinition { in_file: true, ..own });
    }
    // Keep a VM with a shared TPM defined on all hosts. If a migration or start fails on a host where the VM is not
    // defined, libvirt deletes the TPM state.
    let shares_tpm = state.local_state().has_shared_tpm(name);
    let had_it = service.started_with.is_none() && record.is_some_and(|record| Some(record.since) < service.transition);
    let adopts_edits = context.adopts_edits();
    let witness =
        if adopts_edits && is_last_host { context.cluster().and_then(|config| config.witness_device()) } else { None };
    Some(AssignedDefinition {
        adopts_edits,
        witness: witness.map(str::to_owned),
        takes_started_with: definitions.disks(name).is_empty(),
        text: record.and_then(|record| record.text.clone()),
        started_with: service.started_with.clone(),
        define: vm.define || define || shares_tpm || is_in_libvirt,
        ended_here: had_it && is_last_host && service.phase.owner().is_none(),
        former_name: record.and_then(|record| record.former_name.clone()),
        ..own
    })
}

/// The definition with which a VM starts. `None` if the service is not a VM, or if it starts from a file.
pub(super) fn definition_for_start(
    definitions: &Definitions,
    name: &ServiceName,
    configured: &Service,
) -> Option<DefinitionText> {
    if definitions.keeps(name, configured) { definitions.text(name).cloned() } else { None }
}

/// The local state for the host that runs a VM or ran it last. `None` for all other hosts.
pub(super) fn assigned_local_state(
    local_state: &AllLocalState,
    me: NodeId,
    name: &ServiceName,
    record: &ServiceRecord,
    configured: Option<&Service>,
) -> Option<AssignedLocalState> {
    configured?.kind.vm()?;
    let reports = record.kept_on() == Some(me);
    let has_snapshots = knows_snapshots(record, me, local_state.has_snapshots(name));
    reports.then(|| AssignedLocalState { carried: local_state.of(name), has_snapshots })
}

/// The local state that a VM had when it last ran, which a start or migration needs.
pub(super) fn local_state_for_work(
    local_state: &AllLocalState,
    context: &Context,
    disks: KnownDisks,
    me: NodeId,
    name: &ServiceName,
    record: &ServiceRecord,
) -> LocalState {
    let ran_here = record.host_history.ran_on == Some(me) || mutant::is(Mutant::OwnTpmIsNewest);
    let ran_on = if ran_here { None } else { record.host_history.ran_on.map(|host| context.node_name(host)) };
    let resumes = record.resumes || record.host_history.saved_on == Some(me);
    let carried = local_state.of(name);
    let older = local_state.older_of(name);
    let claims = Some(record.claims.clone());
    let witness = context.cluster().and_then(|config| config.witness_device()).map(str::to_owned);
    let has_rested = record.host_history.has_rested;
    LocalState {
        ran_here,
        has_rested,
        resumes,
        ran_on,
        disks,
        claims,
        witness,
        carried,
        older,
        ..LocalState::default()
    }
}

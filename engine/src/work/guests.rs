//! The settings and state that a host needs for detecting hung VMs.

use crate::state::services::record::ServiceRecord;
use belay_config::model::{GuestHang, Service};
use belay_proto::guest::Hang;
use belay_proto::{NodeId, ServiceState, Span};

/// How a host watches a VM that it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignedGuest {
    /// `guest_hang`.
    pub action: GuestHang,
    /// `hang_timeout`.
    pub timeout: Span,
    /// `status_program`. As in RHCS, it does not run for a frozen VM.
    pub program: Option<String>,
    /// The hang verdict that the cluster state currently has.
    pub hang: Option<Hang>,
    /// Whether the cluster is waiting for a report that `program` has succeeded.
    pub awaits_pass: bool,
}

impl AssignedGuest {
    pub(super) fn of(me: NodeId, record: &ServiceRecord, service: Option<&Service>) -> Option<Self> {
        let runs_here = record.phase.owner() == Some(me) && record.phase.shown() != ServiceState::Starting;
        let vm = service?.kind.vm()?;
        runs_here.then(|| Self {
            action: vm.guest_hang,
            timeout: vm.hang_timeout,
            program: if record.frozen { None } else { vm.status_program.clone() },
            hang: record.hang(),
            awaits_pass: record.guest.awaits_pass,
        })
    }
}

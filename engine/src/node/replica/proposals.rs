//! This host's proposals that are not committed yet, kept so that they can be retried.
//!
//! A proposal can be lost in two ways. A membership change may prevent its delivery, so undelivered proposals are sent
//! again, in order, in every new term. Or it was applied here, but a state without it wins the next round, so delivered
//! proposals are kept until they are committed. Duplicates are harmless, because requests have ids and reports have
//! epochs.

use crate::node::Now;
use belay_proto::entry::{ClusterRequest, EntryPayload, GoneReason, Observation, Request, SignOfLife};
use belay_proto::{Index, RequestId, ServiceName};
use std::collections::{BTreeMap, VecDeque};

/// The limit of the queue, beyond which the oldest proposals are dropped. Drivers report again what the state still
/// lacks.
const UNCONFIRMED_MAX: usize = 20_000;

/// A request that affects the power of hosts is not retried if it is still undelivered after this time.
const POWER_REQUESTS_LAST_MS: u64 = 60_000;

/// The proposals that are not committed. Those in `undelivered` have not even been delivered.
#[derive(Debug, Default)]
pub(crate) struct Proposals {
    undelivered: VecDeque<EntryPayload>,
    /// Delivered proposals that are not committed yet, each with its index. They are lost if another history wins.
    uncommitted: VecDeque<(Index, EntryPayload)>,
    /// When each undelivered request about the power of hosts was proposed, on the monotonic clock.
    about_power: BTreeMap<RequestId, u64>,
}

impl Proposals {
    /// The proposals that the ring has not delivered, the oldest first.
    pub(crate) fn undelivered(&self) -> impl Iterator<Item = &EntryPayload> {
        self.undelivered.iter()
    }

    /// How many requests are proposed and not committed.
    pub(crate) fn requests_under_way(&self) -> usize {
        let all = self.undelivered.iter().chain(self.uncommitted.iter().map(|(_, what)| what));
        all.filter(|what| matches!(what, EntryPayload::Request { .. })).count()
    }

    pub(super) fn keep(&mut self, now: Now, what: EntryPayload) {
        match &what {
            EntryPayload::Carried { vm, part, .. } => {
                // A guest may change its TPM state or UEFI variables often while there is no quorum. Only the newest
                // content matters, so it replaces any that is still queued.
                let older = |old: &EntryPayload| matches!(old, EntryPayload::Carried { vm: of, part: its, .. } if of == vm && its == part);
                self.undelivered.retain(|waiting| !older(waiting));
            }
            EntryPayload::Request { id, request, .. } if is_about_power(request) => {
                self.about_power.insert(id.clone(), now.mono_ms);
            }
            _ => {}
        }
        if self.undelivered.len() >= UNCONFIRMED_MAX {
            self.undelivered.pop_front();
        }
        self.undelivered.push_back(what);
    }

    /// Whether a report is queued while there is no quorum, instead of being dropped.
    ///
    /// Most observations can be dropped, because the next term asks every host for an inventory. A report is kept if
    /// the inventory cannot replace it: the result of work, a report that is made only once (such as a guest pause), or
    /// the reason why a VM is gone. A VM that migrated away or was shut down by its guest would otherwise just appear
    /// as missing.
    pub(super) fn waits_for_quorum(&self, report: &EntryPayload) -> bool {
        match report {
            EntryPayload::Outcome { .. }
            | EntryPayload::FenceOutcome { .. }
            | EntryPayload::Facts { .. }
            | EntryPayload::FoundDefinition { .. }
            | EntryPayload::Edited { .. }
            | EntryPayload::FileRead { .. }
            | EntryPayload::StartedWith { .. }
            | EntryPayload::SetAside { .. }
            | EntryPayload::Choices { .. }
            | EntryPayload::Disks { .. }
            | EntryPayload::DisksInUse { .. }
            | EntryPayload::Carried { .. }
            | EntryPayload::PutBack { .. }
            | EntryPayload::Checked { .. }
            | EntryPayload::CorosyncFile(_)
            | EntryPayload::CorosyncRead { .. }
            | EntryPayload::Store { .. }
            | EntryPayload::SignOfLife { sign: SignOfLife::AfterOff | SignOfLife::Outlived { .. }, .. }
            | EntryPayload::WasReset { .. } => true,
            EntryPayload::Observation { seen: Observation::Gone { why }, .. } => {
                matches!(why, GoneReason::GuestShutdown | GoneReason::Saved) || why.may_run_elsewhere()
            }
            EntryPayload::Observation {
                seen:
                    Observation::Paused { .. }
                    | Observation::Panicked { .. }
                    | Observation::IoError { .. }
                    | Observation::Resumed,
                ..
            } => true,
            // If a report that the VM is gone is still queued, the report that it is running again must follow it.
            EntryPayload::Observation { seen: Observation::Running | Observation::HaltedCopy, service, .. } => {
                self.end_is_unconfirmed(service)
            }
            _ => false,
        }
    }

    /// Whether a report that this service's copy is gone is still waiting.
    fn end_is_unconfirmed(&self, service: &ServiceName) -> bool {
        let end = |what: &EntryPayload| matches!(what, EntryPayload::Observation { service: of, seen: Observation::Gone { .. }, .. } if of == service);
        self.undelivered.iter().any(end)
    }

    /// Records that the ring has delivered one of this host's entries, which was applied at `index`.
    pub(super) fn delivered(&mut self, index: Index, what: &EntryPayload) {
        if let EntryPayload::Request { id, .. } = what {
            self.about_power.remove(id);
        }
        // The ring preserves each sender's order, so the match is normally the first proposal. There is none for a
        // duplicate, or for an entry that was sent without retry.
        if let Some(position) = self.undelivered.iter().position(|waiting| waiting == what) {
            self.uncommitted.extend(self.undelivered.remove(position).map(|what| (index, what)));
        }
    }

    /// Drops what must not be proposed again in a new term.
    pub(super) fn drop_outdated(&mut self, now: Now) {
        // An old inventory would lack the VMs that have started since, and the new view asks for a fresh one anyway. It
        // also makes corosync reload its file again, so an old refusal is obsolete: corosync may have been restarted
        // since.
        let is_outdated = |what: &EntryPayload| {
            matches!(what, EntryPayload::Inventory { .. } | EntryPayload::CorosyncRead { trouble: Some(_), .. })
                || matches!(
                    what,
                    EntryPayload::Observation {
                        seen: Observation::Unmanaged { .. } | Observation::UnmanagedProgram { .. },
                        ..
                    }
                )
        };
        self.undelivered.retain(|what| !is_outdated(what));
        // A late request about power is dangerous: the power failure that prompted a shutdown may be over, and a host
        // that was confirmed off may be running again. Its client is told to repeat the request.
        let is_late = |at: &u64| now.ms_since(*at) > POWER_REQUESTS_LAST_MS;
        let asked = &self.about_power;
        self.undelivered
            .retain(|what| !matches!(what, EntryPayload::Request { id, .. } if asked.get(id).is_some_and(is_late)));
        self.about_power.retain(|_, at| !is_late(at));
    }

    /// Forgets the proposals up to the commit index.
    pub(super) fn committed(&mut self, index: Index) {
        while self.uncommitted.front().is_some_and(|(of, _)| *of <= index) {
            self.uncommitted.pop_front();
        }
    }

    /// This host has installed a snapshot, which may lack its uncommitted proposals.
    ///
    /// Reports are queued again, ahead of the undelivered ones. Requests are not: if the new state lacks one, its
    /// client is told to repeat it.
    pub(super) fn snapshot_installed(&mut self) {
        let reports = self.uncommitted.drain(..).map(|(_, what)| what);
        let mut again: VecDeque<EntryPayload> =
            reports.filter(|what| !matches!(what, EntryPayload::Request { .. })).collect();
        again.append(&mut self.undelivered);
        self.undelivered = again;
    }
}

/// Whether a request switches hosts off or on, or says that one is off.
fn is_about_power(request: &Request) -> bool {
    let Request::Cluster(request) = request else { return false };
    matches!(
        request,
        ClusterRequest::ShutDown {}
            | ClusterRequest::Patch(_)
            | ClusterRequest::SteerPatch { .. }
            | ClusterRequest::Fence { .. }
            | ClusterRequest::SwitchOn { .. }
            | ClusterRequest::AcknowledgeFence { .. }
    )
}

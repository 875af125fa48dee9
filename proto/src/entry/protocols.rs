//! The protocol that introduced each part of an entry, and how reports are downgraded for older members.

use super::{
    Departure, DeviceProblem, Entry, EntryPayload, FenceOutcome, GoneReason, Member, Observation, Presence, SignOfLife,
    View, WorkOutcome,
};
use crate::fence_fault::{DeviceFault, MethodFault};
use crate::{Protocol, Since};

crate::since! {
    struct Entry { FIRST: protocol, from, time, what; }
    enum EntryPayload {
        FIRST: View(view), Config { text }, Request { id, by, request }, Outcome { service, epoch, outcome },
            Observation { service, epoch, seen }, Inventory { kind, boot, running },
            Unresponsive { kind, boot, running, reason }, Store { trouble }, CorosyncFile(file),
            CorosyncRead { text, trouble }, Facts { kind, host, domains }, Delays(delays),
            StorageHangs { kind, domains; V0_4: other_files }, Checked { round, found },
            FoundDefinition { vm, version, text; V0_5: outdated, live },
            DevicesChecked { problems; V0_4: version }, FenceOutcome { victim, attempt, outcome },
            SignOfLife { victim, attempt, sign }, Watchdog { asked, timeout }, WasReset { reason }, Leave { how },
            RingRuns, Silent { node, incarnation }, Tick;
        LOCAL_STATE: Disks { vm, disks }, Carried { vm, epoch, part, carried }, PutBack { vm, epoch, trouble };
        ELECTORATE: VotesStored { changed };
        POWER: WatchdogOutdated { asked }, WallClock { ahead };
        V0_3: Unprotected { domains }, Uuids { vms }, Health(report), Networks(domains), TapPutBack(tap),
            SetAside { vm, text }, Choices { vm, choices };
        V0_4: DisksInUse { vm, claims }, UnprotectedDisks { claims }, Addresses(addresses), ResourceAgent { is_dead },
            Witness(report);
        V0_5: Edited { vm, version, text, claims }, StartedWith { vm, text }, Nfs(client);
        V0_6: FileRead { vm, text };
    }
    enum Departure { FIRST: Keep, Stop, ShutDown, RingStops; }
    struct View { FIRST: round, ring, term, members, hosts, cannot_follow; V0_4: after_outage; }
    struct Member { FIRST: node, boot, incarnation, diverged, software; }
    enum WorkOutcome {
        FIRST: Started, StartFailed { reason }, Stopped, NothingToStop, StopFailed { reason },
            MigrateEnded { ok, reason }, Looked { running }, StrayStopped;
        LOCAL_STATE: Received { ran };
        WIRING: Killed;
        SERVICES: Convalesced { trouble };
        V0_4: NeedsDisks { claims }, DiskLocked(held), MigrationPostponed { job, aborted }, StopNotDelivered { reason };
    }
    enum Observation {
        FIRST: Gone { why }, Running, Paused { why }, Resumed, Rebooted, IoError { detail }, Unknown { reason };
        LOCAL_STATE: Panicked { restarted };
        SERVICES: ResourceFailed { reason }, ResourcesTouched { what, failed }, ResourcesStopped { ids },
            Unmanaged { version, found };
        V0_3: Health { hang, screenshot }, Transfers(transfer), Switched { pause }, UnmanagedProgram { found; V0_4: holds_starts }, LinkIsBack;
        V0_4: DiskLock(news), ProgramPasses, UncleanStop { reason }, Converges, CpuModel(cpu), Unmigratable(why);
        V0_5: QemuDidNotStart { error }, HaltedCopy;
    }
    enum GoneReason { FIRST: Died, GuestShutdown, Missing, Migrated; LOCAL_STATE: Saved, Interrupted, Halted; }
    struct DeviceProblem { FIRST: node, device, says_off, reason; V0_3: fault, off_during; V0_4: port; V0_5: is_unconfirmed; }
    struct Presence { V0_3: since, version; }
    enum SignOfLife { FIRST: PoweredOn { device }, Links { up, down }; POWER: AfterOff, Outlived { method }, StayedInRing { method }; V0_6: LoginRefused { device }; }
    enum FenceOutcome {
        FIRST: Confirmed { method, switch_on }, FoundOff { method }, WatchdogFired, Failed { reason; V0_3: faults },
            SwitchedOn, StaysOff { reason };
    }
}

impl EntryPayload {
    fn device_faults(&mut self) -> Vec<&mut DeviceFault> {
        match self {
            Self::DevicesChecked { problems, .. } => problems.iter_mut().filter_map(|it| it.fault.as_mut()).collect(),
            Self::FenceOutcome { outcome: FenceOutcome::Failed { faults, .. }, .. } => faults
                .iter_mut()
                .filter_map(|it| if let MethodFault::Device { fault, .. } = it { Some(fault) } else { None })
                .collect(),
            _ => Vec::new(),
        }
    }

    /// Converts a report to the closest equivalent that members with this protocol understand, if this build runs it.
    #[must_use]
    pub fn for_members_with(mut self, protocol: Protocol) -> Self {
        self.drop_newer_fields(protocol);
        for fault in self.device_faults().into_iter().filter(|fault| !protocol.carries(&**fault)) {
            *fault = DeviceFault::NoAccess;
        }
        if let Self::Checked { found: Some(found), .. } = &mut self {
            // Drop only the findings that are too new. Without the report, the round of checks would never complete.
            found.retain(|found| protocol.carries(found));
        }
        self
    }
}

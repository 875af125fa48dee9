//! The list of all events. Programs select events by these names, never by their severity or their text.

use super::{EventKind, Severity};
use crate::{Protocol, Since};
use serde::{Deserialize, Deserializer, Serialize};

macro_rules! names {
    ($($protocol:ident { $($kind:ident { $($name:ident $word:literal $severity:ident $meaning:literal)* })* })*) => {
        /// What an event says. Its word is stable.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum EventName {
            $($($(#[doc = $meaning] #[serde(rename = $word)] $name,)*)*)*
        }

        impl EventName {
            /// All names, in the order of the manual.
            pub const ALL: &[Self] = &[$($($(Self::$name,)*)*)*];

            /// The stable word.
            #[must_use]
            pub fn word(self) -> &'static str {
                match self { $($($(Self::$name => $word,)*)*)* }
            }

            /// The kind of such events.
            #[must_use]
            pub fn kind(self) -> EventKind {
                match self { $($($(Self::$name => EventKind::$kind,)*)*)* }
            }

            /// The severity of such events.
            #[must_use]
            pub fn severity(self) -> Severity {
                match self { $($($(Self::$name => Severity::$severity,)*)*)* }
            }

            /// What the manual says about such events.
            #[must_use]
            pub fn meaning(self) -> &'static str {
                match self { $($($(Self::$name => $meaning,)*)*)* }
            }
        }

        impl Since for EventName {
            fn since(&self) -> Protocol {
                match self { $($($(Self::$name => Protocol::$protocol,)*)*)* }
            }
        }
    };
}

impl EventName {
    /// The name with this word, if this build knows it.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|name| name.word() == word)
    }
}

/// A command can still show an event of a newer daemon, whose name it does not know.
pub(super) fn if_known<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<EventName>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.and_then(|word| EventName::from_word(&word)))
}

names! {
V0_3 {
    Quorum {
        Quorate "quorate" Notice "The cluster is quorate with these members."
    }
    Member {
        DateAdjusted "date-adjusted" Info "The date of the cluster follows the clocks of the hosts."
        HostGivesUp "host-gives-up" Error
            "A host has to be fenced, because its storage hangs or fails, it could not stop a service, or a VM waits for its hypervisor."
        HostStays "host-stays" Notice "A host does not give up, because its fencing failed, a service cannot leave it, or the members have changed."
        HostEmptiedForFencing "host-emptied-for-fencing" Error
            "A host could not stop a service, or a VM waits for its hypervisor. All else leaves it, before it is fenced."
        HostExcluded "host-excluded" Warning "A host is no member any more, because it gives up, or an administrator asked to fence it."
        HostUnhealthy "host-unhealthy" Warning "A host has lost a network for guests, has trouble with its hardware, or keeps crashing."
        HostHealthy "host-healthy" Notice "Such trouble of a host is over."
        HostTrusted "host-trusted" Notice "An administrator said that such trouble of a host does not count."
        TapPutBack "tap-put-back" Warning "The tap device of a guest had dropped out of its bridge, and the host has put it back."
        StorageAnswers "storage-answers" Notice "The storage of a host answers again."
        StorageHangs "storage-hangs" Error "The storage of a host hangs."
        HostLeft "host-left" Notice "A host left in order, and no VM runs there."
        DaemonLeft "daemon-left" Notice "A daemon left in order. Its VMs run on without supervision."
        CorosyncStopped "corosync-stopped" Notice "corosync was stopped on a host. Its VMs run on without supervision."
        DaemonLost "daemon-lost" Warning "The daemon of a host is gone or silent, and the host is alive."
        HostLost "host-lost" Error "A host is lost. Its VMs may still run."
        HostLeftOut "host-left-out" Error "The version of Belay on a host cannot take part in this cluster."
        HostMayBeBack "host-may-be-back" Warning "A host may have returned unseen, so it does not count as down."
        LeftWithLocks "left-with-locks" Warning "A host left the ring before its lock manager had stopped."
        DaemonAnswers "daemon-answers" Notice "A daemon that was silent, or whose corosync was to stop, answers again."
        HostLeaves "host-leaves" Notice "A host or its daemon says that it leaves."
        HypervisorAnswers "hypervisor-answers" Notice "The hypervisor of a host answers again."
        HypervisorSilent "hypervisor-silent" Error "The hypervisor of a host does not answer."
        HypervisorRestarts "hypervisor-restarts" Warning "A host restarts its hypervisor, which does not answer."
        StoreNotWritable "store-not-writable" Error "A host cannot write its store."
        StoreWritable "store-writable" Notice "A host can write its store again."
        HostEmpty "host-empty" Notice "A host is drained."
        BackFromSplit "back-from-split" Error "A host comes from the other side of a split."
        HostJoined "host-joined" Notice "A host joined, or is back."
    }
    Fence {
        LostHostRemoved "lost-host-removed" Warning
            "A lost host was removed from the configuration, so it counts as off."
        HostAssumedOff "host-assumed-off" Warning "A host counts as off, as `clean_start` says."
        FencingDecided "fencing-decided" Warning "A host is to be fenced."
        FencingAverted "fencing-averted" Notice "A host came back before it was fenced."
        FencingAttempted "fencing-attempted" Warning "A member begins to fence a host."
        HostFenced "host-fenced" Notice "A host is fenced."
        FencingFailed "fencing-failed" Error "An attempt to fence a host failed. Belay tries again."
        FencingRequested "fencing-requested" Warning "An administrator asked to fence a host."
        RequestedFencingFailed "requested-fencing-failed" Error
            "A host that an administrator asked to fence was not fenced."
        AnswersAfterOff "answers-after-off" Warning "A host answers after its fence device said that it is off."
        WrongFenceDevice "wrong-fence-device" Critical
            "A host still answers, so its fence method may have switched another machine off."
        LostHostIsOn "lost-host-is-on" Notice "The fence device of a lost host says that it is on."
        LinksDown "links-down" Notice "corosync on a lost host answers on no link."
        LinksUp "links-up" Warning "corosync on a lost host still answers on a link."
        AgentOutput "agent-output" Info "What a fence agent printed when it failed. `belay top` and the console leave it out."
        SwitchOnRequested "switch-on-requested" Notice "An administrator asked to switch a host on."
        SwitchingOn "switching-on" Notice "A member switches a fenced host on again."
        SwitchedOn "switched-on" Notice "A fenced host was switched on again."
        SwitchOnFailed "switch-on-failed" Warning "An attempt to switch a fenced host on failed."
        HostStaysOff "host-stays-off" Warning "A fenced host is not switched on again."
        PartlySwitchedOn "partly-switched-on" Warning "A host is back before all its power supplies were switched on."
        WatchdogArmed "watchdog-armed" Info "A host resets itself if it is cut off."
        ResetByWatchdog "reset-by-watchdog" Warning "A host that is back was reset by its watchdog."
        Unfencing "unfencing" Info "A host unfences itself."
        Unfenced "unfenced" Notice "A host has access to its storage."
        UnfencingFailed "unfencing-failed" Error "A host could not unfence itself. It tries again."
        MayBeCutOff "may-be-cut-off" Warning "A host may be cut off from its storage."
        ConfirmedOff "confirmed-off" Warning "An administrator confirmed that a host is off."
    }
    Observation {
        StateCannotFollow "state-cannot-follow" Warning
            "A VM's TPM, UEFI variables or snapshots cannot follow it to another host."
        SnapshotsRefused "snapshots-refused" Warning "libvirt does not take a VM's snapshots and checkpoints."
        DefinitionKept "definition-kept" Notice "The cluster keeps the definition with which a VM runs."
        DefinitionDiffers "definition-differs" Warning "libvirt on a host has another definition of a VM."
        DefinitionSetAside "definition-set-aside" Warning "libvirt has lost a change of a VM. The cluster keeps it for `belay vm adopt`."
        DisksChanged "disks-changed" Notice "A VM has other disk files."
        Saved "saved" Notice "An administrator saved a VM with `virsh`."
        PoweredOff "powered-off" Notice "A guest powered itself off, and its policy accepts that."
        Died "died" Warning "A VM died."
        Missing "missing" Warning "A VM is not on its host any more. The other hosts are asked."
        NothingToStop "nothing-to-stop" Notice "It did not run when it was to be stopped. The other hosts are asked."
        CopyFound "copy-found" Critical "A copy runs where none should."
        RunsTwice "runs-twice" Critical "It runs on its host, and on a second one."
        CopyGone "copy-gone" Notice "Such a copy is gone."
        LostInMigration "lost-in-migration" Error "A VM runs at neither end of its migration."
        PanickedAndRestarted "panicked-and-restarted" Warning "A guest panicked, and libvirt has restarted it."
        Panicked "panicked" Warning "A guest panicked."
        Hangs "hangs" Warning "A guest or its QEMU hangs, or its `status_program` fails."
        EndedForHang "ended-for-hang" Warning "Belay ends a VM that hangs, as `guest_hang` says."
        Rebooted "rebooted" Info "A guest rebooted itself."
        RunsNormally "runs-normally" Notice "A VM runs normally again."
        ResourceFailed "resource-failed" Warning "A resource of a service failed."
        RemainsGone "remains-gone" Notice "The resources that a failed stop had left are gone."
        RunsWhole "runs-whole" Notice "All resources of a service run again."
        RunsInPart "runs-in-part" Warning "A service runs without some of its resources."
        ResourceInTheWay "resource-in-the-way" Error
            "A host has an address or a device of a service that does not run there."
        ResourceReleased "resource-released" Notice "That host does not have it any more."
        ResourcesNotChanged "resources-not-changed" Warning
            "A host failed to start, stop or change single resources of a service."
        ResourcesChanged "resources-changed" Notice "A host started, stopped or changed single resources of a service."
        Paused "paused" Notice "An administrator or the guest paused a VM."
        Troubled "troubled" Warning "A VM stands still, has I/O errors, or its state is unknown."
    }
    Service {
        FailsBack "fails-back" Notice "It moves to a better host."
        AvoidsHost "avoids-host" Notice "It restarts on another host, because its own has run out of memory or cannot take it."
        StopsForShutdown "stops-for-shutdown" Notice "It is stopped, because the cluster goes down."
        DependencyGone "dependency-gone" Warning "It is stopped, because a service that it depends on is gone."
        StopsBeforeDependency "stops-before-dependency" Notice "It is stopped before a service that it depends on."
        Relocates "relocates" Notice "It has to leave its host, and starts on another one."
        MakesRoom "makes-room" Warning "It has to make room for an exclusive service."
        Frozen "frozen" Notice "An administrator froze it."
        Unfrozen "unfrozen" Notice "An administrator unfroze it."
        RemainsEndedWithHost "remains-ended-with-host" Notice
            "The resources that a failed stop had left ended with their host."
        MigrationCancelled "migration-cancelled" Warning "Belay cancels a migration."
        MigrationPostponed "migration-postponed" Notice "A migration waits for a backup or another job of libvirt."
        JobAborted "job-aborted" Warning "A host that is shutting down has aborted such a job, so that the guest can migrate."
        MigrationSwitched "migration-switched" Notice "The memory of a VM has reached the target. The text has the guest's pause."
        Balances "balances" Notice "A VM migrates to even out the load."
        StopsForPatch "stops-for-patch" Notice "A VM that cannot migrate is shut down for `belay patch --restart-vms`."
        MigrationFailed "migration-failed" Error "A migration failed."
        RecoveryDecided "recovery-decided" Notice "The recovery policy says what follows from a failure."
        Killed "killed" Warning "A VM was switched off, because its guest did not shut down."
        Enabled "enabled" Notice "An administrator enabled it."
        Disabled "disabled" Notice "It is disabled, by an administrator or because its guest was saved or powered off."
        Stopped "stopped" Notice "It is stopped, as an administrator asked."
        Starting "starting" Notice "A host starts it."
        Started "started" Notice "It runs."
        StartFailed "start-failed" Error "A host could not start it."
        UndoFailed "undo-failed" Critical "A host could not start it, and could not take back what it had started."
        Stopping "stopping" Notice "A host stops it."
        StopFailed "stop-failed" Critical "A host could not stop it."
        StopWithdrawn "stop-withdrawn" Warning "A stop did not reach libvirt, so the VM keeps running."
        MovedAway "moved-away" Critical "A VM was migrated by hand to a host that is no member."
        Adopted "adopted" Notice "It was found running, and Belay manages it there."
        Migrating "migrating" Notice "A VM migrates."
        Migrated "migrated" Notice "A VM has migrated."
        Stays "stays" Notice "A VM runs on at the source of its migration."
        EndedWithHost "ended-with-host" Warning "It ended with its host, which is proven down."
        StoppedForRestart "stopped-for-restart" Info "It is stopped, and is to be started again."
    }
    Blocked {
        StaysFailed "stays-failed" Critical
            "A failed service waits for an administrator, because its host is not fenced."
        StartWaits "start-waits" Warning "It cannot be started yet."
        RestartPaused "restart-paused" Warning "A VM crashes again and again, so its next start follows a pause."
        NoHostCouldStart "no-host-could-start" Error "All hosts failed to start it. Belay tries again later."
        NoFenceMethod "no-fence-method" Critical "A lost host has no fence method."
        SwitchOnGivenUp "switch-on-given-up" Error "All attempts to switch a fenced host on failed."
        DrainBlocked "drain-blocked" Warning "A host cannot be drained."
    }
    Request {
        HostsPowerOff "hosts-power-off" Warning "The shutdown of the cluster has reached its hosts."
        LockManagerWaits "lock-manager-waits" Notice "The lock manager waits until a host is proven down."
        UnfencingRequested "unfencing-requested" Notice "An administrator asked a host to unfence itself."
        ModeChanged "mode-changed" Notice "An administrator changed the mode of a host, for example to maintenance."
        Requested "requested" Notice "An administrator made a request for a VM or service."
        RequestRefused "request-refused" Info "The cluster refused such a request."
        ShutdownRequested "shutdown-requested" Warning "An administrator shuts the cluster down."
        ShutdownOver "shutdown-over" Notice "The shutdown of the cluster is over."
        Locked "locked" Warning "An administrator locked the services."
        Unlocked "unlocked" Notice "An administrator unlocked them."
        Disarmed "disarmed" Critical "An administrator disarmed the cluster."
        Armed "armed" Notice "The cluster is armed again."
    }
    Config {
        ConfigIgnored "config-ignored" Warning "The cluster ignored a host's configuration."
        ConfigChanged "config-changed" Notice "An administrator changed the configuration."
        ConfigInForce "config-in-force" Notice "A version of the configuration is in force."
        ServiceAdded "service-added" Info "A VM or service was added to the configuration."
        ServiceRemoved "service-removed" Warning "A VM or service was removed from the configuration."
        CorosyncConfNotWritten "corosync-conf-not-written" Error "A host could not write `corosync.conf`."
        CorosyncConfNotRead "corosync-conf-not-read" Error "corosync did not take the new `corosync.conf`."
        CorosyncConfInUse "corosync-conf-in-use" Notice "corosync uses the new `corosync.conf` on all hosts."
        CorosyncConfTakenOver "corosync-conf-taken-over" Notice "An administrator let Belay write `corosync.conf`."
        DefinitionReverted "definition-reverted" Notice "An administrator decided to keep a VM's definition in force."
        NameChanged "name-changed" Notice "An administrator has renamed a VM."
        Restored "restored" Notice "An administrator has restored a VM or a service from a backup."
        DefinitionInForce "definition-in-force" Notice "A version of a VM's definition is in force."
        DiskChosen "disk-chosen" Notice "An administrator chose the file of a VM's disk."
        StateLost "state-lost" Critical "The cluster has lost its state, and begins again from a configuration."
        ProtocolInForce "protocol-in-force" Notice "All hosts are upgraded, and a newer protocol is in force."
        SecretsRenewed "secrets-renewed" Notice "All hosts have new secrets."
        RenewalRequested "renewal-requested" Notice "An administrator asked for new secrets."
        RenewalFailed "renewal-failed" Error "A host could not take the new secrets."
        PatchRequested "patch-requested" Notice "An administrator began, resumed or ended `belay patch`, or skipped a host."
        PatchStep "patch-step" Notice "`belay patch` begins a step for a host."
        PatchPaused "patch-paused" Error "`belay patch` has paused, and waits for an administrator."
        PatchEnded "patch-ended" Notice "`belay patch` has ended."
        DisabledByUpgrade "disabled-by-upgrade" Warning "A service that the former version ignored is disabled."
    }
    Guard {
        FrozenByGuard "frozen-by-guard" Critical
            "Belay froze a VM or service, because a decision would have broken a promise."
        DecisionRefused "decision-refused" Critical "Belay refused a decision of its own about a host."
    }
}
V0_4 {
    Service {
        DiskLocked "disk-locked" Warning "A VM cannot start until a lock on its disk is released."
    }
    Observation {
        LockRemoved "lock-removed" Notice "A host has removed the lock that an earlier copy of a VM left on a Ceph image."
        LockNotRemoved "lock-not-removed" Warning "A host starts a VM although its Ceph image may still be locked."
    }
}
}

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
        Quorate "quorate" Notice "The cluster has quorum. The text lists its members."
    }
    Member {
        DateAdjusted "date-adjusted" Info
            "The date that the cluster gives its events was adjusted to the hosts' clocks. Earlier events keep their dates."
        HostGivesUp "host-gives-up" Error
            "Belay has decided to fence a host that is still a member, because its storage hangs or fails, it could not stop a service, \
             or a VM is waiting for its unresponsive libvirt."
        HostStays "host-stays" Notice
            "Belay does not fence such a member after all, for example because a working VM cannot leave it, the other hosts would lose \
             quorum, or the fencing failed."
        HostEmptiedForFencing "host-emptied-for-fencing" Error
            "Belay is draining a faulty member before it fences it. The text names the fault, and how long the drain may take."
        HostExcluded "host-excluded" Warning
            "A host is no longer treated as a member, because it is about to be fenced for a fault or at an administrator's request."
        HostUnhealthy "host-unhealthy" Warning "A host has lost a guest network, has a memory or hardware problem, or keeps crashing."
        HostHealthy "host-healthy" Notice "A host's health problem has cleared."
        HostTrusted "host-trusted" Notice
            "An administrator ran `belay node trust`, so Belay no longer avoids the host for its current problems."
        TapPutBack "tap-put-back" Warning "A guest's tap device was detached from its bridge, and Belay has reattached it."
        StorageAnswers "storage-answers" Notice
            "Storage that hung on a host responds again, or no VM on that host is waiting for it any more."
        StorageHangs "storage-hangs" Error "A host's reads from the storage of its VMs hang or fail."
        HostLeft "host-left" Notice "A host left the cluster cleanly, and no VM is running there."
        DaemonLeft "daemon-left" Notice "`belayd` was stopped cleanly on a host. The VMs there keep running without supervision."
        CorosyncStopped "corosync-stopped" Notice
            "Corosync was stopped on a host. The VMs there keep running without supervision. Unless the host writes its \
             heartbeat, it is fenced after `daemon_grace`."
        DaemonLost "daemon-lost" Warning
            "`belayd` on a host has crashed or is unresponsive, but the host is still in the corosync ring."
        HostLost "host-lost" Error "A host has stopped responding. Its VMs may still be running."
        HostLeftOut "host-left-out" Error "A host cannot take part in the cluster, because its version of Belay is incompatible."
        HostMayBeBack "host-may-be-back" Warning
            "A host may have come back without the cluster noticing, so the earlier proof that it is down is no longer valid."
        LeftWithLocks "left-with-locks" Warning
            "A host left the corosync ring before its lock manager (DLM) had stopped, so it is treated as lost."
        DaemonAnswers "daemon-answers" Notice
            "`belayd` on a host responds again, after it was unresponsive or had announced that corosync would stop."
        HostLeaves "host-leaves" Notice
            "A host has announced that it is leaving, for example because it is shutting down or `belayd` is stopping."
        HypervisorAnswers "hypervisor-answers" Notice "libvirt on a host responds again."
        HypervisorSilent "hypervisor-silent" Error "libvirt on a host is unresponsive."
        HypervisorRestarts "hypervisor-restarts" Warning "Belay is restarting an unresponsive libvirt. The guests keep running."
        StoreNotWritable "store-not-writable" Error "A host cannot write its store, which is its copy of the cluster's state."
        StoreWritable "store-writable" Notice "A host can write its store again."
        HostEmpty "host-empty" Notice "A drain has finished: no VM is left on the host."
        BackFromSplit "back-from-split" Error
            "A host has rejoined after a network partition in which it had quorum too. Belay stops the VMs and services that it should \
             not be running."
        HostJoined "host-joined" Notice "A host has joined or rejoined the cluster, or its `belayd` was restarted."
    }
    Fence {
        LostHostRemoved "lost-host-removed" Warning "A lost host was removed from the configuration, so Belay considers it off."
        HostAssumedOff "host-assumed-off" Warning
            "Belay assumes that a host which has never joined is off, because `clean_start` is set."
        FencingDecided "fencing-decided" Warning "Belay has decided to fence a host. The text says when and why."
        FencingAverted "fencing-averted" Notice
            "The fencing of a host was cancelled, because the host has come back, or has stayed a member after a failed attempt."
        FencingAttempted "fencing-attempted" Warning "A member has begun an attempt to fence a host."
        HostFenced "host-fenced" Notice "A host was fenced, or was found to be off, so its VMs can start elsewhere."
        FencingFailed "fencing-failed" Error "An attempt to fence a host failed. Belay retries."
        FencingRequested "fencing-requested" Warning "An administrator asked to fence a host."
        RequestedFencingFailed "requested-fencing-failed" Error
            "A host that an administrator asked to fence was not fenced."
        AnswersAfterOff "answers-after-off" Warning "A host still responds, although its fence device has reported that it is off."
        WrongFenceDevice "wrong-fence-device" Critical
            "A host has kept running although it was considered off or reset, or the host that was fencing it went down instead. \
             Its fence method may have powered off another machine."
        LostHostIsOn "lost-host-is-on" Notice "The fence device of a lost host reports that the host is powered on."
        LinksDown "links-down" Notice "Corosync on a lost host does not respond on any link."
        LinksUp "links-up" Warning "Corosync on a lost host still responds on a link, so the host may only have been too slow."
        AgentOutput "agent-output" Info "The output of a fence agent that failed. `belay top` and the console do not show this event."
        SwitchOnRequested "switch-on-requested" Notice "An administrator asked to power a host on."
        SwitchingOn "switching-on" Notice "A member has begun to power a fenced host on again."
        SwitchedOn "switched-on" Notice "A fenced host was powered on again."
        SwitchOnFailed "switch-on-failed" Warning "An attempt to power a fenced host on failed."
        HostStaysOff "host-stays-off" Warning "Belay does not power a fenced host on again. The text says why."
        PartlySwitchedOn "partly-switched-on" Warning "A host has rejoined before all its power supplies were switched on again."
        WatchdogArmed "watchdog-armed" Info "A host has armed its watchdog, and will reset itself if it loses its lease."
        ResetByWatchdog "reset-by-watchdog" Warning "A host reports after its boot that its watchdog had reset it. The text says why."
        Unfencing "unfencing" Info "A host has begun to unfence itself, which restores its access to the storage."
        Unfenced "unfenced" Notice "A host has unfenced itself, and has access to its storage."
        UnfencingFailed "unfencing-failed" Error "A host could not unfence itself. It keeps retrying."
        MayBeCutOff "may-be-cut-off" Warning "A host came back while it was being fenced, and may be cut off from its storage."
        ConfirmedOff "confirmed-off" Warning "An administrator confirmed that a host is off, or cut off from its storage."
    }
    Observation {
        StateCannotFollow "state-cannot-follow" Warning
            "A VM's TPM state, UEFI variables or snapshots cannot be replicated to the other hosts."
        SnapshotsRefused "snapshots-refused" Warning "libvirt has rejected the metadata of a VM's snapshots and checkpoints."
        DefinitionKept "definition-kept" Notice
            "The cluster had no definition of a running VM, and has stored the one with which it is running."
        DefinitionDiffers "definition-differs" Warning "A VM's definition in libvirt on a host differs from the cluster's."
        DefinitionSetAside "definition-set-aside" Warning
            "A VM starts without a change that was made in libvirt. The cluster keeps that change for `belay vm adopt`."
        DisksChanged "disks-changed" Notice "A VM now uses different disk images, for example after a snapshot."
        Saved "saved" Notice "An administrator saved a VM with `virsh`."
        PoweredOff "powered-off" Notice "A guest powered itself off, and stays off until it is started."
        Died "died" Warning "A VM crashed or exited unexpectedly."
        Missing "missing" Warning
            "A VM is no longer on its host, for example after a migration with `virsh`. Belay asks the other hosts whether they are \
             running it."
        NothingToStop "nothing-to-stop" Notice
            "A VM or service that Belay wanted to stop was not running on its host. Belay asks the other hosts whether they are running \
             it."
        CopyFound "copy-found" Critical "A VM or service was found running on a host where it should not be."
        RunsTwice "runs-twice" Critical "A VM or service is running both on its own host and on a second one."
        CopyGone "copy-gone" Notice "An unexpected copy of a VM or service is no longer running."
        LostInMigration "lost-in-migration" Error "After a migration, the VM is running on neither the source nor the target."
        PanickedAndRestarted "panicked-and-restarted" Warning "A guest had a kernel panic, and libvirt has restarted it."
        Panicked "panicked" Warning "A guest had a kernel panic."
        Hangs "hangs" Warning "A guest or its QEMU process hangs, or its health check (`status_program`) is failing."
        EndedForHang "ended-for-hang" Warning "Belay is stopping a hung VM in order to recover it, as `guest_hang` specifies."
        Rebooted "rebooted" Info "A guest rebooted itself."
        RunsNormally "runs-normally" Notice "A VM or service is running normally again after a hang, a pause or another fault."
        ResourceFailed "resource-failed" Warning "A resource of a service failed."
        RemainsGone "remains-gone" Notice "The resources that a failed stop had left on a host are no longer active."
        RunsWhole "runs-whole" Notice "All resources of a service are running again."
        RunsInPart "runs-in-part" Warning "A service is running without some of its resources."
        ResourceInTheWay "resource-in-the-way" Error "A host is using the IP address or device of a service that it does not run."
        ResourceReleased "resource-released" Notice "A host has released the IP address or device of a service that it does not run."
        ResourcesNotChanged "resources-not-changed" Warning
            "A host failed to start, stop or reconfigure individual resources of a service."
        ResourcesChanged "resources-changed" Notice "A host started, stopped or reconfigured individual resources of a service."
        Paused "paused" Notice "An administrator paused a VM, or its guest suspended itself."
        Troubled "troubled" Warning "A VM is paused because of a fault, has I/O errors, or is in an unknown state."
    }
    Service {
        FailsBack "fails-back" Notice "A VM or service is moving to a host that it prefers (failback)."
        AvoidsHost "avoids-host" Notice
            "A VM or service restarts on another host, because its own has run out of memory or cannot take it."
        StopsForShutdown "stops-for-shutdown" Notice "A VM or service is being stopped, because the cluster is shutting down."
        DependencyGone "dependency-gone" Warning
            "A VM or service is being stopped, because the one that it depends on is no longer running."
        StopsBeforeDependency "stops-before-dependency" Notice
            "A VM or service is being stopped first, because the one that it depends on is about to stop."
        Relocates "relocates" Notice "A VM or service is being relocated: it stops if it is running, and starts on another host."
        MakesRoom "makes-room" Warning "A VM or service has to leave its host, which an exclusive one with a higher priority needs."
        Frozen "frozen" Notice "An administrator froze a VM or service."
        Unfrozen "unfrozen" Notice "An administrator unfroze a VM or service."
        RemainsEndedWithHost "remains-ended-with-host" Notice
            "The resources that a failed stop had left on a host are released, because that host is proven down."
        MigrationCancelled "migration-cancelled" Warning "Belay is cancelling a migration. The text says why."
        MigrationPostponed "migration-postponed" Notice "A migration is waiting for a backup or another libvirt job."
        JobAborted "job-aborted" Warning
            "A host that is shutting down has aborted a backup or another libvirt job, so that the VM can migrate."
        MigrationSwitched "migration-switched" Notice
            "A migrating guest has switched over to the target host. The text gives its downtime."
        Balances "balances" Notice "A VM is being migrated to balance the load."
        StopsForPatch "stops-for-patch" Notice "A VM that cannot migrate is being shut down for `belay patch --restart-vms`."
        MigrationFailed "migration-failed" Error "A migration failed."
        RecoveryDecided "recovery-decided" Notice
            "Belay has applied the recovery policy after a failure, and restarts, relocates or disables the VM or service."
        Killed "killed" Warning "A VM was killed, because its guest did not shut down."
        Enabled "enabled" Notice "An administrator enabled a VM or service."
        Disabled "disabled" Notice
            "A VM or service was disabled by an administrator, or because its guest was saved or powered itself off."
        Stopped "stopped" Notice "A VM or service has stopped at an administrator's request."
        Starting "starting" Notice "A host is starting a VM or service."
        Started "started" Notice "A VM or service has started."
        StartFailed "start-failed" Error "A VM or service failed to start on a host."
        UndoFailed "undo-failed" Critical "A start failed, and the host could not stop the parts that it had already started."
        Stopping "stopping" Notice "A host is stopping a VM or service."
        StopFailed "stop-failed" Critical "A VM or service failed to stop, and may still be running."
        StopWithdrawn "stop-withdrawn" Warning "A request to stop a VM did not reach libvirt, so the VM keeps running."
        MovedAway "moved-away" Critical "A VM was migrated without Belay, and no member of the cluster reports running it."
        Adopted "adopted" Notice "A VM or service was found running, and Belay now manages it on that host."
        Migrating "migrating" Notice "A live migration has begun."
        Migrated "migrated" Notice "A live migration has finished, and the VM is running on the target host."
        Stays "stays" Notice "A migration did not complete, and the VM keeps running on the source host."
        EndedWithHost "ended-with-host" Warning "A VM or service is considered stopped, because its host is proven down."
        StoppedForRestart "stopped-for-restart" Info "A VM or service has stopped, and Belay will start it again."
    }
    Blocked {
        StaysFailed "stays-failed" Critical
            "A service that failed to stop needs an administrator, because Belay does not fence its host."
        StartWaits "start-waits" Warning "A VM or service cannot start yet. The text says why."
        RestartPaused "restart-paused" Warning "A VM is in a crash loop, so Belay delays its next restart."
        NoHostCouldStart "no-host-could-start" Error
            "A VM or service failed to start on all eligible hosts. Belay retries with exponential backoff."
        NoFenceMethod "no-fence-method" Critical
            "A lost host has no fence method, so its VMs stay down until it returns or you confirm that it is off."
        SwitchOnGivenUp "switch-on-given-up" Error "All attempts to power a fenced host on have failed."
        DrainBlocked "drain-blocked" Warning "A host cannot be drained completely. The text says what remains there."
    }
    Request {
        HostsPowerOff "hosts-power-off" Warning "A cluster shutdown has reached its last step, in which the hosts power off."
        LockManagerWaits "lock-manager-waits" Notice "The lock manager (DLM) is waiting until a host is proven down."
        UnfencingRequested "unfencing-requested" Notice "An administrator asked a host to unfence itself."
        ModeChanged "mode-changed" Notice "An administrator or `belay patch` changed the mode of a host, for example to maintenance."
        Requested "requested" Notice "An administrator made a request for a VM or service, for example to migrate it."
        RequestRefused "request-refused" Info "The cluster refused a request for a VM or service."
        ShutdownRequested "shutdown-requested" Warning "An administrator or a UPS asked to shut the cluster down."
        ShutdownOver "shutdown-over" Notice "A cluster shutdown has finished or was cancelled."
        Locked "locked" Warning "An administrator ran `belay lock`, so stopped VMs and services do not start."
        Unlocked "unlocked" Notice "An administrator ran `belay unlock`."
        Disarmed "disarmed" Critical "An administrator suspended fencing and failover with `belay disarm`."
        Armed "armed" Notice "Fencing and failover are enabled again after `belay disarm`."
    }
    Config {
        ConfigIgnored "config-ignored" Warning "The cluster rejected the `cluster.conf` of a host. The text says why."
        ConfigChanged "config-changed" Notice "An administrator changed the configuration."
        ConfigInForce "config-in-force" Notice "A new version of the configuration is active."
        ServiceAdded "service-added" Info "A VM or service was added to the configuration."
        ServiceRemoved "service-removed" Warning "A VM or service was removed from the configuration."
        CorosyncConfNotWritten "corosync-conf-not-written" Error "A host could not write `corosync.conf`."
        CorosyncConfNotRead "corosync-conf-not-read" Error "Corosync could not load the new `corosync.conf`."
        CorosyncConfInUse "corosync-conf-in-use" Notice "Corosync uses the new `corosync.conf` on all hosts."
        CorosyncConfTakenOver "corosync-conf-taken-over" Notice
            "An administrator let Belay replace a hand-written `corosync.conf` with a generated one."
        DefinitionReverted "definition-reverted" Notice
            "An administrator discarded a change that was made in libvirt, and kept the VM's active definition."
        NameChanged "name-changed" Notice "An administrator has renamed a VM."
        Restored "restored" Notice "An administrator has restored a VM or a service from a backup."
        DefinitionInForce "definition-in-force" Notice "A new version of a VM's definition is active."
        DiskChosen "disk-chosen" Notice "An administrator chose the image of a VM's disk with `belay vm use-disk`."
        StateLost "state-lost" Critical "No host could read its store, so the cluster has started afresh from `cluster.conf`."
        ProtocolInForce "protocol-in-force" Notice "All hosts are upgraded, and the cluster has switched to a newer protocol."
        SecretsRenewed "secrets-renewed" Notice "`belay renew` has finished: all hosts have the new keys and certificates."
        RenewalRequested "renewal-requested" Notice "An administrator asked to rotate the keys and certificates with `belay renew`."
        RenewalFailed "renewal-failed" Error "The rotation of the keys and certificates has failed on a host."
        PatchRequested "patch-requested" Notice
            "An administrator started, resumed or aborted a rolling update (`belay patch`), or skipped a host."
        PatchStep "patch-step" Notice "A rolling update has reached its next step for a host."
        PatchPaused "patch-paused" Error "A rolling update has paused, and is waiting for an administrator."
        PatchEnded "patch-ended" Notice "A rolling update has finished or was aborted."
        DisabledByUpgrade "disabled-by-upgrade" Warning
            "A service that the previous version of Belay ignored was disabled by the upgrade, so that it does not start unexpectedly."
    }
    Guard {
        FrozenByGuard "frozen-by-guard" Critical
            "Belay froze a VM or service, because a decision about it failed an internal safety check. This is a bug in Belay."
        DecisionRefused "decision-refused" Critical
            "Belay discarded a decision about a host, because it failed an internal safety check. This is a bug in Belay."
    }
}
V0_4 {
    Fence {
        HostStillWrites "host-still-writes" Warning "A host is cut off from the cluster, but its heartbeat on the storage advances."
        HostIsSilent "host-is-silent" Info "The heartbeat of a lost host has stopped on the storage too."
        HeartbeatUnchecked "heartbeat-unchecked" Notice
            "Belay cannot check the heartbeat of a lost host on every witness, so it relies on fencing alone."
        ProofVetoed "proof-vetoed" Error
            "A host has kept writing its heartbeat after a fence device, its watchdog or an administrator declared it off."
        HandOverRequested "hand-over-requested" Warning
            "A host that is cut off could not be fenced, so the members ask it through the storage to stop its VMs."
        HandedOver "handed-over" Notice "A host that is cut off has confirmed that its VMs have stopped, so they can start elsewhere."
    }
    Member {
        WitnessCreated "witness-created" Info "Belay has created a witness beside the disks of VMs."
        WitnessRetired "witness-retired" Info "Belay has stopped using a witness that it had created."
    }
    Service {
        DiskLocked "disk-locked" Warning "A VM cannot start until a lock on its disk is released."
    }
    Observation {
        LockRemoved "lock-removed" Notice "Belay has removed a stale lock that an earlier copy of a VM had left on a Ceph image."
        LockNotRemoved "lock-not-removed" Warning
            "A VM is starting although its Ceph image may still be locked, so the guest may be unable to write."
    }
}
V0_5 {
    Fence {
        NfsLocksKept "nfs-locks-kept" Notice
            "Belay cannot safely release the NFS locks of a fenced host this time, so its VMs wait for the server's lease."
    }
}
V0_6 {
    Fence {
        LeaseRevoked "lease-revoked" Notice
            "The members tell a lost host through the witness that it must stop feeding its watchdog."
    }
}
}

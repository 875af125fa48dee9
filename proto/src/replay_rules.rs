//! The rules that an old store lacks. **Each of them holds in every running cluster.**
//!
//! A store has a snapshot and the entries after it, whose outcomes name the decisions that were made then. If today's
//! rules chose another host even once, all later outcomes for that VM would be ignored. So the store is replayed without
//! the rules that are newer than it, and only then raised to a protocol that has them all. To read today's behaviour,
//! take each `has(ReplayRule::…)` for true.
//!
//! The name of a rule says what the behaviour is. Its comment describes the **old** behaviour, in the past tense. Each
//! rule has a log in `tests/data/tails` that leads to another state if it is forced open.

use crate::Protocol;
use crate::protocol::Gate;

macro_rules! rules {
    ($($protocol:ident { $($(#[doc = $old:literal])+ $rule:ident,)+ })+) => {
        /// A behaviour that a release has introduced. The description of each says what happened without it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ReplayRule {
            $($($(#[doc = $old])+ $rule,)+)+
        }

        impl ReplayRule {
            /// All rules.
            pub const ALL: &[Self] = &[$($(Self::$rule,)+)+];

            const fn first_protocol(self) -> Protocol {
                match self {
                    $($(Self::$rule)|+ => Protocol::$protocol,)+
                }
            }
        }
    };
}

impl Gate for ReplayRule {
    fn holds_in(self, protocol: Protocol) -> bool {
        #[cfg(debug_assertions)]
        if protocol.is_outdated() && FORCED.get() == Some(self) {
            return true;
        }
        protocol.includes(self.first_protocol())
    }
}

#[cfg(debug_assertions)]
thread_local! {
    static FORCED: std::cell::Cell<Option<ReplayRule>> = const { std::cell::Cell::new(None) };
}

#[cfg(debug_assertions)]
impl ReplayRule {
    /// For tests: runs `replay` as if the old behaviour of this rule had been deleted.
    #[doc(hidden)]
    pub fn forced_open<R>(self, replay: impl FnOnce() -> R) -> R {
        FORCED.set(Some(self));
        let result = replay();
        FORCED.set(None);
        result
    }
}

rules! {
    // From release 0.2. A cluster stayed at this protocol for as long as `AllHostsVote` would have cost it the quorum.
    LOCAL_STATE {
        /// A dependant waited for any start of the service that it needs, also on a host whose libvirt does not answer.
        DependantsMindHypervisors,
        /// The cluster did not record where a VM ran last, and a TPM, UEFI variables and snapshots stayed there.
        LocalStateFollows,
        /// A new definition that matched the one in the owner's libvirt was assumed to be what the VM is running with.
        NewDefinitionsAreNotRunning,
        /// The guard refused a start while a host that had been probed for the service was lost, whatever that host had
        /// answered.
        GuardsTakeProofOfSilentHosts,
        /// Belay started a stopped VM although an administrator might be starting it through libvirt on its last host.
        StartsByHandAreForbidden,
        /// A guest that panicked while its VM was frozen was not recovered when it was unfrozen.
        PanicsAreRecoveredAfterFreeze,
    }
    // The other rules of release 0.2.
    SERVICES {
        /// A host did not vote before it had joined, and a change of votes needed only the new majority.
        AllHostsVote,
        /// A dependant waited for a start on a host whose daemon is away.
        DependantsMindAbsentHosts,
        /// A departing host kept waiting for the target of a migration, even if that was lost or unresponsive.
        LeavingHostsEndLostMigrations,
        /// After all placement attempts had failed, a group could gather on a host that had already been tried.
        GroupsAvoidTriedHosts,
        /// After a fencing on request had failed, a lost host was fenced without its delay.
        FailedRequestsRestoreFenceDelay,
        /// After the loss of all stores, the services of the hosts' files started at once.
        ServicesWaitAfterLostState,
        /// A host that was proven down kept that proof when it came back as an incompatible member.
        LeftOutHostsAreNotDown,
        /// The cluster kept relying on the watchdog of an incompatible member.
        LeftOutHostsAreAskedForWatchdog,
        /// A host that had returned unfenced itself while a member was still fencing it.
        UnfencingWaitsForFencing,
        /// The hosts that may have a copy were not listed among those that a start is waiting for.
        StartsAwaitSuspects,
        /// Every view was treated as a membership change, and a member that had been unresponsive as one that joins.
        SameMembersAreNoChange,
        /// A fence test did not notice that another host was lost in place of its victim.
        WrongVictimsAreNoticed,
        /// The cluster kept using a fence method that had not powered its host off, and trusted a test of another
        /// outlet.
        WrongDevicesAreRemembered,
        /// Working corosync links were reported as a sign of a false alarm, even for a host that was being fenced on
        /// request or because its storage hung.
        ExpectedSignsOfLifeAreIgnored,
        /// After a jump of a wall clock, a proof from before a host's loss could satisfy a lock manager's request.
        LockManagersNeedNewProof,
        /// A new configuration was not compared with the old one for what it does to fencing.
        ChangesOfFencingAreChecked,
        /// A fence method that works only after a kernel crash was considered protection for its host.
        DumpsAreNoProtection,
        /// There was no cluster shutdown, and a stop that a host had made without quorum was ignored.
        ClustersShutDown,
        /// A VM did not prefer the restarted host that may have its newest TPM and UEFI variables.
        RestartedHostsKeepTheirVms,
        /// A service started with its own priority, even if a more important one depended on it.
        DependantsLendPriority,
        /// A host with an extra copy of a VM could leave as an empty one.
        CopiesKeepHostsFromLeaving,
        /// The plans ran once per entry, instead of repeating until nothing more is decided.
        PlansRepeat,
        /// The guard refused a migration that joins another service of the group while the group was still split.
        GroupsGatherOneByOne,
        /// Records did not say for which host a start waits, and the plans examined all services after each entry.
        LongQueuesKeepTheirHosts,
        /// Storage fencing of a host continued even if the others had come to need its vote, and any change in its
        /// storage report cancelled it.
        GivingUpCanBeTakenBack,
        /// The cluster ignored each `<service>`.
        ServicesRun,
    }
    // From release 0.3.
    V0_3 {
        /// A migration could use up the whole shutdown timeout.
        ShutdownsCancelMigrations,
        /// Belay did not recognise a VM that was renamed in libvirt.
        VmsAreKnownByUuid,
        /// A start discarded an administrator's changes in libvirt, and the defaults that libvirt had chosen last time.
        VmsComeBackAsTheyWere,
        /// The guard refused to resume a guest after a migration while the service that it needs was down.
        HaltedGuestsResumeWithoutDependency,
        /// With `two_node`, a new boot id of an incompatible member was taken as proof that it runs nothing.
        PairsDistrustLeftOutHosts,
        /// The recorded start of a two-node partition could move forward while the partition lasted.
        SplitsKeepTheirBeginning,
        /// When locating a VM, Belay trusted answers from before a migration of that VM.
        MigratedCopiesAreSought,
        /// A VM whose host was lost during its first start counted as never run, so an older TPM could be used.
        FirstStartsMayHaveRun,
        /// The failback of a VM named the host's last maintenance as its cause. A stop for a departing host, and a
        /// start after `belay stop`, named only the VM's own last event.
        CausesAreDirect,
        /// With `two_node`, a start continued after a partition, although the other host may have decided one too.
        SplitsHoldStarts,
        /// With `two_node`, each entry had to be on a disk, and a returning host was assumed to run what the state
        /// said.
        PairsGoOnWithoutDisk,
        /// With `two_node`, a crashed VM that was to be relocated waited for a host whose daemon was stopped.
        PairsRestartInPlace,
        /// A stop that had failed was not repeated.
        FailedStopsAreRepeated,
        /// No host checked whether a guest or its QEMU hangs, and a disk error was remembered beyond the guest's
        /// reboot.
        GuestsAreWatched,
        /// The crashes of a VM were not counted, and each restart began at once, without backoff.
        CrashLoopsPause,
        /// A host that was to be fenced for its hanging storage exited its daemon, and did not restart it.
        HostsVoteUntilFenced,
        /// A host was fenced for its storage only if a started VM hung there, and even if most hosts had the same
        /// fault.
        StorageTroubleIsWeighed,
        /// Placement ignored the health of hosts: their networks, hardware, past losses and systemd units.
        HostHealthCounts,
        /// VMs waited for an unresponsive libvirt without a timeout. A migration could begin on such a host, and could
        /// not be resolved without an answer from its target.
        SilenceHasAnEnd,
        /// The status of a fence method that seemed to control the wrong host was not read, and a new boot after a
        /// fencing on request did not clear the suspicion.
        EvidenceClearsDevices,
        /// Fencing attempts and requests continued after all daemons had been down.
        FencingBeginsAnew,
        /// A host that returned while it was being fenced waited for `fence_node -U`, and one that had been fenced
        /// waited for a manual reboot.
        ReturnedHostsUnfence,
        /// A member that was leaving fenced no host.
        LeavingMembersFence,
        /// The event about a failed attempt to switch a host on had the output of the agent.
        AgentOutputIsApart,
        /// When a daemon rejoined, the cluster stopped relying on its watchdog until it was armed anew.
        WatchdogsOutliveDaemons,
        /// When locating a VM, Belay did not probe its owner again at the end.
        OwnersAreAskedLast,
        /// A VM that crashed in the entry that adopted it restarted in place, even against a placement rule.
        AdoptedVmsArePlaced,
        /// A start continued although a copy had been found on another host before it began.
        StartsYieldToCopies,
        /// A host was considered unfenced although a delayed fence agent had closed its storage port since.
        LateFencingIsUndone,
        /// A host was considered impossible to fence if one of its power supplies was off.
        SuppliesMayBeOff,
        /// The process of a guest that a migration had left paused survived if the VM was stopped while it was missing.
        HaltedCopiesAreDestroyed,
        /// If both ends of a migration had a copy, the target's was destroyed, however old the answer of the source
        /// was.
        SourcesAreAskedAgain,
        /// A service could begin to move in the entry that started a dependant, and a guard then froze that one.
        StartsFollowTheirDependency,
        /// Each queued stop that a dependant refused took a pass of the plans, so the last ones waited for the next
        /// entry.
        RefusedStopsTakeNoPass,
        /// A disable that was queued while Belay located a VM cleared the alarm that the VM had left the cluster, so an
        /// enable started it a second time.
        LeavingTheClusterEndsRequests,
        /// A host shut down while Belay was locating a VM that was still there. A guard froze a paused guest that was
        /// to be resumed there.
        SearchesKeepTheirHost,
        /// A host that had shut down was considered lost if a frozen VM had exited there.
        EndedVmsLeaveHostsEmpty,
        /// No VM moved to even out the load, and records did not say when a VM had moved last.
        LoadIsBalanced,
        /// A VM stayed where it was when its failover domain changed, until a better host joined.
        DomainsActWhenSet,
        /// A host that shut down stopped a VM without trying to migrate it, if an earlier migration of it had failed.
        ShutdownsMigrateAnew,
        /// An enable that found leftovers of a failed stop had their host fenced, even twice within an hour.
        EnableFencesNoHost,
    }
    // From release 0.4.
    V0_4 {
        /// An administrator could confirm that a host was off while it was still a member of the corosync ring.
        RingMembersAreNotOff,
        /// Hosts did not report their addresses, so the locks of a dead host could not be told from those of other
        /// clients.
        HostsReportAddresses,
        /// The agent for Ceph's blocklist was given no addresses, so it could fence no host.
        BlocklistsFence,
        /// Three plans each decided by themselves to fence a member, and storage fencing ignored working guests, free
        /// memory and `belay lock`.
        FencingIsWeighed,
        /// A stop was ordered although libvirt was unresponsive, and the guest was then considered down although it was
        /// never asked to shut down.
        StopsNeedLibvirt,
        /// An expired watchdog deadline, `clean_start` and a late report of a fence device were accepted as proof
        /// although the host was in the ring.
        ProofsYieldToSignsOfLife,
        /// A fenced host that returned without a reboot left its method in use, and a VM that had run twice left no
        /// alarm.
        FalseProofsAreRemembered,
        /// A lost host could be removed with its services while it was in the ring, and a removal by command left them
        /// without a host.
        RemovalsAreChecked,
        /// Reports about fence devices named no port, and "off" was believed from an outlet that had never reported
        /// "on".
        NewOutletsAreVerified,
        /// With `two_node`, a copy was adopted before the host that was to start the VM had said whether it had done
        /// so.
        HeldStartsAskTheirOwner,
        /// A rolling update moved on to the next host before the VMs that it had stopped were running again.
        PatchWaitsForRestartedVms,
        /// A rolling update kept its host in maintenance although a service had no other host.
        PatchGivesItsHostBack,
        /// Checks that had found a problem were repeated only after 15 minutes.
        ChecksBackOff,
        /// With `two_node`, a late report from a discarded history made the cluster ignore the checks of that host.
        ChecksOfOtherHistoriesAreIgnored,
        /// No event said why a restart took place on another host.
        RecoveriesAreExplained,
        /// A host that had not yet reported what it runs held back starts only while it was a member.
        UnverifiedHostsHoldStarts,
        /// Wait reasons and the faults of VMs were stored as sentences.
        ReasonsAreData,
        /// Hosts did not report their CPU, huge pages and link, or what prevents the migration of a VM. Placement saw one
        /// pool of memory on each host, all of which VMs could use.
        HardwareCounts,
        /// `shutdown_timeout` expired even while the host's migrations were making progress.
        ShutdownsWaitForProgress,
        /// No half of a cluster could open a term, unless `two_node` let both do so.
        WitnessesVote,
    }
    // From release 0.5.
    V0_5 {
        /// A VM could start from an image that an undecided change in libvirt replaces, and the cluster did not record
        /// what such a change had missed.
        LeftImagesHoldStarts,
        /// A helping member or a later attempt took a host that was off already for one that Belay had switched off, and
        /// a successful fence test did not verify a changed outlet.
        SlowDevicesAreVerified,
        /// Hosts kept their watchdogs armed although they wrote to different copies of the tie-breaker.
        SplitTieBreakersDisarm,
        /// CPU features that only an older QEMU reports kept guests from migrating to an updated host.
        OnlyHardwareOfCpusCounts,
        /// A VM that was saved or shut down through libvirt stayed disabled when it was started through libvirt again.
        StartsInLibvirtEnable,
        /// A host stayed off if its BMC switched late, a member that switched itself off was noticed only in a first
        /// attempt, and a member was drained for a fencing that needs a kernel crash.
        BmcsMayFalter,
        /// A lost host was fenced or asked to hand over at once, however healthy, and could drop out again and again
        /// with its VMs.
        LostHostsGetTime,
        /// Four or more hosts kept their watchdogs armed although a half could not have won the tie-breaker, a host in
        /// standby kept its witnesses open, and the directory of the configured witness had an automatic one too.
        HalvesKeepTheirGuests,
        /// A VM that might have a copy on a third host could be sent to a host without room for it.
        SuspectsHideNoObstacle,
        /// A host whose libvirt hung was spared for an unmanaged VM that had exited since.
        ExitedGuestsSpareNoHost,
        /// The agent of a member that was cut off could close a host's storage port after that host had unfenced itself.
        LostAgentsAreOutwaited,
        /// A host that shut down stopped a VM as soon as its migration had failed once to each other host.
        RebootsRetryMigrations,
        /// A rolling update paused if the new version of Belay worded a known finding differently.
        FindingsAreComparedByKind,
        /// A check that had begun before a VM got other disks raised an alarm if a former image was deleted.
        NewDisksAreChecked,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_holds_in_the_oldest_protocol_that_runs() {
        let oldest = crate::Software::this_build().oldest;
        assert_eq!(ReplayRule::ALL.iter().find(|rule| !oldest.has(**rule)), None);
    }
}

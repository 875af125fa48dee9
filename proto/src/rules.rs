//! Each rule that members of an older release lack, with what they do instead.
//!
//! All members must draw the same conclusions from an entry, and a daemon must replay its store as it was written. So code that
//! decides differently than a release asks [`Protocol::has`] first. Nothing else compares protocols to choose a behaviour.
//!
//! A rule ends when the oldest protocol of [`Software::this_build`](crate::Software::this_build) has it. Then delete its line
//! here, and the old behaviour with it.

use crate::Protocol;

macro_rules! rules {
    ($($protocol:ident { $($(#[doc = $old:literal])+ $rule:ident,)+ })+) => {
        /// A way to decide that came with a protocol. The description of each says what happened without it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Rule {
            $($($(#[doc = $old])+ $rule,)+)+
        }

        impl Rule {
            #[cfg(test)]
            const ALL: &[Self] = &[$($(Self::$rule,)+)+];

            /// The first protocol that has it.
            pub(crate) const fn protocol(self) -> Protocol {
                match self {
                    $($(Self::$rule)|+ => Protocol::$protocol,)+
                }
            }
        }
    };
}

rules! {
    // Of the release 0.2.0. Its cluster has only these while it would lose its quorum by `AllHostsVote`.
    LOCAL_STATE {
        /// A dependant waited for any start of the service that it needs, also on a host whose libvirt does not answer.
        DependantsMindHypervisors,
        /// The cluster did not record where a VM ran last, and a TPM, UEFI variables and snapshots stayed there.
        LocalStateFollows,
        /// A text from the owner's libvirt counted as the one with which the VM runs.
        NewDefinitionsAreNotRunning,
        /// The guard refused a start while a host that was asked for the service counted as lost, whatever it had answered.
        GuardsTakeProofOfSilentHosts,
        /// Belay started a resting VM while libvirt might start it by hand on its last host.
        StartsByHandAreForbidden,
        /// A guest that panicked while it was frozen stayed so.
        PanicsAreRecoveredAfterFreeze,
        /// A member that could not read the state answered the round, and fell silent.
        MembersSayWhatTheyCannotRead,
    }
    // The other rules of the release 0.2.0.
    SERVICES {
        /// A host did not vote before it had joined, and a change of votes needed only the new majority.
        AllHostsVote,
        /// A dependant waited for a start on a host whose daemon is away.
        DependantsMindAbsentHosts,
        /// A host that leaves waited for the lost or silent target of a migration.
        LeavingHostsEndLostMigrations,
        /// After a search without result, a group could meet on a host that had been tried.
        GroupsAvoidTriedHosts,
        /// After a fencing on request had failed, a lost host was fenced without its delay.
        FailedRequestsRestoreFenceDelay,
        /// After the loss of all stores, the services of the hosts' files started at once.
        ServicesWaitAfterLostState,
        /// A host that was proven down kept that proof when it came back with a daemon that cannot follow.
        LeftOutHostsAreNotDown,
        /// The watchdog of a host that cannot follow still counted as armed.
        LeftOutHostsAreAskedForWatchdog,
        /// A host that was back opened its storage while a member still fenced it.
        UnfencingWaitsForFencing,
        /// The hosts that may have a copy were not among those that a start waits for.
        StartsAwaitSuspects,
        /// Each view counted as a change of the membership, and a member that had been silent as one that joins.
        SameMembersAreNoChange,
        /// A fence test did not notice that another host was lost in place of its victim.
        WrongVictimsAreNoticed,
        /// The cluster went on using a fence method that had not switched its host off, and trusted a test of another outlet.
        WrongDevicesAreRemembered,
        /// The links of a host that is fenced on request, or has given up, counted as a sign that it was lost by mistake.
        ExpectedSignsOfLifeAreIgnored,
        /// A wall clock that had jumped could let a proof from before a host's loss answer the lock manager.
        LockManagersNeedNewProof,
        /// A new configuration was not compared with the old one for what it does to fencing.
        ChangesOfFencingAreChecked,
        /// A method that works only after a crash of the kernel counted as protection.
        DumpsAreNoProtection,
        /// A watchdog got another timeout only with a restart of the daemon.
        WatchdogsChangeTheirTimeout,
        /// The cluster knew no shutdown of all hosts, and ignored a stop that a host had made alone.
        ClustersShutDown,
        /// A VM did not prefer the restarted host that may have its newest TPM and UEFI variables.
        RestartedHostsKeepTheirVms,
        /// A service started with its own priority, also if a more important one depends on it.
        DependantsLendPriority,
        /// After all daemons were down, the clock of any member set the time, and waits could end too soon.
        EarliestClockAfterOutage,
        /// A host with an extra copy of a VM could leave as an empty one.
        CopiesKeepHostsFromLeaving,
        /// With `two_node`, a host did not say through which rounds it had passed.
        SurvivorsNameTheirRounds,
        /// An entry had to fit into one message.
        LargeTextsTravelInParts,
        /// A snapshot travelled as it is, and its receiver said nothing meanwhile.
        SnapshotsAreCompressed,
        /// A host did not say which keys its corosync has.
        HostsReportTheirKeys,
        /// `corosync.conf` had shorter timeouts for pings, and left a second link to corosync's defaults.
        LinksHaveSafeTimeouts,
        /// The plans ran once for each entry.
        PlansRepeat,
        /// The guard refused a migration to one service of a group that is divided.
        GroupsGatherOneByOne,
        /// Records did not say for which host a start waits, and the plans weighed all services after each entry.
        LongQueuesKeepTheirHosts,
        /// A host gave up also if the others had come to need its vote, and a report on its storage ended that decision.
        GivingUpCanBeTakenBack,
        /// The cluster ignored each `<service>`.
        ServicesRun,
    }
    // Of the release 0.3.
    V0_3 {
        /// A migration could use up the time of a shutdown.
        ShutdownsCancelMigrations,
        /// Belay did not recognise a VM that was renamed in libvirt.
        VmsAreKnownByUuid,
        /// A start dropped what an administrator had changed in libvirt, and what libvirt had chosen at the last one.
        VmsComeBackAsTheyWere,
        /// A VM with a new name was a new VM.
        RenamedVmsKeepTheirPast,
        /// Only the VM's own host kept it defined, also if its TPM is on shared storage.
        SharedTpmsAreDefinedEverywhere,
        /// The guard refused to resume a guest after a migration while the service that it needs was down.
        HaltedGuestsResumeWithoutDependency,
        /// With `two_node`, the new boot of a host that cannot follow proved that it runs nothing.
        PairsDistrustLeftOutHosts,
        /// The time at which a split began could move while the split lasted.
        SplitsKeepTheirBeginning,
        /// A search trusted answers from before a migration of the VM.
        MigratedCopiesAreSought,
        /// A VM whose host was lost during its first start counted as never run, so an older TPM could be used.
        FirstStartsMayHaveRun,
        /// A member that was called silent waited for its next heartbeat.
        SilentMembersAnswerAtOnce,
        /// The return of a VM to its host named the host's last maintenance as its cause. A stop for a host that leaves, and a start
        /// after `belay stop`, named only the VM's own last event.
        CausesAreDirect,
        /// With `two_node`, a start went on after a split, although the other host may have decided one of its own.
        SplitsHoldStarts,
        /// With `two_node`, each entry had to be on a disk, and a host that returned counted as running what the state said.
        PairsGoOnWithoutDisk,
        /// With `two_node`, a VM that was to move after its death waited for a host whose daemon was stopped.
        PairsRestartInPlace,
        /// A stop that had failed was not repeated.
        FailedStopsAreRepeated,
        /// No host looked whether a guest or its QEMU hangs, and the error of a disk outlasted the guest's reboot.
        GuestsAreWatched,
        /// The crashes of a VM were not counted, and each restart began at once.
        CrashLoopsPause,
        /// A host that gave up ended its daemon for good.
        HostsVoteUntilFenced,
        /// A host gave up for its storage only if a started VM hung there, and also if most hosts had the same trouble.
        StorageTroubleIsWeighed,
        /// Placement ignored the networks, the hardware, the losses and the units of hosts.
        HostHealthCounts,
        /// VMs waited for a silent hypervisor without a limit. A migration could begin there, and did not end without its target.
        SilenceHasAnEnd,
        /// A fence method that seemed wrong was not read, and a new boot did not clear it after a fencing on request.
        EvidenceClearsDevices,
        /// Attempts and requests to fence went on after all daemons had been down.
        FencingBeginsAnew,
        /// A host that came back while it was being fenced waited for `fence_node -U`, and one that was fenced for a restart by hand.
        ReturnedHostsUnfence,
        /// A member that was leaving fenced no host.
        LeavingMembersFence,
        /// The event about a failed attempt to switch a host on had the output of the agent.
        AgentOutputIsApart,
        /// Belay switched on only hosts that it had fenced.
        HostsAreSwitchedOnByRequest,
        /// The return of a daemon ended the agreement about its watchdog.
        WatchdogsOutliveDaemons,
        /// The search for a VM did not ask its owner again.
        OwnersAreAskedLast,
        /// A VM that died in the entry that adopted it restarted in place, also against a rule.
        AdoptedVmsArePlaced,
        /// A start went on although a copy had been found on another host before it began.
        StartsYieldToCopies,
        /// A host counted as unfenced although a fence agent that ended late had closed its port since.
        LateFencingIsUndone,
        /// A host counted as one that no member could fence if one of its power supplies was off.
        SuppliesMayBeOff,
        /// The process of a guest that stood still since a migration stayed if the VM counted as missing, and was then stopped.
        HaltedCopiesAreDestroyed,
        /// If both ends of a migration had a copy, the target's was destroyed, however old the answer of the source was.
        SourcesAreAskedAgain,
        /// A service could begin to move in the entry that started a dependant, and a guard then froze that one.
        StartsFollowTheirDependency,
        /// Each queued stop that a dependant refused took a pass of the plans, so the last ones waited for the next entry.
        RefusedStopsTakeNoPass,
        /// A disable that had waited for the search ended the alarm about a VM outside of the cluster, so an enable started it twice.
        LeavingTheClusterEndsRequests,
        /// A host shut down during the search for a VM that was still there. A guard froze a halted guest that was to go on there.
        SearchesKeepTheirHost,
        /// A host that had shut down counted as lost if a frozen VM had ended there.
        EndedVmsLeaveHostsEmpty,
        /// No VM moved to even out the load, and records did not say when a VM had moved last.
        LoadIsBalanced,
        /// A VM stayed where it was when its failover domain changed, until a better host joined.
        DomainsActWhenSet,
        /// A host that shut down stopped a VM without an attempt, if an earlier migration of it had failed.
        ShutdownsMigrateAnew,
        /// An enable that found the remains of a failed stop had their host fenced, also twice within an hour.
        EnableFencesNoHost,
        /// No host reported a program that ran without its service, or the return of a link.
        IdleHostsWatchServices,
        /// Two events about modes and migrations had other words, and the end of maintenance counted VMs that had not left.
        ReturningVmsAreCounted,
        /// A webhook always got plain JSON, without headers.
        WebhooksHaveFormats,
        /// A fence device that said "off" of a member was an alarm, and still a proof when that host was lost.
        FalseOffBarsDevices,
    }
    // Of the release 0.4.
    V0_4 {
        /// An administrator could confirm that a host was off while it was still a member of the corosync ring.
        RingMembersAreNotOff,
        /// Hosts did not report their addresses, so the locks of a dead host could not be told from those of other clients.
        HostsReportAddresses,
        /// The agent for Ceph's blocklist was given no addresses, so it could fence no host.
        BlocklistsFence,
        /// A member was fenced even if Ceph or DRBD could not do without it.
        StorageMayNeedAHost,
        /// A VM started although another VM was using its disk.
        DisksAreClaimed,
        /// Three plans decided on their own to fence a member, and the one for hanging storage ignored working guests, memory and the lock.
        FencingIsWeighed,
        /// When the quorum returned, the hosts that were still absent were fenced at once.
        RegainedQuorumWaitsForHosts,
        /// A stop was ordered although libvirt did not answer, and the guest then counted as down although it was never asked to shut down.
        StopsNeedLibvirt,
        /// A watchdog's deadline, `clean_start` and a late report of a device counted although the host was in the ring.
        ProofsYieldToSignsOfLife,
        /// A fenced host that returned without a reboot left its method in use, and a VM that had run twice left no alarm.
        FalseProofsAreRemembered,
        /// A lost host could be removed with its services while it was in the ring, and a removal by command left them without a host.
        RemovalsAreChecked,
        /// Reports about fence devices named no port, and "off" counted from an outlet that had never said "on".
        NewOutletsAreVerified,
        /// With `two_node`, a copy was adopted although the host that was to start the VM had not said yet whether it had done so.
        HeldStartsAskTheirOwner,
        /// A fencing that did not take place always said that the host was back, and never that a fence agent might still act.
        AvertedFencingSaysWhy,
        /// A patch run went on to the next host before the VMs that it had stopped were running again.
        PatchWaitsForRestartedVms,
        /// A patch run kept its host in maintenance although a service had no other host.
        PatchGivesItsHostBack,
        /// A service started although its program was known to run on another host.
        RunningProgramsHoldStarts,
        /// A host whose resource agent was dead counted as ready for services.
        DeadAgentsTakeNoServices,
        /// Checks that had found a problem were repeated only after 15 minutes.
        ChecksBackOff,
        /// With `two_node`, a late report from a discarded history made the cluster ignore the checks of that host.
        ChecksOfOtherHistoriesAreIgnored,
        /// No event said why a restart took place on another host, and one said "1 restarts".
        RecoveriesAreExplained,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Software;

    #[test]
    fn no_rule_outlives_the_last_protocol_that_lacks_it() {
        let oldest = Software::this_build().oldest;
        assert_eq!(Rule::ALL.iter().find(|rule| oldest.has(**rule)), None);
    }

    #[test]
    fn rules_begin_only_with_protocols_that_can_be_in_force() {
        let in_force = [&Protocol::RELEASES[..], &[Protocol::LOCAL_STATE, Protocol::NEWEST]].concat();
        assert_eq!(Rule::ALL.iter().find(|rule| !in_force.contains(&rule.protocol())), None);
    }
}

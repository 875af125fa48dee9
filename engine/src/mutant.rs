//! Mutation testing for the simulator: deliberate bugs that show that its checks can detect real ones.
//!
//! Each [`Mutant`] removes one check, or takes a shortcut that a developer might plausibly take. The simulator enables
//! it and runs the seed or scenario listed for it in its table. The test fails if no invariant is violated, or if the
//! table has no row for the mutant. That means that the simulator lacks a kind of fault, an invariant or a scenario.
//!
//! Where a redundant second check would mask a mutant, the mutant removes both:
//!
//! * `HostsVoteForDaemons`: a daemon's view is checked before it proposes to open a term, and again when promises are
//!   counted.
//! * `SuspectsIgnored`: suspects are checked when a host is chosen, and again when the start is handed out.
//! * `FormerTermCounts`: the term is checked when acknowledgements are counted, and again when work is handed out.
//! * `FailedMigrationGoesOn`: a failed migration call is checked, and then both hosts are probed.
//! * `HungDaemonsActAtOnce`: both the node and its executors notice that the daemon has hung.
//! * `LateDeathCounts`: the owner probes again, and a start also yields to a copy that is found.
//!
//! Only that test enables the feature `mutants`. Without it, [`is`] is always `false`, and the compiler removes the
//! mutated branches.

macro_rules! mutants {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// A deliberate fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mutant {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Mutant {
            /// All mutants.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// What is wrong, in a sentence.
            #[must_use]
            pub fn sentence(self) -> &'static str {
                match self {
                    $(Self::$name => concat!($($doc),+).trim_ascii(),)+
                }
            }
        }
    };
}

mutants! {
    /// A victim's services start elsewhere as soon as a member begins to fence it.
    StartBeforeFenced,
    /// A host that was never seen counts as off.
    UnseenHostsAreDown,
    /// A joining host counts as empty before it has said what it runs.
    JoinersHaveNothing,
    /// A report about the fencing of an earlier loss proves this one.
    LateFenceOutcomeProves,
    /// An administrator can confirm that a host is off while it is in the ring.
    RingMemberIsConfirmedOff,
    /// A proof counts although the host still writes its heartbeat to the storage.
    HeartbeatsAreIgnored,
    /// The restart of a fenced host is announced to NFS servers although no witness has seen its heartbeat stop.
    NfsRestartNeedsNoSilence,
    /// The restart of a fenced host is announced under a name that another host has too.
    NfsTwinsAreAnnounced,
    /// An announcement is sent however late it is, even if its host has rejoined.
    NfsCallsAreNeverLate,
    /// A host that returns gets VMs while an announcement of its restart may still be on its way.
    NfsPauseIsSkipped,
    /// A host confirms a hand-over without having stopped its services.
    HandOverStopsNothing,
    /// Half of the cluster goes on without having claimed the witness.
    HalfNeedsNoClaim,
    /// Two members fence the same victim at once.
    TwoFencers,
    /// No member takes over if the one that should switch on a fenced host dies.
    SwitchOnDiesWithFencer,
    /// After a change of votes, the former hosts are not needed any more.
    FormerVotesForgotten,
    /// Services are placed on a host before it has access to its storage.
    StorageIsForgotten,
    /// The proof of an earlier loss tells lock managers that a host is down which has booted since.
    OldProofCounts,
    /// A host that was fenced gets its storage back without a restart.
    UnfencedWithoutRestart,
    /// A member that counted as silent and answers again is fenced.
    FenceWhoAnswers,
    /// A daemon that returns in the same boot counts as a restarted host that runs nothing.
    SameBootIsNewBoot,
    /// A member that leaves with its VMs running counts as empty.
    LeaveRunningIsClean,
    /// A dead daemon on a living host gets no grace period.
    NoDaemonGrace,
    /// The cluster's clock follows the clock of any host that joins.
    JoinersSetTheClock,
    /// One more restart in place is allowed than configured.
    MiscountRestarts,
    /// Restarts in place never expire.
    WindowNeverExpires,
    /// A snapshot forgets which services are frozen.
    SnapshotForgetsFrozen,
    /// Disabled services start after a power failure of the whole cluster.
    DisabledForgottenInPowerLoss,
    /// An outcome of an earlier epoch counts for the present one.
    LateOutcomeCounts,
    /// A new start is decided without a new epoch.
    StartWithoutNewEpoch,
    /// The exit code of a migration ends it.
    MigrationByExitCode,
    /// The target's answer alone ends a migration.
    MigrationByTargetOnly,
    /// A failed stop counts as a stop.
    FailedStopIsStopped,
    /// A service starts although a failed stop may have left a copy elsewhere.
    SuspectsIgnored,
    /// Of two copies, the owner's is destroyed.
    OwnersCopyDestroyed,
    /// A second copy is ignored.
    ExtraCopiesIgnored,
    /// A VM that was migrated away by hand starts again without a search.
    LocatingIsDead,
    /// A VM that disappeared for an unknown reason starts again without a search.
    MissingIsDead,
    /// A VM that was not there when it should be stopped counts as stopped, and the other hosts are not asked.
    NothingToStopIsStopped,
    /// A VM that died starts elsewhere although its owner did not probe again, however old the report is.
    LateDeathCounts,
    /// Lost hosts are not asked for a missing service.
    LostHostsAreNotAsked,
    /// A guest that may switch itself off is started again.
    GuestShutdownIsDeath,
    /// A second copy is destroyed before the owner has said that it has its own.
    CopyDestroyedUnasked,
    /// A service that died restarts on its host although another host has a copy.
    InPlaceBesideCopies,
    /// Each of two separated nodes starts services that ran on neither.
    TwoNodeBothStart,
    /// A restricted failover domain does not restrict.
    DomainIgnored,
    /// A host gets more VMs than it has memory for.
    CapacityIgnored,
    /// A migration takes no room at its target.
    TargetTakesNoRoom,
    /// Required affinity rules are ignored.
    AffinityIgnored,
    /// An exclusive service gets a host with other services.
    ExclusiveIgnored,
    /// Of two equally important exclusive services, one displaces the other.
    EqualsDisplaceEachOther,
    /// A service starts without its dependency.
    DependencyIgnored,
    /// A service keeps running without its hard dependency.
    DependantsRunOn,
    /// A service with `nofailback` leaves its host as soon as a better one joins.
    NofailbackIgnored,
    /// A failed migration to a better host is repeated again and again.
    FailbackRepeated,
    /// Services are placed on hosts in maintenance.
    MaintenanceIsForgotten,
    /// Hosts are fenced while the cluster is disarmed.
    DisarmedIsForgotten,
    /// The cluster stays disarmed after the time limit.
    DisarmedForEver,
    /// When the cluster is armed again, absent hosts are fenced without their grace period.
    ArmedWithoutDelay,
    /// A service that left a host for its maintenance does not return.
    HomeForgotten,
    /// VMs stay on a host that has lost their network.
    HealthMovesNothing,
    /// A service is placed on a host where a unit that it requires is not active.
    UnitsIgnored,
    /// A host is reported empty while services are left there.
    DrainedTooEarly,
    /// A host starts more services at once than allowed.
    StartSlotsIgnored,
    /// A host has more migrations at once than allowed.
    MigrationSlotsIgnored,
    /// A service that could not be migrated is not tried again.
    MovesNotTriedAgain,
    /// A frozen service is migrated to empty its host.
    FrozenIsMoved,
    /// A service that dies while frozen is recovered.
    FrozenIsRecovered,
    /// A locked service is started.
    LockIgnored,
    /// A service that died stays down until an administrator asks for it.
    DeathIgnored,
    /// A service's queued requests are lost with its owner.
    QueueDiesWithOwner,
    /// A repeated request is carried out again.
    RepeatedRequestRunsAgain,
    /// Entries apply without quorum.
    ApplyInquorate,
    /// A few daemons among many living hosts make a quorum.
    HostsVoteForDaemons,
    /// Work is handed out before a majority has the deciding entry on disk.
    ActBeforeCommit,
    /// A request is answered before a majority has the answer on disk.
    AnswerBeforeMajority,
    /// A member acknowledges entries that are not on its disk yet.
    AckBeforeDisk,
    /// An acknowledgement for a replaced history counts for the new one.
    LateAckOfOtherHistory,
    /// The least advanced state wins a round.
    OldestStateWins,
    /// A new term gets the number after the winner's, although a lost term may have had that number.
    LostTermWins,
    /// Entries of a former term count as committed before a majority has the present term's view.
    FormerTermCounts,
    /// A member without a configuration is quorate with any other members.
    BlankMemberIsQuorate,
    /// A member that lost its store helps to make a view quorate before it has learned the state.
    LostStateVotes,
    /// Of two separated hosts, the one that was quorate more often wins, although the other had it fenced.
    FencedHostWins,
    /// With two nodes, a start that an old state knows of continues.
    OldStateStarts,
    /// With two nodes, a start continues that was decided in the moment of a split.
    SplitsStartTwice,
    /// A daemon that has hung does its old work before it has read what the others decided meanwhile.
    HungDaemonsActAtOnce,
    /// A start goes on beside a copy that is known.
    StartsIgnoreCopies,
    /// A request that a client repeats is refused, although it was carried out.
    RepeatedRequestIsRefused,
    /// A host that shuts down does not wait until its VMs have left.
    ShutdownKillsVms,
    /// Each host starts a VM with the TPM that it has itself.
    OwnTpmIsNewest,
    /// The state records repeated stops while members of an older release must read it.
    NewFieldsComeEarly,
    /// A VM that was restarted in place is restarted once more.
    DeathsCountTwice,
    /// A host in maintenance keeps its VMs.
    DrainsMoveNothing,
    /// A hypervisor that does not answer is no alarm.
    SilenceIsNoAlarm,
    /// Each member switches a fenced host on.
    AllSwitchOn,
    /// Each member opens the storage of the others.
    OthersUnfence,
    /// A host is fenced for storage that has answered again.
    StorageHangsForEver,
    /// Proposals to a ring that is gone are not repeated.
    ProposalsLost,
    /// A daemon that restarts holds another state than its peers.
    SnapshotLosesRestarts,
    /// A domain that is missing from an incomplete list counts as stopped.
    UnknownIsStopped,
    /// A stop whose call failed, or whose agent died, is reported as done.
    DeadAgentIsStopped,
    /// A failed start is reported without probing whether the domain runs.
    FailedStartIsNotProbed,
    /// Starts and migrations do not ask for quorum right before they act.
    QuorumNotAsked,
    /// A start that exceeds its time limit is reported as failed although it may still be under way.
    LateStartIsNoStart,
    /// A migration whose call failed is reported as ended although it may still be under way.
    FailedMigrationGoesOn,
    /// A host reports its inventory before its hypervisor has answered.
    InventoryTooEarly,
    /// A failed fence agent counts as successful.
    FailedAgentConfirms,
    /// Fence agents do not ask for quorum right before they act.
    FencingWithoutQuorum,
    /// Of two separated hosts, the one that is to survive gets no time to fence the other first.
    NoHeadStart,
    /// An attempt to fence continues although its victim must not be fenced any more.
    FencingGoesOn,
    /// A host feeds its watchdog although no majority counts on it.
    FedWithoutProof,
    /// A host rides an outage out for as long as the configuration says, whatever time it has reported.
    ConfiguredRideOutCounts,
    /// A daemon that starts during an outage rides it out from then on.
    RideOutNeedsNoEcho,
    /// A lease from the witness counts from the moment at which the read returned.
    LeaseCountsFromTheEndOfARead,
    /// A host renews its lease on a witness to which the others had stopped writing.
    CopiesOfAWitnessRenewLeases,
    /// The wait for a watchdog counts from the order to write the revocation, and not from its acknowledgement.
    RevocationCountsFromItsOrder,
    /// The wait for a watchdog counts from the attempt, although the host renews its lease on the witness.
    LeasesNeedNoRevocation,
    /// A lost host counts as reset before its watchdog must have fired.
    ResetTooEarly,
    /// A host that is fenced on request counts as down as soon as a device says so, although it still answers.
    DeviceIsBelieved,
    /// The plans run only once for each entry, although one needs what a later one decided.
    PlansRunOnce,
    /// A plan that depends on the time does not say when it is due.
    PlanIsNeverDue,
    /// The resource agent's word that a stop has succeeded counts, although resources are left.
    StopIsBelieved,
    /// A start that failed and could not be taken back counts as stopped.
    FailedUndoIsStopped,
    /// A service starts although another host has its address or its device outside of the service.
    UnmanagedIsIgnored,
    /// A host that is only cut off from its storage counts as having no address.
    CutOffHostHasNoAddress,
    /// A host that cannot stop a service is fenced with the VMs that could not leave it.
    FailedStopKillsVms,
    /// VMs wait for a silent hypervisor without a limit.
    SilenceLastsForEver,
    /// A host whose hypervisor is silent is fenced with the VMs that serve there.
    SilenceKillsVms,
    /// A service is stopped before the services that depend on it.
    DependantsStopLast,
}

#[cfg(feature = "mutants")]
mod switch {
    use super::Mutant;
    use std::cell::Cell;

    thread_local! {
        static PRESENT: Cell<Option<Mutant>> = const { Cell::new(None) };
        static ALWAYS_LONG: Cell<bool> = const { Cell::new(false) };
        static UNGUARDED: Cell<bool> = const { Cell::new(false) };
    }

    /// Switches on one mutant for this thread, or none.
    pub fn set(mutant: Option<Mutant>) {
        PRESENT.set(mutant);
    }

    /// Whether this mutant is on.
    #[must_use]
    pub fn is(mutant: Mutant) -> bool {
        PRESENT.get() == Some(mutant)
    }

    /// Disables the guards (`state::guard`) for this thread, to show what a bug would lead to without them, or enables
    /// them again.
    pub fn unguard(off: bool) {
        UNGUARDED.set(off);
    }

    /// Whether the guards are off.
    #[must_use]
    pub fn unguarded() -> bool {
        UNGUARDED.get()
    }

    /// Treats every queue as long on this thread (`plan::scope`), so that small clusters exercise the code for large
    /// ones.
    pub fn make_queues_long(on: bool) {
        ALWAYS_LONG.set(on);
    }

    /// Whether every queue counts as long.
    #[must_use]
    pub fn queues_are_long() -> bool {
        ALWAYS_LONG.get()
    }
}

#[cfg(feature = "mutants")]
pub use switch::{is, make_queues_long, queues_are_long, set, unguard, unguarded};

/// Whether every queue counts as long. Without the feature `mutants`, its length decides.
#[cfg(not(feature = "mutants"))]
#[must_use]
pub const fn queues_are_long() -> bool {
    false
}

/// Whether the guards are off. Without the feature `mutants` they never are.
#[cfg(not(feature = "mutants"))]
#[must_use]
pub const fn unguarded() -> bool {
    false
}

/// Whether this mutant is on. Without the feature `mutants`, none is.
#[cfg(not(feature = "mutants"))]
#[must_use]
pub const fn is(_: Mutant) -> bool {
    false
}

//! Decisions about a service. `services/orders.rs` applies them.

use crate::life::AfterStop;
use crate::state::requests::Refusal;
use crate::state::services::stored_waits::MoveWait;
use crate::state::services::wait::CannotStart;
use belay_proto::migration::BalanceMove;
use belay_proto::{NodeId, ServiceName};
use std::collections::BTreeSet;

#[derive(Debug)]
pub(crate) enum ServiceOrder {
    /// This host starts it.
    Start { on: NodeId },
    /// This host starts it when its turn comes.
    Queue { on: NodeId },
    /// This host must say first that it does not run there.
    AskFirst { host: NodeId },
    /// Something else must happen before it starts.
    Wait(CannotStart),
    /// All hosts have failed to start it. The rest of its group may go to a host where it has not failed.
    StartLater { failed_on: BTreeSet<NodeId>, meets_at: Option<NodeId> },
    /// The pause after that is over.
    SearchAgain,
    /// It does not wait for its host's reboot any more.
    Resume,
    /// Its host stops it.
    Stop { then: AfterStop, why: StopReason },
    /// The host that could not stop it tries again.
    StopAgain,
    /// It hangs, so its host ends it, and its recovery policy applies.
    RecoverHung,
    /// The host that could not stop it is not fenced, because this other service cannot leave.
    StayFailed { host: NodeId, other: String },

    /// Its host migrates it. If it `returns`, that host becomes its home.
    Move { from: NodeId, to: NodeId, returns: bool },
    /// Its host migrates it to even out the load.
    Balance(BalanceMove),
    /// Its host cancels its migration.
    CancelMove(CancelReason),
    /// Its source has kept it, and the target of its migration cannot answer.
    EndMoveAtSource,
    /// Its migration waits, or is not wanted any more.
    MoveWaits(Option<MoveWait>),
    /// The migrations to all hosts have failed. With `soon`, the pause stays short, because the guest suffers meanwhile.
    MoveLater { soon: bool },
    /// The pause after that is over.
    MoveAgain,
    /// The migration that an administrator asked for does not take place.
    DropMove(Option<Refusal>),
    /// Its failed migrations do not count any more.
    ForgetMoves,
    /// It does not return to its home.
    ForgetHome,
    /// It goes where the rest of its group is, or need not.
    Follow { to: Option<NodeId> },
    /// It breaks no required rule where it is.
    KeepsRules,
    /// It migrates to this host of its failover domain as soon as it can.
    Better { host: NodeId },
    /// Its host migrates it to a better one, or stops it for that.
    FailBack { from: NodeId, to: NodeId },

    /// Its copy on a host that is cut off from its storage is destroyed.
    DestroyCutOffCopy { on: NodeId },
    /// It is frozen, so no copy is destroyed.
    SpareCopies,
    /// The copy on this host is the owner's.
    OwnCopy { on: NodeId },
    /// There is a copy on this host, so the owner is asked whether it has its own.
    AskOwner { on: NodeId },
    /// These hosts are asked whether they still have their copies.
    AskHosts(BTreeSet<NodeId>),

    /// Its queued requests begin, as far as they can.
    BeginQueued,
    /// The request that stops it does not wait for its dependants any more. With a refusal, that is its answer.
    DependantsDone { refusal: Option<String> },
    /// Its present work cannot end, so all its requests get their answers.
    FailRequests { reason: String },
}

#[derive(Debug)]
pub(crate) enum StopReason {
    /// If the host `comes_back`, it becomes the service's home.
    HostLeaves { host: NodeId, comes_back: bool },
    /// The whole cluster goes down.
    GoesDown,
    /// It cannot migrate, and its host is patched.
    Patch { host: NodeId },
    /// Its hard dependency is gone.
    Without(ServiceName),
    /// An administrator stops this service, which it depends on.
    Before(ServiceName),
    /// It has to leave its host, and cannot migrate.
    Relocates { to: NodeId },
    /// A more important exclusive service needs its host.
    MakesRoom { host: NodeId, service: ServiceName },
}

#[derive(Debug)]
pub(crate) enum CancelReason {
    /// The whole cluster goes down.
    GoesDown,
    /// The target shuts down. Another host may take the service.
    TargetLeaves(NodeId),
    /// The source shuts down, and the guest needs the rest of the time for its own shutdown.
    Late(NodeId),
    /// The source shuts down, and other services need the turn.
    HoldsUp(NodeId),
    /// QEMU on the source does not answer.
    QemuHangs,
}

//! Migrations by hand that were interrupted: a QEMU died, or the client that led the migration.
//!
//! The owner may not know whether the guest runs at the target. So Belay asks all other members, as after every migration by
//! hand. The target answers when the migration has ended there:
//!
//! | the target says | then |
//! |---|---|
//! | it runs here | it is managed there, and what is left on its former owner is destroyed |
//! | it ran here, and has ended | it died at the target |
//! | it never ran here | it died on its owner; or it stands still there, and goes on |
//! | nothing, because it is no member | an administrator decides |
//!
//! What must never happen here: a guest goes on that has run elsewhere since. Its memory would be older than its disks.

use super::managed::ManagedService;
use super::stored_waits::StartWait;
use crate::life::{Event, Phase};
use crate::state::journal::Cause;
use crate::state::membership::record::Standing;
use belay_proto::NodeId;
use belay_proto::entry::GoneReason;

impl ManagedService<'_> {
    /// A migration brought the service to this host, and it has ended there. `ran`: its guest has run there.
    pub(super) fn received(&mut self, on: NodeId, ran: bool) {
        let Phase::Seeking { owner, left, then: None } = self.record.phase else { return self.looked(on, false) };
        match left {
            _ if !self.record.unanswered.contains(&on) => {}
            _ if ran => {
                self.adopt(on);
                self.ended(on, GoneReason::Died);
            }
            GoneReason::Halted => self.goes_on(owner),
            GoneReason::Interrupted => self.end_is_certain(owner, left),
            _ => self.looked(on, false),
        }
    }

    /// The guest stands still on its owner, and has run nowhere else.
    pub(super) fn goes_on(&mut self, owner: NodeId) {
        self.record.unanswered.clear();
        self.record.trouble = None;
        if self.record.frozen {
            self.happens(&Event::EndedFrozen { how: GoneReason::Halted }, Cause::Before);
            self.record.waiting = Some(StartWait::HaltedFrozen(self.place(owner)));
            return;
        }
        match self.membership.standing(owner) {
            Some(Standing::Online | Standing::Leaving { .. }) => {
                self.happens(&Event::GoesOn, Cause::Before);
                self.record.resumes = true;
            }
            Some(Standing::Down(_) | Standing::Left { stopped: true }) | None => {
                self.end_is_certain(owner, GoneReason::Interrupted);
            }
            // It is still there when that host is back. If the host is fenced, the service starts elsewhere.
            Some(Standing::Lost { .. } | Standing::Left { stopped: false } | Standing::Unknown) => {
                self.happens(&Event::RunsOnOwner, Cause::Before);
            }
        }
    }
}

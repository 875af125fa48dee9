//! `belay backup` and `belay restore`: one file from which a new cluster goes on after a total loss.

mod disks;
mod format;
mod new_hosts;
mod old_hosts;
mod previous;
mod restore;
mod save;
mod summary;

pub(super) use restore::{Restore, restore};
pub(super) use save::{Backup, save};

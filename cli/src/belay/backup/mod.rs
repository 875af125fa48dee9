//! `belay backup` and `belay restore`: disaster recovery. The backup is a single file, from which a new cluster takes
//! over the configuration and the VMs of a lost one.

mod disks;
mod format;
mod new_hosts;
mod old_heartbeats;
mod old_hosts;
mod previous;
mod restore;
mod save;
mod summary;

pub(super) use restore::{Restore, restore};
pub(super) use save::{Backup, save};

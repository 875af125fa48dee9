//! Access to witnesses: the files and devices on the shared storage to which the hosts write their heartbeats.
//!
//! Any call here can hang with the storage, so callers use threads that they can abandon. Everyone who can write to the
//! storage can also write to a witness, so all that is read is untrusted.
//!
//! * `layout.rs` is the stored format.
//! * `file.rs` opens, reads and writes a witness, and `create.rs` makes a new one.
//! * `storage.rs` says which storage is suitable.
//! * `votes.rs` accesses the ballots and claims of a tie-breaker.
//! * `watch.rs` looks for running hosts, for commands that work without the cluster.

pub(crate) mod create;
pub(crate) mod file;
pub(crate) mod layout;
pub(crate) mod storage;
pub(crate) mod votes;
pub(crate) mod watch;

use super::paths::state_dir;
use belay_proto::NodeMode;
use belay_proto::control::{MemberState, Status};
use belay_proto::witness::service::{SAVED, Setup};

/// The last setup that `belayd` has given to `belay-witness.service`, in this boot or an earlier one.
pub(crate) fn saved_setup() -> Option<Setup> {
    serde_json::from_slice(&std::fs::read(state_dir().join(SAVED)).ok()?).ok()?
}

/// The online hosts that can run services, but write to no witness that is known to be shared.
pub(crate) fn hosts_without_heartbeat(status: &Status) -> Vec<&str> {
    let writes = |name| status.witnesses.iter().any(|witness| witness.shared && witness.writers.contains(name));
    let hosts =
        status.members.iter().filter(|host| host.state == MemberState::Online && host.mode != NodeMode::Maintenance);
    hosts.filter(|host| !writes(&host.name)).map(|host| host.name.as_str()).collect()
}

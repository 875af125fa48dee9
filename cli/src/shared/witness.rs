//! What several commands need to know about the witnesses.

use super::paths::state_dir;
use belay_proto::NodeMode;
use belay_proto::control::{MemberState, MemberStatus, Status};
use belay_proto::witness::service::Setup;

/// The last setup that `belayd` has given to `belay-witness.service`, in this boot or an earlier one.
pub(crate) fn saved_setup() -> Option<Setup> {
    belay_witness::service::saved_setup(&state_dir())
}

/// Whether a host gets services. One in maintenance or standby closes its witnesses as soon as it is empty, so that it
/// can unmount its storage.
pub(crate) fn needs_heartbeat(host: &MemberStatus) -> bool {
    host.mode == NodeMode::Active
}

/// The online hosts that can run services, but write to no witness that is known to be shared.
pub(crate) fn hosts_without_heartbeat(status: &Status) -> Vec<&str> {
    let writes = |name| status.witnesses.iter().any(|witness| witness.shared && witness.writers.contains(name));
    let hosts = status.members.iter().filter(|host| host.state == MemberState::Online && needs_heartbeat(host));
    hosts.filter(|host| !writes(&host.name)).map(|host| host.name.as_str()).collect()
}

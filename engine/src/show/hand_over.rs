//! What administrators see of a hand-over.

use crate::overview::hand_over::HandOverObstacle;
use crate::state::State;
use crate::state::fencing::Victim;
use belay_proto::NodeId;
use belay_proto::witness::hand_over::Progress;

/// A sentence on the hand-over of a host that could not be fenced: how far it has come, or what prevents it.
pub(super) fn describe(state: &State, node: NodeId, victim: &Victim) -> Option<String> {
    let request = victim.hand_over.as_ref();
    let text = match request.and_then(|request| request.progress) {
        Some(Progress::Stopping | Progress::Released) => "It is stopping its services, to hand them over",
        Some(Progress::StopFails) => "It has begun to hand its services over, but cannot stop all of them",
        Some(Progress::Frozen) => "It refuses to hand its services over, because one of them is frozen there",
        Some(Progress::Outdated) => "It cannot hand its services over, because services were added or removed since",
        None if request.is_some_and(|request| !request.is_withdrawn) => {
            "It has not answered the request to hand its services over, for which its belayd and libvirt must work"
        }
        None if state.needs_hand_over(node, victim) => {
            let why = describe_obstacle(state.hand_over_obstacle(node)?);
            return Some(format!("It is not asked to hand its services over, because {why}"));
        }
        None => return None,
    };
    Some(text.to_owned())
}

fn describe_obstacle(obstacle: HandOverObstacle<'_>) -> String {
    match obstacle {
        HandOverObstacle::NothingStarts => "the cluster is disarmed, locked or shutting down".to_owned(),
        HandOverObstacle::LockManager => "the lock manager needs it to be off".to_owned(),
        HandOverObstacle::Renamed => "a protected VM runs there under another name".to_owned(),
        HandOverObstacle::Frozen(name) => format!("{name} is frozen"),
        HandOverObstacle::InDoubt(name) => format!("it may be unable to stop {name}"),
        HandOverObstacle::NoOtherHost(name) => format!("no other host could run {name}"),
    }
}

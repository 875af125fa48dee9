//! Warns that Belay is about to fence a host that is probably still running, because its `belayd` or corosync has not
//! come back.

use super::member_fencing::PREVENT;
use crate::overview::Overview;
use crate::state::State;
use crate::state::membership::record::NodeState;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::text::{clean, several};
use belay_proto::{Span, Timestamp};

/// An ordinary restart of either daemon completes within this time, and must not page anyone.
const ALARM_AFTER: Span = Span::seconds(5);

pub(super) fn alarms(state: &State, now: Timestamp) -> impl Iterator<Item = Alarm> {
    let Overview { context, membership, services } = state.overview();
    state.fencing().victims().filter_map(move |(id, victim)| {
        let (record, name) = (membership.get(id)?, context.node_name(id));
        let grace = state.fencing().grace_until(context, membership, id);
        let waits = (victim.attempt.is_none() || grace.is_some()) && victim.last_failure.is_none() && !victim.no_method;
        let fenced_at = victim.not_before.max(grace.unwrap_or_default());
        if !waits || context.disarmed.is_some() || !(victim.since + ALARM_AFTER..fenced_at).contains(&now) {
            return None;
        }
        let daemon = match record.node_state {
            NodeState::Lost { host_alive: true } => "belayd",
            _ if record.announced.is_some() => "corosync",
            _ => return None,
        };
        let protected = Vec::from_iter(services.on(id).map(|(service, _)| service));
        let unmanaged = record.unmanaged_vms(context).into_iter().map(|vm| clean(&vm.name));
        let guests = Vec::from_iter(protected.iter().map(ToString::to_string).chain(unmanaged));
        let when = fenced_at.since(now).rounded_up();
        let sooner = if record.watchdog.timeout.is_some() { " Its watchdog may reset it sooner." } else { "" };
        let text = format!(
            "{daemon} on {name} has stopped or hangs. Unless it returns, Belay will fence {name} in {when}, which kills {}.{sooner} {PREVENT}",
            several(&guests)
        );
        (!guests.is_empty()).then(|| AlarmKind::FencingAnnounced.alarm(text).on([name]).of(protected))
    })
}

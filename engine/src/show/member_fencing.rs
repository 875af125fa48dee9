//! The part of an alarm that says whether and when Belay will fence a live member, and how to prevent or force that.

use crate::plan::member_fencing::{self, Fault, FencingAssessment, NoGain};
use crate::state::State;
use belay_proto::text::several;
use belay_proto::{NodeId, Span, Timestamp};
use std::collections::BTreeSet;

pub(super) const PREVENT: &str = "To prevent that, run: belay disarm --for 1h --reason repair";

/// Describes what Belay is going to do about a faulty member. `None` if this fault keeps no service down.
pub(super) fn outlook(state: &State, host: NodeId, fault: Fault, now: Timestamp) -> Option<String> {
    let assessment = member_fencing::assess(state, host)?;
    assessment.outages.iter().any(|it| it.fault == fault).then(|| describe(state, host, &assessment, now))
}

fn describe(state: &State, host: NodeId, assessment: &FencingAssessment<'_>, now: Timestamp) -> String {
    let name = state.node_name(host);
    let down: BTreeSet<_> = assessment.outages.iter().map(|it| it.service.to_string()).collect();
    let down = several(&Vec::from_iter(down));
    let names = |spares_host| {
        Vec::from_iter(
            assessment.bystanders.iter().filter(|it| it.spares_host == spares_host).map(|it| it.name.clone()),
        )
    };
    let (protected, at_risk) = (names(true), names(false));
    let has_failed = state.node(host).and_then(|node| node.evacuation.as_ref()).is_some_and(|it| it.has_failed);
    let staying = assessment.bystanders.iter().filter(|it| it.is_left_alone || has_failed || assessment.is_hopeless());
    let staying = Vec::from_iter(staying.filter(|it| it.spares_host).map(|it| it.name.clone()));
    let force =
        format!("Repair the fault. To fence the host anyway and kill everything on it, run: belay fence {name}");
    let gain = match assessment.gain {
        Err(
            why @ (NoGain::MostHostsHaveIt
            | NoGain::Disarmed
            | NoGain::NeededForQuorum
            | NoGain::NoFenceMethod
            | NoGain::StorageNeedsHost),
        ) => return format!("Belay does not fence {name} to recover {down}, because {}", reason(why)),
        Err(why) => return format!("Belay does not fence {name} to recover {down}, because {}. {force}", reason(why)),
        Ok(_) if !staying.is_empty() => {
            let left = several(&staying);
            return format!(
                "Belay does not fence {name} to recover {down}, because that would kill {left}, which cannot leave. \
                 {force}"
            );
        }
        Ok(gain) => gain,
    };
    let when = match gain.not_before.since(now).0.div_ceil(1000) {
        0 => "now".to_owned(),
        seconds => format!("in {}", Span::seconds(seconds)),
    };
    if assessment.bystanders.is_empty() {
        return format!(
            "If the fault lasts, Belay will fence {name} {when} to recover {down}; that host has no working VM or \
             service. {PREVENT}"
        );
    }
    let all = several(&[protected, at_risk.clone()].concat());
    let rest = if at_risk.is_empty() {
        "unless a working VM or service cannot leave".to_owned()
    } else {
        format!("even if that kills {}", several(&at_risk))
    };
    format!(
        "If the fault lasts, Belay will try to move {all} away {when}, and then fence {name} to recover {down}, {rest}. {PREVENT}"
    )
}

fn reason(why: NoGain) -> &'static str {
    match why {
        NoGain::SwitchedOff => "the timeout for this fault is 0 in cluster.conf",
        NoGain::Attended => "the failed stop followed an administrator's command",
        NoGain::MostHostsHaveIt => {
            "most hosts have the same fault, so look for a common cause such as the storage server"
        }
        NoGain::Locked => "the services are locked, so nothing would start elsewhere",
        NoGain::Disarmed => "the cluster is disarmed",
        NoGain::ShuttingDown => "the host is shutting down or leaving the cluster",
        NoGain::AnotherHostIsFenced => "another host has to be fenced first",
        NoGain::FencingHasFailed => "the last attempt has just failed; Belay retries within 5 minutes",
        NoGain::StorageNeedsHost => "that could stop the storage that the host serves",
        NoGain::NoFenceMethod => "the host has no working fence method",
        NoGain::NeededForQuorum => "the other hosts would lose their quorum",
        NoGain::NoOtherHost => "no other host is known to be able to take over (see belay why)",
        NoGain::AddressWouldStay => "the fence method would leave the service's IP address on that host",
        NoGain::HasJustCostAHost => "another host was fenced for the same service within the last hour",
    }
}

//! The preview of a drain, for `belay maintenance --dry-run`, and the time estimate that `belay patch` and `belay doctor`
//! show too.

use super::console::{Console, Failure, plain};
use super::simulation;
use belay_engine::state::State;
use belay_engine::{DrainForecast, Fate};
use belay_proto::control::MemberStatus;
use belay_proto::migration::amount;
use belay_proto::{Code, NodeMode, ServiceName, Span};
use serde::Serialize;
use std::fmt::Write;
use std::path::Path;

/// The advice for a drain whose time cannot be estimated.
pub(crate) const SPEED_IS_UNKNOWN: &str =
    "Belay does not know the speed of the link; for an estimate of the time, set migration_bandwidth in <placement>";

#[derive(Serialize)]
struct DrainPlan {
    host: String,
    services: Vec<Step>,
    /// The memory of all VMs that migrate.
    memory_mib: u64,
    migration_ms: Option<Span>,
    /// Why the host would not be safe to power off afterwards.
    blockers: Vec<String>,
}

#[derive(Serialize)]
struct Step {
    service: ServiceName,
    action: Action,
    to: Option<String>,
    /// Why it stays, or why its migration may fail.
    reason: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    Migrate,
    Restart,
    Stay,
}

/// Prints what a drain would do. Fails with the exit status of the real command if that would fail.
pub(super) fn print(
    socket: &Path,
    (member, mode): (&MemberStatus, NodeMode),
    force: bool,
    console: &mut Console,
) -> Result<u8, Failure> {
    let state = simulation::copy(socket)?;
    let forecast = state.drain_forecast(member.id);
    let services: Vec<Step> = forecast.services.iter().map(|(name, fate)| Step::new(&state, name, fate)).collect();
    let staying = services.iter().filter(|step| step.action == Action::Stay);
    let mut blockers: Vec<String> = staying.map(|step| format!("{} would stay", step.service)).collect();
    if !force {
        let lacks_quorum = member.needed_for_quorum
            && mode == NodeMode::Maintenance
            && state.config().is_some_and(|config| config.nodes.len() > 1);
        blockers.extend(forecast.left_alone.iter().cloned());
        blockers.extend(lacks_quorum.then(|| "the other hosts have no quorum without it".to_owned()));
    }
    let (host, memory_mib) = (member.name.clone(), forecast.memory_mib());
    let plan = DrainPlan { host, services, memory_mib, migration_ms: forecast.time(), blockers };
    console.print_result(&plan, |plan, _| plain(&plan.screen(&forecast)))?;
    if plan.blockers.is_empty() {
        return Ok(0);
    }
    let text = format!("{} would not be safe to power off: {}", plan.host, belay_proto::text::several(&plan.blockers));
    Err(Failure::with_status(Code::Warning.exit_status(), text))
}

impl Step {
    fn new(state: &State, name: &ServiceName, fate: &Fate) -> Self {
        let (action, to, reason) = match fate {
            Fate::Migrates { to, doubt, .. } => (Action::Migrate, Some(*to), doubt.map(str::to_owned)),
            Fate::Restarts(to) => (Action::Restart, Some(*to), None),
            Fate::Stays(reason) => (Action::Stay, None, Some(reason.clone())),
        };
        Self { service: name.clone(), action, to: to.map(|to| state.node_name(to)), reason }
    }
}

impl DrainPlan {
    fn screen(&self, forecast: &DrainForecast) -> String {
        if self.services.is_empty() {
            return format!("Belay runs nothing on {}. Nothing was changed.\n", self.host);
        }
        let mut out = format!("A drain of {} would do this:\n", self.host);
        let width = self.services.iter().map(|step| step.service.as_str().chars().count()).max().unwrap_or(0);
        for Step { service, action, to, reason } in &self.services {
            let (to, reason) = (to.as_deref().unwrap_or_default(), reason.as_deref());
            let what = match (action, reason) {
                (Action::Migrate, None) => format!("migrates to {to}"),
                (Action::Migrate, Some(doubt)) => format!("migrates to {to}, but libvirt may refuse that: {doubt}"),
                (Action::Restart, _) => format!("stops, and starts on {to}"),
                (Action::Stay, _) => format!("STAYS: {}", reason.unwrap_or_default()),
            };
            let _ = writeln!(out, "  {:width$}  {what}", service.as_str());
        }
        if let Some(estimate) = estimate(forecast) {
            let _ = writeln!(out, "The migrations take {estimate}: less for unused memory, and more for busy guests.");
        } else if self.memory_mib > 0 {
            let _ = writeln!(out, "{SPEED_IS_UNKNOWN}.");
        }
        out + "Nothing was changed.\n"
    }
}

/// `about 53m for 256.0 GiB`. `None` if nothing migrates, or the time is unknown.
pub(crate) fn estimate(forecast: &DrainForecast) -> Option<String> {
    let time = forecast.time().filter(|time| !time.is_zero())?;
    Some(format!("about {} for {}", rounded_up(time), amount(forecast.memory_mib().saturating_mul(1 << 20))))
}

/// Whole minutes from two minutes on, since the estimate is not more precise than that.
pub(crate) fn rounded_up(time: Span) -> Span {
    let seconds = time.0.div_ceil(1000);
    Span::seconds(if seconds < 120 { seconds } else { seconds.div_ceil(60).saturating_mul(60) })
}

//! The preview of a rolling update: what it would do on each host, and what blocks it.

use crate::shared::console::{Failure, plain};
use crate::shared::drain_plan::{SPEED_IS_UNKNOWN, estimate, rounded_up};
use belay_engine::state::State;
use belay_engine::{DrainForecast, Fate};
use belay_proto::patch::PatchOptions;
use belay_proto::text::several;
use belay_proto::{Code, NodeId, Span};
use serde::Serialize;
use std::fmt::Write;

#[derive(Serialize)]
pub(super) struct Plan {
    hosts: Vec<Host>,
    reboot: bool,
    watch_ms: Span,
    /// The reasons why the run cannot start. It starts only if this is empty.
    blockers: Vec<String>,
    /// What `--restart-vms` shuts down.
    restarts: Vec<String>,
}

#[derive(Serialize)]
struct Host {
    name: String,
    vms: Vec<String>,
    services: Vec<String>,
    /// Why the run would have to wait before this host, in the cluster's current state.
    waits: Option<String>,
    /// The estimated time to migrate its VMs away. They need as long again to return.
    migration_ms: Option<Span>,
    /// The VMs whose migration libvirt may refuse, each with the reason.
    doubts: Vec<String>,
    #[serde(skip)]
    forecast: DrainForecast,
}

impl Plan {
    pub(super) fn of(state: &State, options: &PatchOptions) -> Self {
        let host = |id: &NodeId| {
            let here =
                || state.services().filter(|(_, record)| record.phase.owner() == Some(*id)).map(|(name, _)| name);
            let names = |wants_groups| {
                here()
                    .filter(|name| name.is_resource_group() == wants_groups)
                    .map(|name| name.name().to_owned())
                    .collect()
            };
            let waits = if state.online().any(|it| it == *id) {
                state.drain_blocker(*id)
            } else {
                Some("it is not online".to_owned())
            };
            let forecast = state.drain_forecast(*id);
            let doubts = forecast.services.iter().filter_map(|(name, fate)| match fate {
                Fate::Migrates { doubt, .. } => Some(format!("{name} ({})", (*doubt)?)),
                Fate::Restarts(_) | Fate::Stays(_) => None,
            });
            let (name, migration_ms, doubts) = (state.node_name(*id), forecast.time(), doubts.collect());
            Host { name, vms: names(false), services: names(true), waits, migration_ms, doubts, forecast }
        };
        let all = |restart_vms| options.hosts.iter().flat_map(move |id| state.patch_blockers(*id, restart_vms));
        let blockers: Vec<String> = all(options.restart_vms).collect();
        let restarts = all(false).filter(|it| !blockers.contains(it)).collect();
        Self {
            hosts: options.hosts.iter().map(host).collect(),
            reboot: options.reboot,
            watch_ms: options.watch,
            blockers,
            restarts,
        }
    }

    pub(super) fn screen(&self) -> String {
        let reboots = if self.reboot { ", reboots" } else { "" };
        let mut out =
            format!("Belay drains, updates{reboots} and checks one host at a time, and migrates its VMs back:\n");
        let width = self.hosts.iter().map(|host| host.name.len()).max().unwrap_or(0);
        for Host { name, vms, services, waits, forecast, .. } in &self.hosts {
            let mut parts = vec![if vms.is_empty() { "no VM".to_owned() } else { several(vms) }];
            parts.extend(estimate(forecast));
            parts.extend(
                (!services.is_empty()).then(|| format!("services that restart elsewhere: {}", several(services))),
            );
            parts.extend(waits.as_ref().map(|why| format!("WAITS: {why}")));
            let _ = writeln!(out, "  {name:width$}  {}", parts.join("; "));
        }
        let one_way = self.hosts.iter().try_fold(0, |sum: u64, host| Some(sum.saturating_add(host.migration_ms?.0)));
        match one_way {
            Some(0) => {}
            Some(ms) => {
                let time = rounded_up(Span(ms.saturating_mul(2)));
                let _ = writeln!(out, "The migrations there and back take about {time}, besides updates and reboots.");
            }
            None if self.hosts.iter().all(|host| host.forecast.memory_mib() == 0) => {}
            None => out += &format!("{SPEED_IS_UNKNOWN}.\n"),
        }
        let doubts: Vec<&str> = self.hosts.iter().flat_map(|host| &host.doubts).map(String::as_str).collect();
        if !doubts.is_empty() {
            let _ = writeln!(
                out,
                "libvirt may refuse to migrate these; try belay migrate first:\n  {}",
                doubts.join("\n  ")
            );
        }
        if self.hosts.len() > 1 && !self.watch_ms.is_zero() {
            let _ = writeln!(out, "After the first host, Belay watches the VMs on that host for {}.", self.watch_ms);
        }
        if !self.restarts.is_empty() {
            let _ = writeln!(
                out,
                "These are SHUT DOWN, and start again as soon as a host can run them:\n  {}\n\
                 Each must then run for {} before the update continues.",
                self.restarts.join("\n  "),
                self.watch_ms
            );
        }
        plain(&out)
    }

    pub(super) fn check(&self) -> Result<(), Failure> {
        if self.blockers.is_empty() {
            return Ok(());
        }
        let text = format!(
            "cannot start the rolling update:\n  {}\n\
             With --restart-vms, Belay shuts down the VMs that cannot move. If a VM is unmanaged, protect it with \
             belay vm add, or shut it down. If it is frozen, unfreeze it.",
            self.blockers.join("\n  ")
        );
        Err(Failure::with_status(Code::Depend.exit_status(), text))
    }
}

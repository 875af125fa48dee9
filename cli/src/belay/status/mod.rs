//! `belay status`: the whole cluster on one screen, problems first.

mod monitor;

use crate::shared::console::{Console, Failure};
use crate::shared::daemon::connect;
use crate::shared::forecast::{self, is_coming};
use crate::shared::names::members_by_id;
use crate::shared::tables::{Colour, Urgency, alarm_paint, members, paint, running, services, unmanaged_vms, urgency};
use crate::shared::times::rough;
use crate::shared::warning;
use crate::shared::{planned, witness};
use belay_proto::alarm::Alarm;
use belay_proto::control::{Phase, ServiceStatus, Status};
use belay_proto::kinds::Kinds;
use belay_proto::{NodeId, Span};
use clap::Args;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

/// If more services than this are healthy, or are queued to start, a terminal shows one summary line in place of their
/// rows.
const HEALTHY_SHOWN: usize = 20;
/// The most alarms of one name that a terminal shows.
const ALARMS_SHOWN: usize = 5;

/// Show the state of hosts, VMs and services, and all alarms
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  belay status
  belay status --json | jq '.services[] | select(.state == \"failed\")'
  belay status --monitor

Exit status with --monitor:
  0  OK
  1  warning: an alarm, a host is offline or unprotected, a VM is starting
  2  critical: no daemon, no quorum, a lost host, a critical alarm, or a VM
     that has a fault or is stopped although it should be running
  3  unknown: the daemon is running, but this command cannot get its status")]
pub(super) struct StatusOptions {
    /// Act as a monitoring plugin for Nagios or Icinga: print one line, and report the result in the exit status
    #[arg(long)]
    monitor: bool,
}

pub(super) fn run(socket: &Path, options: &StatusOptions, console: &mut Console) -> Result<u8, Failure> {
    let status = connect(socket).map(|(_, status)| status);
    if options.monitor {
        return monitor::run(status, console);
    }
    console.print_result(&status?, screen)?;
    Ok(0)
}

/// Formats the status.
pub(super) fn screen(status: &Status, console: &Console) -> String {
    let mut out = console.wrap(&heading(status, &members_by_id(status), console), 2);
    out.push_str(&attention(&forecast::alarms(status), console));
    out.push_str("\nHosts\n");
    out.push_str(&members(status, console));
    let kinds = Kinds::in_cluster(status).plural();
    let mut shown: Vec<&ServiceStatus> = status.services.iter().collect();
    let healthy = shown.iter().filter(|service| urgency(service) == Urgency::Healthy).count();
    let summary = console.terminal && healthy > HEALTHY_SHOWN;
    if summary {
        shown.retain(|service| urgency(service) != Urgency::Healthy);
    }
    let many = status.forecast.as_ref().filter(|forecast| console.terminal && forecast.coming.len() > HEALTHY_SHOWN);
    if many.is_some() {
        shown.retain(|service| !is_coming(status, &service.name) || !service.copies.is_empty());
    }
    if !status.services.is_empty() {
        let _ = writeln!(out, "\n{}", Kinds::in_cluster(status).capital());
        out.push_str(&services(&shown, status, console.terminal, console));
    }
    if let Some(forecast) = many {
        // Repeat the forecast here, because with many members the heading has scrolled off the screen.
        let (coming, left) = (forecast.coming.len(), forecast::time_left(forecast));
        let _ = writeln!(out, "  {coming} {kinds} are starting or queued to start, {left}");
    }
    if summary {
        let has_resource_groups = status.services.iter().any(|service| service.name.is_resource_group());
        let more = if has_resource_groups { ", belay service list" } else { "" };
        let _ = writeln!(out, "  {healthy} {kinds} are running without problems; list them with: belay vm list{more}");
    }
    out + &unmanaged_vms(status, console.terminal)
}

/// Formats the section "Needs attention". On a terminal it limits the alarms of each name, which would otherwise push
/// the others off the screen.
fn attention(alarms: &[Alarm], console: &Console) -> String {
    if alarms.is_empty() {
        return String::new();
    }
    let (mut lines, mut counts) = (Vec::new(), BTreeMap::<&str, usize>::new());
    for alarm in alarms {
        let count = counts.entry(&alarm.name).or_default();
        *count += 1;
        if *count <= ALARMS_SHOWN || !console.terminal {
            lines.push((alarm.to_string(), alarm_paint(alarm)));
        }
    }
    counts.retain(|_, count| *count > ALARMS_SHOWN && console.terminal);
    for (name, count) in counts {
        lines.push((
            format!("[{name}] and {} more; see all with: belay status | less", count - ALARMS_SHOWN),
            Colour::Attention,
        ));
    }
    let mut out = "\nNeeds attention\n".to_owned();
    for (line, colour) in lines {
        let _ = writeln!(out, "{}", console.wrap(&paint(&format!("  ! {line}"), colour, console.colour), 4));
    }
    if let Some(kind) = alarms.iter().find_map(Alarm::kind) {
        let _ = writeln!(out, "{}", console.wrap(&format!("  More about an alarm: belay help {}", kind.row().name), 4));
    }
    out
}

fn heading(status: &Status, names: &BTreeMap<NodeId, &str>, console: &Console) -> String {
    let colour = console.colour;
    let cluster = if status.cluster.is_empty() { "(no configuration yet)" } else { &status.cluster };
    let (quorum, quorum_paint) = if warning::stale_status(status).is_some() {
        ("STALLED", Colour::Bad)
    } else if status.quorate {
        ("quorate", Colour::Good)
    } else if warning::is_joining(status) {
        ("JOINING: this host does not know yet whether there is quorum", Colour::Attention)
    } else {
        ("NOT quorate: this host starts and moves no services", Colour::Bad)
    };
    let online = status.members.iter().filter(|member| member.online).count();
    let mut out = format!(
        "Cluster {cluster}: {}, {online} of {} members online, {}\n",
        paint(quorum, quorum_paint, colour),
        status.members.len(),
        running(status),
    );
    let node = names.get(&status.node).map_or_else(|| format!("node {}", status.node), |name| (*name).to_owned());
    let phase = match status.phase {
        Phase::Joining => ", which is not in the ring yet",
        Phase::Synchronising => ", which is comparing its state with the other members",
        Phase::Leaving => ", which is leaving",
        Phase::Working => "",
    };
    let age = Span::millis(status.age_ms);
    let heard = if warning::age(status).is_some() || status.phase == Phase::Joining {
        paint(&format!("; last heard from the ring {} ago", rough(age)), Colour::Attention, colour)
    } else if console.terminal {
        ", just now".to_owned()
    } else {
        String::new()
    };
    let _ = writeln!(out, "As seen by {node}{phase}{heard}");
    if !status.quorate || warning::age(status).is_some() {
        let _ = writeln!(out, "The states below are the last that this host knew, and may be out of date.");
    }
    if let Some(forecast) = &status.forecast {
        let _ = writeln!(out, "{}", paint(&forecast::line(status, forecast), Colour::Attention, colour));
    }
    if let Some(line) = planned::line(status) {
        let _ = writeln!(out, "{}", paint(&line, Colour::Attention, colour));
    }
    let without = witness::hosts_without_heartbeat(status).join(", ");
    if status.quorate && status.witnesses.iter().any(|it| it.shared) && !without.is_empty() {
        let line = format!("No heartbeat on the shared storage from {without}; see: belay witness status");
        let _ = writeln!(out, "{}", paint(&line, Colour::Attention, colour));
    }
    if let Some(warning) = warning::disarmed(status) {
        let _ = writeln!(out, "{}", paint(&warning, Colour::Bad, colour));
    }
    out
}

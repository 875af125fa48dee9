//! `belay status --monitor`: a monitoring plug-in for Nagios, Icinga and compatible systems, with one line of output
//! and an exit status.

use crate::shared::client::ClientError::{Broken, TimedOut, Unreachable};
use crate::shared::console::{Console, Failure};
use crate::shared::tables::{predicate, running, state_word};
use crate::shared::warning;
use belay_proto::ServiceState;
use belay_proto::control::{MemberState, Status};
use belay_proto::serving::Serving;
use belay_proto::text::{clean, several};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::ErrorKind::PermissionDenied;

/// The exit statuses of monitoring plug-ins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Ok = 0,
    Warning = 1,
    Critical = 2,
    Unknown = 3,
}

pub(super) fn run(status: Result<Status, Failure>, console: &mut Console) -> Result<u8, Failure> {
    let status = match status {
        Ok(status) => status,
        // Print the error to standard output, because a monitoring system reads nothing else.
        Err(failure) => {
            let level = match &failure {
                Failure::Client(Unreachable { error, .. }) if error.kind() == PermissionDenied => Level::Unknown,
                Failure::Client(Unreachable { .. } | Broken(_) | TimedOut) => Level::Critical,
                _ => Level::Unknown,
            };
            console.print(&format!("{}\n", line(level, &failure.to_string())))?;
            return Ok(level as u8);
        }
    };
    let mut problems = problems(&status);
    problems.sort_by_key(|(level, _)| Reverse(*level));
    let level = problems.first().map_or(Level::Ok, |(level, _)| *level);
    let texts: Vec<String> = problems.into_iter().map(|(_, text)| text).collect();
    let text = if texts.is_empty() { running(&status) } else { format!("{} - {}", several(&texts), running(&status)) };
    console.print_result(&status, |status, _| format!("{} | {}\n", line(level, &text), performance_data(status)))?;
    Ok(level as u8)
}

/// Formats the status line. It replaces any `|`, which would start the performance data.
fn line(level: Level, text: &str) -> String {
    format!("BELAY {} - {}", format!("{level:?}").to_uppercase(), clean(text).replace('|', "/"))
}

fn performance_data(status: &Status) -> String {
    let (online, hosts) = (status.members.iter().filter(|host| host.online).count(), status.members.len());
    let wanted = status.services.len() - status.count_serving(Serving::NotWanted);
    let (running, alarms) = (status.count_serving(Serving::Yes), status.alarm_details.len());
    format!("hosts={online};;;0;{hosts} running={running};;;0;{wanted} alarms={alarms};;;0")
}

fn problems(status: &Status) -> Vec<(Level, String)> {
    let level = |critical| if critical { Level::Critical } else { Level::Warning };
    let of_cluster = [
        (!status.quorate, Level::Critical, "no quorum"),
        (warning::stale_status(status).is_some(), Level::Critical, "the cluster is stalled"),
        (status.disarmed.is_some(), Level::Warning, "disarmed"),
        (status.locked, Level::Warning, "locked"),
    ];
    let of_cluster = of_cluster.into_iter().filter(|(holds, ..)| *holds);
    let mut all: Vec<_> = of_cluster.map(|(_, level, text)| (level, text.to_owned())).collect();
    for host in status.members.iter().filter(|host| host.configured && (!host.online || host.unprotected.is_some())) {
        let word = if host.online { "unprotected" } else { state_word(host).0 };
        all.push((level(host.state == MemberState::Lost), format!("{} {word}", host.name)));
    }
    for service in status.services.iter().filter(|it| !matches!(it.serving(), Serving::Yes | Serving::NotWanted)) {
        let is_critical =
            service.serving().is_fault() || matches!(service.state, ServiceState::Failed | ServiceState::Stopped);
        all.push((level(is_critical), format!("{} {}", service.name, predicate(service))));
    }
    let alarms = status.alarm_details.iter().map(|it| (it.critical, &it.name));
    all.extend(
        BTreeSet::from_iter(alarms).into_iter().map(|(critical, name)| (level(critical), format!("alarm {name}"))),
    );
    all
}

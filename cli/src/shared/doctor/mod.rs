//! Finds what would break the cluster, for `belay doctor` and for a host that has just become a member. All hosts check
//! themselves and each other first. Without a daemon, the command looks at this host only.

mod cluster;
mod packets;
pub(crate) mod problem;
mod this_host;

use super::client::{Client, ClientError};
use super::console::{Console, Failure};
use super::request::TIMEOUT_STATUS;
use super::{checks, warning};
use belay_proto::Span;
use belay_proto::control::ControlError;
use problem::{DoctorReport, Problem};
use std::path::Path;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

/// The default of `--wait`. With [`TO_FINISH`], the command ends within 20 s.
pub(crate) const WAIT: Span = Span::seconds(15);

/// The time to collect the results after the wait.
const TO_FINISH: Duration = Duration::from_secs(4);

/// Prints nothing if there are no problems.
pub(crate) fn print_problems(socket: &Path, wait: Span, console: &mut Console) -> Result<u8, Failure> {
    let found = examine(socket, wait, console)?;
    console.print_plain(&problem::list(&found.problems))?;
    Ok(found.status())
}

/// What the threads of the checks report.
enum Part {
    Warning(String),
    Packets(String),
    Cluster(Result<DoctorReport, Failure>),
}

/// Only other threads ask the daemon, systemd, the name server and the disk, because each of these can hang.
pub(crate) fn examine(socket: &Path, wait: Span, console: &mut Console) -> Result<DoctorReport, Failure> {
    let (began, limit) = (Instant::now(), Duration::from(wait.max(WAIT)) + TO_FINISH);
    let (sender, parts) = mpsc::channel();
    let packets = sender.clone();
    packets::start(move |text| drop(packets.send(Part::Packets(text))));
    let (socket, now) = (socket.to_owned(), console.now);
    // It prints nothing, because the result names the hosts for which it has waited.
    let silent = move || Console::silent(jiff::tz::TimeZone::UTC, now);
    thread::spawn(move || drop(sender.send(Part::Cluster(ask(&socket, wait, &sender, &mut silent())))));
    let text = "belayd, systemd or the disk of this host did not answer in time; see: journalctl -u belayd";
    let mut found = DoctorReport::of_this_host(vec![Problem::new("unfinished checks", text)]);
    let mut lost = Vec::new();
    while let Ok(part) = parts.recv_timeout(limit.saturating_sub(began.elapsed())) {
        match part {
            Part::Warning(text) => console.print_error(&text),
            Part::Packets(text) => lost.push(text),
            Part::Cluster(result) => found = result?,
        }
    }
    packets::add(lost, &mut found);
    Ok(found)
}

fn ask(socket: &Path, wait: Span, parts: &Sender<Part>, console: &mut Console) -> Result<DoctorReport, Failure> {
    let (status, client) = match Client::connect(socket).and_then(|mut client| Ok((client.status()?, client))) {
        Err(
            error @ (ClientError::Unreachable { .. }
            | ClientError::TimedOut
            | ClientError::Refused(ControlError::Unavailable { .. })),
        ) => return Ok(this_host::examine(&error)),
        answer => answer?,
    };
    if let Some(warning) = warning::disarmed(&status) {
        let _ = parts.send(Part::Warning(warning));
    }
    // A new round needs quorum, and a ring that delivers. The last results are still useful.
    let works = status.quorate && warning::age(&status).is_none();
    let results = match works.then(|| checks::round(client, socket, &status, wait, console)) {
        None => checks::results(socket)?,
        Some(Err(Failure::Message { status: TIMEOUT_STATUS, .. })) => {
            let mut results = checks::results(socket)?;
            results.waiting_for = status.members.iter().filter(|host| host.online).map(|host| host.id).collect();
            results
        }
        Some(results) => results?,
    };
    cluster::examine(socket, &results, wait)
}

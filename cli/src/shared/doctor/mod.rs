//! Diagnoses problems that would break the cluster, for `belay doctor` and for a host that has just joined.
//!
//! The command starts a round of checks, in which all hosts check themselves and each other, and adds the checks of the
//! cluster as a whole. If the daemon does not answer, it examines only this host.

mod advice;
mod cluster;
mod migrations;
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

/// The default of `--wait`. Together with [`TO_FINISH`], it makes the command finish within 20 s.
pub(crate) const WAIT: Span = Span::seconds(15);

/// The time to collect the results after the wait.
const TO_FINISH: Duration = Duration::from_secs(4);

/// Runs the checks and prints only the problems, so there is no output if all is well.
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

/// Runs the checks, with an overall timeout.
///
/// The daemon, systemd, DNS and the disk can each hang, so only background threads access them. This thread just
/// collects what arrives in time.
pub(crate) fn examine(socket: &Path, wait: Span, console: &mut Console) -> Result<DoctorReport, Failure> {
    let (began, limit) = (Instant::now(), Duration::from(wait.max(WAIT)) + TO_FINISH);
    let (sender, parts) = mpsc::channel();
    let packets = sender.clone();
    packets::start(move |text| drop(packets.send(Part::Packets(text))));
    let (socket, now) = (socket.to_owned(), console.now);
    // The thread needs no progress output, because the report names the hosts that did not finish.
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
    // A new round of checks needs quorum and a working ring. Without them, the results of the last round are still
    // useful.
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

//! Starts, stops and checks a service through the resource agent of this host.
//!
//! It never sends [`Order::Watch`], which would replace the services that `belayd` has given to the agent.

use super::operation::{Operation, failed};
use crate::shared::client::{ClientError, status_at};
use crate::shared::console::{Console, Failure};
use crate::shared::paths::path_from;
use belay_proto::control::REPLY_TIMEOUT;
use belay_proto::resources::{self, Answer, Call, Message, Order, Presence};
use belay_proto::text::word;
use belay_proto::tree::ResourceGroup;
use belay_proto::{ServiceName, ServiceState, Span};
use belay_system::describe;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// The environment variable with the agent's directory.
const FOLDER_VARIABLE: &str = "BELAY_RESOURCES";

/// Runs an operation on a service. Returns the reason if the operation itself failed.
pub(super) fn carry_out(
    operation: Operation,
    service: &ServiceName,
    tree: &ResourceGroup,
    socket: &Path,
    console: &mut Console,
) -> Result<Option<String>, Failure> {
    let name = service.name().to_owned();
    let order = match operation {
        Operation::Start => Order::Start { name, tree: tree.clone() },
        Operation::Stop => Order::Stop { name },
        Operation::Status => Order::Look { name },
    };
    if operation != Operation::Status {
        refuse_conflict_with_cluster(operation, service, socket, console)?;
    }
    let path = path_from(FOLDER_VARIABLE, resources::FOLDER).join(resources::SOCKET);
    let (answer, presence) = call(&path, order, service.name(), answer_timeout(tree)).map_err(|error| {
        let advice = match error.kind() {
            ErrorKind::PermissionDenied => "try as root",
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => "run: systemctl start belay-resources.socket",
            _ => "see what it has done with: journalctl -u belay-resources",
        };
        failed(format!("no answer from the resource agent on {}: {}; {advice}", path.display(), describe(&error)))
    })?;
    Ok(match answer {
        Answer::Done if operation == Operation::Status => problem(service, presence),
        Answer::Done => None,
        Answer::Failed(text) => Some(text),
        Answer::Late | Answer::Checked(_) => Some("the resource agent has done nothing; try again".to_owned()),
    })
}

/// Refuses a start or stop that would conflict with the cluster: the service must be frozen or disabled, and must not
/// be started here while another host may run it.
fn refuse_conflict_with_cluster(
    operation: Operation,
    service: &ServiceName,
    socket: &Path,
    console: &mut Console,
) -> Result<(), Failure> {
    let status = match status_at(socket) {
        Err(ClientError::Unreachable { error, .. })
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) =>
        {
            if operation == Operation::Start {
                console
                    .print_error("belayd does not run here, so nothing checks whether another host runs the service");
            }
            return Ok(());
        }
        answer => answer.map_err(failed)?,
    };
    let Some(known) = status.services.iter().find(|known| known.name == *service) else {
        return Err(failed(format!("belayd runs and does not know {service}; add it with autostart=\"0\" first")));
    };
    let typed = word(service.as_str());
    if !known.frozen && known.state != ServiceState::Disabled {
        return Err(failed(format!("belayd manages {service}; first run: belay freeze {typed} (or belay disable)")));
    }
    let holder = if known.state == ServiceState::Failed { known.owner.or(known.last_owner) } else { known.owner };
    if operation == Operation::Start && holder.is_some_and(|holder| holder != status.node) {
        return Err(failed(format!("another host may run {service}; start it there, or run: belay disable {typed}")));
    }
    Ok(())
}

/// The timeout for the agent's answer. The agent enforces the resources' timeouts itself, so this only guards against a
/// hung agent.
fn answer_timeout(tree: &ResourceGroup) -> Duration {
    let checks = tree.resources.iter().flat_map(|resource| &resource.checks).map(|check| check.timeout);
    let steps = tree.resources.iter().flat_map(|resource| [resource.start_timeout, resource.stop_timeout]);
    2 * Duration::from(Span(steps.chain(checks).map(|limit| limit.0).sum())) + REPLY_TIMEOUT
}

/// Sends one order. Returns its answer, and what the agent has last said about the service.
fn call(path: &Path, what: Order, service: &str, timeout: Duration) -> io::Result<(Answer, Presence)> {
    let mut stream = UnixStream::connect(path)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
    let mut line = serde_json::to_vec(&Call { id: 1, begin_by_ms: None, what })?;
    line.push(b'\n');
    let mut presence = Presence::Absent;
    for received in BufReader::new(stream.try_clone()?).lines() {
        match serde_json::from_str(&received?)? {
            Message::Hello { version: resources::VERSION } => stream.write_all(&line)?,
            Message::Hello { .. } => return Err(io::Error::other("it has another version than this command")),
            Message::Condition { name, condition } if name == service => presence = condition.presence,
            Message::Condition { .. } => {}
            Message::Answer { answer, .. } => return Ok((answer, presence)),
        }
    }
    Err(io::Error::other("it has closed the connection"))
}

/// Why the status of a service is not good.
fn problem(service: &ServiceName, presence: Presence) -> Option<String> {
    match presence {
        Presence::Absent => Some(format!("{service} does not run on this host")),
        Presence::Busy => Some(format!("{service} is being started or stopped")),
        Presence::Remains(text) => Some(text),
        Presence::Running(running) => {
            let failed = running.failed.iter().map(|failure| format!("{}: {}", failure.resource, failure.reason));
            let stopped = running.stopped.iter().map(|resource| format!("{resource} is stopped"));
            failed.chain(stopped).reduce(|all, next| format!("{all}\n{next}"))
        }
    }
}

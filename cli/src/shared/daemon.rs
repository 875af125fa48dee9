//! Asks the daemon for the status, and turns its refusals into messages and exit statuses.

use super::client::{Client, ClientError};
use super::console::{Console, Failure};
use super::names::{find_member, find_service};
use super::warning;
use belay_proto::control::{ControlError, MemberStatus, Method, Status};
use belay_proto::{Code, ServiceName};
use std::path::Path;

/// Connects and returns the status. Prints a warning if the status is stale, or if the cluster is disarmed.
pub(crate) fn connect_and_warn(socket: &Path, console: &mut Console) -> Result<(Client, Status), Failure> {
    let (client, status) = connect(socket)?;
    for warning in warning::stale_status(&status).into_iter().chain(warning::disarmed(&status)) {
        console.print_error(&warning);
    }
    Ok((client, status))
}

/// Connects and returns the status, without the warnings of `connect_and_warn`.
pub(crate) fn connect(socket: &Path) -> Result<(Client, Status), Failure> {
    let mut client = Client::connect(socket)?;
    let status = client.status()?;
    Ok((client, status))
}

/// Converts a client error into a failure. "Permission denied" and "no such service" get the exit statuses that
/// `clusvcadm` uses for them.
pub(crate) fn refused(error: ClientError) -> Failure {
    match error {
        ClientError::Refused(refusal @ ControlError::PermissionDenied {}) => {
            Failure::with_status(Code::Permission.exit_status(), refusal)
        }
        ClientError::Refused(ControlError::NoSuchService { name }) => {
            no_service(&format!("service {name} does not exist; list the services with: belay status"))
        }
        other => other.into(),
    }
}

pub(crate) fn no_service(text: &str) -> Failure {
    Failure::with_status(Code::NoService.exit_status(), text)
}

/// Opens a new connection, and calls a method that has a single reply.
pub(crate) fn call<M: Method>(socket: &Path, parameters: &M) -> Result<M::Reply, Failure> {
    Client::connect(socket)?.call(parameters).map_err(refused)
}

/// The member that the user has named.
pub(crate) fn named_member<'a>(status: &'a Status, name: &str) -> Result<&'a MemberStatus, Failure> {
    find_member(status, name).map_err(|text| Failure::with_status(Code::NoNode.exit_status(), text))
}

/// The service that the user has named.
pub(crate) fn named_service(status: &Status, name: &str) -> Result<ServiceName, Failure> {
    find_service(status, name).map_err(|text| no_service(&text))
}

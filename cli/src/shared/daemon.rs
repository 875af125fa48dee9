//! Asks the daemon for the status, and turns its refusals into messages and exit statuses.

use super::client::{Client, ClientError};
use super::console::{Console, Failure};
use super::warning;
use belay_proto::Code;
use belay_proto::control::{ControlError, Status};
use std::path::Path;

/// Connects and returns the status. Warns if it is old, or if the cluster is disarmed.
pub(crate) fn ask(socket: &Path, console: &mut Console) -> Result<(Client, Status), Failure> {
    let (client, status) = connect(socket)?;
    for warning in warning::old(&status).into_iter().chain(warning::disarmed(&status)) {
        console.print_error(&warning);
    }
    Ok((client, status))
}

/// Connects and returns the status.
pub(crate) fn connect(socket: &Path) -> Result<(Client, Status), Failure> {
    let mut client = Client::connect(socket)?;
    let status = client.status()?;
    Ok((client, status))
}

/// Gives the daemon's refusals the exit statuses of `clusvcadm`.
pub(crate) fn refused(error: ClientError) -> Failure {
    match error {
        ClientError::Refused(refusal @ ControlError::PermissionDenied {}) => {
            Failure::new(Code::Permission.exit_status(), format!("belay: {refusal}"))
        }
        ClientError::Refused(ControlError::NoSuchService { name }) => {
            no_service(&format!("service {name} does not exist; list the services with: belay status"))
        }
        other => other.into(),
    }
}

pub(crate) fn no_service(text: &str) -> Failure {
    Failure::new(Code::NoService.exit_status(), format!("belay: {text}"))
}

pub(crate) fn no_member(text: &str) -> Failure {
    Failure::new(Code::NoNode.exit_status(), format!("belay: {text}"))
}

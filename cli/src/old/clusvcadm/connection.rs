//! What `clusvcadm` says if the daemon does not answer.

use crate::shared::client::{ClientError, advice};
use crate::shared::console::Failure;
use belay_system::describe;

pub(super) fn not_connected(what: &str, error: &ClientError) -> Failure {
    let hint = match error {
        ClientError::Unreachable { path, error } => {
            format!("socket {}: {}; {}", path.display(), describe(error), advice(error))
        }
        other => other.to_string(),
    };
    Failure::new(1, format!("Could not connect to {what}\n({hint})"))
}

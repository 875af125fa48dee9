//! Reports the hooks in `fenced.d` that have failed, because they will probably fail in the next failover too.
//!
//! Only a fencing runs them again, so the finding stays until the administrator removes the record.

use super::examined::Host;
use belay_proto::check::{Finding, FindingKind};
use belay_proto::control::DEFAULT_SOCKET;
use std::path::Path;

/// The file beside the control socket that has a line for each failure.
pub(crate) const FENCED_FAILURES: &str = "fenced-failures";

pub(super) fn findings(_: &Host) -> Vec<Finding> {
    let path = Path::new(DEFAULT_SOCKET).with_file_name(FENCED_FAILURES);
    let finding = |line| {
        let text = format!("{line}; correct the cause, remove the record of this failure, and run belay doctor again");
        Finding::new(FindingKind::StorageLock, text).fixed_by(format!("rm {}", path.display()))
    };
    std::fs::read_to_string(&path).unwrap_or_default().lines().map(finding).collect()
}

//! What a renewal of the secrets leaves behind: its record, and the other key of corosync.

use crate::shared::console::Failure;
use crate::shared::daemon::call;
use crate::shared::paths::corosync_conf;
use belay_proto::control::RenewalParameters;
use belay_proto::renewal::RenewalReply;
use std::path::{Path, PathBuf};

const OTHER_KEYS: &str = "authkey.renewal";

/// Corosync's new key before the last step, and the old one after it. If that step fails on some hosts, a host that restarts
/// may need the other key to join again. The next renewal must not replace it before it has succeeded.
pub(crate) fn other_key(round: u64) -> PathBuf {
    corosync_conf().with_file_name(format!("{OTHER_KEYS}{round}"))
}

pub(crate) fn remove_other_keys() {
    let files = corosync_conf().parent().and_then(|folder| folder.read_dir().ok()).into_iter().flatten().flatten();
    for key in files.filter(|file| file.file_name().to_string_lossy().starts_with(OTHER_KEYS)) {
        let _ = std::fs::remove_file(key.path());
    }
}

/// The last renewal.
pub(crate) fn last(socket: &Path) -> Result<RenewalReply, Failure> {
    call(socket, &RenewalParameters {})
}

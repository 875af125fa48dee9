//! The paths of the daemon's socket and of this host's files. An environment variable can override each of them.

use belay_proto::control::DEFAULT_STATE_DIR;
use std::path::PathBuf;

/// The environment variable with the path of the daemon's socket.
pub(crate) const SOCKET_VARIABLE: &str = "BELAY_SOCKET";

/// The environment variable with the path of this host's configuration.
pub(crate) const CLUSTER_CONF_VARIABLE: &str = "BELAY_CONFIG";

/// The environment variable with the path of this host's `corosync.conf`.
pub(crate) const COROSYNC_CONF_VARIABLE: &str = "BELAY_COROSYNC_CONF";

/// The environment variable with the path of the daemon's state directory.
const STATE_VARIABLE: &str = "BELAY_STATE_DIR";

pub(crate) fn default_socket() -> PathBuf {
    path_from(SOCKET_VARIABLE, belay_proto::control::DEFAULT_SOCKET)
}

/// This host's `cluster.conf`.
pub(crate) fn cluster_conf() -> PathBuf {
    path_from(CLUSTER_CONF_VARIABLE, "/etc/cluster/cluster.conf")
}

/// This host's `corosync.conf`.
pub(crate) fn corosync_conf() -> PathBuf {
    path_from(COROSYNC_CONF_VARIABLE, "/etc/corosync/corosync.conf")
}

/// The daemon's state directory.
pub(crate) fn state_dir() -> PathBuf {
    path_from(STATE_VARIABLE, DEFAULT_STATE_DIR)
}

/// The path in an environment variable, or the default one.
pub(crate) fn path_from(variable: &str, default: &str) -> PathBuf {
    std::env::var_os(variable).filter(|path| !path.is_empty()).map_or_else(|| PathBuf::from(default), PathBuf::from)
}

/// A host uses the DLM only with this file, which makes it wait for Belay's fencing.
pub(crate) fn uses_dlm() -> bool {
    std::path::Path::new("/etc/dlm/dlm.conf").exists()
}

/// A helper that was installed together with this program.
pub(crate) fn shipped(name: &str) -> Option<PathBuf> {
    Some(std::env::current_exe().ok()?.parent()?.with_file_name("libexec/belay").join(name))
}

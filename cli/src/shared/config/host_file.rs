//! Fetches `cluster.conf` and `corosync.conf` as they are now on the daemon's host.
//!
//! The daemon normally supplies them, so that this works through a socket that is forwarded from another host. The
//! command reads a local file only if an environment variable names it, or if no daemon is running.

use super::versions::ask_daemon;
use super::{corosync, findings};
use crate::shared::client::Client;
use crate::shared::console::Failure;
use crate::shared::daemon::refused;
use crate::shared::paths::{self, CLUSTER_CONF_VARIABLE};
use belay_proto::control::{FileParameters, FileReply, HostFile, ReloadParameters};
use std::path::{Path, PathBuf};

pub(crate) fn is_named(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|path| !path.is_empty())
}

fn ask(socket: &Path, file: HostFile, variable: &str) -> Result<Option<FileReply>, Failure> {
    if is_named(variable) { Ok(None) } else { ask_daemon(socket, &FileParameters { file }) }
}

/// The path and the text of `cluster.conf`.
pub(crate) fn cluster_conf(socket: &Path) -> Result<(PathBuf, String), Failure> {
    match ask(socket, HostFile::ClusterConf, CLUSTER_CONF_VARIABLE)? {
        Some(FileReply { path, text: Some(text) }) => Ok((path.into(), text)),
        Some(FileReply { path, text: None }) => {
            Err(Failure::of(format!("{path} does not exist; write it again with: belay config revert")))
        }
        None => Ok((paths::cluster_conf(), findings::read(&paths::cluster_conf())?)),
    }
}

/// The text of `corosync.conf`; empty without one.
pub(crate) fn corosync_conf(socket: &Path) -> Result<String, Failure> {
    let reply = ask(socket, HostFile::CorosyncConf, paths::COROSYNC_CONF_VARIABLE)?;
    Ok(reply.map_or_else(corosync::present, |reply| reply.text.unwrap_or_default()))
}

/// Tells the daemon to read its `cluster.conf` again, as `systemctl reload belayd` does.
pub(crate) fn read_again(socket: &Path) -> Result<(), Failure> {
    Client::connect(socket)?.call(&ReloadParameters { revert: false }).map(drop).map_err(refused)
}

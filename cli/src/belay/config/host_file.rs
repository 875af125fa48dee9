//! `cluster.conf` and `corosync.conf` as they are now on the daemon's host.
//!
//! A command uses the files itself if an environment variable names them, if no daemon runs, or if the daemon is too old.

use super::versions::{Versions, ask_daemon};
use super::{FILE_VARIABLE, change, corosync};
use crate::client::{Client, describe};
use crate::console::{Console, Failure};
use belay_files::replace_text;
use belay_proto::control::{FileParameters, FileReply, HostFile, ReloadParameters, ReloadReply};
use nix::sys::signal::{Signal, kill};
use std::path::{Path, PathBuf};

fn is_named(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|path| !path.is_empty())
}

fn ask(socket: &Path, file: HostFile, variable: &str) -> Result<Option<FileReply>, Failure> {
    if is_named(variable) { Ok(None) } else { ask_daemon(socket, "File", &FileParameters { file }) }
}

/// The path and the text of `cluster.conf`.
pub(crate) fn cluster_conf(socket: &Path) -> Result<(PathBuf, String), Failure> {
    match ask(socket, HostFile::ClusterConf, FILE_VARIABLE)? {
        Some(FileReply { path, text: Some(text) }) => Ok((path.into(), text)),
        Some(FileReply { path, text: None }) => {
            Err(Failure::new(1, format!("belay: {path} does not exist; write it again with: belay config revert")))
        }
        None => Ok((super::cluster_conf(), change::read(&super::cluster_conf())?)),
    }
}

/// The text of `corosync.conf`; empty without one.
pub(super) fn corosync_conf(socket: &Path) -> Result<String, Failure> {
    let reply = ask(socket, HostFile::CorosyncConf, corosync::FILE_VARIABLE)?;
    Ok(reply.map_or_else(corosync::present, |reply| reply.text.unwrap_or_default()))
}

/// Takes back changes of `cluster.conf`.
pub(super) fn revert(versions: &Versions, console: &mut Console) -> Result<u8, Failure> {
    let version = versions.in_force()?;
    let revert = ReloadParameters { revert: true };
    let done = if is_named(FILE_VARIABLE) { None } else { ask_daemon(&versions.socket, "Reload", &revert)? };
    let ReloadReply { path, version } = done.map_or_else(|| revert_here(versions, version), Ok)?;
    console.print(&format!("{path} is version {version} again, which is in force\n"))?;
    Ok(0)
}

fn revert_here(versions: &Versions, version: u64) -> Result<ReloadReply, Failure> {
    let (file, text) = (super::cluster_conf(), versions.text(version)?);
    // An administrator may have linked it to another place.
    let place = file.canonicalize().unwrap_or_else(|_| file.clone());
    let old = std::fs::metadata(&place).ok();
    let is_edited = std::fs::read(&place).is_ok_and(|present| present != text.as_bytes());
    (if is_edited { belay_files::keep(&place).map(drop) } else { Ok(()) })
        .and_then(|()| replace_text(&place, &text, old.as_ref()))
        .map_err(|error| Failure::new(1, format!("belay: cannot write {}: {}", file.display(), describe(&error))))?;
    read_again(&versions.socket)?;
    Ok(ReloadReply { path: file.display().to_string(), version })
}

/// Tells the daemon to read its `cluster.conf` again, as `systemctl reload belayd` does.
pub(super) fn read_again(socket: &Path) -> Result<(), Failure> {
    if ask_daemon::<ReloadReply>(socket, "Reload", &ReloadParameters { revert: false })?.is_some() {
        return Ok(());
    }
    let daemon = Client::connect(socket)?.daemon()?;
    // The socket of another host belongs to the program that forwards it, which the signal would end.
    let is_daemon = std::fs::read_to_string(format!("/proc/{daemon}/comm")).is_ok_and(|name| name.trim() == "belayd");
    let sent =
        if is_daemon { kill(daemon, Signal::SIGHUP).map_err(|error| error.desc()) } else { Err("it runs elsewhere") };
    sent.map_err(|why| Failure::new(1, format!("belay: cannot signal the daemon: {why}; run: systemctl reload belayd")))
}

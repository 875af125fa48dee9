//! Reads this host's `corosync.conf`, generates corosync's key, and rejects settings with which corosync would not
//! work.

use super::findings::cluster_of;
use crate::shared::console::Failure;
use crate::shared::paths::{cluster_conf, corosync_conf};
use belay_config::{Cluster, corosync, edit};
use belay_proto::NodeId;
use belay_system::program::Program;
use belay_system::{addresses, is_own};
use std::io;
use std::time::Duration;

/// Corosync's own tool creates keys of this length.
const KEY_BYTES: usize = 256;

/// The text of this host's `corosync.conf`, or an empty string if it cannot be read.
pub(crate) fn present() -> String {
    let bytes = std::fs::read(corosync_conf()).unwrap_or_default();
    // Corosync accepts any bytes in a comment, so a file that cannot be decoded may still be valid.
    belay_config::decode_lossy(&bytes)
}

/// The text of this host's `corosync.conf`, if an administrator wrote it. Belay does not change such a file.
pub(crate) fn hand_written() -> Option<String> {
    Some(present()).filter(|text| !text.is_empty() && !corosync::is_ours(text) && !corosync::is_example(text))
}

/// How this host's `corosync.conf` differs from what the configuration implies. Only a hand-written file is compared.
pub(crate) fn differences(cluster: &Cluster) -> Vec<String> {
    hand_written().map(|text| corosync::differences(cluster, &text)).unwrap_or_default()
}

/// Copies the addresses and the quorum device from this host's hand-written `corosync.conf` into a `cluster.conf` text,
/// so that they survive when Belay generates the file.
pub(crate) fn with_present_addresses(text: &str) -> Result<String, Failure> {
    with_addresses_of(&present(), text)
}

pub(crate) fn with_addresses_of(present: &str, text: &str) -> Result<String, Failure> {
    let cluster = if corosync::is_ours(present) { None } else { belay_config::read("cluster.conf", text).cluster };
    let edits = cluster.map(|cluster| corosync::keeping(&cluster, present, &addresses)).unwrap_or_default();
    edit::apply(text, &edits).map_err(Failure::of)
}

/// Refuses a change of `cluster.conf` that introduces unusable corosync addresses, such as the same one for two hosts.
///
/// Names are not resolved here, because each host checks them with its own resolver.
pub(crate) fn refuse_change(old: &str, new: &str) -> Result<(), Failure> {
    let unusable = |text| corosync::unusable(&corosync::write(&cluster_of(text).ok()?, false), &|_| Vec::new());
    match unusable(new).filter(|why| unusable(old).as_ref() != Some(why)) {
        Some(why) => Err(Failure::of(format!("{why}. Nothing was changed"))),
        None => Ok(()),
    }
}

/// Refuses a `corosync.conf` with which corosync on this host would not start, or could not reach the other hosts.
pub(crate) fn refuse_here(text: &str, me: Option<NodeId>) -> Result<(), Failure> {
    let foreign = || {
        let own = corosync::links(text).into_iter().filter(|link| Some(link.node) == me);
        let ip = own.filter_map(|link| link.ip(&addresses)).find(|ip| !is_own(*ip))?;
        Some(format!("this host does not have the address {ip}: add it, or correct cluster.conf"))
    };
    let unencrypted = || {
        let version = (!corosync::is_encrypted(text))
            .then(|| Program::new("corosync", Duration::from_secs(60)).arg("-v").run())?
            .ok()?;
        let refuses = version.stdout.contains("enforce_encryption");
        refuses.then(|| {
            "corosync on this host starts only with encryption: the cluster needs a key, and secauth".to_owned()
        })
    };
    // If this machine is not one of the cluster's hosts, the names may resolve differently here, so do not resolve
    // them.
    let resolve = |name: &str| if me.is_some() { addresses(name) } else { Vec::new() };
    let why = corosync::unusable(text, &resolve).or_else(foreign).or_else(unencrypted);
    why.map_or(Ok(()), |why| Err(Failure::of(why)))
}

/// A new key for the whole cluster.
pub(crate) fn new_key() -> io::Result<[u8; KEY_BYTES]> {
    belay_system::random_bytes()
}

/// The shell command that starts the cluster on a new host.
///
/// It restarts corosync, because the distribution may have started it with its example configuration. It also starts
/// `sockets.target`, because RPM packages enable libvirt's sockets but do not start them.
pub(crate) const START: &str =
    "systemctl enable corosync belayd && systemctl start sockets.target && systemctl restart corosync belayd";

/// The shell command that copies the cluster's files to a new host and starts it. It is a single line, so that the
/// administrator can paste it.
pub(crate) fn copy_to(host: &str) -> String {
    let file = corosync_conf();
    let key = file.with_file_name("authkey");
    let key = if key.exists() { format!(" {}", key.display()) } else { String::new() };
    let conf = cluster_conf();
    format!("  tar -cP {} {}{key} | ssh {host} 'tar -xP && {START}'\n", conf.display(), file.display())
}

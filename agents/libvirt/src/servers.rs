//! Whether this host reaches the servers of a disk on the network.
//!
//! The agent cannot read from such a disk. So it looks at the emulator's own connections, and only without a working one it tries
//! to connect by itself: an iSCSI target logs each connection that ends without a login.

use crate::threads::{lock, spawn};
use belay_config::definition::Servers;
use belay_system::address::addresses;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::TcpStream;
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

/// The kernel repeats a lost request to connect after a second.
const CONNECTS_WITHIN: Duration = Duration::from_secs(2);
/// For all servers and their names together. A longer attempt would count as storage that hangs.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Each gets a thread.
const SERVERS_MAX: usize = 16;
/// How long a result holds for the checks of further VMs.
const REMEMBER_FOR: Duration = Duration::from_secs(10);

/// Recent attempts to connect. Most VMs have the same servers.
#[derive(Debug, Default)]
pub(crate) struct Attempts(Mutex<BTreeMap<Servers, (Instant, bool)>>);

impl Attempts {
    /// [`answer`], or its recent result.
    pub(crate) fn answer(&self, servers: &Servers) -> bool {
        lock(&self.0).retain(|_, (at, _)| at.elapsed() < REMEMBER_FOR);
        let known = lock(&self.0).get(servers).map(|(_, answers)| *answers);
        known.unwrap_or_else(|| {
            let answers = answer(servers);
            lock(&self.0).insert(servers.clone(), (Instant::now(), answers));
            answers
        })
    }
}

/// Whether one of the servers takes a connection.
pub(crate) fn answer(servers: &Servers) -> bool {
    let (connected, first) = mpsc::channel();
    for (name, port) in servers.all.iter().take(SERVERS_MAX).cloned() {
        let connected = connected.clone();
        spawn("connect", move || {
            let connects = |address| TcpStream::connect_timeout(&(address, port).into(), CONNECTS_WITHIN).is_ok();
            if addresses(&name).into_iter().any(connects) {
                let _ = connected.send(());
            }
        });
    }
    drop(connected);
    first.recv_timeout(ANSWER_WITHIN).is_ok()
}

/// For each connection of a process to one of their ports, whether it works. Ceph's client may have chosen a monitor that the
/// definition does not name. An idle connection of NBD sends nothing, and so seems to work.
pub(crate) fn connections(pid: u32, servers: &Servers) -> Vec<bool> {
    let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let inode = |file: fs::DirEntry| {
        Some(fs::read_link(file.path()).ok()?.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.to_owned())
    };
    let own: BTreeSet<String> = files.filter_map(inode).collect();
    let tables =
        ["tcp", "tcp6"].map(|table| fs::read_to_string(format!("/proc/{pid}/net/{table}")).unwrap_or_default());
    let all = tables.iter().flat_map(|table| table.lines()).filter_map(connection);
    all.filter(|(port, inode, _)| own.contains(*inode) && servers.have_port(*port)).map(|(.., works)| works).collect()
}

/// The remote port and the inode in a line of `/proc/net/tcp`, and whether that connection is established and has nothing
/// unanswered. The kernel counts probes in place of retransmissions when it has no route.
fn connection(line: &str) -> Option<(u16, &str, bool)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, _, remote, state, _, _, retransmissions, _, probes, inode, ..] = fields[..] else { return None };
    let works = (state, retransmissions, probes) == ("01", "00000000", "0");
    Some((u16::from_str_radix(remote.rsplit_once(':')?.1, 16).ok()?, inode, works))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_retransmits_probes_or_is_not_established_does_not_work() {
        for (state, repeated, probes, works) in
            [("01", 0, 0, true), ("01", 3, 0, false), ("01", 0, 2, false), ("08", 0, 0, false)]
        {
            let line = format!(
                "3: 0100007F:C350 0100007F:0CE4 {state} 00000000:00000000 00:00000000 {repeated:08X} 0 {probes} 4711 1"
            );
            assert_eq!(connection(&line), Some((3300, "4711", works)), "{line}");
        }
    }
}

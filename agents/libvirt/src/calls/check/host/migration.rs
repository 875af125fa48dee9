//! Checks the prerequisites of live migration to the other hosts, as far as that is possible without a VM.
//!
//! 1. libvirt must be able to connect to the other host.
//! 2. That host must have a different host UUID, or libvirt refuses to migrate.
//! 3. Unless the migration is tunnelled, QEMU must be able to connect too: to the configured migration address, else to
//!    the IP address in the URI, else to the name that the other host gives itself.

use super::guests::uuid_in;
use super::program::{command, output};
use crate::calls::migrate::address_in;
use belay_proto::agent::{MigrationTarget, OtherHost};
use belay_proto::check::{Finding, FindingKind};
use belay_proto::text::word;
use belay_system::in_parallel;
use std::io::ErrorKind;
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

/// The last port of libvirt's range for migrations. libvirt uses the lower ones first, and connecting to the port of a
/// migration in progress would break it.
const PORT: u16 = 49215;
const WITHIN: Duration = Duration::from_secs(2);
/// An attempt that fails later than this is not retried, because the time for all checks is short.
const RETRY_BEFORE: Duration = Duration::from_secs(2);

/// The command that gives libvirt on this host a new UUID. Its guests keep running.
const NEW_UUID: &str = "d=$(systemctl is-active --quiet virtqemud.socket && echo virtqemud || echo libvirtd); \
                        echo \"host_uuid = \\\"$(cat /proc/sys/kernel/random/uuid)\\\"\" >> /etc/libvirt/$d.conf && systemctl restart $d";

/// `own` is the UUID of this host, if it is known.
pub(super) fn findings(own: Option<&str>, others: &[OtherHost]) -> Vec<Finding> {
    let targets: Vec<_> = others.iter().flat_map(|other| other.migration.iter().map(move |to| (other, to))).collect();
    in_parallel(&targets, |(other, target)| problem(own, &other.name, target))
}

fn problem(own: Option<&str>, host: &str, target: &MigrationTarget) -> Option<Finding> {
    let finding = |text: String| Some(Finding::new(FindingKind::Migration, text));
    let uri = &target.uri;
    let ask = || output(command(&["virsh", "--quiet", "--connect", uri, "hostname; capabilities"]));
    let began = Instant::now();
    // Retry once: in a large cluster all hosts check at the same time, and sshd refuses some of their connections.
    let answer = ask().or_else(|why| {
        if began.elapsed() > RETRY_BEFORE {
            return Err(why);
        }
        std::thread::sleep(Duration::from_secs(1));
        ask()
    });
    let said = match answer {
        Ok(said) => said,
        Err(why) => {
            // firewalld rejects a connection with this error. The other host is a member, so it does have a route.
            let hint = if why.contains("No route to host") {
                format!("If a firewall is active, run on {host}: belay firewall open. Then try")
            } else {
                "Try".to_owned()
            };
            return finding(format!(
                "VMs cannot migrate to {host}: {why}. {hint} it with: virsh --connect {} hostname",
                word(uri)
            ));
        }
    };
    if let Some(uuid) = uuid_in(&said).filter(|uuid| own == Some(*uuid)) {
        let text =
            format!("VMs cannot migrate to {host}: libvirt takes it for this host, since both have the UUID {uuid}");
        return finding(text).map(|finding| finding.fixed_by(NEW_UUID));
    }
    let name = said.lines().next().unwrap_or_default().trim();
    if target.tunnelled {
        return None;
    }
    let name = address_in(uri).map_or(name, |address| address.trim_matches(['[', ']']));
    let name = target.address.as_deref().unwrap_or(name);
    if let Err(why) = belay_system::reachable_in_time(name) {
        return finding(format!("VMs cannot migrate to {host}, which calls itself {name}: {why}"));
    }
    if is_blocked(name, PORT) {
        return finding(format!(
            "VMs cannot migrate to {host}: a firewall blocks TCP port {PORT}. Run on {host}: belay firewall open"
        ));
    }
    None
}

/// Whether connecting fails other than by a refusal. Nothing listens on the port, so a refusal shows that packets get
/// through.
fn is_blocked(name: &str, port: u16) -> bool {
    let mut addresses = (name, port).to_socket_addrs().into_iter().flatten();
    let connected = addresses.next().map(|address| TcpStream::connect_timeout(&address, WITHIN));
    connected.is_some_and(|connected| connected.is_err_and(|error| error.kind() != ErrorKind::ConnectionRefused))
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::socket::{AddressFamily, Backlog, SockFlag, SockType, SockaddrIn, bind, getsockname, listen, socket};
    use std::os::fd::{AsRawFd, OwnedFd};

    /// A port of this test. Without a `listen`, the kernel refuses all connections to it.
    fn own_port() -> (OwnedFd, u16) {
        let socket = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None).expect("a socket");
        bind(socket.as_raw_fd(), &SockaddrIn::new(127, 0, 0, 1, 0)).expect("a free port");
        let address: SockaddrIn = getsockname(socket.as_raw_fd()).expect("an address");
        (socket, address.port())
    }

    #[test]
    #[ignore = "needs virsh"]
    fn a_host_to_which_libvirt_cannot_connect_is_found() {
        let (_socket, port) = own_port();
        let target =
            MigrationTarget { uri: format!("qemu+tcp://127.0.0.1:{port}/system"), tunnelled: false, address: None };
        let text = problem(None, "node2", &target).map(|finding| finding.text).unwrap_or_default();
        assert!(text.starts_with("VMs cannot migrate to node2: ") && text.contains("refused"), "{text}");
        let itself = MigrationTarget { uri: "test:///default".to_owned(), tunnelled: true, address: None };
        assert_eq!(problem(None, "node2", &itself), None);
    }

    #[test]
    fn only_a_port_that_does_not_answer_is_blocked() {
        let (socket, port) = own_port();
        assert!(!is_blocked("127.0.0.1", port), "it refuses");
        listen(&socket, Backlog::new(0).expect("a number")).expect("a server");
        assert!(!is_blocked("127.0.0.1", port), "it accepts");
        // The listen backlog is full, so the kernel drops further attempts, as a firewall does.
        let waiting: Vec<_> =
            (0..2).map(|_| TcpStream::connect_timeout(&([127, 0, 0, 1], port).into(), WITHIN)).collect();
        assert!(is_blocked("127.0.0.1", port), "{waiting:?}");
    }
}

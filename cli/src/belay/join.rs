//! `belay join`: adds this host to a cluster, using the code that `belay invite` shows on one of its members.

use crate::setup::certificates::given::{AdminCertificates, needed};
use crate::setup::certificates::libvirt::Certificates;
use crate::setup::channel::{Channel, ChannelError};
use crate::setup::code::Code;
use crate::setup::host::HostFacts;
use crate::setup::join_request::{JoinRequest, PORT, Reply};
use crate::setup::options::{HostArgs, ask};
use crate::setup::services::{MemberFiles, prepare};
use crate::setup::{begin, firewall, resume};
use crate::shared::config::findings::valid;
use crate::shared::console::{Console, Failure};
use belay_config::model::Node;
use belay_config::{Cluster, corosync};
use belay_system::describe;
use clap::Args;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How many attempts the administrator has to type the code correctly.
const TRIES: usize = 3;

/// Add this host to an existing cluster
#[derive(Debug, Args)]
#[command(after_help = "\
First run `belay invite` on a member of the cluster, which prints the code. This
host then receives the configuration, corosync's key and the certificates for
live migration, and starts corosync and belayd. If it has the name of a lost
host, it replaces that host.

Examples:
  belay join node1
  belay join 192.0.2.11 --if-needed --no-bmc --yes")]
pub(super) struct Join {
    /// The member on which `belay init` or `belay invite` is showing a code
    #[arg(value_name = "HOST")]
    member: String,
    /// The invitation code. Avoid this option, because all users of this host can see command lines. Without it, the
    /// code is read from `$BELAY_CODE`, the terminal or standard input
    #[arg(long)]
    code: Option<String>,
    /// The TCP port on which `belay invite` is listening
    #[arg(long, value_name = "PORT", default_value_t = PORT)]
    port: u16,
    /// Succeed if this host is already in the same cluster as HOST
    #[arg(long)]
    if_needed: bool,
    #[command(flatten)]
    host: HostArgs,
}

pub(super) fn run(socket: &Path, options: &Join, console: &mut Console) -> Result<u8, Failure> {
    if options.code.is_some() {
        console.print_error(
            "warning: all users of this host can read --code, and could join in its place. Leave it out: the command reads \
             the code from $BELAY_CODE, the terminal or standard input",
        );
    }
    let mut member = options.member.clone();
    let mismatch = |cluster: &Cluster| {
        (!has_host(cluster, &member)).then(|| format!("which has no host {member}: belay node list shows its hosts"))
    };
    if resume(socket, options.if_needed, &options.host, mismatch, console)? {
        return Ok(0);
    }
    let host = HostFacts::ask(&options.host, &options.member, console)?;
    let opens_firewall = firewall::offer(&options.host, console)?;
    let given = Certificates::of_this_host().given(&host.address);
    let reply = send_join_request(options, &mut member, &host, given.as_ref(), console)?;
    let (configuration, corosync_key, authority, qemu_authority, warnings) = match reply {
        Reply::Refused(reason) => return Err(Failure::of(format!("{member} refused this host: {reason}"))),
        Reply::Welcome { configuration, corosync_key, authority, qemu_authority, warnings } => {
            (configuration, corosync_key, authority, qemu_authority, warnings)
        }
    };
    for warning in warnings {
        console.print_error(&format!("warning: {warning}"));
    }
    let cluster = valid("cluster.conf", &configuration)?;
    if let Some((device, _)) = host.fencing().filter(|(device, _)| !cluster.fence_devices.contains_key(&device.name)) {
        console.print_error(&format!(
            "warning: this host has NO fence device, because the older Belay on {member} cannot set up {}. Add it with: \
             belay fence-device add",
            device.agent
        ));
    }
    if host.second_address.is_some() && !cluster.has_two_links() {
        console.print_error(
            "warning: corosync has only one link until each host has a second address. Add the missing <altname> with: \
             belay config edit",
        );
    }
    // This host has libvirt certificates of its own, which do not come from the cluster's authority. A current member
    // would have refused the join for that, but an older one does not compare certificates, so warn here.
    if let Some(given) = &given
        && authority.is_some()
        && needed(&cluster)
    {
        console.print_error(&format!("warning: {}", given.mismatch_message(&host.name)));
    }
    let membership = MemberFiles {
        text: &configuration,
        cluster: &cluster,
        corosync_key: corosync_key.as_deref(),
        authority: if given.is_none() { authority.as_ref() } else { None },
        qemu_authority: qemu_authority.as_ref(),
    };
    prepare(&membership, console)?;
    begin(&cluster, &options.host, opens_firewall, socket, console)
}

/// Whether this name or address is that of a host of the cluster.
fn has_host(cluster: &Cluster, host: &str) -> bool {
    if cluster.node_named(host).is_some() {
        return true;
    }
    let resolve = |name: &str| (name, PORT).to_socket_addrs().into_iter().flatten();
    let wanted = Vec::from_iter(resolve(host));
    let has = |node: &Node| {
        let names = [Some(corosync::address(node)), node.altname.as_deref(), node.migration_address.as_deref()];
        names.into_iter().flatten().flat_map(resolve).any(|address| wanted.contains(&address))
    };
    cluster.nodes.values().any(has)
}

/// Asks for the code, and sends the join request with this host's details to `member`. If that host is unreachable, an
/// interactive user can enter another name or address.
fn send_join_request(
    options: &Join,
    member: &mut String,
    host: &HostFacts,
    certificates: Option<&AdminCertificates>,
    console: &mut Console,
) -> Result<Reply, Failure> {
    let given = options.code.clone().or_else(|| std::env::var("BELAY_CODE").ok());
    let mut tried = 0;
    loop {
        tried += 1;
        let code: Code = match &given {
            Some(code) => code.parse()?,
            None => console.ask_for(&format!("The code that {member} shows: "), false)?.parse()?,
        };
        let stream = loop {
            match connect(member, options.port) {
                Err(failure) if given.is_none() && !options.host.yes => {
                    console.print_error(&failure.to_string());
                    let answer = ask("The host that shows the code", Some(member.clone()), false, console);
                    // A script that pipes in its answers has none for this extra question. Exit with the status of the
                    // connection failure, which has been printed already.
                    *member = answer.map_err(|_| Failure::new(1, ""))?;
                }
                connected => break connected?,
            }
        };
        let request = JoinRequest {
            host: host.clone(),
            time: (console.now)(),
            certificates: certificates.cloned(),
            boot: belay_system::boot_id().ok(),
        };
        let answered = Channel::call(stream, &code).and_then(|mut channel| {
            channel.send(&request)?;
            channel.receive()
        });
        match answered {
            Err(error @ ChannelError::Code) if given.is_none() && tried < TRIES => {
                console.print_error(&format!("{error}. Try again."));
            }
            Err(error @ ChannelError::Broken(_)) => {
                return Err(Failure::of(format!("{member}: {error}. Run the same command again")));
            }
            other => return other.map_err(|error| Failure::of(format!("{member}: {error}"))),
        }
    }
}

fn connect(member: &str, port: u16) -> Result<TcpStream, Failure> {
    let resolved = (member, port).to_socket_addrs();
    let unknown = |error| Failure::of(format!("{member} cannot be found ({}). Use its IP address", describe(&error)));
    let mut last = None;
    for address in resolved.map_err(unknown)? {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = Some(error),
        }
    }
    let reason = last.map(|error| describe(&error)).unwrap_or_default();
    let text = format!(
        "{member} does not answer on port {port} ({reason}). Run belay invite there. If that host has a firewall, \
         run belay firewall open first, and give belay invite the option --from if this host is in another network"
    );
    Err(Failure::of(text))
}

//! `belay join`: makes this host a member of a cluster.

use crate::setup::certificates::given::{Given, needed};
use crate::setup::certificates::libvirt::Certificates;
use crate::setup::channel::{Channel, ChannelError};
use crate::setup::code::Code;
use crate::setup::host::{HostArgs, HostFacts};
use crate::setup::join_request::{JoinRequest, PORT, Reply};
use crate::setup::services::{Membership, prepare};
use crate::setup::{begin, unfinished};
use crate::shared::client::describe;
use crate::shared::config::findings::valid;
use crate::shared::console::{Console, Failure};
use clap::Args;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the administrator can type the code.
const TRIES: usize = 3;

/// Make this host a member of a cluster
#[derive(Debug, Args)]
#[command(after_help = "\
Run belay invite on a member first: it shows the code. This host then gets the
configuration, corosync's key, and certificates for live migration, and starts.
New hardware with the name of a lost member takes its place.

Examples:
  belay join node1
  belay join 192.0.2.11 --no-bmc --yes")]
pub(super) struct Join {
    /// A member of the cluster, on which belay init or belay invite shows a code
    member: String,
    /// The code. All users of this host can see it here, so leave this out: the command reads it from $BELAY_CODE, the
    /// terminal or standard input
    #[arg(long)]
    code: Option<String>,
    /// The port of belay invite
    #[arg(long, value_name = "PORT", default_value_t = PORT)]
    port: u16,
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
    if let Some(cluster) = unfinished(socket)? {
        return begin(&cluster, socket, console);
    }
    let host = HostFacts::ask(&options.host, &options.member, console)?;
    let given = Certificates::of_this_host().given(&host.address);
    let reply = apply(options, &host, given.as_ref(), console)?;
    let (configuration, corosync_key, authority, qemu_authority, warnings) = match reply {
        Reply::Refused(reason) => return Err(Failure::of(format!("{} says: {reason}", options.member))),
        Reply::Welcome { configuration, corosync_key, authority, qemu_authority, warnings } => {
            (configuration, corosync_key, authority, qemu_authority, warnings)
        }
    };
    for warning in warnings {
        console.print_error(&format!("warning: {warning}"));
    }
    let cluster = valid("cluster.conf", &configuration)?;
    // A member of an older version does not compare the certificates.
    if let Some(given) = &given
        && authority.is_some()
        && needed(&cluster)
    {
        console.print_error(&format!("warning: {}", given.stranger(&host.name)));
    }
    let membership = Membership {
        text: &configuration,
        cluster: &cluster,
        corosync_key: corosync_key.as_deref(),
        authority: if given.is_none() { authority.as_ref() } else { None },
        qemu_authority: qemu_authority.as_ref(),
    };
    prepare(&membership, console)?;
    begin(&cluster, socket, console)
}

/// Asks for the code, and sends it what the cluster must know of this host.
fn apply(
    options: &Join,
    host: &HostFacts,
    certificates: Option<&Given>,
    console: &mut Console,
) -> Result<Reply, Failure> {
    let given = options.code.clone().or_else(|| std::env::var("BELAY_CODE").ok());
    let mut tried = 0;
    loop {
        tried += 1;
        let code: Code = match &given {
            Some(code) => code.parse()?,
            None => console.ask_for(&format!("The code that {} shows: ", options.member), false)?.parse()?,
        };
        let stream = connect(&options.member, options.port)?;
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
                return Err(Failure::of(format!("{}: {error}. Run the same command again", options.member)));
            }
            other => return other.map_err(|error| Failure::of(format!("{}: {error}", options.member))),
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
        "{member} does not answer on port {port} ({reason}). Run belay invite there, and let a firewall accept this port"
    );
    Err(Failure::of(text))
}

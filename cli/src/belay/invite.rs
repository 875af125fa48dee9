//! `belay invite`: shows a one-time code, and admits the host that runs `belay join` with that code.
//!
//! The new host is added to `cluster.conf`, and receives the configuration, corosync's key and the certificate
//! authorities over the channel in `setup/channel.rs`. The port is open only while this command runs, so the daemon
//! never listens on the network.

use crate::setup::certificates::given::{conflict, needed};
use crate::setup::certificates::libvirt::Certificates;
use crate::setup::certificates::qemu::QemuCertificates;
use crate::setup::channel::Channel;
use crate::setup::code::Code;
use crate::setup::firewall;
use crate::setup::host::{HostFacts, edits};
use crate::setup::join_request::{JoinRequest, PORT, Reply};
use crate::setup::listener::{Attempt, Listener};
use crate::setup::{pending_hosts, renewal};
use crate::shared::config::change::{self, ActiveConfig};
use crate::shared::config::corosync::present;
use crate::shared::config::findings::{cluster_of, valid};
use crate::shared::config::quorum::sentences;
use crate::shared::config::versions::text_in_force;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::connect;
use crate::shared::names;
use crate::shared::network::Network;
use crate::shared::paths::corosync_conf;
use crate::shared::submit::new_id;
use belay_config::edit::{Edit, Subject};
use belay_config::model::WatchdogUse;
use belay_config::{Cluster, corosync};
use belay_proto::control::{MemberState, MemberStatus, Status};
use belay_proto::{RequestId, Span, Timestamp};
use belay_system::describe;
use clap::Args;
use serde_json::json;
use std::net::{IpAddr, TcpListener};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};
use std::{fs, io};

/// The longest lifetime of a code. It limits the time in which an attacker who impersonates this member to a joining
/// host can guess the code.
const VALID_MAX: Span = Span::seconds(3600);
/// How many failed attempts are printed. More would scroll the code off the screen.
const WRONG_CODES_SHOWN: usize = 10;
/// The interval at which the command polls whether the new member is online.
const POLL_EVERY: Duration = Duration::from_millis(300);
/// How long the code stays valid for the new member after it has received the files, while its services start.
const ONLINE_WITHIN: Duration = Duration::from_secs(180);
/// A larger clock difference between the hosts gets a warning, because it makes logs and events hard to correlate.
const CLOCKS_DIFFER: Span = Span::seconds(5);

/// Print an invitation code with which a new host can join
#[derive(Debug, Args)]
#[command(after_help = "\
Run `belay join` on the new host, and enter the code there. This command waits
until that host has joined, and then prints a new code for the next one. Its
port (TCP 5409) is open only while it is running.

With --json, the command immediately prints one line with the first code, and
everything else goes to standard error. A script should therefore run it once
for each host, with --hosts 1.

Examples:
  belay invite
  belay invite --hosts 1 --for 1h
  belay invite --hosts 1 --json")]
pub(super) struct Invite {
    /// How long each code is valid, at most 1h
    #[arg(long = "for", value_name = "SPAN", default_value = "10m")]
    span: Span,
    /// The TCP port to listen on
    #[arg(long, value_name = "PORT", default_value_t = PORT)]
    port: u16,
    /// Exit when this many hosts have joined
    #[arg(long, value_name = "HOSTS")]
    hosts: Option<usize>,
    /// After `belay firewall open`: the address or network to which the firewall opens the port [default: this host's
    /// cluster network]
    #[arg(long, value_name = "IP[/PREFIX]")]
    from: Option<Network>,
}

impl Default for Invite {
    fn default() -> Self {
        Self { span: Span::seconds(600), port: PORT, hosts: None, from: None }
    }
}

pub(super) fn run(socket: &Path, options: &Invite, console: &mut Console) -> Result<u8, Failure> {
    if options.span < Span::seconds(1) {
        return Err(Failure::with_status(2, "the code would expire at once: give a longer time, such as --for 10m"));
    }
    let (_, status) = connect(socket)?;
    if !corosync::is_ours(&present()) {
        let text =
            "corosync.conf was written by hand. Let Belay write it, and then add the host: belay config corosync";
        return Err(Failure::of(text));
    }
    let listener = TcpListener::bind(("::", options.port)).or_else(|_| TcpListener::bind(("0.0.0.0", options.port)));
    let in_use = |error: io::Error| {
        Failure::of(format!("cannot listen on port {}: {}; try --port", options.port, describe(&error)))
    };
    let mut listener = listener.and_then(Listener::new).map_err(in_use)?;
    let address = own_address(socket, &status)?;
    let _open_port = firewall::admit_new_hosts(options.port, options.from, &address, console);
    let span = options.span.min(VALID_MAX);
    if span < options.span {
        console.print_error(&format!("warning: a code is valid for {VALID_MAX} at most, not for {}", options.span));
    }
    for number in 0..options.hosts.unwrap_or(usize::MAX) {
        let code = Code::new().map_err(|error| Failure::cannot("make a code", &error))?;
        let port = if options.port == PORT { String::new() } else { format!(" --port {}", options.port) };
        let text = format!(
            "\nTo add a host, run there:  belay join {address}{port}\nIts code, for one host and {span}:  {code}\n"
        );
        console.print_now(&text)?;
        // With `--json`, print only the first code. Scripts parse the whole output as one value, so a second line would
        // break them.
        if number == 0 {
            let value = json!({
                "code": code.to_string(), "address": address, "port": options.port, "valid_ms": span, "text": text
            });
            console.print_result(&value, |_, _| String::new())?;
            console.out.flush()?;
        }
        if console.stderr_is_terminal {
            console.print_error("Waiting for the host. Press Ctrl-C to cancel; belay invite shows a new code.");
        }
        let until = Instant::now() + Duration::from(span);
        let mut invitation =
            Invitation { socket, code, until, added: None, files_sent: false, boot_id_substitute: new_id()? };
        if !invitation.wait(&mut listener, console)? {
            console.print_now("The code is no longer valid. belay invite shows a new one.\n")?;
            return Ok(u8::from(options.hosts.is_some()));
        }
    }
    Ok(0)
}

/// The address at which other hosts reach this one.
fn own_address(socket: &Path, status: &Status) -> Result<String, Failure> {
    let cluster = ActiveConfig::ask(socket)?.cluster;
    Ok(cluster.nodes.get(&status.node).map(corosync::address).unwrap_or_default().to_owned())
}

/// One code, and the host that uses it.
struct Invitation<'a> {
    socket: &'a Path,
    code: Code,
    until: Instant,
    /// The host that has been added to the configuration with this code. Only that host may use the code again.
    added: Option<String>,
    /// Whether the cluster's files were sent to it.
    files_sent: bool,
    /// A unique substitute for the boot id, if the new host cannot read its own.
    boot_id_substitute: RequestId,
}

impl Invitation<'_> {
    /// Serves join attempts until the new host is online or the code expires. Returns whether a host was sent the
    /// cluster's files.
    ///
    /// This side cannot know that the files have arrived, so the same host may retry until it is online.
    fn wait(&mut self, listener: &mut Listener, console: &mut Console) -> Result<bool, Failure> {
        let (mut polled_at, mut wrong) = (Instant::now(), 0);
        while Instant::now() < self.until {
            match listener.next(&self.code) {
                Some(Attempt { from, result: Ok((channel, request)) }) => {
                    self.serve(from, channel, &request, console)?
                }
                Some(Attempt { from, result: Err(error) }) if wrong < WRONG_CODES_SHOWN => {
                    wrong += 1;
                    let last =
                        if wrong == WRONG_CODES_SHOWN { ". Further attempts that fail are not shown" } else { "" };
                    console.print_error(&format!("{from} could not join: {error}{last}"));
                }
                Some(_) => {}
                None => sleep(Duration::from_millis(20)),
            }
            if let Some(name) = &self.added
                && polled_at.elapsed() > POLL_EVERY
            {
                polled_at = Instant::now();
                if self.finish_if_online(name, console)? {
                    return Ok(true);
                }
            }
        }
        if let Some(name) = &self.added {
            console.print_error(&format!(
                "{name} is in cluster.conf, but not online. Run belay join on that host again, or read its log: \
                 journalctl --unit corosync --unit belayd. To remove the host, run: belay node remove {name}"
            ));
        }
        Ok(self.files_sent)
    }

    /// Returns whether the new host is online. If it is, clears its pending mark and prints the outcome.
    fn finish_if_online(&self, name: &str, console: &mut Console) -> Result<bool, Failure> {
        let is_online = |status: &Status| names::member(status, name).is_some_and(|member| member.online);
        if !connect(self.socket).is_ok_and(|(_, status)| is_online(&status)) {
            return Ok(false);
        }
        pending_hosts::set(name, None)?;
        let text = text_in_force(self.socket)?;
        console.print_now(&format!("{name} is a member. {}\n", sentences(&*valid("cluster.conf", &text)?)))?;
        Ok(true)
    }

    /// Answers a host that knows the code.
    fn serve(
        &mut self,
        from: IpAddr,
        mut channel: Channel,
        request: &JoinRequest,
        console: &mut Console,
    ) -> Result<(), Failure> {
        let name = &request.host.name;
        let reply = self.welcome(request, console).unwrap_or_else(|failure| Reply::Refused(failure.cause()));
        match (channel.send(&reply), reply) {
            (_, Reply::Refused(reason)) => console.print_error(&format!("{from} was refused: {reason}")),
            (Err(error), _) => {
                console.print_error(&format!(
                    "{name} could not join: {error}. Run belay join there again, with the same code"
                ));
            }
            (Ok(()), _) => {
                (self.files_sent, self.until) = (true, Instant::now() + ONLINE_WITHIN);
                console.print_now(&format!("{name} has received the cluster's files, and is starting.\n"))?;
            }
        }
        Ok(())
    }

    fn welcome(&mut self, request: &JoinRequest, console: &mut Console) -> Result<Reply, Failure> {
        if let Some(other) = self.added.as_ref().filter(|added| **added != request.host.name) {
            return Err(Failure::of(format!(
                "this code was used for {other}. The next one appears when that host is online"
            )));
        }
        if renewal::last(self.socket).is_ok_and(|last| last.runs || last.trouble.is_some()) {
            return Err(Failure::of(
                "the hosts have not finished renewing their secrets. Run belay renew on a member first",
            ));
        }
        let warnings = clock_warning((console.now)(), request.time).into_iter().collect();
        let boot = request.boot.as_deref().unwrap_or(self.boot_id_substitute.as_str());
        let configuration = add(request, boot, self.socket, console)?;
        self.added = Some(request.host.name.clone());
        let key = corosync_conf().with_file_name("authkey");
        let read = || fs::read(&key).map_err(|error| Failure::of_file("read", &key, &error));
        Ok(Reply::Welcome {
            configuration,
            corosync_key: corosync::is_encrypted(&present()).then(read).transpose()?,
            authority: Certificates::of_this_host().authority(),
            qemu_authority: QemuCertificates::of_this_host().authority(),
            warnings,
        })
    }
}

fn clock_warning(here: Timestamp, there: Timestamp) -> Option<String> {
    let difference = here.since(there).max(there.since(here));
    (difference > CLOCKS_DIFFER).then(|| {
        format!(
            "the clocks of both hosts differ by {difference}: synchronise them with chrony, or events will have wrong \
             times"
        )
    })
}

/// Adds a host to the configuration, and returns the new text.
fn add(request: &JoinRequest, boot: &str, socket: &Path, console: &mut Console) -> Result<String, Failure> {
    let host = &request.host;
    let (_, status) = connect(socket)?;
    let old = ActiveConfig::ask(socket)?;
    let cluster = &old.cluster;
    let given = request.certificates.as_ref();
    if let Some(conflict) =
        needed(cluster).then(|| conflict(&Certificates::of_this_host(), &host.name, given)).flatten()
    {
        return Err(Failure::new(1, conflict));
    }
    let relies_on_two_links = cluster.has_two_links() && cluster.fence_daemon.watchdog == WatchdogUse::Fallback;
    let is_repeated_join =
        |member: &MemberStatus| member.state == MemberState::Unknown && pending_hosts::has(&host.name, boot);
    let edits = match names::member(&status, &host.name).filter(|member| member.configured) {
        None if relies_on_two_links && host.second_address.is_none() => {
            let text = "a host with only one address would remove corosync's second link from all hosts, and their \
                watchdogs would then reset them when one switch fails. Join with --second-address";
            return Err(Failure::new(1, text));
        }
        None => edits(cluster, host),
        Some(member) if is_repeated_join(member) => replace(cluster, host),
        // New hardware takes over the name of a member. That is safe only if the old machine cannot be running VMs.
        Some(member) if runs_nothing(member, &status) => replace(cluster, host),
        Some(member) if member.online => {
            return Err(Failure::new(1, format!("{} is a member already. Give this host another name", host.name)));
        }
        Some(_) => {
            let text = format!(
                "{0} is a member, and may still run VMs. If this host replaces it, power off the old one. If an \
                 earlier belay join was interrupted here, there is no old one: stop corosync here. Then run on a \
                 member: belay ack-fence {0} (with --ignore-ping if this host has the address of that member)",
                host.name
            );
            return Err(Failure::new(1, text));
        }
    };
    let change = old.edited(&edits)?;
    pending_hosts::set(&host.name, Some(boot))?;
    // Skip the request if nothing changes, as in a repeated join. The cluster may have no quorum until the new host is
    // online, so the request could fail.
    if cluster_of(&change.text).as_ref() == Ok(cluster) {
        return Ok(old.text);
    }
    change::apply_anew_quietly(socket, |active| active.edited(&edits), console)?;
    Ok(ActiveConfig::ask(socket)?.text)
}

/// Whether the old machine with this name is known to run no VMs. A host that has left may still run some, because
/// stopping the daemon does not stop them.
fn runs_nothing(member: &MemberStatus, status: &Status) -> bool {
    let owns = || status.services.iter().any(|service| service.owner == Some(member.id));
    match member.state {
        MemberState::Down => true,
        MemberState::Left => !owns(),
        MemberState::Online | MemberState::Lost | MemberState::Unknown => false,
    }
}

/// The edits that give an existing member the addresses and the BMC of its replacement hardware.
fn replace(cluster: &Cluster, host: &HostFacts) -> Vec<Edit> {
    let address = Edit::Set {
        subject: Subject::Node(host.name.clone()),
        attribute: "address".to_owned(),
        value: Some(host.address.clone()),
    };
    let mut edits = vec![address];
    edits.extend(host.second_address.clone().map(|second| Edit::AddAltname(host.name.clone(), second)));
    if let Some((device, method)) = host.fencing() {
        edits.extend(host.replaced_devices(cluster).into_iter().map(Edit::RemoveFenceDevice));
        edits.extend([Edit::AddFenceDevice(device), Edit::AddMethod(host.name.clone(), method)]);
        // The new method was appended at the end. But the Ceph blocklist leaves a host running and must remain the last
        // resort, so move such methods behind the new one.
        if let Some(node) = cluster.node_named(&host.name) {
            for last in node.methods.iter().filter(|method| cluster.relies_on_blocklist(node, method)) {
                edits.push(Edit::RemoveMethod(host.name.clone(), last.name.clone()));
                edits.push(Edit::AddMethod(host.name.clone(), last.clone()));
            }
        }
    }
    edits
}

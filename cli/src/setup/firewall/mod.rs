//! Opens Belay's ports to the other hosts in firewalld or ufw, and keeps those rules up to date.
//!
//! The wanted rules follow from `cluster.conf` and the running invitations. Belay's rules carry a mark, so an update
//! compares them with the wanted ones without keeping a record, and touches no other rule.
//!
//! When a host joins or leaves, no command runs on most of the others, and the sandbox of `belayd` does not let it change
//! a firewall. So `belay-firewall.service` watches the file on each host. Whether that unit is enabled also records
//! whether the administrator has agreed to these rules.

mod firewalld;
mod locks;
mod ports;
mod rules;
mod ufw;

use super::options::{HostArgs, ask};
use super::services::{systemctl, systemctl_output};
use crate::shared::config::findings;
use crate::shared::config::versions::text_in_force;
use crate::shared::console::{Console, Failure};
use crate::shared::names::host_name;
use crate::shared::network::Network;
use crate::shared::paths;
use crate::shared::paths::{cluster_conf, default_socket};
use belay_system::addresses_in_time;
use nix::fcntl::Flock;
use ports::Opening;
use rules::{Difference, Rule};
use std::collections::BTreeSet;
use std::fs::File;
use std::time::{Duration, Instant};

const UNIT: &str = "belay-firewall.service";
const POLL_EVERY: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(15);
/// A zone or the address behind a name can change without any change that the service could poll cheaply.
const RECHECK_AFTER: Duration = Duration::from_secs(600);
const NO_FIREWALL: &str = "neither firewalld nor ufw is active on this host";

#[derive(Clone, Copy)]
enum Firewall {
    Firewalld,
    Ufw,
}

impl Firewall {
    fn active() -> Vec<Self> {
        // Ask systemd, because a call of firewall-cmd could make D-Bus start a firewalld that was stopped.
        let has_firewalld = unit_is("is-active", "firewalld.service", "active");
        has_firewalld.then_some(Self::Firewalld).into_iter().chain(ufw::is_active().then_some(Self::Ufw)).collect()
    }

    fn name(self) -> &'static str {
        match self {
            Self::Firewalld => "firewalld",
            Self::Ufw => "ufw",
        }
    }

    /// Makes Belay's rules match the openings, prints the changes, and returns whether there were any.
    fn update(self, wanted: &Wanted, dry_run: bool, console: &mut Console) -> Result<bool, Failure> {
        let difference = || -> Result<Difference, Failure> {
            let found = match self {
                Self::Firewalld => firewalld::difference(&wanted.openings),
                Self::Ufw => ufw::difference(&wanted.openings),
            };
            let mut found = found.map_err(Failure::of)?;
            // The rules of a host whose name does not resolve right now would look like those of a former member. A rule
            // for a whole network is left over from an invitation, so it can always be removed.
            if !wanted.unresolved.is_empty() {
                found.surplus.retain(Rule::is_for_network);
            }
            Ok(found)
        };
        let lines = |difference: &Difference| {
            let line = |verb, rule: &Rule| {
                format!(
                    "{}\n",
                    [&[format!("{}: {verb}", self.name())], &rule.place[..], std::slice::from_ref(&rule.text)]
                        .concat()
                        .join(" ")
                )
            };
            let added = difference.missing.iter().map(|rule| line("add", rule));
            String::from_iter(added.chain(difference.surplus.iter().map(|rule| line("remove", rule))))
        };
        let planned = difference()?;
        let text = lines(&planned);
        if !dry_run && !text.is_empty() {
            match self {
                Self::Firewalld => firewalld::change(&planned),
                Self::Ufw => ufw::change(&planned),
            }
            .map_err(Failure::of)?;
            // firewall-cmd succeeds if it has accepted at least one of several rules, so read the result back.
            let left = lines(&difference()?);
            if !left.is_empty() {
                return Err(Failure::of(format!("the firewall has not made these changes:\n{}", left.trim_end())));
            }
        }
        console.print(&text).map(|()| !text.is_empty())
    }
}

#[derive(Default)]
struct Wanted {
    openings: BTreeSet<Opening>,
    /// The names of hosts for which there is no address.
    unresolved: BTreeSet<String>,
}

impl Wanted {
    fn now() -> Result<Self, Failure> {
        let file = cluster_conf();
        if !file.exists() {
            return Err(Failure::of("this host is in no cluster. Run belay init or belay join with --open-firewall"));
        }
        // The file may be a draft that an administrator has not applied yet, and that must not shut out a member. So
        // the active configuration counts too, if the daemon runs.
        let valid = |text: String| findings::valid(&file.display().to_string(), &text);
        let clusters = match (findings::read(&file).and_then(valid), text_in_force(&default_socket()).and_then(valid)) {
            (Err(failure), Err(_)) => return Err(failure),
            (written, active) => [written, active],
        };
        let (mut wanted, uses_dlm) = (Self::default(), paths::uses_dlm());
        for cluster in clusters.iter().flatten() {
            let (openings, unresolved) = ports::of_cluster(cluster, &host_name(), uses_dlm, addresses_in_time);
            wanted.openings.extend(openings);
            wanted.unresolved.extend(unresolved);
        }
        wanted.openings.extend(locks::invitations());
        Ok(wanted)
    }
}

fn unit_is(question: &str, unit: &str, answer: &str) -> bool {
    systemctl_output(&[question, unit]).is_ok_and(|said| said.trim() == answer)
}

/// Whether the administrator lets Belay manage its rules on this host.
fn is_managed() -> bool {
    unit_is("is-enabled", UNIT, "enabled")
}

/// Updates these firewalls, and returns whether that has changed a rule.
fn update(
    firewalls: &[Firewall],
    wanted: fn() -> Result<Wanted, Failure>,
    dry_run: bool,
    console: &mut Console,
) -> Result<bool, Failure> {
    let _lock = locks::lock_rules().map_err(|error| Failure::cannot("lock the firewall's rules", &error))?;
    let (wanted, mut changed) = (wanted()?, false);
    for firewall in firewalls {
        changed |= firewall.update(&wanted, dry_run, console)?;
    }
    if wanted.unresolved.is_empty() {
        return Ok(changed);
    }
    let names = Vec::from_iter(wanted.unresolved).join(", ");
    Err(Failure::of(format!(
        "no ports were opened to {names}, for which this host finds no address. Check DNS and /etc/hosts"
    )))
}

/// Whether `init` or `join` should open the ports. It asks only an interactive user whose host has a firewall.
pub(crate) fn offer(options: &HostArgs, console: &mut Console) -> Result<bool, Failure> {
    if options.open_firewall || !options.is_attended(console) {
        return Ok(options.open_firewall);
    }
    let Some(firewall) = Firewall::active().pop() else { return Ok(false) };
    let question =
        format!("Open Belay's ports in {}, only to the cluster's present and future hosts?", firewall.name());
    loop {
        match ask(&question, Some("yes".to_owned()), false, console)?.to_ascii_lowercase().as_str() {
            "y" | "yes" => return Ok(true),
            "n" | "no" => return Ok(false),
            _ => {}
        }
    }
}

/// Opens the ports, and starts the service that keeps them up to date. Returns whether that has changed anything.
pub(crate) fn open(dry_run: bool, console: &mut Console) -> Result<bool, Failure> {
    let firewalls = Firewall::active();
    let was_running = is_managed() && unit_is("is-active", UNIT, "active");
    let changed = update(&firewalls, Wanted::now, dry_run, console)? || !was_running;
    if dry_run {
        return console.print("This was a dry run: nothing was changed.\n").map(|()| changed);
    }
    start_service(&firewalls, console).map(|()| changed)
}

/// The same for `init` and `join`, which do not list the rules: a large cluster has hundreds.
pub(super) fn open_briefly(console: &mut Console) -> Result<(), Failure> {
    let firewalls = Firewall::active();
    console.quietly(|quiet| update(&firewalls, Wanted::now, false, quiet))?;
    start_service(&firewalls, console)
}

fn start_service(firewalls: &[Firewall], console: &mut Console) -> Result<(), Failure> {
    systemctl(&["enable", "--now", "--quiet", UNIT])?;
    if firewalls.is_empty() {
        console.print(&format!("No port was opened, because {NO_FIREWALL}. {UNIT} opens them once one is.\n"))
    } else {
        console.print(&format!("Belay's ports are open to the other hosts, and {UNIT} keeps the rules up to date.\n"))
    }
}

/// Stops the service, and removes Belay's rules. Returns whether that has changed anything.
pub(crate) fn close(dry_run: bool, console: &mut Console) -> Result<bool, Failure> {
    let (firewalls, was_managed) = (Firewall::active(), is_managed());
    if !dry_run {
        systemctl(&["disable", "--now", "--quiet", UNIT])?;
    }
    let changed = update(&firewalls, || Ok(Wanted::default()), dry_run, console)? || was_managed;
    if dry_run {
        console.print("This was a dry run: nothing was changed.\n")?;
    } else if firewalls.is_empty() {
        console
            .print(&format!("No rule was removed, because {NO_FIREWALL}. Start it, and run: belay firewall close\n"))?;
    } else {
        console.print("The firewall has no rules of Belay now.\n")?;
    }
    Ok(changed)
}

/// The same for `belay leave`, which lists no rules, and must finish even if they cannot be removed.
pub(crate) fn close_briefly(console: &mut Console) -> Result<(), Failure> {
    if !is_managed() {
        return Ok(());
    }
    let cause = match console.quietly(|quiet| close(false, quiet)) {
        Ok(_) if Firewall::active().is_empty() => NO_FIREWALL.to_owned(),
        Ok(_) => return console.print("The firewall has no rules of Belay now.\n"),
        Err(failure) => failure.cause(),
    };
    console.print_error(&format!("warning: Belay's firewall rules remain: {cause}. Run later: belay firewall close"));
    Ok(())
}

/// Opens the port of an invitation until the result is dropped, if Belay manages its rules here. The new host's address
/// is not known yet, so the default source is the network of this host's `own` address.
///
/// A failure is only a warning, because a rule of the administrator may admit the host anyway.
pub(crate) fn admit_new_hosts(
    port: u16,
    from: Option<Network>,
    own: &str,
    console: &mut Console,
) -> Option<Flock<File>> {
    if !is_managed() {
        if from.is_some() {
            console.print_error("warning: --from has no effect until you run: belay firewall open");
        }
        return None;
    }
    let mut admit = || {
        let addresses = || belay_system::addresses(own).into_iter().filter(|address| !address.is_loopback());
        let source = from.or_else(|| addresses().find_map(Network::around));
        let source = source.ok_or_else(|| Failure::of(format!("no interface has the address {own}; use --from")))?;
        let lock = locks::invite(port, source).map_err(|error| Failure::cannot("register the invitation", &error))?;
        if let Err(failure) = console.quietly(|quiet| update(&Firewall::active(), Wanted::now, false, quiet)) {
            console.print_error(&format!("warning: port {port} may be closed: {}", failure.cause()));
        } else {
            console.print_error(&format!("The firewall opens port {port} to {source} while this command runs."));
        }
        Ok::<_, Failure>(lock)
    };
    admit()
        .inspect_err(|failure| console.print_error(&format!("warning: port {port} may be closed: {}", failure.cause())))
        .ok()
}

/// Updates the rules whenever their inputs change, until the process is stopped.
pub(crate) fn watch(console: &mut Console) -> Result<u8, Failure> {
    let inputs = || {
        let written = cluster_conf().metadata().ok().map(|file| (file.modified().ok(), file.len()));
        (written, paths::uses_dlm(), locks::invitations())
    };
    let mut last_error = None;
    loop {
        // Read the inputs first, so that a change during the update causes another one.
        let (seen, firewalls) = (inputs(), Firewall::active());
        let error = if firewalls.is_empty() {
            Some(NO_FIREWALL.to_owned())
        } else {
            update(&firewalls, Wanted::now, false, console).err().map(|failure| failure.to_string())
        };
        console.out.flush()?;
        if let Some(text) = error.as_ref().filter(|text| last_error.as_ref() != Some(*text)) {
            console.print_error(text);
        }
        let until = Instant::now() + if error.is_some() { RETRY_AFTER } else { RECHECK_AFTER };
        last_error = error;
        while Instant::now() < until && inputs() == seen {
            std::thread::sleep(POLL_EVERY);
        }
    }
}

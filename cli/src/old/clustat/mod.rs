//! `clustat`, with the options, layout, texts and exit statuses that scripts use.
//!
//! It differs from the original in these ways, which do not affect scripts:
//!
//! * All users see the whole configuration, not only root.
//! * Without quorum, it shows the services as this host last knew them.
//! * It escapes attribute values in XML.
//! * `-s` treats a migrating service as running, because the original showed it as started.
//! * A lock on the services is shown as a line below the quorum, or as an XML element.
//! * A VM whose guest is paused has the flag `S`, and one with another fault `F`. Its state is "started", as in the original.
//! * For a stale status, the first line has the time of that status, and the XML has an element with its age.

mod options;
mod text;
mod xml;

use crate::old::shared::{command, ring};
use crate::shared::client::{ClientError, advice, status_at};
use crate::shared::console::{Console, Failure};
use crate::shared::{names, warning};
use belay_proto::control::{ControlError, ServiceStatus, Status};
use belay_proto::{ServiceState, Timestamp};
use belay_system::describe;
use options::{Format, Options, Parsed, Subject};
use std::path::Path;
use std::time::Duration;

/// The exit status for an unknown member or service.
const UNKNOWN: u8 = 255;

/// The most paused VMs that get a warning of their own.
const PAUSES_SHOWN: usize = 5;

/// The warning without `belayd`.
const NO_DAEMON: &str =
    "belayd does not run on this host, so the services are not shown; start it with: systemctl start belayd";

/// Runs `clustat` with its arguments.
pub(crate) fn run(arguments: &[String], socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let options = match options::parse(arguments) {
        Parsed::Run(options) => options,
        Parsed::Usage(complaint) => {
            if let Some(complaint) = complaint {
                console.print_error(&complaint);
            }
            console.print(options::USAGE)?;
            return Ok(0);
        }
        Parsed::Version => {
            console.print(&command::version("clustat"))?;
            return Ok(0);
        }
        Parsed::Exclusive => return Err(Failure::new(1, "Error: Options '-i' and '-x' are mutually exclusive")),
    };
    let Some(every) = options.every else {
        return show(&ask(socket, &options.subject)?, &options, console);
    };
    // With `-i`, continue when the daemon restarts. Fail only if the first call fails.
    let mut status = ask(socket, &options.subject)?;
    loop {
        if console.terminal {
            console.print("\x1b[H\x1b[2J")?;
        }
        show(&status, &options, console)?;
        console.out.flush()?;
        std::thread::sleep(Duration::from_secs(every));
        loop {
            match ask(socket, &options.subject) {
                Ok(new) => break status = new,
                Err(trouble) => console.print_error(&trouble.to_string()),
            }
            std::thread::sleep(Duration::from_secs(every));
        }
    }
}

/// For the fuzz targets: prints the report for these arguments, if they ask for one.
pub fn prints(status: &Status, arguments: &[String], console: &mut Console) -> Result<Option<u8>, Failure> {
    match options::parse(arguments) {
        Parsed::Run(options) => show(status, &options, console).map(Some),
        Parsed::Usage(_) | Parsed::Version | Parsed::Exclusive => Ok(None),
    }
}

fn ask(socket: &Path, subject: &Subject) -> Result<Status, Failure> {
    let answer = match subject {
        // Only `belayd` knows the services, so there is no fallback to corosync.
        Subject::Service(_) => status_at(socket),
        // While belayd rejoins after a restart, it reports no quorum although corosync has it, so ask corosync.
        Subject::Quorum => ring::status(socket).map(|status| {
            let ring = warning::is_joining(&status).then(ring::Ring::ask).flatten();
            Status { quorate: ring.map_or(status.quorate, |ring| ring.quorate), ..status }
        }),
        _ => ring::status(socket),
    };
    answer.map_err(|error| match &error {
        ClientError::Unreachable { error, path } => Failure::new(
            1,
            format!("Could not connect to CMAN: {}\n(socket {}: {})", describe(error), path.display(), advice(error)),
        ),
        ClientError::TimedOut => {
            Failure::new(1, format!("Timed out waiting for a response from Resource Group Manager\n({error})"))
        }
        ClientError::Refused(ControlError::Unavailable { reason }) => {
            Failure::new(1, format!("Service states unavailable: Temporary failure; try again\n({reason})"))
        }
        _ => Failure::new(1, format!("Service states unavailable: Failure\n({error})")),
    })
}

/// Prints the report; returns the exit status.
fn show(status: &Status, options: &Options, console: &mut Console) -> Result<u8, Failure> {
    // Print this warning even without a terminal: a script's log must show that "started" may be out of date.
    if let Some(warning) = warning::stale_status(status) {
        console.print_error(&warning);
    }
    match (&options.subject, options.format) {
        (Subject::OwnId, _) => {
            console.print(&format!("{:#010x}\n", status.node.0))?;
            Ok(0)
        }
        (Subject::Quorum, _) => Ok(u8::from(!status.quorate)),
        (Subject::Member(name), format) => {
            let Some(member) = status.members.iter().find(|member| member.name == *name) else {
                return Ok(UNKNOWN);
            };
            console.print(&match format {
                Format::Xml => xml::member(member),
                Format::Short | Format::Long => {
                    text::member_header(console.width) + &text::member_row(member, console.width, false)
                }
            })?;
            Ok(u8::from(!member.online))
        }
        (Subject::Service(name), format) => show_service(status, name, format, console),
        (Subject::Everything, format) => {
            // Scripts parse the layout, so show warnings only on a terminal.
            let no_daemon = status.members.iter().any(text::known_to_corosync_only);
            let no_daemon = no_daemon.then(|| NO_DAEMON.to_owned());
            if console.stderr_is_terminal
                && let Some(warning) = warning::disarmed(status).or(no_daemon)
            {
                console.print_error(&warning);
            }
            warn_of_pauses(&status.services, console);
            console.print(&match format {
                Format::Xml => xml::everything(status, &console.zone),
                Format::Short | Format::Long => {
                    let known =
                        Timestamp((console.now)().0.saturating_sub(warning::age(status).map_or(0, |age| age.0)));
                    text::everything(status, format == Format::Long, console.width, known, &console.zone)
                }
            })?;
            Ok(0)
        }
    }
}

fn show_service(status: &Status, name: &str, format: Format, console: &mut Console) -> Result<u8, Failure> {
    let found = names::shown_as(status, name).and_then(|name| names::service(status, &name));
    let Some(service) = found else {
        if console.stderr_is_terminal
            && let Some(meant) = names::same_name_of_other_kind(status, name)
        {
            console.print_error(&format!("did you mean {}?", meant.shown()));
        }
        if format == Format::Xml {
            console.print(&xml::no_service())?;
            return Ok(0);
        }
        return Ok(UNKNOWN);
    };
    warn_of_pauses(std::slice::from_ref(service), console);
    let (header, names) = (text::service_header(console.width), names::members_by_id(status));
    console.print(&match format {
        Format::Xml => xml::service(status, service, &console.zone),
        Format::Short => header + &text::service_row(service, &names, console.width),
        // The original has the short header before the long record.
        Format::Long => header + &text::record(service, &names, &console.zone),
    })?;
    Ok(exit_status(service.state))
}

/// On a terminal, explains why guests are paused, and what to do about it.
fn warn_of_pauses(services: &[ServiceStatus], console: &mut Console) {
    let paused: Vec<&ServiceStatus> =
        services.iter().filter(|service| service.paused && console.stderr_is_terminal).collect();
    for service in paused.iter().take(PAUSES_SHOWN) {
        let why = service.waiting.as_deref().unwrap_or("it is paused");
        console.print_error(&format!("{} stands still: {why}", service.name));
    }
    if paused.len() > PAUSES_SHOWN {
        console.print_error(&format!("{} more VMs stand still: belay status", paused.len() - PAUSES_SHOWN));
    }
}

fn exit_status(state: ServiceState) -> u8 {
    match state {
        ServiceState::Starting | ServiceState::Started | ServiceState::Stopping | ServiceState::Migrating => 0,
        other => other.number(),
    }
}

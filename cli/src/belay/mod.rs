//! The command `belay`.

mod ack_fence;
pub(crate) mod check;
mod checks;
pub(crate) mod completion;
pub(crate) mod config;
mod disarm;
mod doctor;
mod events;
mod exposure;
mod fence;
mod fence_agents;
mod import;
mod lists;
mod maintenance;
mod manual;
mod metrics;
mod notify;
mod options;
mod report;
mod request;
mod setup;
mod shutdown;
mod simulate;
mod status;
mod timing;
mod top;
mod vm;
mod why;

use crate::client::{Client, ClientError};
use crate::console::{Console, Failure, Json};
use crate::{clustat, clusvcadm, default_socket, warning};
use ack_fence::Confirms;
use belay_proto::control::{ControlError, EventsReply, Status, WhyReply};
use belay_proto::entry::ClusterRequest;
use belay_proto::{Code, NodeMode, Span};
use clap::{ArgMatches, CommandFactory, FromArgMatches};
use options::{Command, Fence, FenceCommand, Options};
pub(crate) use setup::systemctl;
use std::ffi::OsString;
use std::path::Path;

/// The widest help text, in columns. Longer lines are hard to read.
const HELP_WIDTH_MAX: usize = 100;

/// Runs `belay`. The first argument is the command's name.
pub(crate) fn run(arguments: &[OsString], console: &mut Console) -> Result<u8, Failure> {
    let command = Options::command().term_width(console.width.min(HELP_WIDTH_MAX));
    let parsed =
        command.try_get_matches_from(arguments).and_then(|matches| Ok((Options::from_arg_matches(&matches)?, matches)));
    let (options, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => {
            let text = error.render();
            let help = !error.use_stderr();
            let text = if console.colour && help { text.ansi().to_string() } else { text.to_string() };
            if help {
                console.print(&text)?;
                return Ok(0);
            }
            return Err(Failure::new(2, text.trim_end()));
        }
    };
    if matches!(options.command, Command::FenceDevice { .. } | Command::Node { .. })
        && let Some(warning) = warning::visible_password(arguments.iter().filter_map(|argument| argument.to_str()))
    {
        console.print_error(&warning);
    }
    options::tell_unusual_spans(&matches, console);
    console.json = options.json.then(Json::default);
    let status = carry_out(options, &matches, console)?;
    console.finish_json()?;
    Ok(status)
}

fn carry_out(options: Options, matches: &ArgMatches, console: &mut Console) -> Result<u8, Failure> {
    let socket = options.socket.unwrap_or_else(default_socket);
    match options.command {
        Command::Init(options) => setup::init::run(&socket, &options, console),
        Command::Invite(options) => setup::invite::run(&socket, &options, console),
        Command::Join(options) => setup::join::run(&socket, &options, console),
        Command::Leave(options) => setup::leave::run(&socket, &options, console),
        Command::Renew(options) => setup::renew::run(&socket, &options, console),
        Command::Status => status::run(&socket, console),
        Command::Top => top::run(&socket, console),
        Command::Events(events) => events::run(&socket, &events, console),
        Command::Why { what } => why::run(&socket, &what, console),
        Command::Maintenance(host) => maintenance::run(&socket, NodeMode::Maintenance, &host, console),
        Command::Standby(host) => maintenance::run(&socket, NodeMode::Standby, &host, console),
        Command::Disarm { span, reason } => disarm::disarm(&socket, span, &reason, console),
        Command::Shutdown(options) => shutdown::run(&socket, &options, console),
        Command::Arm => disarm::arm(&socket, console),
        Command::AckFence { node, yes_i_am_sure } => {
            let confirms = if yes_i_am_sure { Confirms::Sure } else { Confirms::ByName };
            ack_fence::run(&socket, &node, confirms, console)
        }
        Command::Fence(Fence { command: Some(FenceCommand::Test(test)), .. }) => fence::test(&socket, &test, console),
        Command::Fence(options) => fence::run(&socket, &options, console),
        Command::Check(check) => check::run(&socket, &check, console),
        Command::Doctor(options) => doctor::run(&socket, &options, console),
        Command::Config { command } => config::run(socket, command, console),
        Command::Vm { command } => vm::run(socket, command, console),
        Command::Node { command } => config::change_node(socket, command, console),
        Command::FenceDevice { command } => config::change_fence_device(socket, command, console),
        Command::Domain { command } => config::change_domain(socket, command, console),
        Command::Rule { command } => config::change_rules(socket, command, console),
        Command::Timing { command } => timing::run(socket, command, console),
        Command::Simulate { config, verbose, .. } => {
            let written = matches.subcommand_matches("simulate").unwrap_or(matches);
            simulate::run(&socket, config.as_ref(), verbose, written, console)
        }
        Command::Import { command } => import::run(&command, console),
        Command::WriteManual { folder } => manual::write(&folder, console),
        Command::Notify(options) => notify::run(&socket, &options, console),
        Command::Metrics(options) => metrics::run(&socket, &options, console),
        Command::Report(options) => report::run(&socket, &options, console),
        Command::Clustat { arguments } => clustat::run(&arguments, &socket, console),
        Command::Clusvcadm { arguments } => clusvcadm::run(&arguments, &socket, console),
        Command::Enable(to) => request::run(&socket, request::Verb::Enable, &to.of, to.to.as_deref(), console),
        Command::Relocate(to) => request::run(&socket, request::Verb::Relocate, &to.of, to.to.as_deref(), console),
        Command::Migrate(to) => request::run(&socket, request::Verb::Migrate, &to.of, Some(&to.to), console),
        Command::Disable(of) => request::run(&socket, request::Verb::Disable, &of, None, console),
        Command::Stop(of) => request::run(&socket, request::Verb::Stop, &of, None, console),
        Command::Restart(of) => request::run(&socket, request::Verb::Restart, &of, None, console),
        Command::Freeze(of) => request::run(&socket, request::Verb::Freeze, &of, None, console),
        Command::Lock => request::run_for_cluster(&socket, ClusterRequest::Lock {}.into(), console),
        Command::Unlock => request::run_for_cluster(&socket, ClusterRequest::Unlock {}.into(), console),
        Command::Unfreeze(of) => request::run(&socket, request::Verb::Unfreeze, &of, None, console),
    }
}

/// All commands with their options and help texts.
pub(crate) fn command_line() -> clap::Command {
    Options::command()
}

/// For the fuzz targets.
pub(crate) fn understands(arguments: &[OsString]) -> bool {
    let matches = Options::command().try_get_matches_from(arguments);
    matches.is_ok_and(|matches| Options::from_arg_matches(&matches).is_ok())
}

/// For the fuzz targets.
pub(crate) fn prints(
    status: &Status,
    why: Option<&WhyReply>,
    events: Option<&EventsReply>,
    console: &mut Console,
) -> Result<(), Failure> {
    let text = status::screen(status, console);
    console.print(&text)?;
    if let Some(why) = why {
        let text = why::service::chain(why, status, console);
        console.print(&text)?;
    }
    if let Some(EventsReply { events }) = events {
        events::prints(status, events, console)?;
    }
    Ok(())
}

/// For `fence_ack_manual`.
pub(crate) fn acknowledge_fence(socket: &Path, node: &str, console: &mut Console) -> Result<u8, Failure> {
    ack_fence::run(socket, node, Confirms::Absolutely, console)
}

/// For `cman_tool kill`: asks first, and does not wait until the host is back.
pub(crate) fn fence(socket: &Path, node: &str, console: &mut Console) -> Result<u8, Failure> {
    let options = Fence { command: None, node: Some(node.to_owned()), yes: false, wait: Span::ZERO, no_wait: true };
    fence::run(socket, &options, console)
}

/// Connects and returns the status. Warns if it is old, or if the cluster is disarmed.
fn ask(socket: &Path, console: &mut Console) -> Result<(Client, Status), Failure> {
    let (client, status) = connect(socket)?;
    for warning in warning::old(&status).into_iter().chain(warning::disarmed(&status)) {
        console.print_error(&warning);
    }
    Ok((client, status))
}

/// Connects and returns the status.
fn connect(socket: &Path) -> Result<(Client, Status), Failure> {
    let mut client = Client::connect(socket)?;
    let status = client.status()?;
    Ok((client, status))
}

/// Gives the daemon's refusals the exit statuses of `clusvcadm`.
fn refused(error: ClientError) -> Failure {
    match error {
        ClientError::Refused(refusal @ ControlError::PermissionDenied {}) => {
            Failure::new(Code::Permission.exit_status(), format!("belay: {refusal}"))
        }
        ClientError::Refused(ControlError::NoSuchService { name }) => {
            no_service(&format!("service {name} does not exist; list the services with: belay status"))
        }
        other => other.into(),
    }
}

fn no_service(text: &str) -> Failure {
    Failure::new(Code::NoService.exit_status(), format!("belay: {text}"))
}

fn no_member(text: &str) -> Failure {
    Failure::new(Code::NoNode.exit_status(), format!("belay: {text}"))
}

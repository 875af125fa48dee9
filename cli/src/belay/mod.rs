//! The `belay` command: parses the command line, and dispatches to the subcommands.
//!
//! Each subcommand has one file or directory here, with its options and help texts. Subcommands do not import each
//! other: if one needs another, this file passes that in.

mod ack_fence;
mod backup;
mod balance;
mod check;
mod completion;
mod config;
mod disarm;
mod doctor;
mod domain;
mod equivalents;
mod events;
mod fence;
mod fence_device;
mod firewall;
mod help;
pub(crate) mod import;
mod init;
mod install;
mod invite;
mod join;
mod leave;
mod load;
mod lock;
mod maintenance;
mod metrics;
mod migrate;
mod node;
mod notify;
mod patch;
mod renew;
mod report;
mod requests;
mod rule;
pub(crate) mod sections;
mod service;
mod shutdown;
mod simulate;
mod start_alone;
mod status;
mod switch_on;
mod timing;
mod top;
mod vm;
mod wait;
mod why;
mod witness;
mod write_manual;

use crate::shared::console::{Console, Failure, Json};
use crate::shared::paths::default_socket;
use crate::shared::request::run_for_cluster;
use crate::shared::{spans, warning};
use belay_engine::state::State;
use belay_proto::Request;
use belay_proto::control::{EventsReply, Status, WhyReply};
use clap::error::ErrorKind;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// The widest help text, in columns. Longer lines are hard to read.
const HELP_WIDTH_MAX: usize = 100;

const EXAMPLES: &str = "\
Examples:
  belay status                          show the state of the cluster
  belay why vm:web1                     explain the state of this VM
  belay help alarms                     list the alarms that have a help page
  belay events --follow                 show events as they happen
  belay migrate vm:web1 --to node2      live-migrate a VM
  belay clustat -x                      run the Cluster Suite's clustat

With --json, each command prints its result as JSON.

Exit status:
  0    success
  1    an error, such as an invalid setting or an unreachable daemon
  2    invalid command line
  3    a check has found a problem
  124  no result within --wait; the request is not cancelled
  else as for clusvcadm: 252 no such service, 247 no quorum, 244 no such host,
       238 not permitted, 255 failure";

/// High availability for libvirt/KVM virtual machines and services.
#[derive(Debug, Parser)]
#[command(name = "belay", version, after_help = EXAMPLES)]
struct Options {
    /// The daemon's control socket [default: $BELAY_SOCKET, or /run/belay/control.sock]
    #[arg(long, global = true, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Print the result as JSON, for scripts
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

/// All commands. `sections.rs` sorts them for `--help`.
#[derive(Debug, Subcommand)]
enum Command {
    Install(install::Install),
    InstallBuild(install::InstallBuild),
    Init(init::Init),
    Invite(invite::Invite),
    Join(join::Join),
    Leave(leave::Leave),
    #[command(subcommand)]
    Firewall(firewall::FirewallCommand),
    #[command(subcommand)]
    Witness(witness::WitnessCommand),
    Renew(renew::Renew),
    Backup(backup::Backup),
    Restore(backup::Restore),
    Status(status::StatusOptions),
    Wait(wait::Wait),
    Top(top::Top),
    Load(load::Load),
    Events(events::Events),
    Why(why::Why),
    #[command(flatten)]
    Request(requests::RequestCommand),
    Migrate(migrate::Migrate),
    Balance(balance::Balance),
    Patch(patch::Patch),
    #[command(flatten)]
    Mode(maintenance::ModeCommand),
    Shutdown(shutdown::Shutdown),
    #[command(flatten)]
    Arm(disarm::ArmCommand),
    #[command(flatten)]
    Lock(lock::LockCommand),
    AckFence(ack_fence::AckFence),
    Fence(fence::Fence),
    SwitchOn(switch_on::SwitchOn),
    StartAlone(start_alone::StartAlone),
    Check(check::Check),
    Doctor(doctor::Doctor),
    #[command(subcommand)]
    Config(config::ConfigCommand),
    #[command(subcommand)]
    Vm(vm::VmCommand),
    #[command(subcommand)]
    Service(service::ServiceCommand),
    #[command(subcommand)]
    Node(node::NodeCommand),
    #[command(subcommand)]
    FenceDevice(fence_device::FenceDeviceCommand),
    #[command(subcommand)]
    Domain(domain::DomainCommand),
    #[command(subcommand)]
    Rule(rule::RuleCommand),
    Timing(timing::Timing),
    Simulate(simulate::Simulate),
    #[command(subcommand)]
    Import(import::ImportCommand),
    WriteManual(write_manual::WriteManual),
    Notify(notify::NotifyOptions),
    Metrics(metrics::MetricsOptions),
    Report(report::ReportOptions),
    /// Run the Cluster Suite's clustat, with its own options
    #[command(disable_help_flag = true, after_help = "Example:\n  belay clustat -s vm:web1")]
    Clustat {
        /// See: belay clustat -h
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run the Cluster Suite's clusvcadm, with its own options
    #[command(disable_help_flag = true, after_help = "Example:\n  belay clusvcadm -e vm:web1")]
    Clusvcadm {
        /// See: belay clusvcadm -h
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

/// Runs a command of the Cluster Suite by its name, for `belay clustat` and `belay clusvcadm`.
type RunOld = fn(&str, &[String], &Path, &mut Console) -> Option<Result<u8, Failure>>;

/// Runs `belay`. The first argument is the command's name.
pub(crate) fn run(arguments: &[OsString], old: RunOld, console: &mut Console) -> Result<u8, Failure> {
    let parsed = command_line()
        .try_get_matches_from(arguments)
        .and_then(|matches| Ok((Options::from_arg_matches(&matches)?, matches)));
    let (options, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => {
            // clap takes every word after `help` for a command name, and so rejects a trailing `--json`. Help is always
            // plain text, so drop the option and parse again.
            if let [rest @ .., last] = arguments
                && last == "--json"
                && error.kind() == ErrorKind::InvalidSubcommand
            {
                return run(rest, old, console);
            }
            if error.kind() == ErrorKind::InvalidSubcommand
                && let Some(advice) = equivalents::advice(arguments)
            {
                return Err(Failure::new(2, advice));
            }
            if error.kind() == ErrorKind::InvalidSubcommand
                && let Some(topic) = help::topic(command_line(), arguments)
            {
                return help::run(&command_line(), &topic, console);
            }
            // Parse again with the full help layout. Building that is too slow to do for every command, so it happens
            // only when help or an error is to be printed.
            let belay = with_help(console.width.min(HELP_WIDTH_MAX));
            let error = belay.try_get_matches_from(arguments).err().unwrap_or(error);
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
    let words = arguments.iter().filter_map(|argument| argument.to_str());
    let warning = match options.command {
        Command::FenceDevice(_) | Command::Node(_) => warning::visible_password(words),
        Command::Service(_) => warning::visible_password_of_resource(words),
        _ => None,
    };
    if let Some(warning) = warning {
        console.print_error(&warning);
    }
    spans::tell_unusual_spans(&matches, console);
    console.json = options.json.then(Json::default);
    let status = carry_out(options, &matches, old, console)?;
    console.finish_json()?;
    Ok(status)
}

fn carry_out(options: Options, matches: &ArgMatches, old: RunOld, console: &mut Console) -> Result<u8, Failure> {
    let socket = options.socket.unwrap_or_else(default_socket);
    match options.command {
        Command::Install(options) => install::run(&options, write_manual::pages(command_line())?, console),
        Command::InstallBuild(options) => {
            install::run_for_make(&options, write_manual::pages(command_line())?, console)
        }
        Command::Init(options) => {
            let invites = init::run(&socket, &options, console)?;
            if invites { invite::run(&socket, &invite::Invite::default(), console) } else { Ok(0) }
        }
        Command::Invite(options) => invite::run(&socket, &options, console),
        Command::Join(options) => join::run(&socket, &options, console),
        Command::Leave(options) => leave::run(&socket, &options, console),
        Command::Firewall(command) => firewall::run(&command, console),
        Command::Witness(command) => witness::run(&socket, command, console),
        Command::Renew(options) => renew::run(&socket, &options, console),
        Command::Backup(options) => backup::save(&socket, &options, console),
        Command::Restore(options) => backup::restore(&socket, &options, console),
        Command::Status(options) => status::run(&socket, &options, console),
        Command::Wait(options) => wait::run(&socket, &options, console),
        Command::Top(_) => top::run(&socket, move |words: &_, console: &mut _| run(words, old, console), console),
        Command::Load(options) => load::run(&socket, &options, console),
        Command::Events(options) => events::run(&socket, &options, console),
        Command::Why(options) => why::run(&socket, &options, console),
        Command::Request(command) => requests::run(&socket, &command, console),
        Command::Migrate(options) => migrate::run(&socket, &options, console),
        Command::Balance(options) => balance::run(&socket, &options, console),
        Command::Patch(options) => patch::run(&socket, &options, console),
        Command::Mode(command) => maintenance::run(&socket, &command, console),
        Command::Shutdown(options) => shutdown::run(&socket, &options, console),
        Command::Arm(command) => disarm::run(&socket, &command, console),
        Command::Lock(command) => run_for_cluster(&socket, command.request(), console),
        Command::AckFence(options) => ack_fence::run(&socket, &options, console),
        Command::SwitchOn(options) => switch_on::run(&socket, &options, console),
        Command::StartAlone(options) => start_alone::run(&socket, &options, console),
        Command::Fence(options) => fence::run(&socket, &options, console),
        Command::Check(options) => check::run(&socket, &options, console),
        Command::Doctor(options) => doctor::run(&socket, &options, console),
        Command::Config(command) => config::run(&socket, command, console),
        Command::Vm(command) => vm::run(&socket, command, console),
        Command::Service(command) => service::run(&socket, command, console),
        Command::Node(command) => node::run(&socket, command, console),
        Command::FenceDevice(command) => fence_device::run(&socket, command, console),
        Command::Domain(command) => domain::run(&socket, command, console),
        Command::Rule(command) => rule::run(&socket, command, console),
        Command::Timing(options) => timing::run(&socket, options, console),
        Command::Simulate(options) => {
            let written = matches.subcommand_matches("simulate").unwrap_or(matches);
            simulate::run(&socket, &options, written, parse_request, console)
        }
        Command::Import(command) => import::run(&command, console),
        Command::WriteManual(options) => write_manual::run(command_line(), &options, console),
        Command::Notify(options) => notify::run(&socket, &options, console),
        Command::Metrics(options) => metrics::run(&socket, &options, console),
        Command::Report(options) => report::run(&socket, &options, console),
        Command::Clustat { arguments } | Command::Clusvcadm { arguments } => {
            let name = matches.subcommand_name().unwrap_or_default();
            old(name, &arguments, &socket, console)
                .unwrap_or_else(|| Err(Failure::with_status(2, format!("there is no {name}"))))
        }
    }
}

/// Parses a request that is written as a `belay` command, for `belay simulate`.
fn parse_request(words: &str, status: &Status, state: &State) -> Result<Request, Failure> {
    let quoted = || Failure::with_status(2, format!("--request '{words}': a quote is not closed"));
    let line = std::iter::once("belay".to_owned()).chain(shlex::split(words).ok_or_else(quoted)?);
    let options = Options::try_parse_from(line).map_err(|error| {
        let text = error.to_string();
        let first = text.lines().next().unwrap_or_default().trim_start_matches("error: ");
        Failure::with_status(2, format!("--request '{words}': {first}"))
    })?;
    match options.command {
        Command::Request(command) => command.request(status),
        Command::Migrate(options) => options.request(status, state),
        Command::Mode(command) => command.request(status),
        Command::Arm(command) => Ok(command.request()),
        Command::Lock(command) => Ok(command.request()),
        Command::AckFence(options) => options.request(status),
        _ => {
            let example = "write it as a command, such as: --request 'relocate vm:web1 --to node2'";
            Err(Failure::with_status(2, format!("'{words}' is not a request; {example}")))
        }
    }
}

/// All commands with their options and help texts.
pub(crate) fn command_line() -> clap::Command {
    Options::command()
}

/// Like `command_line`, with the help divided into sections and wrapped to `width` columns.
pub(crate) fn with_help(width: usize) -> clap::Command {
    sections::with_sections(help::with_whole_paragraphs(command_line()), width)
}

/// If the shell has invoked the program for completion, prints the candidates and exits.
pub(crate) fn answer_shell() {
    completion::answer_shell(|| help::with_topics(completion::with_values(command_line())));
}

/// For the fuzz targets: whether `belay` accepts a command line. The first element is its name.
pub fn understands(arguments: &[OsString]) -> bool {
    let matches = Options::command().try_get_matches_from(arguments);
    matches.is_ok_and(|matches| Options::from_arg_matches(&matches).is_ok())
}

/// For the fuzz targets: prints these replies as `belay` would.
pub fn prints(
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Options::command().debug_assert();
    }

    #[test]
    fn the_words_of_other_cluster_managers_are_unknown_and_their_equivalents_exist() {
        let mut belay = command_line();
        let mut error = |line: &str| belay.try_get_matches_from_mut(line.split(' ')).err().map(|error| error.kind());
        for (phrases, suggestions) in equivalents::EQUIVALENTS {
            for phrase in *phrases {
                assert_eq!(error(&format!("belay {phrase}")), Some(ErrorKind::InvalidSubcommand), "{phrase}");
                // Otherwise the suggestions would hide the page of `belay help ALARM`.
                assert!(belay_proto::alarm::AlarmKind::named(phrase).is_none(), "{phrase}");
            }
            for &(command, _) in *suggestions {
                assert!(matches!(error(command), None | Some(ErrorKind::DisplayHelp)), "{command}");
            }
        }
    }
}

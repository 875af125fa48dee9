//! Shell completion. The names of hosts and services come from the daemon, with a short timeout in case it does not
//! answer.

mod settings;

use crate::shared::client::Client;
use crate::shared::config::versions::Versions;
use crate::shared::paths::default_socket;
use belay_config::Cluster;
use belay_proto::ServiceName;
use belay_proto::control::Status;
use clap::{Arg, Command};
use clap_complete::{ArgValueCompleter, CompletionCandidate};
use std::ffi::OsStr;
use std::time::Duration;

/// The timeout for fetching names. It is short, because the shell is blocked meanwhile.
const ANSWER: Duration = Duration::from_millis(250);

/// If the shell has invoked the program for completion, prints the candidates and exits. Otherwise does nothing.
pub(super) fn answer_shell(belay: fn() -> Command) {
    clap_complete::CompleteEnv::with_factory(belay).var("BELAY_COMPLETE").bin("belay").completer("belay").complete();
}

/// Attaches completers for names and settings to the arguments of all commands.
pub(super) fn with_values(belay: Command) -> Command {
    settings::with_settings(with_names(belay, ""))
}

/// Attaches a completer to each argument that takes an existing name, in a command and its subcommands.
fn with_names(command: Command, parent: &str) -> Command {
    let (parent, name) = (parent.to_owned(), command.get_name().to_owned());
    let takes_new_name = name == "add";
    command
        .mut_args(|arg| {
            let names: fn() -> Vec<String> = match (arg.get_id().as_str(), parent.as_str()) {
                ("node" | "nodes" | "to" | "from" | "fail" | "join", _) => hosts,
                ("service", _) => services,
                ("what", _) => hosts_and_services,
                ("name", "vm") if !takes_new_name => vms,
                ("name", "service") if !takes_new_name => resource_groups,
                ("name", "node") if !takes_new_name => hosts,
                ("name", "fence-device") if !takes_new_name => fence_devices,
                ("name", "domain") if !takes_new_name => domains,
                ("name", "rule") if !takes_new_name => rules,
                ("items", "rule") => vms,
                _ => return arg,
            };
            completed(arg, names)
        })
        .mut_subcommands(|command| with_names(command, &name))
}

fn completed(arg: Arg, names: fn() -> Vec<String>) -> Arg {
    arg.add(ArgValueCompleter::new(move |typed: &OsStr| {
        let typed = typed.to_string_lossy().into_owned();
        let names = belay_system::in_time(ANSWER, names).unwrap_or_default();
        let fits = |name: &String| name.starts_with(&typed) && name.contains(':') == typed.contains(':');
        names.into_iter().filter(fits).map(CompletionCandidate::new).collect()
    }))
}

fn status() -> Option<Status> {
    Client::connect(&default_socket()).ok()?.status().ok()
}

fn hosts() -> Vec<String> {
    status().into_iter().flat_map(|status| status.members).map(|member| member.name).collect()
}

/// The names of the matching services, both with and without their kind (`vm:web1`, `web1`), because bash splits words
/// at a colon. It splits at spaces too, so the names are in their plain form.
fn named(is_wanted: fn(&ServiceName) -> bool) -> Vec<String> {
    let names = status().into_iter().flat_map(|status| status.services).map(|service| service.name);
    names
        .filter(is_wanted)
        .map(|name| name.plain())
        .flat_map(|name| [name.split_once(':').map_or_else(String::new, |(_, bare)| bare.to_owned()), name])
        .collect()
}

fn vms() -> Vec<String> {
    named(|name| name.kind() == ServiceName::VM)
}

fn resource_groups() -> Vec<String> {
    named(ServiceName::is_resource_group)
}

fn services() -> Vec<String> {
    named(|_| true)
}

fn hosts_and_services() -> Vec<String> {
    [hosts(), services()].concat()
}

fn cluster() -> Option<Cluster> {
    let (_, text) = Versions::new(default_socket()).text_or_in_force(None).ok()?;
    belay_config::read("cluster.conf", &text).cluster.map(|cluster| Cluster::clone(&cluster))
}

fn fence_devices() -> Vec<String> {
    cluster().into_iter().flat_map(|cluster| cluster.fence_devices.into_keys()).collect()
}

fn rules() -> Vec<String> {
    cluster().into_iter().flat_map(|cluster| cluster.placement.affinities).map(|rule| rule.name).collect()
}

fn domains() -> Vec<String> {
    let domains = cluster().into_iter().flat_map(|cluster| cluster.failover_domains.into_values());
    domains.map(|domain| domain.name).collect()
}

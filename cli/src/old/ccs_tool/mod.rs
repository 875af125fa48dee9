//! `ccs_tool`: `update` applies a file on all hosts, and `query` reads the active configuration. The other commands
//! work only on a file, and do not change the running cluster.

mod lists;

use crate::old::shared::command::{Arguments, OldCommand};
use crate::shared::config::change::apply_quietly;
use crate::shared::config::edits::setting;
use crate::shared::config::findings::{cluster_of, read};
use crate::shared::config::hosts::{add_node, remove_node};
use crate::shared::config::versions::{Versions, text_in_force};
use crate::shared::console::{Console, Failure};
use crate::shared::names::host_name;
use crate::shared::paths::cluster_conf;
use crate::shared::warning;
use belay_config::Cluster;
use belay_config::edit::{self, Attributes, Edit, Subject, escaped};
use belay_config::model::{Device, FenceDevice, Method, Node};
use belay_proto::text::word;
use belay_system::describe;
use belay_system::program::{Cause, Program};
use belay_system::replace_text;
use std::path::{Path, PathBuf};
use std::time::Duration;

const ADD: &str = "belay service add NAME, or belay config edit";

const COMMAND: OldCommand = OldCommand {
    name: "ccs_tool",
    options: "c:o:n:v:a:f:m:prCF2dxsi",
    usage: "\
usage: ccs_tool <command> [options]

  update <file>                                  Put <file> into force on all hosts
  query <xpath>                                  Print a value of the active configuration, with passwords
  create <cluster>                               Write a file for a cluster of this host
  addnode <name> [-n <id>] [-v <votes>] [-f <fence device>] [<setting>=<value>...]
  delnode <name>                                 Add or remove a host
  addnodeids                                     Give an id to each host without one
  addfence <name> <agent> [<setting>=<value>...]
  delfence <name>                                Add or remove a fence device
  addfdomain <name> [-p] [-r] <host>...          Add a failover domain (-p ordered, -r restricted)
  delfdomain <name>                              Remove it
  lsnode, lsfence, lsfdomains, lsservice         List hosts, fence devices, failover domains, services

  -c <file>   The file to read and change [/etc/cluster/cluster.conf]
  -o <file>   Write to another file; - is the standard output

All except update and query change only the file, and raise its config_version. Then run: ccs_tool update <file>
",
    usage_status: 1,
    replaced: &[
        ("upgrade", "belay check FILE"),
        ("create -nf", "ccs_tool addnode and ccs_tool addfence"),
        ("addnodeids -nm", "belay config edit"),
        ("addnode -a", "belay config edit, and add an <altname> to each <clusternode>"),
        ("addservice", ADD),
        ("addscript", ADD),
        ("addip", ADD),
        ("addfs", ADD),
        ("delservice", "belay service remove NAME, or belay vm remove NAME"),
        ("delscript", "belay config edit"),
        ("delip", "belay config edit"),
        ("delfs", "belay config edit"),
        ("lsscript", "belay service list"),
        ("lsip", "belay service list"),
        ("lsfs", "belay service list"),
    ],
};

/// The exit status of a query without a result.
const NO_RESULT: u8 = 255;

fn failed(text: impl std::fmt::Display) -> Failure {
    Failure::new(1, format!("ccs_tool: {text}"))
}

pub(crate) fn run(arguments: &[String], socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let verbose = arguments.first().is_some_and(|argument| argument == "-verbose");
    let arguments = &arguments[usize::from(verbose)..];
    // Handle `query` before parsing options. An XPath may begin with any character, and the parser would take it for
    // the value of a preceding `-n`, which has a value in the other subcommands but not in `query`.
    if let [command, .., path] = arguments
        && command == "query"
    {
        return query(path, socket, console);
    }
    let Some(arguments) = COMMAND.read(arguments, console)? else { return Ok(0) };
    let file = arguments.value('c').map_or_else(cluster_conf, PathBuf::from);
    match arguments.operands()[..] {
        ["help"] => console.print(COMMAND.usage)?,
        ["update", ref named @ ..] => update(named.first().map_or(file, PathBuf::from), socket, console)?,
        [command @ ("lsnode" | "lsnodes" | "lsfence" | "lsfdomains" | "lsfdomain" | "lsservice" | "lsservices")] => {
            console.print_plain(&lists::of(command, &cluster_of(&read(&file)?).map_err(failed)?))?;
        }
        ["create", name] => create(name, &file, &arguments, console)?,
        [command, ref operands @ ..] => change(command, operands, &file, &arguments, console)?,
        [] => return Err(COMMAND.misused()),
    }
    Ok(0)
}

/// Prints the value of an XPath in the active configuration.
fn query(path: &str, socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let failed = |text: String| Failure::new(NO_RESULT, format!("Query failed: {text}"));
    let text = text_in_force(socket).map_err(|error| failed(error.to_string()))?;
    // The text has passwords, so it must not be on a command line.
    let xmllint = Program::new("xmllint", Duration::from_secs(60)).args(["--xpath", &format!("string({path})"), "-"]);
    let found = xmllint.input(text).run().map_err(|error| match error.cause {
        Cause::Missing => failed(format!("{error}; install libxml2-utils")),
        _ => failed(error.to_string()),
    })?;
    found.stderr.lines().for_each(|line| console.print_error(line));
    let value = found.stdout;
    if value.trim().is_empty() {
        return Err(failed(format!("the configuration has no {path}")));
    }
    console.print_plain(&value)?;
    Ok(0)
}

fn update(file: PathBuf, socket: &Path, console: &mut Console) -> Result<(), Failure> {
    let versions = Versions::new(socket);
    let before = versions.in_force()?;
    let text = read(&file)?;
    let own = cluster_of(&text).map_err(failed)?.version;
    if own <= before {
        // An equal version is refused too, because another administrator may have applied a change with the same
        // number.
        let text = format!(
            "{} has config_version {own}, and version {before} is active: raise it, or use: belay config apply",
            file.display()
        );
        return Err(failed(text));
    }
    apply_quietly(socket, &file, &text, console)?;
    let after = versions.in_force()?;
    console.print(&format!("Config file updated from version {before} to {after}\n\nUpdate complete.\n"))
}

/// Writes the file of a new cluster. `-2` is accepted without effect, because `addnode` sets `two_node` when needed.
fn create(name: &str, file: &Path, arguments: &Arguments, console: &mut Console) -> Result<(), Failure> {
    if file.exists() {
        return Err(failed(format!("{} exists: move it away first", file.display())));
    }
    let text = format!(
        "<?xml version=\"1.0\"?>\n<cluster name=\"{}\" config_version=\"1\">\n  <clusternodes>\n    \
         <clusternode name=\"{}\" nodeid=\"1\"/>\n  </clusternodes>\n</cluster>\n",
        escaped(name),
        escaped(&host_name())
    );
    cluster_of(&text).map_err(failed)?;
    write(&text, file, arguments, console)
}

/// Edits the file and raises its version.
fn change(
    command: &str,
    operands: &[&str],
    file: &Path,
    arguments: &Arguments,
    console: &mut Console,
) -> Result<(), Failure> {
    if console.stderr_is_terminal
        && let Some(warning) = warning::visible_password(operands.iter().copied())
    {
        console.print_error(&warning);
    }
    let text = read(file)?;
    let cluster = cluster_of(&text).map_err(failed)?;
    let mut edits = edits(command, operands, arguments, &cluster)?;
    edits.push(Edit::Version(cluster.version.saturating_add(1)));
    let new = edit::apply(&text, &edits).map_err(failed)?;
    cluster_of(&new).map_err(failed)?;
    write(&new, file, arguments, console)
}

/// Writes the new text to the target of `-o`. Without `-o`, replaces the file and keeps the old one as `FILE.old`.
fn write(text: &str, file: &Path, arguments: &Arguments, console: &mut Console) -> Result<(), Failure> {
    let output = arguments.value('o');
    if output == Some("-") {
        return console.print(text);
    }
    let unwritable = |path: &Path, error| failed(format!("cannot write {}: {}", path.display(), describe(&error)));
    // Make the path absolute, so that it always has a parent directory.
    let target = std::path::absolute(output.map_or(file, Path::new)).map_err(|error| unwritable(file, error))?;
    let like = std::fs::metadata(file).ok();
    if like.is_some() && output.is_none() {
        let mut old = target.clone().into_os_string();
        old.push(".old");
        let old = PathBuf::from(old);
        replace_text(&old, &read(file)?, like.as_ref()).map_err(|error| unwritable(&old, error))?;
    }
    replace_text(&target, text, like.as_ref()).map_err(|error| unwritable(&target, error))?;
    if console.stderr_is_terminal {
        console.print_error(&format!(
            "To put it into force on all hosts: ccs_tool update {}",
            word(&target.to_string_lossy())
        ));
    }
    Ok(())
}

fn edits(command: &str, operands: &[&str], arguments: &Arguments, cluster: &Cluster) -> Result<Vec<Edit>, Failure> {
    let settings: Attributes = operands.iter().filter_map(|text| setting(text).ok()).collect();
    let names = operands.iter().filter(|text| setting(text).is_err());
    let names: Vec<String> = names.map(|text| (*text).to_owned()).collect();
    Ok(match (command, &names[..]) {
        ("addnode", [name]) => return new_node(name, settings, arguments, cluster),
        ("delnode", [name]) => remove_node(cluster, name.clone()),
        ("addnodeids", []) => {
            // The reader has already assigned ids to nodes without one, so just write them all out.
            let id = |node: &Node| Edit::Set {
                subject: Subject::Node(node.name.clone()),
                attribute: "nodeid".to_owned(),
                value: Some(node.id.to_string()),
            };
            cluster.nodes.values().map(id).collect()
        }
        ("addfence", [name, agent]) => {
            vec![Edit::AddFenceDevice(FenceDevice { name: name.clone(), agent: agent.clone(), arguments: settings })]
        }
        ("delfence", [name]) => vec![Edit::RemoveFenceDevice(name.clone())],
        ("addfdomain", [name, nodes @ ..]) => {
            let flags = [("ordered", 'p'), ("restricted", 'r')];
            let flags = flags.map(|(flag, letter)| (flag.to_owned(), u8::from(arguments.has(letter)).to_string()));
            let priority = |at: usize| arguments.has('p').then(|| u8::try_from(at + 1).unwrap_or(100).min(100));
            let nodes = nodes.iter().enumerate();
            let nodes = nodes.map(|(at, node)| Edit::AddDomainNode(name.clone(), node.clone(), priority(at)));
            std::iter::once(Edit::AddDomain(name.clone(), flags.to_vec())).chain(nodes).collect()
        }
        ("delfdomain", [name]) => {
            let uses = |domain: &Option<String>| domain.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(name));
            if let Some((vm, _)) = cluster.services.iter().find(|(_, service)| uses(&service.policy.domain)) {
                return Err(failed(format!("{vm} uses the failover domain {name}")));
            }
            vec![Edit::RemoveDomain(name.clone())]
        }
        _ => return Err(failed(format!("{command} is unknown, or its names are not complete; see: ccs_tool help"))),
    })
}

/// Handles `addnode`. As in the original, its `setting=value` operands are parameters for the host's fence device.
fn new_node(name: &str, settings: Attributes, arguments: &Arguments, cluster: &Cluster) -> Result<Vec<Edit>, Failure> {
    let methods = match arguments.value('f') {
        Some(device) => {
            let device = Device { fence_device: device.to_owned(), arguments: settings };
            vec![Method { name: "1".to_owned(), devices: vec![device] }]
        }
        None if settings.is_empty() => Vec::new(),
        None => return Err(failed("the settings are those of the host's fence device: name it with -f")),
    };
    let numbers = [("nodeid", 'n'), ("votes", 'v')].into_iter();
    let numbers = numbers.filter_map(|(number, letter)| Some((number.to_owned(), arguments.value(letter)?.to_owned())));
    Ok(add_node(cluster, name.to_owned(), methods, numbers.collect()))
}

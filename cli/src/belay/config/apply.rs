//! `belay config apply`: activates a complete `cluster.conf`, or a template that is first merged with the active
//! configuration.

use crate::shared::config::change::{self, ActiveConfig, Approval, Change, Origin, Outcome};
use crate::shared::config::{findings, host_file, secret_files};
use crate::shared::console::{Console, Failure};
use belay_config::edit::{self, Edit};
use belay_config::{means_the_same, template};
use belay_proto::text::several;
use clap::Args;
use std::path::{Path, PathBuf};

/// Apply an edited cluster.conf, or a template, on all hosts
#[derive(Debug, Args)]
#[command(after_help = "\
The command checks the file, increments config_version, shows a diff and its
effects on VMs and services, and asks for confirmation. All hosts then activate
the new configuration and write it to their cluster.conf. A change does not
restart a running VM, but a service restarts the resources that have changed.

A FILE without config_version is a template. Each of its elements replaces the
active element of the same name, and all other elements are kept. Hosts keep
their nodeid, address and fencing unless the template specifies them. A
difference in layout alone is not a change.

With passwd_from_file=\"FILE\" in place of passwd, the command reads the
password from that file. The suffix _from_file works for every other secret too.

Examples:
  vi /etc/cluster/cluster.conf && belay config apply
  belay config apply --dry-run
  belay config apply /root/cluster.conf.new --yes
  belay config apply template.xml --ignore-version --prune --yes --json")]
pub(crate) struct Apply {
    /// The file to apply [default: /etc/cluster/cluster.conf]
    file: Option<PathBuf>,
    /// Treat the file as a template even if it has a config_version
    #[arg(long, requires = "file")]
    ignore_version: bool,
    /// Remove elements that are not in the template, such as VMs. Hosts, their fence devices and corosync's settings
    /// are kept
    #[arg(long, requires = "file")]
    prune: bool,
    #[command(flatten)]
    approval: Approval,
}

pub(super) fn run(socket: &Path, options: &Apply, console: &mut Console) -> Result<Outcome, Failure> {
    let (file, text) = match &options.file {
        Some(file) => (file.clone(), findings::read(file)?),
        None => host_file::cluster_conf(socket)?,
    };
    let name = file.display().to_string();
    let text = secret_files::in_text(socket, &file, &text).map_err(Failure::of)?;
    // The host's own `cluster.conf` is never taken for a template or skipped as a repetition. If its version was
    // raised, that version must become active, or the daemon would report the file as edited forever.
    let is_own = options.file.is_none() || host_file::cluster_conf(socket).is_ok_and(|(_, own)| own == text);
    if options.ignore_version || !is_own && template::lacks_version(&text) {
        return change::until_first(socket, options.approval, console, |active, is_repeated, console| {
            apply_template(socket, (&name, &text), (active, is_repeated), options, console)
        });
    }
    if let Ok(own) = findings::cluster_of(&text) {
        if options.prune {
            let text = format!("{name} has a config_version, so it is not a template: add --ignore-version");
            return Err(Failure::with_status(2, text));
        }
        let old = ActiveConfig::ask(socket)?;
        // Applying the same file twice changes nothing. But a higher version is a change even if nothing else differs,
        // because a deployment tool may be waiting for that number.
        let is_repeated = own.version <= old.version
            && edit::apply(&text, &[Edit::Version(old.version)]).is_ok_and(|text| text == old.text);
        if is_repeated && !is_own {
            return change::does_not_differ(&name, old.version, console);
        }
    }
    change::apply(socket, &file, text, options.approval, console)
}

fn apply_template(
    socket: &Path,
    (name, text): (&str, &str),
    (old, is_repeated): (&ActiveConfig, bool),
    options: &Apply,
    console: &mut Console,
) -> Result<Outcome, Failure> {
    let completed = template::complete(text, &old.text, options.prune);
    let checked = completed.as_ref().map_or(text, |it| &it.in_its_lines);
    let checked = change::check(socket, name, checked, Some((&old.text, Origin::Template)), console)?;
    let (Some(_), Some(completed)) = (checked, completed) else { return Ok(Outcome::Invalid) };
    if !completed.kept.is_empty() {
        console.print(&format!("Not in {name}, and kept without --prune: {}\n", several(&completed.kept)))?;
    }
    if means_the_same(&old.text, &completed.text) {
        return change::does_not_differ(name, old.version, console);
    }
    let change = Change { origin: Origin::Template, is_repeated, ..Change::new(name, completed.text, old.version) };
    change::apply_validated(socket, change, options.approval, console)
}

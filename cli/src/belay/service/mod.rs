//! `belay service`: lists and edits resource groups, the services that are not VMs. The doc comments on the clap types
//! are the `--help` texts.

mod list;
mod resources;
mod test_run;

use crate::shared::checks::WAIT;
use crate::shared::config::change::{self, Approval, Outcome};
use crate::shared::config::edits::{Setting, make, set, setting};
use crate::shared::config::if_needed::IdempotentOptions;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::{connect, named_service};
use crate::shared::{names, service_check};
use belay_config::edit::{Edit, Subject};
use belay_proto::control::ServiceStatus;
use belay_proto::text::word;
use belay_proto::{ServiceName, ServiceState, Span};
use clap::Subcommand;
use resources::Resources;
use std::convert::identity;
use std::path::Path;

/// Manage services: virtual IPs, file systems and programs
#[derive(Debug, Subcommand)]
pub(super) enum ServiceCommand {
    /// List the services with their states, hosts and resources, problems first
    #[command(after_help = "Example:\n  belay service list")]
    List,
    /// Add a service: virtual IPs, file systems and programs that run together on one host
    #[command(override_usage = "belay service add [OPTIONS] <NAME> <RESOURCES>... [SETTING=VALUE]...")]
    #[command(after_help = "\
Storage starts first, then NFS, virtual IPs and scripts, and finally systemd
units and OCF agents in the order in which you name them. Install the programs
on each host, and disable their units, so that only Belay starts them.

Each resource option may be repeated. Append a resource's attributes to its
value, separated by commas. options= takes the whole rest of the value,
including commas. Anywhere else, write a literal comma as \\, and put the whole
value in quotes.

Examples:
  belay service add web --ip 10.0.0.5 --fs LABEL=web:/srv/www --systemd nginx
  belay service add db --ip 10.0.0.6/24 --ocf pgsql,pgdata=/srv/db domain=west
  belay service add vms --drbd r0 --fs /dev/drbd0:/vms,options=noatime,nodev
  belay service add nfs --fs LABEL=nfs:/nfs --nfs-export /nfs:10.0.0.0/24

See `man cluster.conf` for the settings and attributes.")]
    Add {
        /// The service's name
        name: String,
        /// Its settings, as attributes of <service>
        #[arg(value_name = "SETTING=VALUE", value_parser = setting)]
        settings: Vec<Setting>,
        #[command(flatten)]
        resources: Resources,
        #[command(flatten)]
        how: IdempotentOptions,
    },
    /// Change settings of a service
    #[command(after_help = "\
Examples:
  belay service set web recovery=relocate domain=west
  belay service set web domain=            remove the setting

To change the service's resources, use `belay config edit`.")]
    Set {
        /// The service
        name: String,
        /// The new settings. An empty value removes the setting
        #[arg(value_name = "SETTING=VALUE", value_parser = setting, required = true)]
        settings: Vec<Setting>,
        #[command(flatten)]
        approval: Approval,
    },
    /// Remove a service, which you must disable first
    #[command(after_help = "Example:\n  belay disable service:web && belay service remove web")]
    Remove {
        /// The service
        name: String,
        #[command(flatten)]
        how: IdempotentOptions,
    },
    /// Check which hosts can run the services
    #[command(after_help = "\
Each host checks that it has the programs, agents, units, devices and networks
that the resources need. Nothing is started or stopped. Belay also runs this
check every night and after each configuration change, and raises an alarm if a
service has no second host to fail over to.

Examples:
  belay service check
  belay service check web

Exit status: 0 every service has a second host; 3 some have none; 124 a host did
not finish its check within --wait.")]
    Check {
        /// Show only this service
        name: Option<String>,
        /// Wait at most this long for the results of the hosts
        #[arg(long, value_name = "SPAN", default_value_t = WAIT)]
        wait: Span,
    },
    Test(test_run::Test),
}

pub(super) fn run(socket: &Path, command: ServiceCommand, console: &mut Console) -> Result<u8, Failure> {
    match command {
        ServiceCommand::List => list::run(socket, console),
        ServiceCommand::Test(options) => test_run::run(socket, &options, console),
        ServiceCommand::Add { name, settings, resources, how } => add(socket, &name, settings, resources, how, console),
        ServiceCommand::Set { name, settings, approval } => {
            make(socket, &set(&Subject::Service(bare(&name, socket)?), settings), approval, console)
        }
        ServiceCommand::Remove { name, how } => {
            refuse_while_it_may_run(&name, socket)?;
            let name = bare(&name, socket)?;
            how.make(socket, &format!("service:{name}"), &[Edit::RemoveService(name)], console)
        }
        ServiceCommand::Check { name, wait } => {
            service_check::run(socket, ServiceName::RESOURCE_GROUP, name.as_deref(), wait, console)
        }
    }
}

fn add(
    socket: &Path,
    name: &str,
    settings: Vec<Setting>,
    resources: Resources,
    how: IdempotentOptions,
    console: &mut Console,
) -> Result<u8, Failure> {
    let name = name.strip_prefix("service:").unwrap_or(name);
    let service =
        ServiceName::of_kind(ServiceName::RESOURCE_GROUP, name).map_err(|error| Failure::with_status(2, error))?;
    let edits = [Edit::AddService(name.to_owned(), settings, resources.elements(name))];
    if how.is_done(socket, service.as_str(), &edits, console)? {
        return Ok(0);
    }
    let outcome = change::apply_edits(socket, &edits, identity, how.approval, console)?;
    if outcome == Outcome::Applied {
        service_check::tell_after_add(socket, &[service], console);
    }
    Ok(outcome.status())
}

/// The status of a resource group. Until all hosts have been upgraded, `cluster.conf` may define groups that have no
/// status.
fn status_of(name: &str, socket: &Path) -> Result<Option<ServiceStatus>, Failure> {
    let (_, mut status) = connect(socket)?;
    status.services.retain(|service| service.name.is_resource_group());
    Ok(named_service(&status, name).ok().and_then(|name| names::service(&status, &name).cloned()))
}

/// Resolves a typed name to the one in `cluster.conf`. It may have the `service:` prefix, or be in the percent-encoded
/// plain form that the Cluster Suite's commands show.
fn bare(name: &str, socket: &Path) -> Result<String, Failure> {
    let typed = name.strip_prefix("service:").unwrap_or(name);
    Ok(status_of(name, socket)?.as_ref().map_or(typed, |service| service.name.name()).to_owned())
}

/// Refuses to remove a resource group that may be running. The cluster would refuse too, but this check comes before
/// the confirmation, and says what to do.
fn refuse_while_it_may_run(name: &str, socket: &Path) -> Result<(), Failure> {
    let may_run = |service: &ServiceStatus| service.owner.is_some() || service.state == ServiceState::Failed;
    let Some(ServiceStatus { name, state, .. }) = status_of(name, socket)?.filter(may_run) else { return Ok(()) };
    Err(Failure::of(format!(
        "{name} is {state}, and nothing would stop its resources after the removal. First run: belay disable {}",
        word(name.as_str())
    )))
}

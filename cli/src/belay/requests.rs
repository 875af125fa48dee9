//! `belay enable`, `disable`, `restart`, `relocate`, `freeze`, `unfreeze` and `convalesce`: each sends a
//! request for each of the named VMs or resource groups.
//!
//! The doc comments on the clap types are the `--help` texts.

use crate::shared::client::Client;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::{connect, connect_and_warn, named_member, named_service};
use crate::shared::request::{one_at_a_time, submit_and_report};
use crate::shared::submit::TimeoutOptions;
use belay_proto::ServiceName;
use belay_proto::control::Status;
use belay_proto::entry::{Request, ServiceRequest};
use clap::{Args, Subcommand};
use std::path::Path;

#[derive(Debug, Subcommand)]
pub(super) enum RequestCommand {
    /// Start a VM or service and keep it running
    #[command(
        visible_alias = "start",
        after_help = "\
Examples:
  belay enable vm:web1               start it on the best host
  belay enable vm:web1 --to node2

Unlike this command, `clusvcadm -e` starts it on the local host by default."
    )]
    Enable(ServiceToArgs),
    /// Stop a VM or service and keep it stopped until it is enabled
    #[command(
        visible_alias = "stop",
        after_help = "\
Belay asks the guest to shut down, and kills it if it is still running after its
stop timeout (2 minutes by default), unless the VM has no_kill. Before Belay
stops a service, it shuts down everything that depends on that service.

Examples:
  belay disable vm:web1
  belay disable web1 web2 db"
    )]
    Disable(ServiceArgs),
    /// Stop a VM or service and start it on the same host
    #[command(after_help = "Example:\n  belay restart vm:web1")]
    Restart(ServiceArgs),
    /// Stop a VM or service and start it on another host
    #[command(after_help = "\
A VM is shut down, and boots again on the other host. To move a VM while it
keeps running, use `belay migrate`.

Examples:
  belay relocate vm:web1
  belay relocate vm:web1 --to node2")]
    Relocate(ServiceToArgs),
    /// Suspend high availability for one VM or service
    #[command(after_help = "\
Belay does not start, stop, move or recover a frozen VM or service until you run
`belay unfreeze`. The guest is not paused, and keeps running.

Example:
  belay freeze vm:web1     # before you work on the VM yourself")]
    Freeze(ServiceArgs),
    /// Resume high availability for a frozen VM or service
    #[command(after_help = "\
If the VM has crashed while it was frozen, Belay recovers it now.

Example:
  belay unfreeze vm:web1")]
    Unfreeze(ServiceArgs),
    /// Start a service's non-critical resources again after they failed
    #[command(after_help = "\
A non-critical resource (__independent_subtree=\"2\") can stay stopped after a
failure while the rest of its service keeps running. This command starts such
resources again, without interrupting the others.

Example:
  belay convalesce service:web")]
    Convalesce(ServiceArgs),
}

/// The arguments of a request for a service.
#[derive(Debug, Args)]
pub(super) struct ServiceArgs {
    /// The VM or service (vm:web1, service:db, or just web1 if the name is unambiguous). Several are handled one at a
    /// time, in this order
    #[arg(required = true)]
    service: Vec<String>,
    #[command(flatten)]
    patience: TimeoutOptions,
}

/// The arguments of a request with an optional target.
#[derive(Debug, Args)]
pub(super) struct ServiceToArgs {
    #[command(flatten)]
    of: ServiceArgs,
    /// The host to run it on (its name, short name or number)
    #[arg(long, value_name = "HOST")]
    to: Option<String>,
}

impl RequestCommand {
    fn arguments(&self) -> &ServiceArgs {
        match self {
            Self::Enable(ServiceToArgs { of, .. }) | Self::Relocate(ServiceToArgs { of, .. }) => of,
            Self::Disable(of) | Self::Restart(of) | Self::Freeze(of) | Self::Unfreeze(of) | Self::Convalesce(of) => of,
        }
    }

    fn services(&self, status: &Status) -> Result<Vec<ServiceName>, Failure> {
        self.arguments().service.iter().map(|name| named_service(status, name)).collect()
    }

    /// The request that this command would send, for `belay simulate`.
    pub(super) fn request(&self, status: &Status) -> Result<Request, Failure> {
        let one = |_| Failure::with_status(2, "write one --request for each VM or service");
        let [service] = <[ServiceName; 1]>::try_from(self.services(status)?).map_err(one)?;
        self.request_for(service, status)
    }

    fn request_for(&self, service: ServiceName, status: &Status) -> Result<Request, Failure> {
        let id = |name: &str| named_member(status, name).map(|member| member.id);
        let target = |to: &ServiceToArgs| to.to.as_deref().map(id).transpose();
        let request = match self {
            // Without `--to`, `belay enable` lets the cluster choose the host, whereas `clusvcadm -e` prefers the local
            // one.
            Self::Enable(to) => ServiceRequest::Enable { service, target: target(to)?, by_domain: to.to.is_none() },
            Self::Relocate(to) => ServiceRequest::Relocate { service, target: target(to)? },
            Self::Disable(_) => ServiceRequest::Disable { service },
            Self::Restart(_) => ServiceRequest::Restart { service },
            Self::Freeze(_) => ServiceRequest::Freeze { service },
            Self::Unfreeze(_) => ServiceRequest::Unfreeze { service },
            Self::Convalesce(_) => ServiceRequest::Convalesce { service },
        };
        Ok(request.into())
    }
}

pub(super) fn run(socket: &Path, command: &RequestCommand, console: &mut Console) -> Result<u8, Failure> {
    let (client, status) = connect_and_warn(socket, console)?;
    let (services, mut first) = (command.services(&status)?, Some((client, status)));
    one_at_a_time(&services, console, |name, console| {
        let (client, status) = first.take().map_or_else(|| connect(socket), Ok)?;
        send(client, socket, command, name, &status, console)
    })
}

fn send(
    client: Client,
    socket: &Path,
    command: &RequestCommand,
    name: &ServiceName,
    status: &Status,
    console: &mut Console,
) -> Result<u8, Failure> {
    let request = command.request_for(name.clone(), status)?;
    submit_and_report(client, socket, request, command.arguments().patience.timeouts(), status, console)
}

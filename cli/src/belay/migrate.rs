//! `belay migrate`: live-migrates VMs one at a time, or cancels their migrations.

use crate::shared::console::{Console, Failure};
use crate::shared::daemon::{connect, connect_and_warn, named_member, named_service};
use crate::shared::names::{member_name, service};
use crate::shared::request::{TIMEOUT_STATUS, report, submit_and_report, submit_expecting_success, wait_until};
use crate::shared::simulation;
use crate::shared::submit::{TimeoutOptions, Timeouts};
use belay_engine::state::State;
use belay_proto::control::{Status, Verdict};
use belay_proto::text::several;
use belay_proto::{ClusterRequest, Code, NodeId, Request, ServiceName, ServiceRequest};
use clap::Args;
use std::path::Path;
use std::time::Duration;

/// The default timeout of `--cancel`. libvirt normally cancels within seconds, and a host stops waiting for that after
/// a minute.
const CANCELLED_WITHIN: Duration = Duration::from_secs(120);

/// Live-migrate running VMs to another host
#[derive(Debug, Args)]
#[command(after_help = "\
The VMs migrate one at a time, and keep running apart from a short pause at the
end. If a migration fails, that VM keeps running where it is, and the command
continues with the next one. Ctrl-C does not cancel a migration that has begun.

If a guest changes its memory faster than it can be copied, QEMU throttles its
CPUs, and Belay allows a longer pause, up to the VM's max_pause (5s by default).
The pause can exceed that limit if the network slows down at that moment, or if
the host is shutting down.

Examples:
  belay migrate web1                 to the best host
  belay migrate web1 db --to node2
  belay migrate web1 --cancel

Exit status: 0 all VMs have migrated; 239 a migration failed, and the VM is
still running on its old host; 244 no host can take a VM; 124 a migration took
longer than --wait, and the remaining ones were not started.")]
pub(super) struct Migrate {
    /// The VMs (web1 or vm:web1)
    #[arg(required = true, value_name = "VM")]
    service: Vec<String>,
    /// The target host (its name, short name or number) [default: the best one]
    #[arg(long, value_name = "HOST")]
    to: Option<String>,
    /// Cancel the migrations of these VMs that are in progress
    #[arg(long, conflicts_with = "to")]
    cancel: bool,
    #[command(flatten)]
    patience: TimeoutOptions,
}

impl Migrate {
    fn vms(&self, status: &Status) -> Result<Vec<ServiceName>, Failure> {
        // Only VMs can migrate, so prefer the VM if a resource group has the same name.
        let vm = |name: &String| named_service(status, &format!("vm:{name}")).or_else(|_| named_service(status, name));
        self.service.iter().map(vm).collect()
    }

    fn target(&self, status: &Status) -> Result<Option<NodeId>, Failure> {
        self.to.as_deref().map(|name| Ok(named_member(status, name)?.id)).transpose()
    }

    /// The request that this command would send, for `belay simulate`.
    pub(super) fn request(&self, status: &Status, state: &State) -> Result<Request, Failure> {
        let one = |_| Failure::with_status(2, "write one --request for each VM");
        let [service] = <[ServiceName; 1]>::try_from(self.vms(status)?).map_err(one)?;
        let target = match self.target(status)? {
            _ if self.cancel => return Ok(ClusterRequest::CancelMigration { vm: service }.into()),
            Some(target) => target,
            None => state.best_target(&service).map_err(|(_, why)| Failure::of(format!("migrate {service}: {why}")))?,
        };
        Ok(ServiceRequest::Migrate { service, target }.into())
    }
}

pub(super) fn run(socket: &Path, options: &Migrate, console: &mut Console) -> Result<u8, Failure> {
    let (_, first) = connect_and_warn(socket, console)?;
    let (vms, target, timeouts) = (options.vms(&first)?, options.target(&first)?, options.patience.timeouts());
    let mut exit_status = 0;
    for (done, vm) in vms.iter().enumerate() {
        let source = service(&first, vm).and_then(|it| it.owner);
        let result = if options.cancel {
            cancel(socket, vm, source, timeouts, console)
        } else {
            migrate(socket, vm, (source, target), timeouts, console)
        };
        match result {
            Err(failure @ (Failure::Message { .. } | Failure::Verbatim { .. })) => {
                exit_status = console.finish(Err(failure))
            }
            other => drop(other?),
        }
        console.out.flush()?;
        let left: Vec<String> = vms.iter().skip(done + 1).map(ToString::to_string).collect();
        if exit_status == TIMEOUT_STATUS && !options.cancel && !left.is_empty() {
            return Err(Failure::with_status(
                TIMEOUT_STATUS,
                format!("these migrations were not started: {}", several(&left)),
            ));
        }
    }
    if exit_status == 0 { Ok(0) } else { Err(Failure::new(exit_status, "")) }
}

fn migrate(
    socket: &Path,
    vm: &ServiceName,
    (source, target): (Option<NodeId>, Option<NodeId>),
    timeouts: Timeouts,
    console: &mut Console,
) -> Result<u8, Failure> {
    let (mut client, mut status) = connect(socket)?;
    // An affinity rule may already be moving this VM along with an earlier one in the list. Wait for that migration
    // instead of moving the VM twice.
    let goes_to = service(&status, vm).and_then(|it| it.migration).map(|it| it.to);
    let followed = goes_to.filter(|to| target.is_none_or(|target| target == *to));
    if followed.is_some() {
        wait_until(socket, timeouts.wait.unwrap_or(Duration::MAX), |status| still_migrating(status, vm), console)?;
        (client, status) = connect(socket)?;
    }
    // If the VM has moved since the command began and no target was given, its new host becomes the target, so that it
    // does not migrate again.
    let new_host = service(&status, vm).and_then(|it| it.owner).filter(|now| Some(*now) != source);
    let best = match target.or(new_host) {
        Some(_) | None if followed.is_some() && new_host.is_none() => {
            Err((Code::RunningOnOriginal, "the migration that was under way has not moved it".to_owned()))
        }
        Some(target) => Ok(target),
        None => simulation::copy(socket)?.best_target(vm),
    };
    match best {
        Ok(target) => {
            let request = ServiceRequest::Migrate { service: vm.clone(), target };
            submit_and_report(client, socket, request.into(), timeouts, &status, console)
        }
        Err((code, reason)) => {
            report(&format!("migrate {vm}"), &Verdict { code, reason, owner: source }, Some(vm), &status, console)
        }
    }
}

fn still_migrating(status: &Status, vm: &ServiceName) -> Option<String> {
    Some(format!("{vm} is still migrating to {}", member_name(status, service(status, vm)?.migration?.to)))
}

fn cancel(
    socket: &Path,
    vm: &ServiceName,
    source: Option<NodeId>,
    timeouts: Timeouts,
    console: &mut Console,
) -> Result<u8, Failure> {
    let (what, limit) = (format!("cancel the migration of {vm}"), timeouts.wait.unwrap_or(CANCELLED_WITHIN));
    let late = Some((limit, "the cluster does not answer; see: belay status"));
    let mut verdict = submit_expecting_success(
        socket,
        ClusterRequest::CancelMigration { vm: vm.clone() }.into(),
        &what,
        late,
        console,
    )?;
    let status = wait_until(socket, limit, |status| still_migrating(status, vm), console)?;
    verdict.owner = service(&status, vm).and_then(|it| it.owner);
    if verdict.owner != source {
        (verdict.code, verdict.reason) = (Code::Failure, "too late, the VM has already left its host".to_owned());
    }
    report(&what, &verdict, Some(vm), &status, console)
}

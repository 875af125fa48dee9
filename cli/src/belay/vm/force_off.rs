//! `belay vm force-off`: disables VMs without waiting for their guests to shut down.
//!
//! The VM is disabled first, and its process is killed only once the cluster is stopping it. In the other order, Belay
//! would take the exit for a crash, and restart the VM.

use super::other_host::Domain;
use crate::shared::client::status_at;
use crate::shared::console::{Console, Failure, declines};
use crate::shared::daemon::{connect, connect_and_warn, named_service};
use crate::shared::names::service;
use crate::shared::request::{one_at_a_time, report};
use crate::shared::submit::{Submitted, Timeouts, submit_and_watch};
use belay_proto::control::Status;
use belay_proto::{NodeId, ServiceName, ServiceRequest, ServiceState};
use std::ops::ControlFlow;
use std::path::Path;

pub(super) fn run(socket: &Path, vms: &[ServiceName], yes: bool, console: &mut Console) -> Result<u8, Failure> {
    let (_, status) = connect_and_warn(socket, console)?;
    for vm in vms {
        // Find out now whether libvirt can be reached, so that the command does not end up as a slow `belay disable`.
        if let Some(host) = service(&status, &named_service(&status, vm.as_str())?).and_then(|it| it.owner) {
            Domain::on(host, vm, socket, &status)?.ensure_reachable()?;
        }
    }
    let names = Vec::from_iter(vms.iter().map(ServiceName::name)).join(", ");
    if declines(yes, &format!("Force {names} off? Data that a guest has not yet written to disk is lost."), console)? {
        return Ok(1);
    }
    one_at_a_time(vms, console, |vm, console| force_off(socket, vm, console))
}

fn force_off(socket: &Path, vm: &ServiceName, console: &mut Console) -> Result<u8, Failure> {
    let (client, status) = connect(socket)?;
    let mut last_error = String::new();
    let mut kill = |console: &mut Console| {
        if let Err(failure) = kill_if_stopping(socket, vm)
            && last_error != failure.to_string()
        {
            last_error = failure.to_string();
            console.print_error(&last_error);
        }
        ControlFlow::Continue(())
    };
    let request = ServiceRequest::Disable { service: vm.clone() }.into();
    let timeouts = Timeouts { wait: None, ..Timeouts::from_environment() };
    match submit_and_watch(client, socket, request, timeouts, &mut kill, console)? {
        Submitted::Verdict(verdict) => report(&format!("force {vm} off"), &verdict, Some(vm), &status, console),
        Submitted::TimedOut(_) => Err(Failure::of("the cluster does not answer; see: belay status")),
    }
}

fn kill_if_stopping(socket: &Path, vm: &ServiceName) -> Result<(), Failure> {
    // The request's own connection reports a daemon that has gone.
    let Ok(status) = status_at(socket) else { return Ok(()) };
    let Some(host) = stopping_on(&status, vm) else { return Ok(()) };
    let is_still_stopping = || status_at(socket).is_ok_and(|now| stopping_on(&now, vm) == Some(host));
    Domain::on(host, vm, socket, &status)?.destroy(is_still_stopping)
}

fn stopping_on(status: &Status, vm: &ServiceName) -> Option<NodeId> {
    service(status, vm).filter(|it| status.quorate && it.state == ServiceState::Stopping)?.owner
}

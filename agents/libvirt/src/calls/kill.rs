//! Kills a domain without libvirt, which may be stopped or hung, and cleans up whenever it gets to that.
//!
//! This is for a copy whose disks may belong to another one. libvirt would send `SIGTERM` first, upon which QEMU writes
//! its cached qcow2 metadata over that of the surviving copy, and swtpm saves its state.

use super::context::Context;
use super::faults::failed;
use super::stop::{EXIT_WITHIN, answer_after_exit};
use crate::dispatcher::OpenCall;
use belay_proto::agent::{Answer, Fault};
use std::time::Instant;

pub(super) fn kill(context: &Context, open_call: &OpenCall, name: &str) -> Result<Answer, Fault> {
    let (domains, began) = (&context.domains, Instant::now());
    // The scan also makes sure that the exit is noticed.
    let domain = domains.scan_processes().into_iter().find(|domain| domain.name == name);
    let Some((domain, process)) = domain.zip(domains.live_process(name)) else { return Ok(Answer::NothingToStop) };
    open_call.ensure_may_continue()?;
    // swtpm goes first, because it shuts down in order when QEMU's connection closes. An error means that it is gone.
    let _ = domains.emulators.tpm(name).map(|tpm| tpm.kill());
    let sent = process.kill();
    if domains.wait_gone(&domain.uuid, Some(&process), EXIT_WITHIN.min(open_call.left())) {
        return Ok(answer_after_exit(context, open_call, &domain.uuid, began, true));
    }
    let why = sent.map_or_else(|error| error.to_string(), |()| "it may be blocked on storage".to_owned());
    Err(failed(format!("process {} of {name} is still running after SIGKILL: {why}", process.pid())))
}

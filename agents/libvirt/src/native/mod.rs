//! Calls libvirt's C interface directly, for the event loop, domain events, and a few calls that crate `virt` lacks.
//!
//! `virt` has no domain events, so this module registers callbacks through `virt-sys`. A callback runs on libvirt's own
//! thread, possibly while libvirt holds its locks. So it only copies its arguments to a channel. It must not call
//! libvirt, take a lock of the agent, or unwind into C.
//!
//! The crates `virt` and `virt-sys` are under the LGPL 2.1 and are linked into this program statically, libvirt itself
//! dynamically. That is one reason why the agent is a program of its own: no other program of Belay contains them, and
//! users can build this one with a changed `virt`.
#![allow(unsafe_code)]

pub(crate) mod ceph;
mod checkpoints;
mod cpu;
mod events;
mod health;
mod migration;
mod states;

pub(crate) use checkpoints::{checkpoints, forget_checkpoint, redefine_checkpoint};
pub(crate) use cpu::expanded_cpu;
pub(crate) use events::{Change, Notice, Stopped, Subscription, flush};
pub(crate) use health::{last_heartbeat, monitor_in_use};
pub(crate) use migration::{Completion, transfer};
pub(crate) use states::{
    Job, Row, abort_job, active_domains, current_state, has_block_job, is_incoming, is_outgoing, job_none, running_job,
    state_without_job,
};

use crate::log::log;
use crate::threads::spawn;
use std::thread;
use std::time::Duration;
use virt::error::Error;

/// Registers libvirt's default event loop and runs it on a thread of its own. Must run before the first connection is
/// opened, because a connection uses the event loop that exists then.
pub(crate) fn start_event_loop() -> Result<(), Error> {
    // SAFETY: has no preconditions; it is called once, before any other thread uses libvirt.
    if unsafe { virt_sys::virEventRegisterDefaultImpl() } < 0 {
        return Err(Error::last_error());
    }
    let turn = || loop {
        // SAFETY: the default implementation is registered, and this is the only thread that runs it.
        if unsafe { virt_sys::virEventRunDefaultImpl() } < 0 {
            log!("warning: libvirt's event loop failed: {}", Error::last_error().message());
            // Without the pause, a loop that fails at once would take a whole CPU.
            thread::sleep(Duration::from_millis(200));
        }
    };
    spawn("events", turn);
    Ok(())
}

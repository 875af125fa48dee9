//! Gives the connections of an outgoing migration a deadline, where QEMU has none.
//!
//! If the target vanishes, QEMU blocks in its connections until TCP gives up. That takes about 15 minutes, and forever
//! if QEMU is only waiting for an answer. It does harm in two cases:
//!
//! - In the final pause, the guest stays frozen. QEMU accepts no command then, so the migration cannot be cancelled.
//! - A cancellation shuts down only the main connection. The parallel ones keep the domain from migrating elsewhere.
//!
//! So the agent sets TCP's timeouts on QEMU's sockets. That is safe whoever has started the migration, and whatever the
//! target is doing: a connection that makes progress is not affected, and one that fails makes the migration fail on the
//! source. libvirt resumes the guest on the target only after the source has reported success.

use crate::emulators::{Emulators, domain_status};
use crate::log::log;
use crate::threads::spawn;
use nix::sys::socket::{SockType, getsockopt, setsockopt, sockopt};
use std::io;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::time::Duration;

/// A connection fails once the target has taken nothing for this long.
const SILENCE_MS: u32 = 10_000;
/// An ordinary final pause is over by then, and libvirt has noted it if the migration has switched to post-copy.
const PAUSE_IS_LONG: Duration = Duration::from_secs(2);

/// Sets the deadline if the domain, which may just have been paused for a migration, stays paused.
pub(crate) fn set_if_pause_lasts(emulators: &Emulators, name: &str) {
    if emulators.status(name).is_some_and(|status| is_in_final_pause(&status)) {
        let (emulators, name) = (emulators.clone(), name.to_owned());
        spawn("final-pause", move || {
            std::thread::sleep(PAUSE_IS_LONG);
            if emulators.status(&name).is_some_and(|status| is_in_final_pause(&status)) {
                set(&emulators, &name);
            }
        });
    }
}

/// Sets the deadline, unless the migration is in post-copy. The guest then runs on the target already, and needs these
/// connections to survive an outage.
pub(crate) fn set(emulators: &Emulators, name: &str) {
    let (Some(emulator), Some(status)) = (emulators.named(name), emulators.status(name)) else { return };
    if domain_status(&status).is_none_or(|tag| tag.contains("reason='post-copy")) {
        return;
    }
    let ports = belay_system::migration_ports::range();
    let is_of_migration = |socket: &TcpStream| {
        socket.peer_addr().is_ok_and(|peer| ports.contains(&peer.port()))
            && getsockopt(socket, sockopt::SockType) == Ok(SockType::Stream)
    };
    let limit_one = |socket: io::Result<OwnedFd>| {
        let socket = TcpStream::from(socket?);
        if is_of_migration(&socket) { limit(&socket) } else { Ok(()) }
    };
    if let Err(error) = emulator.process.sockets().and_then(|mut sockets| sockets.try_for_each(limit_one)) {
        log!("warning: if its target has vanished, the migration of {name} can block for 15 minutes: {error}");
    }
}

fn limit(socket: &TcpStream) -> io::Result<()> {
    // Its owner has chosen timeouts. The client of Gluster does, whose bricks listen on the same ports as migrations.
    if getsockopt(socket, sockopt::KeepAlive)? {
        return Ok(());
    }
    setsockopt(socket, sockopt::TcpUserTimeout, &SILENCE_MS)?;
    // The timeout applies only while something is unacknowledged, so an idle connection needs probes.
    setsockopt(socket, sockopt::TcpKeepIdle, &1)?;
    setsockopt(socket, sockopt::TcpKeepInterval, &1)?;
    Ok(setsockopt(socket, sockopt::KeepAlive, &true)?)
}

fn is_in_final_pause(status: &str) -> bool {
    let jobs = status.split("<domain ").next().unwrap_or_default();
    domain_status(status).is_some_and(|tag| tag.contains("state='paused'")) && jobs.contains("async='migration out'")
}

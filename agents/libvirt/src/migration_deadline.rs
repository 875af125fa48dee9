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
use belay_system::process::Pidfd;
use nix::sys::socket::{SockType, getsockopt, setsockopt, sockopt};
use std::collections::BTreeSet;
use std::io;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::time::Duration;

/// A connection fails once the target has taken nothing for this long.
const SILENCE_MS: u32 = 10_000;
/// An ordinary final pause is over by then.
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

/// Sets the deadline, unless the migration may use post-copy. The guest then runs on the target already, and needs these
/// connections to survive an outage.
pub(crate) fn set(emulators: &Emulators, name: &str) {
    let (Some(emulator), Some(status)) = (emulators.named(name), emulators.status(name)) else { return };
    if !may_use_post_copy(&status)
        && let Err(error) = limit_connections(&emulator.process)
    {
        log!("warning: if its target has vanished, the migration of {name} can block for 15 minutes: {error}");
    }
}

fn limit_connections(qemu: &Pidfd) -> io::Result<()> {
    let streams = || {
        let is_stream = |socket: &OwnedFd| getsockopt(socket, sockopt::SockType) == Ok(SockType::Stream);
        let streams = qemu.sockets()?.filter(move |socket| socket.as_ref().map_or(true, is_stream));
        io::Result::Ok(streams.map(|socket| socket.map(TcpStream::from)))
    };
    let own_port = |socket: &TcpStream| socket.local_addr().ok().map(|address| address.port());
    // The client of a console may have a port in the range of migrations too, but QEMU has accepted that connection.
    let listeners = streams()?.flatten().filter(|socket| getsockopt(socket, sockopt::AcceptConn) == Ok(true));
    let served = BTreeSet::from_iter(listeners.map(|socket| own_port(&socket)));
    let ports = belay_system::migration_ports::range();
    for socket in streams()? {
        let socket = socket?;
        if socket.peer_addr().is_ok_and(|peer| ports.contains(&peer.port())) && !served.contains(&own_port(&socket)) {
            limit(&socket)?;
        }
    }
    Ok(())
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

/// The attributes of the domain's job in libvirt's status file.
fn job(status: &str) -> &str {
    let before_definition = status.split("<domain ").next().unwrap_or_default();
    before_definition.split_once("<job ").and_then(|(_, rest)| rest.split('>').next()).unwrap_or_default()
}

fn is_in_final_pause(status: &str) -> bool {
    domain_status(status).is_some_and(|tag| tag.contains("state='paused'"))
        && job(status).contains("async='migration out'")
}

/// The state shows post-copy only after the final pause, so this reads the flags with which the migration was started.
fn may_use_post_copy(status: &str) -> bool {
    let flags = job(status).split_once("flags='0x").and_then(|(_, rest)| rest.split('\'').next());
    flags
        .and_then(|flags| u32::from_str_radix(flags, 16).ok())
        .is_some_and(|it| it & virt_sys::VIR_MIGRATE_POSTCOPY != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_flags_of_the_job_tell_of_post_copy() {
        let status = |flags| {
            format!(
                "<!-- -->\n<domstatus state='paused' reason='migration'>\n  \
                 <job type='none' async='migration out' phase='perform3' flags='{flags}'>\n  </job>\n  \
                 <domain type='kvm'><metadata><job flags='0x8000'/></metadata></domain>"
            )
        };
        assert!(is_in_final_pause(&status("0x3")) && !may_use_post_copy(&status("0x3")));
        assert!(may_use_post_copy(&status("0x8003")));
    }
}

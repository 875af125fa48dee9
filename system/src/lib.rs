//! The calls to the operating system that the daemon, the agents and the commands share.
//!
//! There is one way each to run a [`program`] or a hook, replace a [`file`](mod@file), read the [`mounts`], read a
//! [`process`], [`ping`] a host, follow systemd on the [`bus`], and block with a deadline ([`in_time`]).
//! Most calls can block, so the daemon's main loop makes only those that work in memory.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod activity;
pub mod address;
pub mod bridge;
pub mod bus;
pub mod certificate;
pub mod device;
pub mod emulator;
pub mod file;
pub mod migration_keys;
pub mod migration_ports;
pub mod mounts;
pub mod ping;
pub mod process;
pub mod program;
pub mod secrets;
mod threads;
mod waker;
mod watchdog;

use std::io::{self, Read};

pub use address::{addresses, addresses_in_time, is_own, reachable, reachable_in_time};
pub use file::{Exposed, OpenError, Scratch, link_backup, modified_ms, open, open_protected, rename_to_backup};
pub use file::{passwords_exposed, replace_text};
pub use ping::large_packets_lost;
pub use process::variable_of;
pub use threads::{each_in_time, in_parallel, in_time, lock, until_stalled};
pub use waker::Waker;
pub use watchdog::UnfitWatchdog;

/// The kernel's boot id, which distinguishes this boot from every other boot of this or any other machine.
///
/// # Errors
/// Without `/proc`.
pub fn boot_id() -> io::Result<String> {
    Ok(std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Milliseconds since the boot, including any time in which the host was suspended.
#[must_use]
pub fn boot_time_ms() -> u64 {
    let time = nix::time::clock_gettime(nix::time::ClockId::CLOCK_BOOTTIME).map(std::time::Duration::from);
    time.map_or(0, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

/// The system's description of an error, without the `(os error N)` that Rust appends.
#[must_use]
pub fn describe(error: &io::Error) -> String {
    // An error about a temporary file has no `raw_os_error`. The number appears only in its text, followed by the name
    // of that file, so cut the text there.
    let text = || error.to_string().split(" (os error ").next().unwrap_or_default().to_owned();
    error.raw_os_error().map_or_else(text, |number| nix::Error::from_raw(number).desc().to_owned())
}

/// Random bytes for keys, codes and ids.
///
/// # Errors
/// Without `/dev/urandom`.
pub fn random_bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

//! The resource agent: starts, stops and monitors the resources of services for `belayd`, and makes no decisions.
//!
//! `agents/RESOURCES.md` describes its behaviour.
//!
//! ```text
//! server ──orders──► service (a thread for each) ──► parts ──► host
//!   ▲                   │        └─► monitor (a thread for each resource)
//!   └──conditions── status ◄─────────────┘
//! ```
//!
//! No thread of the agent accesses a service's file systems or disks, because such a system call may never return.
//! Child processes do that instead (`child`), and can be abandoned.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod agent;
mod check;
mod child;
mod host;
mod host_snapshot;
mod log;
mod parts;
mod reply;
mod server;
mod service;
mod status;
mod step;
mod unmanaged;
mod unmanaged_programs;

use agent::Agent;
use belay_proto::resources::{FOLDER, RECORDS, SOCKET};
use belay_system::{Waker, lock};
use child::tasks;
use clap::Parser;
use host::events::Events;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{SigSet, Signal};
use sd_notify::NotifyState;
use service::locks::PartLocks;
use service::queue::Queues;
use status::StatusTable;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// Starts, stops and checks the resources of Belay's services. systemd starts it when belayd connects.
#[derive(Parser)]
#[command(version)]
struct Settings {
    /// The folder for the socket and the records. It must be empty after a boot.
    #[arg(long, value_name = "DIR", default_value = FOLDER)]
    folder: PathBuf,
}

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    if let Some((_, rest)) = arguments.split_first().filter(|(first, _)| *first == tasks::FLAG) {
        return child::main(rest);
    }
    let settings = Settings::parse();
    // Exit on any panic. With one of its threads gone, the agent would keep reporting stale conditions, whereas the
    // next agent recovers from the records.
    std::panic::set_hook(Box::new(|panic| {
        log::warn(panic);
        std::process::exit(70);
    }));
    let Err(error) = serve(&settings.folder);
    log::warn(format_args!("cannot work in {}: {error}", settings.folder.display()));
    ExitCode::FAILURE
}

fn serve(folder: &Path) -> io::Result<std::convert::Infallible> {
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT]);
    signals.thread_block()?;
    host::kernel::limit_open_files(u64::MAX);
    let folder = std::path::absolute(folder)?;
    let _lock = take_folder(&folder)?;
    let listener = listen(&folder.join(SOCKET))?;
    host::group::kill_interrupted_actions(&folder);
    let agent = Arc::new(Agent {
        folder,
        status: StatusTable::default(),
        events: Events::start()?,
        services: Queues::default(),
        locks: PartLocks::default(),
        programs_changed: Waker::new()?,
        open_calls: Arc::default(),
    });
    service::resume(&agent)?;
    unmanaged::follow(&agent)?;
    unmanaged_programs::follow(&agent);
    server::accept(&agent, listener);
    let (ending, ends) = mpsc::channel();
    std::thread::spawn(move || ending.send(signals.wait()));
    let _ = sd_notify::notify(&[NotifyState::Ready]);
    let pause = sd_notify::watchdog_enabled().map_or(Duration::from_secs(3600), |limit| limit / 3);
    while ends.recv_timeout(pause).is_err() {
        // Feed systemd's watchdog only if the status table is not deadlocked.
        agent.status.wait_for_lock();
        let _ = sd_notify::notify(&[NotifyState::Watchdog]);
    }
    // After SIGTERM, exit only when no call is open, because an interrupted order would leave its service half started
    // or half stopped. Keep accepting orders meanwhile, so that one long order does not delay other services.
    loop {
        let open_calls = lock(&agent.open_calls);
        if *open_calls == 0 {
            std::process::exit(0);
        }
        drop(open_calls);
        let _ = sd_notify::notify(&[NotifyState::Watchdog, NotifyState::ExtendTimeoutUsec(30_000_000)]);
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn take_folder(folder: &Path) -> io::Result<Flock<File>> {
    fs::create_dir_all(folder)?;
    fs::set_permissions(folder, Permissions::from_mode(0o700))?;
    let taken = Flock::lock(File::create(folder.join("lock"))?, FlockArg::LockExclusiveNonblock)
        .map_err(|_| io::Error::other("another agent uses this folder"))?;
    fs::create_dir_all(folder.join(RECORDS))?;
    fs::create_dir_all(folder.join(host::group::NOTES))?;
    Ok(taken)
}

fn listen(socket: &Path) -> io::Result<UnixListener> {
    if let Some(listener) = host::kernel::socket_from_systemd()? {
        return Ok(listener);
    }
    let _ = fs::remove_file(socket);
    let listener = UnixListener::bind(socket)?;
    fs::set_permissions(socket, Permissions::from_mode(0o600))?;
    Ok(listener)
}

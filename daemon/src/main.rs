//! Parses the command line, sets up logging, and runs the daemon.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

use belayd::settings::Settings;
use belayd::shell;
use clap::Parser;
use std::process::ExitCode;

/// From `sysexits.h`. systemd does not restart the daemon after this exit status, because that cannot help until the
/// administrator has corrected `cluster.conf`.
const EX_CONFIG: u8 = 78;

pub(crate) fn main() -> ExitCode {
    let settings = Settings::parse();
    if settings.test_watchdog {
        let Err(error) = belayd::test_watchdog(&settings);
        eprintln!("belayd: {error:#}");
        return ExitCode::FAILURE;
    }
    shell::allocator::set_up();
    shell::journal::set_up(settings.log);
    let runtime = match tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!("cannot start: {error}");
            return ExitCode::FAILURE;
        }
    };
    match runtime.block_on(shell::run(settings)) {
        Ok(()) => {
            // Dropping the runtime would wait for its blocking threads, which may be stuck on hung storage or a hung
            // hypervisor.
            runtime.shutdown_background();
            ExitCode::SUCCESS
        }
        Err(error) => {
            tracing::error!("{error:#}");
            runtime.shutdown_background();
            if error.is::<shell::BadConfiguration>() { ExitCode::from(EX_CONFIG) } else { ExitCode::FAILURE }
        }
    }
}

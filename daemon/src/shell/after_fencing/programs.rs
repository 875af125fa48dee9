//! Runs the hooks for one fenced host in parallel, and records their failures for `belay doctor`.

use crate::host::FENCED_FAILURES;
use crate::settings::Settings;
use belay_engine::work::FencedHost;
use belay_proto::text::clean;
use belay_system::program::{Hook, HookError, Naming, list_hooks};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

/// The timeout of a hook. It is longer than starts wait, because a late release still helps a VM that is waiting for
/// its image lock.
const LIMIT: Duration = Duration::from_secs(20);
const OUTPUT_MAX: usize = 64 << 10;
/// `nfs-expire` writes to `/proc/fs`, which is read-only in `belayd.service`, so it runs in a transient unit.
const OUTSIDE_SANDBOX: [&str; 8] = [
    "systemd-run",
    "--quiet",
    "--collect",
    "--service-type=oneshot",
    "--property=TimeoutStartSec=20",
    "--property=NoNewPrivileges=yes",
    "--property=ProtectSystem=strict",
    "--property=CapabilityBoundingSet=CAP_DAC_OVERRIDE",
];

#[derive(Clone)]
pub(in crate::shell) struct Programs {
    pub(super) folder: PathBuf,
    /// The program that expires the fenced host's client state in this host's NFS server.
    pub(super) nfs_expire: PathBuf,
    /// The file with one line for each failed hook, from the last fencing in which any failed.
    pub(super) failures: PathBuf,
    pub(super) limit: Duration,
}

impl Programs {
    pub(in crate::shell) fn new(settings: &Settings) -> Self {
        Self {
            folder: settings.config.with_file_name("fenced.d"),
            nfs_expire: settings.agent.with_file_name("nfs-expire"),
            failures: settings.socket.with_file_name(FENCED_FAILURES),
            limit: LIMIT,
        }
    }

    /// Runs all hooks and blocks until they have exited. Returns whether a failure was recorded.
    pub(super) fn run(&self, host: &FencedHost, serves_nfs: bool) -> bool {
        let listing = list_hooks(std::slice::from_ref(&self.folder), Naming::Any);
        listing.warnings().for_each(|text| tracing::warn!("{text}"));
        let mut paths: Vec<PathBuf> = listing.programs.into_values().collect();
        paths.extend(serves_nfs.then(|| self.nfs_expire.clone()));
        let failures = belay_system::in_parallel(&paths, |path| {
            let reason = self.run_one(path, host).err()?;
            let text = printable(&format!("after the fencing of {}, {reason}", host.name));
            tracing::error!("{text}");
            Some(text + "\n")
        });
        if failures.is_empty() {
            return false;
        }
        let written = fs::write(&self.failures, failures.concat());
        written.inspect_err(|error| tracing::error!("cannot write {}: {error}", self.failures.display())).is_ok()
    }

    fn run_one(&self, path: &PathBuf, host: &FencedHost) -> Result<(), String> {
        let shown = path.display();
        let hook = Hook::new(path).under(if *path == self.nfs_expire { &OUTSIDE_SANDBOX } else { &[] });
        let addresses = host.addresses.iter().map(ToString::to_string);
        let ended =
            hook.run(self.limit, |hook| hook.arg(&host.name).args(addresses).merge_output().output_max(OUTPUT_MAX));
        let ended = ended.map_err(|error| match &error {
            HookError::Unfit { .. } => error.to_string(),
            HookError::Run(killed) => format!("{error}: {}", last_line(&killed.stdout)),
        })?;
        let last_line = last_line(&ended.stdout);
        if !ended.status.success() {
            return Err(format!("{shown} failed ({}): {last_line}", ended.status));
        }
        tracing::info!("{}", printable(&format!("{shown} ran for {}: {last_line}", host.name)));
        Ok(())
    }
}

fn last_line(output: &str) -> &str {
    output.trim().lines().last().unwrap_or("no output")
}

fn printable(text: &str) -> String {
    clean(text).chars().take(300).collect()
}

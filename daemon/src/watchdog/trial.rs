//! `belayd --test-watchdog`: lets the watchdog reset this host, and records how long that takes.

use super::LATE_AFTER;
use super::device::{Device, RequiredTimeout, Times};
use crate::settings::Settings;
use anyhow::{Context, Result, anyhow, bail, ensure};
use belay_proto::Span;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(5);
const STEP: Duration = Duration::from_millis(100);
/// How long after the expected reset the test waits before it fails.
const PATIENCE: Duration = Duration::from_secs(30);
/// libvirt keeps a file `NAME.xml` in this directory for each running VM.
const RUNNING: &str = "/run/libvirt/qemu";

/// Asks for confirmation, arms the watchdog as the daemon does, and never feeds it.
///
/// # Errors
/// Always, because it returns only if the host was not reset.
pub fn test_watchdog(settings: &Settings) -> Result<std::convert::Infallible> {
    ensure!(
        !has_vms(Path::new(RUNNING)),
        "VMs are running on this host, and the test would kill them: move or stop them first"
    );
    let is_served = std::os::unix::net::UnixStream::connect(&settings.socket).is_ok();
    ensure!(!is_served, "belayd is running, so it may start VMs on this host: run 'systemctl stop belayd' first");
    let path = settings.state_dir.join("watchdog-test");
    let mut out = io::stdout();
    writeln!(
        out,
        "This test lets the watchdog reset this host, without a clean shutdown. After the reboot, read the result in \
         {}.",
        path.display()
    )?;
    writeln!(out, "Type 'reset' to continue:")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(answer.trim() == "reset", "nothing was done");
    let file = fs::create_dir_all(&settings.state_dir).and_then(|()| File::create(&path));
    let file = file.with_context(|| format!("cannot write {}", path.display()))?;
    nix::unistd::sync();

    let unusable = |error| anyhow!("the watchdog {} {error}", settings.watchdog.display());
    let device = Device::open(&settings.watchdog).map_err(unusable)?;
    let started = device.start(RequiredTimeout { least: TIMEOUT, wanted: TIMEOUT }).map_err(unusable);
    let waited = started.and_then(|times| Ok(record_elapsed_time(&device.driver()?.identity, times, &file)?));
    device.disarm().context("cannot disarm the watchdog, which may still reset this host")?;
    waited?;
    bail!("the watchdog has not reset this host: use another driver, or a fence device")
}

fn has_vms(folder: &Path) -> bool {
    fs::read_dir(folder).into_iter().flatten().flatten().any(|file| file.path().extension() == Some("xml".as_ref()))
}

/// Keeps overwriting `file` with the elapsed time, so that after the reset it shows how long the host survived.
fn record_elapsed_time(identity: &str, times: Times, file: &File) -> io::Result<()> {
    let fed = Instant::now();
    while fed.elapsed() < times.resets_within + PATIENCE {
        let line = format!("{identity}: {}\n", verdict(times, fed.elapsed()));
        // Ignore errors: the terminal may be gone, and the file has the result.
        let _ = io::stdout().write_all(line.as_bytes());
        // Pad to a fixed length, so that each line overwrites the previous one completely.
        file.write_all_at(format!("{:<159}\n", line.trim_end()).as_bytes(), 0)?;
        file.sync_data()?;
        std::thread::sleep(STEP);
    }
    Ok(())
}

fn verdict(times: Times, ran: Duration) -> String {
    // A reset may come up to a second early, because drivers round down.
    let verdict = if ran > times.resets_within + LATE_AFTER {
        "TOO LATE"
    } else if ran + Duration::from_secs(1) < times.timeout {
        "too early"
    } else {
        "in time"
    };
    let (timeout, within, ran) = (Span::from(times.timeout), times.resets_within.as_secs_f32(), ran.as_secs_f32());
    format!(
        "timeout {timeout}, Belay expects a reset within {within:.1}s, the host ran for {ran:.1}s: a reset then is \
         {verdict}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_is_judged_by_the_time_that_the_other_hosts_count_on() {
        let times = Times { timeout: TIMEOUT, resets_within: 2 * TIMEOUT };
        for (seconds, end) in [(2, "too early"), (5, "in time"), (10, "in time"), (11, "TOO LATE")] {
            assert!(verdict(times, Duration::from_secs(seconds)).ends_with(end), "{seconds}");
        }
    }
}

//! Step three: a VM dies three times.

use super::Demo;
use crate::report::millis;
use crate::screen::seconds;
use crate::shared_files::GUIDE_VM;
use crate::waiting::until;
use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::time::{Duration, Instant};

pub(super) const ABOUT: &str = "mytestVM's QEMU process is killed, as if it had crashed. The kernel \
    reports that to belayd, which starts it again on the same host. The guide's line sets max_restarts=\"2\" in ten \
    minutes. After a third death the reason may be this host, so belayd starts the VM on another one.";

/// A death and the recovery.
struct Death {
    /// Until the process table and the cluster show it running again.
    running: Duration,
    /// Until the new guest reports that it is up.
    guest_up: Duration,
    /// Where it runs.
    host: u32,
}

pub(super) fn dies_three_times(demo: &mut Demo) -> Result<()> {
    let home = super::start::owner(demo, 1, GUIDE_VM)?;
    for (count, word) in [(1, "killed"), (2, "killed a second time")] {
        let death = die(demo, word)?;
        if death.host != home {
            bail!("death {count}: it came back on node{}, not in place on node{home}", death.host);
        }
        demo.screen.event(&format!(
            "it runs again on node{home}, {} after its death (guest up after {})",
            seconds(death.running),
            seconds(death.guest_up)
        ));
        demo.report.vm_death_to_running_each_ms.push(millis(death.running));
        demo.report.vm_death_to_guest_up_each_ms.push(millis(death.guest_up));
    }
    demo.report.vm_death_to_running_ms = demo.report.vm_death_to_running_each_ms.iter().copied().max().unwrap_or(0);
    let death = die(demo, "killed a third time")?;
    if death.host == home {
        bail!("after its third death within ten minutes it was started on node{home} once more");
    }
    demo.screen.event(&format!(
        "two restarts were allowed: now it runs on node{}, {} after its death",
        death.host,
        seconds(death.running)
    ));
    demo.report.vm_third_death_to_other_host_ms = millis(death.running);
    Ok(())
}

fn die(demo: &Demo, word: &str) -> Result<Death> {
    let copies = demo.sampler.seen().running(GUIDE_VM);
    let [copy] = copies.as_slice() else { bail!("{} copies of {GUIDE_VM} run", copies.len()) };
    let (epoch, up) = (demo.epoch(1, GUIDE_VM)?, demo.times_up(GUIDE_VM));
    let start = Instant::now();
    kill(Pid::from_raw(copy.pid), Signal::SIGKILL).context("cannot kill mytestVM")?;
    demo.screen.event(&format!("{GUIDE_VM} is {word} on node{} (kill -9 {})", copy.host, copy.pid));
    let dead = copy.pid;
    let new = until("mytestVM to run again", || Ok(demo.running(1, GUIDE_VM, epoch)?.filter(|new| new.pid != dead)))?;
    let running = start.elapsed();
    let guest_up = demo.guest_up(GUIDE_VM, up)?.duration_since(start);
    Ok(Death { running, guest_up, host: new.host })
}

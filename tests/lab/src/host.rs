//! A host of the lab: commands on it, and the faults of its power and its network.

use crate::command::{self, Output};
use crate::thread::LabThread;
use anyhow::{Context, Result, anyhow, bail};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

/// The timeout of an ordinary command. It only has to catch hangs, so it is far above what a busy machine needs.
pub const COMMAND_LIMIT: Duration = Duration::from_secs(180);

/// A host.
#[derive(Clone)]
pub struct Host {
    /// Its name.
    pub name: String,
    /// Its number from 0. Its corosync node id is one more.
    pub number: usize,
    pub(crate) thread: Rc<LabThread>,
}

/// A running host, for use in any thread.
pub struct Shell {
    name: String,
    leader: i32,
}

impl Shell {
    /// As [`Host::run_within`].
    ///
    /// # Errors
    /// When the command runs longer than `limit`.
    pub fn run_within(&self, shell: &str, limit: Duration) -> Result<Output> {
        let path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.leader.to_string(), "--all", "--"]);
        // Drop `CAP_SYS_TIME`: the hosts share this machine's clock, and nsenter keeps its caller's capabilities.
        command.args([
            "/usr/bin/setpriv",
            "--bounding-set=-sys_time",
            "--inh-caps=-sys_time",
            "/usr/bin/env",
            "-i",
            path,
        ]);
        command.args(["HOME=/root", "LANG=C.UTF-8", "TERM=dumb", "/bin/bash", "-c", &format!("cd / && {shell}")]);
        command::run(&mut command, limit).with_context(|| format!("on {}", self.name))
    }

    /// The text of a file of the host.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn read(&self, path: &str) -> Result<String> {
        Ok(std::fs::read_to_string(format!("/proc/{}/root{path}", self.leader))?)
    }
}

impl Host {
    /// Runs a shell command in the host, as root.
    ///
    /// # Errors
    /// When the host is off, or the command runs longer than `limit`.
    pub fn run_within(&self, shell: &str, limit: Duration) -> Result<Output> {
        self.shell()?.run_within(shell, limit)
    }

    /// A way to run commands on this host from other threads, until it is switched off.
    ///
    /// # Errors
    /// When the host is off.
    pub fn shell(&self) -> Result<Shell> {
        let leader = self.leader()?.ok_or_else(|| anyhow!("{} is switched off", self.name))?;
        Ok(Shell { name: self.name.clone(), leader })
    }

    /// [`Host::run_within`] with the usual limit.
    ///
    /// # Errors
    /// As [`Host::run_within`].
    pub fn run(&self, shell: &str) -> Result<Output> {
        self.run_within(shell, COMMAND_LIMIT)
    }

    /// Runs a command that must succeed, and returns its output.
    ///
    /// # Errors
    /// As [`Host::run`], and when it fails.
    pub fn must(&self, shell: &str) -> Result<String> {
        let output = self.run(shell)?;
        if !output.ok() {
            bail!("on {}: `{shell}` ended with {:?}: {}{}", self.name, output.code, output.stdout, output.stderr);
        }
        Ok(output.stdout)
    }

    /// The process id of the host's process 1 on this machine, or `None` if the host is off.
    ///
    /// # Errors
    /// When the lab is closed.
    pub fn leader(&self) -> Result<Option<i32>> {
        let name = self.name.clone();
        self.thread.ask(move |machines| Ok(machines.leader(&name)))
    }

    /// Cuts the host's power. All its processes have ended when this returns.
    ///
    /// # Errors
    /// When it does not die.
    pub fn power_cut(&self) -> Result<()> {
        crate::expect::outage(&self.name);
        let name = self.name.clone();
        self.thread.ask(move |machines| machines.power_off(&name))
    }

    /// Switches the host on and does not wait until it has booted.
    ///
    /// # Errors
    /// When it does not start.
    pub fn power_on(&self) -> Result<()> {
        let name = self.name.clone();
        self.thread.ask(move |machines| machines.switch_all_supplies_on(&name))
    }

    /// The CPU time that a service has used, with all processes that it started.
    ///
    /// # Errors
    /// When it is not running.
    pub fn cpu_time(&self, service: &str) -> Result<Duration> {
        let (name, service) = (self.name.clone(), service.to_owned());
        self.thread.ask(move |machines| machines.cpu_time(&name, &service))
    }

    /// Disconnects the host's network, also across reboots. The host keeps running, and its BMC stays reachable.
    ///
    /// # Errors
    /// When the lab fails to do it.
    pub fn cut_link(&self) -> Result<()> {
        self.link(false)
    }

    /// Repairs the host's network.
    ///
    /// # Errors
    /// When the lab fails to do it.
    pub fn heal_link(&self) -> Result<()> {
        self.link(true)
    }

    /// Limits the memory that migrations from this host transfer to 1 MB/s, until its next boot. libvirt's own limit is
    /// not enough: with parallel connections, QEMU sends several times as much.
    ///
    /// # Errors
    /// When `tc` fails.
    pub fn slow_down_migrations(&self) -> Result<()> {
        let shape = "tc qdisc add dev host0 root handle 1: htb && \
             tc class add dev host0 parent 1: classid 1:1 htb rate 8mbit && \
             tc filter add dev host0 parent 1: protocol ip u32 match ip dport 49152 0xffc0 flowid 1:1";
        self.must(shape).map(drop)
    }

    /// Freezes all processes of the host, as when its kernel hangs, or resumes them.
    ///
    /// # Errors
    /// When it is off.
    pub fn freeze(&self, frozen: bool) -> Result<()> {
        let name = self.name.clone();
        self.thread.ask(move |machines| machines.freeze(&name, frozen))
    }

    /// Makes all of this host's I/O on the shared storage block, or unblocks it. The other hosts are not affected.
    ///
    /// # Errors
    /// When the host is off.
    pub fn hang_storage(&self, hangs: bool) -> Result<()> {
        let name = self.name.clone();
        self.thread.ask(move |machines| machines.hang_storage(&name, hangs))
    }

    /// Fills the host's system disk, or frees that space again.
    ///
    /// # Errors
    /// When the lab fails to do it.
    pub fn fill_disk(&self, is_full: bool) -> Result<()> {
        let name = self.name.clone();
        self.thread.ask(move |_| crate::disk::set_full(&name, is_full))
    }

    /// Kills the client of the host's shared storage, so that each read and each write fails.
    ///
    /// # Errors
    /// When the host is off.
    pub fn fail_storage(&self) -> Result<()> {
        let name = self.name.clone();
        self.thread.ask(move |machines| machines.fail_storage(&name))
    }

    /// Makes the host's BMC stop answering, or answer again.
    ///
    /// # Errors
    /// When the lab is closed.
    pub fn silence_bmc(&self, silent: bool) -> Result<()> {
        let device = crate::bmc::device(&self.name);
        self.thread.ask(move |machines| machines.freeze_device(&device, silent))
    }

    fn link(&self, up: bool) -> Result<()> {
        let name = self.name.clone();
        self.thread.ask(move |machines| machines.link(&name, up))
    }

    /// Waits until systemd has started all units.
    ///
    /// # Errors
    /// When it does not within `limit`, or a unit failed.
    pub fn wait_booted(&self, limit: Duration) -> Result<Duration> {
        let mut state = String::new();
        let settled = crate::until(&format!("{} boots", self.name), limit, || {
            state = self.run("systemctl is-system-running").ok()?.stdout.trim().to_owned();
            ["running", "degraded"].contains(&state.as_str()).then_some(())
        });
        let ((), took) = settled.with_context(|| format!("systemd says: {state}"))?;
        if state != "running" {
            bail!("units failed on {}: {}", self.name, self.must("systemctl --failed --no-legend")?);
        }
        Ok(took)
    }
}

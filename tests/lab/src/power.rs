//! The hosts' hardware: power and network cables. Only the lab's thread holds [`Machines`], so a BMC always reports the
//! real power state.

use crate::cgroup;
use crate::command::must;
use crate::network::switch::Switch;
use crate::processes::{Processes, Qemu};
use crate::storage::{self, Storage};
use crate::thread::BASE;
use anyhow::{Context, Result, anyhow, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, gettid};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The bridge that connects all hosts.
pub const BRIDGE: &str = "labbr";
/// A power operation that takes longer is an error of the lab.
const LIMIT: Duration = Duration::from_secs(120);
/// The exit status with which `systemd-nspawn` asks to be started again.
const REBOOTS: i32 = 133;
const PAUSE: Duration = Duration::from_millis(2);

/// The hardware of all hosts, and the lab's other processes.
#[derive(Default)]
pub struct Machines {
    running: BTreeMap<String, Running>,
    /// Maps the inode of each PID namespace that a host has had to that host, to find the host of a process.
    host_namespaces: BTreeMap<u64, String>,
    /// Keeps those namespaces open. Otherwise the kernel could reuse an inode for a host of another lab.
    open_namespaces: Vec<File>,
    /// The hosts without network. They stay without it when they boot again.
    unplugged: BTreeSet<String>,
    /// The power supplies that are switched off, of the hosts that have two: `h1` and `h1.2`.
    supplies_off: BTreeSet<String>,
    devices: BTreeMap<String, Child>,
    /// The guest network.
    pub(crate) switch: Switch,
    /// The outages that [`crate::expect`] has not collected yet.
    pub(crate) outages: Vec<Outage>,
    closed: bool,
}

/// A host has gone off.
pub(crate) struct Outage {
    pub(crate) host: String,
    /// The guests that were running there.
    pub(crate) guests: BTreeSet<String>,
}

struct Running {
    /// The `unshare` process, which exits after the last process of the host.
    outer: Child,
    /// Process 1 of the host.
    leader: i32,
    /// `systemd-nspawn`, process 1 of the namespace around the host.
    around: i32,
    groups: Vec<PathBuf>,
    storage: Storage,
}

/// What is needed to inspect a host from outside, through this machine's kernel.
pub(crate) struct Hardware {
    pub(crate) name: String,
    /// Process 1.
    pub(crate) leader: i32,
    /// The path of its block device.
    pub(crate) device: Option<String>,
}

impl Machines {
    /// Switches a host on, if it is off, and does not wait until it has booted.
    ///
    /// # Errors
    /// When `systemd-nspawn` does not start it.
    pub fn power_on(&mut self, name: &str) -> Result<()> {
        if self.leader(name).is_some() {
            return Ok(());
        }
        self.power_off(name)?;
        let groups = cgroup::make(gettid().as_raw(), name)?;
        let storage = Storage::connect(name)?;
        let mut outer = boot(name, &groups, &self.switch)?;
        let (around, leader) = find_leader(&mut outer).with_context(|| format!("{name} does not boot"))?;
        self.open_namespaces.push(File::open(format!("/proc/{leader}/ns/pid"))?);
        self.host_namespaces.insert(pid_namespace(leader)?, name.to_owned());
        self.running.insert(name.to_owned(), Running { outer, leader, around, groups, storage });
        self.switch.connect(name)?;
        if self.unplugged.contains(name) { set_link(name, false) } else { Ok(()) }
    }

    /// Cuts a host's power: it sends no further packet, and its processes are gone on return. What they wrote to the
    /// disk stays.
    ///
    /// # Errors
    /// When its processes do not exit.
    pub fn power_off(&mut self, name: &str) -> Result<()> {
        let Some(mut running) = self.running.remove(name) else { return Ok(()) };
        let guests = self.guests().into_iter().filter(|(host, _)| host == name).map(|(_, qemu)| qemu.vm).collect();
        self.outages.push(Outage { host: name.to_owned(), guests });
        // Take the link down first. Otherwise this machine's kernel would close the TCP connections of the killed
        // processes, which a host without power cannot do.
        let _ = set_link(name, false);
        self.switch.disconnect(name);
        // Block the storage too. After the last process, the kernel unmounts the host's file systems, and must not
        // write back their caches.
        let _ = running.storage.hang(true);
        // Killing process 1 of the outer namespace makes the kernel kill all processes of that namespace and of those
        // inside. If the host has shut itself down, another process may have that id by now.
        if matches!(running.outer.try_wait(), Ok(None)) {
            let _ = kill(Pid::from_raw(running.around), Signal::SIGKILL);
        }
        drop(running.storage);
        let start = Instant::now();
        while running.outer.try_wait()?.is_none() {
            if start.elapsed() > LIMIT {
                bail!("{name} is still there {} s after its power was cut", LIMIT.as_secs());
            }
            std::thread::sleep(PAUSE);
        }
        cgroup::remove(&running.groups);
        // The kernel removes the network card some time after the last process, but the next boot needs its name.
        let _ = ip(&["link", "del", &card(name)]);
        Ok(())
    }

    /// Whether a power supply is on: the only one of a host, or one of two.
    pub fn has_power(&mut self, supply: &str) -> bool {
        let host = supply.trim_end_matches(".2");
        let has_two = self.devices.contains_key(&crate::bmc::device(&format!("{host}.2")));
        if has_two { !self.supplies_off.contains(supply) } else { self.leader(host).is_some() }
    }

    /// Switches a power supply on or off. A host with two runs until both are off.
    ///
    /// # Errors
    /// When the host does not start or does not die.
    pub fn supply(&mut self, supply: &str, on: bool) -> Result<()> {
        let host = supply.trim_end_matches(".2");
        let second = format!("{host}.2");
        if on {
            self.supplies_off.remove(supply);
            return self.power_on(host);
        }
        self.supplies_off.insert(supply.to_owned());
        let has_two = self.devices.contains_key(&crate::bmc::device(&second));
        let runs = has_two && [host, second.as_str()].iter().any(|supply| !self.supplies_off.contains(*supply));
        if runs { Ok(()) } else { self.power_off(host) }
    }

    /// Boots a host with all its power supplies on. Belay raises an alarm for a supply that stays off while its host runs.
    ///
    /// # Errors
    /// When the host does not start.
    pub fn switch_all_supplies_on(&mut self, host: &str) -> Result<()> {
        self.supplies_off.retain(|supply| supply.trim_end_matches(".2") != host);
        self.power_on(host)
    }

    /// Freezes all processes of a host at once, as when its kernel hangs, or resumes them.
    ///
    /// # Errors
    /// When the host is off, or the machine has no unified control groups.
    pub fn freeze(&self, name: &str, frozen: bool) -> Result<()> {
        let state = if frozen { "1" } else { "0" };
        std::fs::write(self.group(name)?.join("cgroup.freeze"), state).with_context(|| format!("cannot freeze {name}"))
    }

    /// Makes a host's I/O on the shared storage block, or unblocks it.
    ///
    /// # Errors
    /// When the host is off.
    pub fn hang_storage(&self, name: &str, hangs: bool) -> Result<()> {
        let running = self.running.get(name).with_context(|| format!("{name} is switched off"))?;
        running.storage.hang(hangs)
    }

    /// Kills the client of the host's shared storage, so that each read and each write fails.
    ///
    /// # Errors
    /// When the host is off.
    pub fn fail_storage(&self, name: &str) -> Result<()> {
        self.running.get(name).with_context(|| format!("{name} is switched off"))?.storage.fail()
    }

    /// The CPU time that a service of a host has used, with all processes that it started.
    ///
    /// # Errors
    /// When it is not running.
    pub fn cpu_time(&self, name: &str, service: &str) -> Result<Duration> {
        let file = self.group(name)?.join(format!("system.slice/{service}.service/cpu.stat"));
        let text = std::fs::read_to_string(&file).with_context(|| format!("{service} does not run on {name}"))?;
        let used = text.lines().find_map(|line| line.strip_prefix("usage_usec "));
        Ok(Duration::from_micros(used.with_context(|| format!("{} has no usage_usec", file.display()))?.parse()?))
    }

    /// The unified control group with all processes of a host. `systemd-nspawn` itself is outside of it.
    fn group(&self, name: &str) -> Result<PathBuf> {
        let running = self.running.get(name).with_context(|| format!("{name} is switched off"))?;
        let mut groups = running.groups.iter().map(|group| group.join("payload"));
        groups.find(|group| group.join("cgroup.freeze").exists()).context("this machine has no unified control groups")
    }

    /// Process 1 of a host, or `None` if the host is off or has shut itself down. If its container has exited in order
    /// to reboot, this call boots it again.
    pub fn leader(&mut self, name: &str) -> Option<i32> {
        let running = self.running.get_mut(name)?;
        match running.outer.try_wait() {
            Ok(None) => Some(running.leader),
            Ok(Some(status)) if status.code() == Some(REBOOTS) => {
                self.power_off(name).ok()?;
                self.power_on(name).ok()?;
                self.running.get(name).map(|running| running.leader)
            }
            _ => None,
        }
    }

    /// The hosts that have power.
    pub(crate) fn hardware(&self) -> Vec<Hardware> {
        let of = |(name, running): (&String, &Running)| Hardware {
            name: name.clone(),
            leader: running.leader,
            device: running.storage.device().map(str::to_owned),
        };
        self.running.iter().map(of).collect()
    }

    /// The guests that run now, each with its host.
    pub(crate) fn guests(&self) -> Vec<(String, Qemu)> {
        let host = |qemu: &Qemu| self.host_namespaces.get(&pid_namespace(qemu.pid).ok()?).cloned();
        Processes::default().guests().into_iter().filter_map(|qemu| Some((host(&qemu)?, qemu))).collect()
    }

    /// The host of each process id namespace.
    #[must_use]
    pub fn host_namespaces(&self) -> BTreeMap<u64, String> {
        self.host_namespaces.clone()
    }

    /// Cuts or repairs a host's network, whether the host is on or off.
    ///
    /// # Errors
    /// When `ip` fails.
    pub fn link(&mut self, name: &str, up: bool) -> Result<()> {
        if up {
            self.unplugged.remove(name);
        } else {
            self.unplugged.insert(name.to_owned());
        }
        if self.leader(name).is_some() { set_link(name, up) } else { Ok(()) }
    }

    /// Creates the bridge with this address.
    ///
    /// # Errors
    /// When `ip` fails.
    pub fn create_bridge(&mut self, address: &str) -> Result<()> {
        ip(&["link", "set", "lo", "up"])?;
        // Without a fixed MAC address, the bridge takes that of one of its ports. When that host loses power, the
        // others would keep sending to the old address for 5 s, and reach no BMC.
        ip(&["link", "add", BRIDGE, "address", "02:be:1a:00:00:01", "type", "bridge"])?;
        ip(&["address", "add", address, "dev", BRIDGE])?;
        ip(&["link", "set", BRIDGE, "up"])
    }

    /// Starts a program that simulates a device, and registers it under a name, in place of an earlier one. It is
    /// killed when the lab is closed.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn add_device(&mut self, name: &str, program: &str, arguments: &[&str], log: &str) -> Result<()> {
        self.devices.remove(name).into_iter().for_each(end);
        let log = File::create(log)?;
        let child = bound_to_this_thread(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {program}"))?;
        self.devices.insert(name.to_owned(), child);
        Ok(())
    }

    /// Stops a device's process, or continues it.
    ///
    /// # Errors
    /// When there is none of that name.
    pub fn freeze_device(&mut self, name: &str, frozen: bool) -> Result<()> {
        let device = self.devices.get(name).with_context(|| format!("there is no device {name}"))?;
        let signal = if frozen { Signal::SIGSTOP } else { Signal::SIGCONT };
        Ok(kill(Pid::from_raw(i32::try_from(device.id())?), signal)?)
    }

    /// Ends all processes of the lab.
    pub fn close(&mut self) {
        for name in self.running.keys().cloned().collect::<Vec<_>>() {
            let _ = self.power_off(&name);
        }
        std::mem::take(&mut self.devices).into_values().for_each(end);
        self.closed = true;
    }

    /// Whether [`Machines::close`] has run.
    #[must_use]
    pub fn closed(&self) -> bool {
        self.closed
    }
}

fn end(mut device: Child) {
    let _ = device.kill();
    let _ = device.wait();
}

/// A command whose process the kernel kills when the lab's thread ends.
pub(crate) fn bound_to_this_thread(program: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", program]);
    command
}

/// Starts a host's container.
///
/// Killing `systemd-nspawn` would leave its host running. So it runs in its own PID namespace, which the kernel kills
/// as a whole. The shell enters the host's control groups and then executes `unshare`.
fn boot(name: &str, groups: &[PathBuf], switch: &Switch) -> Result<Child> {
    let disk = format!("{BASE}/{name}");
    let console = File::options().create(true).append(true).open(format!("{disk}/console"))?;
    let enter: String = groups.iter().map(|group| format!("echo $$ >{}/cgroup.procs && ", group.display())).collect();
    bound_to_this_thread("sh")
        .args(["-c", &format!("{enter}exec \"$@\""), "sh"])
        .args(["unshare", "--pid", "--fork", "--kill-child=KILL", "--mount-proc", "systemd-nspawn"])
        .args(["--quiet", "--boot", "--register=no", "--keep-unit", "--console=pipe", "--capability=all"])
        // The hosts share the clock of this machine.
        .arg("--drop-capability=CAP_SYS_TIME")
        // A real host permits this call, which the libvirt agent needs.
        .arg("--system-call-filter=pidfd_getfd")
        .arg(format!("--network-bridge={BRIDGE}"))
        .args(switch.option(name))
        .arg(format!("--machine={name}"))
        .arg(format!("--directory={disk}/root"))
        .arg(format!("--bind={}:{}", storage::folder(name), storage::SERVER))
        .stdin(Stdio::null())
        .stdout(console.try_clone()?)
        .stderr(console)
        .spawn()
        .context("cannot start systemd-nspawn; install systemd-container")
}

/// The process ids of `systemd-nspawn` and of the host's process 1. Waits until that process has become systemd,
/// because before that it still sees this machine's file system.
fn find_leader(outer: &mut Child) -> Result<(i32, i32)> {
    let start = Instant::now();
    loop {
        if let Some(status) = outer.try_wait()? {
            bail!("systemd-nspawn ended with {status}; see the host's console");
        }
        let around = only_child(i32::try_from(outer.id())?);
        if let Some(around) = around
            && let Some(leader) = only_child(around)
            && std::fs::read_to_string(format!("/proc/{leader}/comm")).is_ok_and(|comm| comm.trim() == "systemd")
        {
            return Ok((around, leader));
        }
        if start.elapsed() > LIMIT {
            let _ = outer.kill();
            let _ = outer.wait();
            bail!("no systemd after {} s", LIMIT.as_secs());
        }
        std::thread::sleep(PAUSE);
    }
}

fn only_child(parent: i32) -> Option<i32> {
    let children = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).ok()?;
    let mut words = children.split_whitespace();
    let first = words.next()?.parse().ok()?;
    words.next().is_none().then_some(first)
}

/// The inode of a process's process id namespace.
///
/// # Errors
/// When there is no such process.
pub fn pid_namespace(pid: i32) -> Result<u64> {
    let link = std::fs::read_link(format!("/proc/{pid}/ns/pid"))?;
    let text = link.to_string_lossy();
    let digits = text.trim_start_matches("pid:[").trim_end_matches(']');
    digits.parse().map_err(|_| anyhow!("unexpected namespace link {text}"))
}

/// The outer end of a host's card, as `systemd-nspawn` names it.
fn card(name: &str) -> String {
    format!("vb-{name}")
}

fn set_link(name: &str, up: bool) -> Result<()> {
    ip(&["link", "set", &card(name), if up { "up" } else { "down" }])
}

pub(crate) fn ip(arguments: &[&str]) -> Result<()> {
    must(Command::new("ip").args(arguments), LIMIT).map(|_| ())
}

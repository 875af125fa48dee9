//! The lab as a whole: its hosts, their shared storage, and the logs that a failed test needs.

use crate::bmc::{BmcFault, Bmcs, Call};
use crate::disk::System;
use crate::host::{COMMAND_LIMIT, Host};
use crate::power::{BRIDGE, ip};
use crate::thread::{BASE, LabThread};
use crate::{command, disk};
use anyhow::{Context, Result, bail};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::rc::Rc;
use std::time::Duration;

/// The programs that the lab needs, and their packages.
const PROGRAMS: &[(&str, &str)] = &[
    ("systemd-nspawn", "systemd-container"),
    ("corosync", "corosync"),
    ("libvirtd", "libvirt-daemon-system"),
    ("virsh", "libvirt-clients"),
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("qemu-img", "qemu-utils"),
    ("swtpm_setup", "swtpm-tools"),
    ("ipmi_sim", "openipmi"),
    ("fence_ipmilan", "fence-agents"),
    ("ipmitool", "ipmitool"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("bindfs", "bindfs"),
    ("nginx", "nginx"),
];

/// How many lines of each daemon's journal a failed test shows.
const LAST_WORDS: usize = 40;

/// How many characters of each line it shows.
const LINE_CHARS: usize = 300;

/// The lab's hosts. They run until this value is dropped.
pub struct Lab {
    hosts: Vec<Host>,
    bmcs: Bmcs,
    thread: Rc<LabThread>,
}

impl Lab {
    /// Creates hosts with these names, which are off, so that a test can write to their disks.
    ///
    /// # Errors
    /// When a package is missing, or without root.
    pub fn create_hosts(names: &[&str]) -> Result<Self> {
        Self::create_with(System::usual()?, names)
    }

    /// The same with another system on their disks.
    ///
    /// # Errors
    /// As [`Lab::create_hosts`].
    pub fn create_with(system: System, names: &[&str]) -> Result<Self> {
        check_programs()?;
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        let thread = Rc::new(LabThread::start()?);
        let all = names.clone();
        thread.ask(move |machines| {
            machines.create_bridge(&format!("{}.1/24", disk::NETWORK))?;
            std::fs::create_dir_all(format!("{BASE}/shared"))?;
            (0..all.len()).try_for_each(|number| disk::make(&system, &all, number))
        })?;
        let bmcs = Bmcs::start(&thread, BMC_ADDRESS, &names)?;
        let host = |(number, name)| Host { name, number, thread: Rc::clone(&thread) };
        let hosts = names.into_iter().enumerate().map(host).collect();
        let lab = Self { hosts, bmcs, thread };
        crate::expect::watch(&lab);
        Ok(lab)
    }

    /// Creates hosts, switches them on and waits until they have booted.
    ///
    /// # Errors
    /// As [`Lab::create_hosts`], and when one does not boot.
    pub fn boot(names: &[&str]) -> Result<Self> {
        let lab = Self::create_hosts(names)?;
        lab.power_on()?;
        Ok(lab)
    }

    /// Switches all hosts on and waits until they have booted.
    ///
    /// # Errors
    /// When one does not boot.
    pub fn power_on(&self) -> Result<()> {
        self.hosts.iter().try_for_each(Host::power_on)?;
        self.hosts.iter().try_for_each(|host| host.wait_booted(COMMAND_LIMIT).map(|_| ()))
    }

    /// All hosts, in the order of their node ids.
    #[must_use]
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// A host by name.
    ///
    /// # Errors
    /// When there is none of that name.
    pub fn host(&self, name: &str) -> Result<&Host> {
        let found = self.hosts.iter().find(|host| host.name == name);
        found.ok_or_else(|| anyhow::anyhow!("the lab has no host {name}"))
    }

    /// The cluster's status as this host shows it, while hosts may be rebooting. `None` if it does not answer.
    #[must_use]
    pub fn status_between_reboots(&self, host: &Host) -> Option<serde_json::Value> {
        // The lab boots a host again only when it looks at it.
        self.hosts.iter().for_each(|host| drop(host.leader()));
        std::thread::sleep(Duration::from_millis(300));
        serde_json::from_str(&host.run("belay status --json").ok()?.stdout).ok()
    }

    /// The requests that a host's BMC received, in order.
    #[must_use]
    pub fn bmc(&self, host: &str) -> Vec<Call> {
        self.bmcs.calls().into_iter().filter(|call| call.host == host).collect()
    }

    /// How often BMCs switched a host off. A slow BMC can get the same request twice in a row, which counts once.
    #[must_use]
    pub fn fenced(&self) -> usize {
        let mut calls = self.bmcs.calls();
        calls.sort_by(|one, other| one.host.cmp(&other.host));
        calls.dedup_by(|one, other| one.host == other.host && one.request == other.request);
        calls.iter().filter(|call| call.request == "set power 0").count()
    }

    /// Changes how a host's BMC switches it off; `None` for at once.
    pub fn set_habit(&self, host: &Host, habit: Option<BmcFault>) {
        self.bmcs.set_habit(&host.name, habit);
    }

    /// Gives a host a second power supply, with a BMC of its own on this port.
    ///
    /// # Errors
    /// When `ipmi_sim` cannot be started.
    pub fn add_supply(&self, host: &Host, port: u16) -> Result<()> {
        self.bmcs.add(&self.thread, BMC_ADDRESS, &format!("{}.2", host.name), port)
    }

    /// Gives the bridge this IPv6 address, and makes the BMCs listen there instead.
    ///
    /// # Errors
    /// When `ip` fails, or `ipmi_sim` cannot be started.
    pub fn move_bmcs(&self, address: &'static str) -> Result<()> {
        self.thread.ask(move |_| ip(&["address", "add", &format!("{address}/64"), "dev", BRIDGE, "nodad"]))?;
        self.hosts
            .iter()
            .try_for_each(|host| self.bmcs.add(&self.thread, address, &host.name, crate::bmc::port(host.number)))
    }

    /// Gives a host a BMC that speaks Redfish, and returns the fingerprint of its certificate.
    ///
    /// # Errors
    /// When `sushy-emulator` cannot be started.
    pub fn add_redfish(&self, host: &Host) -> Result<String> {
        self.bmcs.add_redfish(&self.thread, BMC_ADDRESS, &host.name, crate::bmc::redfish_port(host.number))
    }

    /// Copies a file to the shared storage, which every host has as `/srv/vm`.
    ///
    /// # Errors
    /// When it cannot be read or written.
    pub fn share(&self, file: &Path) -> Result<()> {
        let (file, name) = (file.to_owned(), file.file_name().context("a file without a name")?.to_owned());
        self.thread.ask(move |_| {
            let copied = std::fs::copy(&file, Path::new(BASE).join("shared").join(name));
            copied.map(drop).with_context(|| format!("cannot copy {}", file.display()))
        })
    }

    /// Changes a host's disk. The closure gets the host's root directory, which only the lab's thread can see.
    ///
    /// # Errors
    /// When the closure fails.
    pub fn with_disk<T: Send + 'static>(
        &self,
        host: &str,
        change: impl FnOnce(&Path) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let root = PathBuf::from(format!("{BASE}/{}/root", self.host(host)?.name));
        self.thread.ask(move |_| change(&root))
    }

    /// Stores a secret for libvirt on the disk of each host, with its value in base64.
    pub(crate) fn add_secret(&self, uuid: &'static str, usage: &str, value: &str) -> Result<()> {
        self.hosts.iter().try_for_each(|host| {
            let xml = format!("<secret ephemeral='no' private='no'><uuid>{uuid}</uuid>{usage}</secret>");
            let value = value.to_owned();
            self.with_disk(&host.name, move |root| {
                disk::put(root, &format!("etc/libvirt/secrets/{uuid}.xml"), &xml)?;
                disk::put(root, &format!("etc/libvirt/secrets/{uuid}.base64"), &value)
            })
        })
    }

    /// Starts a program of this machine in the lab's network.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn spawn(&self, mut command: Command) -> Result<Child> {
        self.thread.ask(move |_| command.spawn().with_context(|| format!("cannot start {command:?}")))
    }

    pub(crate) fn thread(&self) -> &Rc<LabThread> {
        &self.thread
    }

    /// Copies every host's journal, across all its boots, and its console to `folder`.
    ///
    /// # Errors
    /// When the directory cannot be written.
    pub fn save_logs(&self, folder: &Path) -> Result<()> {
        std::fs::create_dir_all(folder)?;
        for host in &self.hosts {
            let (name, folder) = (host.name.clone(), folder.to_owned());
            self.thread.ask(move |_| {
                let journal = format!("--directory={BASE}/{name}/root/var/log/journal");
                let mut journalctl = Command::new("journalctl");
                journalctl.args([&journal, "--no-pager", "--output=short-iso-precise"]);
                let output = command::run(&mut journalctl, Duration::from_secs(20))?;
                std::fs::write(folder.join(format!("{name}.journal")), output.stdout + &output.stderr)?;
                std::fs::copy(format!("{BASE}/{name}/console"), folder.join(format!("{name}.console")))?;
                Ok(())
            })?;
        }
        let calls =
            self.bmcs.calls().iter().map(|call| format!("{} {}\n", call.host, call.request)).collect::<String>();
        std::fs::write(folder.join("bmc.calls"), calls)?;
        Ok(())
    }
}

impl Lab {
    /// Prints the last lines of the daemons' journals, for readers who have only the output of the failed test.
    fn print_last_log_lines(&self, folder: &Path) {
        for host in &self.hosts {
            let text = std::fs::read_to_string(folder.join(format!("{}.journal", host.name))).unwrap_or_default();
            let lines: Vec<&str> = text.lines().filter(|line| line.contains(" belayd[")).collect();
            eprintln!("---- the end of belayd's journal on {} ----", host.name);
            for line in lines.iter().skip(lines.len().saturating_sub(LAST_WORDS)) {
                eprintln!("{}", line.chars().take(LINE_CHARS).collect::<String>());
            }
        }
    }

    /// Keeps the hosts of a failed test running for `BELAY_LAB_HOLD` seconds, so that a developer can log in to them.
    fn keep_running(&self) {
        let wanted = std::env::var("BELAY_LAB_HOLD").ok().and_then(|seconds| seconds.parse().ok());
        let Some(seconds) = wanted else { return };
        for host in &self.hosts {
            if let Ok(Some(leader)) = host.leader() {
                eprintln!("a shell on {}: nsenter --target {leader} --all", host.name);
            }
        }
        std::thread::sleep(Duration::from_secs(seconds));
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let failed = std::thread::panicking();
        let lost = if failed { Ok(Vec::new()) } else { self.lost_writes() };
        let lost = lost.unwrap_or_else(|error| vec![format!("{error:#}")]);
        if failed || !lost.is_empty() {
            let folder = log_folder();
            match self.save_logs(&folder) {
                Ok(()) => {
                    self.print_last_log_lines(&folder);
                    eprintln!("the hosts' journals are in {}", folder.display());
                }
                Err(error) => eprintln!("the hosts' journals are lost: {error:#}"),
            }
            self.keep_running();
        }
        assert!(lost.is_empty(), "{}", lost.join("; "));
    }
}

/// The address of all BMCs.
pub const BMC_ADDRESS: &str = "10.77.0.1";

/// The directory for the journals of a failed test: `target/lab/SUITE/SCENE`.
#[must_use]
pub fn log_folder() -> PathBuf {
    let plain = |letter: char| if letter.is_alphanumeric() || "/_".contains(letter) { letter } else { '-' };
    target().join("lab").join(crate::suite::running().chars().map(plain).collect::<String>())
}

/// A program of the debug build.
#[must_use]
pub fn built(program: &str) -> PathBuf {
    target().join("debug").join(program)
}

/// Where cargo puts what it builds.
#[must_use]
pub fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| repository().join("target"), PathBuf::from)
}

/// The root of the source tree.
#[must_use]
pub fn repository() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).unwrap_or(here).to_owned()
}

/// Fails if a required program is missing. The tests do not skip themselves, because a skipped test proves nothing.
fn check_programs() -> Result<()> {
    let places = ["/usr/sbin", "/usr/bin", "/sbin", "/bin"];
    let found = |program: &str| places.iter().any(|place| Path::new(place).join(program).exists());
    let missing: Vec<&str> = PROGRAMS.iter().filter(|(name, _)| !found(name)).map(|&(_, package)| package).collect();
    if !missing.is_empty() {
        bail!("the lab needs packages that are not installed: {} (`make test` installs them)", missing.join(" "));
    }
    Ok(())
}

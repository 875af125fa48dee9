//! Belay on the lab's hosts, installed from its packages, configured as the guide says, and controlled with its own
//! commands.

use crate::clustat::Report;
use crate::disk::System;
use crate::host::{COMMAND_LIMIT, Host};
use crate::lab::{BMC_ADDRESS, Lab, repository, target};
use crate::{Guest, Watch, bmc, command, disk, guest, released, until};
use anyhow::{Context, Result, bail, ensure};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The action of a host's fence device: `off` leaves the host off, `reboot` is the default of power agents.
pub type FenceAction = &'static str;

/// A Belay cluster on the lab's hosts.
pub struct Cluster {
    /// The hosts.
    pub lab: Lab,
    /// Counts the VMs' processes.
    pub watch: Watch,
    vms: Vec<String>,
}

impl Cluster {
    /// Creates hosts, installs Belay from this source tree's build, writes the configuration and switches all hosts on.
    ///
    /// # Errors
    /// When the lab, the installation or a unit fails.
    pub fn boot(hosts: &[(&str, FenceAction)], vms: &[Guest]) -> Result<Self> {
        Self::boot_with("debug", hosts, vms)
    }

    /// The same with the packages of another build, such as [`released::BUILD`].
    ///
    /// # Errors
    /// As [`Cluster::boot`].
    pub fn boot_with(build: &'static str, hosts: &[(&str, FenceAction)], vms: &[Guest]) -> Result<Self> {
        Self::boot_after(build, hosts, vms, |_| Ok(()))
    }

    /// The same, but `prepare` changes the disks before the hosts boot.
    ///
    /// # Errors
    /// As [`Cluster::boot`], and when `prepare` fails.
    pub fn boot_after(
        build: &'static str,
        hosts: &[(&str, FenceAction)],
        vms: &[Guest],
        prepare: impl FnOnce(&Lab) -> Result<()>,
    ) -> Result<Self> {
        Self::boot_on(System::usual()?, build, hosts, vms, prepare)
    }

    /// The same on hosts with this system.
    ///
    /// # Errors
    /// As [`Cluster::boot_after`].
    pub fn boot_on(
        system: System,
        build: &'static str,
        hosts: &[(&str, FenceAction)],
        vms: &[Guest],
        prepare: impl FnOnce(&Lab) -> Result<()>,
    ) -> Result<Self> {
        let names: Vec<&str> = hosts.iter().map(|&(name, _)| name).collect();
        let lab = Lab::create_with(system, &names)?;
        for (number, vm) in vms.iter().enumerate() {
            lab.add_guest(*vm, number + 1)?;
        }
        if vms.iter().any(|vm| vm.networked) {
            lab.add_guest_network()?;
        }
        let text = configuration(hosts, vms)?;
        for name in names {
            let text = text.clone();
            lab.with_disk(name, move |root| set_up(root, build, &text))?;
        }
        prepare(&lab)?;
        let watch = Watch::start(&lab)?;
        let cluster = Self { lab, watch, vms: vms.iter().map(|vm| vm.name.to_owned()).collect() };
        // From now on a failure needs the journals.
        if let Err(error) = cluster.lab.power_on() {
            let _ = cluster.lab.save_logs(&crate::lab::log_folder());
            return Err(error);
        }
        Ok(cluster)
    }

    /// A cluster that the test sets up itself, with the commands of Belay, and that will have these VMs.
    ///
    /// # Errors
    /// When the watch cannot be started.
    pub fn of(lab: Lab, vms: &[&str]) -> Result<Self> {
        Ok(Self { watch: Watch::start(&lab)?, lab, vms: vms.iter().map(|vm| (*vm).to_owned()).collect() })
    }

    /// Changes the configuration with `sed` on a host, and waits until corosync has it too.
    ///
    /// # Errors
    /// When the cluster refuses it.
    pub fn configure(&self, host: &Host, edit: &str) -> Result<()> {
        // Raise `config_version` too. Otherwise an edit that reverts the previous change would look like a stale file
        // from an administrator who had missed that change.
        let raise = r#"s/(?<=config_version=")\d+/$&+1/e"#;
        let conf = "/etc/cluster/cluster.conf";
        host.must(&format!(
            "sed --in-place '{edit}' {conf} && perl -pi -e '{raise}' {conf} && belay config apply --yes"
        ))?;
        std::thread::sleep(Duration::from_secs(2));
        Ok(())
    }

    /// The VMs of the configuration.
    #[must_use]
    pub fn vms(&self) -> &[String] {
        &self.vms
    }

    /// A host by name.
    ///
    /// # Errors
    /// When there is none.
    pub fn host(&self, name: &str) -> Result<&Host> {
        self.lab.host(name)
    }

    /// The host that runs a VM, found in the process table.
    ///
    /// # Errors
    /// When there is not exactly one process.
    pub fn host_of(&self, vm: &str) -> Result<&Host> {
        let copy = self.watch.running(vm).with_context(|| format!("{vm} has not exactly one process"))?;
        self.host(&copy.host)
    }

    /// Runs `clustat` on a host.
    ///
    /// # Errors
    /// When the host is off or the command hangs.
    pub fn clustat(&self, host: &Host) -> Result<Report> {
        Ok(Report::read(&host.run("clustat")?.stdout))
    }

    /// Waits until each of `hosts` reports that exactly these hosts are online, that there is quorum, and that every VM
    /// is started where its process really is.
    ///
    /// # Errors
    /// When this takes longer than `limit`. The message contains the last report.
    pub fn settled(&self, hosts: &[&Host], limit: Duration) -> Result<Duration> {
        let members = hosts.iter().map(|host| host.name.clone()).collect();
        let mut last = String::new();
        let waited = until("the cluster settles", limit, || {
            for host in hosts {
                let report = self.clustat(host).ok()?;
                let placed = self.vms.iter().all(|vm| {
                    let owner = report.owner_of_started(vm);
                    owner.is_some() && owner == self.watch.running(vm).as_ref().map(|copy| copy.host.as_str())
                });
                if !report.quorate || report.online != members || !placed {
                    last = format!("{} reports {report:?}", host.name);
                    return None;
                }
            }
            // libvirtd is socket-activated by belayd's first call. Only after it has answered do VMs fail back to a
            // host that has booted, so wait for that and for the migrations.
            let status = hosts.first()?.run("belay status --json").ok()?.stdout;
            if status.contains("its hypervisor has not answered yet") || status.contains("\"migrating\"") {
                last = status;
                return None;
            }
            Some(())
        });
        Ok(waited.context(last)?.1)
    }

    /// The process ids of all VMs, in the order of the configuration.
    ///
    /// # Errors
    /// When a VM does not have exactly one process.
    pub fn processes(&self) -> Result<Vec<i32>> {
        let pid = |vm: &String| self.watch.running(vm).map(|copy| copy.pid);
        self.vms.iter().map(|vm| pid(vm).with_context(|| format!("{vm} has not exactly one process"))).collect()
    }

    /// How often each VM has booted, in the order of the configuration.
    ///
    /// # Errors
    /// When the shared storage cannot be read.
    pub fn boots(&self) -> Result<Vec<usize>> {
        self.vms.iter().map(|vm| self.lab.boots(vm)).collect()
    }

    /// Fails if a VM has run twice at the same time, or if a guest has lost a write that its disk had acknowledged.
    ///
    /// # Errors
    /// With a line for each such fault so far.
    pub fn check_guests(&self) -> Result<()> {
        let faults = [self.watch.violations(), self.lab.lost_writes()?].concat();
        ensure!(faults.is_empty(), "{}", faults.join("; "));
        Ok(())
    }

    /// How often BMCs switched a host off.
    #[must_use]
    pub fn fenced(&self) -> usize {
        self.lab.fenced()
    }

    /// The process id of a host's belayd inside the host; `None` when it does not run.
    ///
    /// # Errors
    /// When the host does not answer.
    pub fn daemon(host: &Host) -> Result<Option<i32>> {
        let pid = host.must("systemctl show --property=MainPID --value belayd")?.trim().parse()?;
        Ok((pid != 0).then_some(pid))
    }
}

/// The directory with Belay's packages of a build.
#[must_use]
pub fn packages(build: &str) -> PathBuf {
    match build {
        released::BUILD => released::folder(),
        released::OUTDATED => released::folder().with_file_name(build),
        _ => target().join("package").join(build),
    }
    .join("deb")
}

/// Packages a build if it is newer than its packages, and returns their directory. This compiles nothing, because a
/// test must not wait for a compiler.
///
/// # Errors
/// When that build (`debug`, `release` or [`released::BUILD`]) is missing.
pub fn make_packages(build: &str) -> Result<PathBuf> {
    if build == released::OPTIMISED {
        return Ok(released::file(build)?.join("deb"));
    }
    if build == released::BUILD {
        return released::file("deb");
    }
    if build == released::OUTDATED {
        ensure!(packages(build).exists(), "no packages of {build}: run tests/release/build packages {build}");
        return Ok(packages(build));
    }
    make(build, &["pack-deb", "CONSOLE=0"]).context("no packages; build belayd, belay and its agents first")?;
    Ok(packages(build))
}

fn make(build: &str, arguments: &[&str]) -> Result<String> {
    // Several labs may start at the same time.
    let mut make = Command::new("flock");
    make.arg(target()).args(["make", "--silent", "--directory"]).arg(repository());
    make.arg(format!("PROFILE={build}")).arg(format!("BUILT={}", target().display())).args(arguments);
    command::must(&mut make, Duration::from_secs(600))
}

/// The package files of a build, for a host without Cockpit. The console's package is filtered out, because another job
/// may put it into the same directory at any time.
///
/// # Errors
/// As [`make_packages`].
pub fn package_files(build: &str) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(make_packages(build)?)? {
        let entry = entry?;
        if !entry.file_name().to_string_lossy().starts_with("belay-console_") {
            files.push(entry.path());
        }
    }
    Ok(files)
}

/// Installs Belay's packages, without the console, on a host's disk. Tests use the `debug` build of `cargo test`.
///
/// # Errors
/// As [`make_packages`].
pub fn install(root: &Path, build: &str) -> Result<()> {
    let earlier = root.join("usr/local/sbin/belayd");
    ensure!(
        !earlier.exists(),
        "`make install` or `belay install` put a Belay on this machine, which the hosts would run: remove it"
    );
    dpkg_install(root, &package_files(build)?)?;
    pass_boot_id(root)
}

/// Adds the console to a disk that has Cockpit and Belay's debug build.
///
/// # Errors
/// When its package cannot be made or installed.
pub fn install_console(root: &Path) -> Result<()> {
    let printed = make("debug", &["deb-console"])?;
    let package = printed.lines().rfind(|line| line.contains("/belay-console_")).context("make names no package")?;
    dpkg_install(root, &[package.into()])
}

fn dpkg_install(root: &Path, packages: &[PathBuf]) -> Result<()> {
    let within = format!("--root={}", root.display());
    let mut dpkg = Command::new("dpkg");
    dpkg.args([&within, "--no-triggers", "--force-unsafe-io", "--install"]).args(packages);
    command::must(&mut dpkg, COMMAND_LIMIT).map(drop)
}

/// Installs Belay on a host's disk with this `cluster.conf`, and lets it start with the host.
///
/// # Errors
/// As [`install`].
pub fn set_up(root: &Path, build: &str, text: &str) -> Result<()> {
    install(root, build)?;
    disk::put(root, "etc/cluster/cluster.conf", text)?;
    // With a directory of its own, a host makes no certificates while a scene is measuring something else.
    std::fs::create_dir_all(root.join("etc/pki/qemu"))?;
    disk::enable(root, "belayd.service", "multi-user.target")
}

/// Passes the container's boot id to `belayd` on its command line.
///
/// The container mounts its own boot id over the kernel's. But a service with its own mount namespace sees the
/// kernel's, which all hosts of the lab share and no reboot changes. systemd has the right one as `%b`.
///
/// # Errors
/// When the disk has no Belay.
pub fn pass_boot_id(root: &Path) -> Result<()> {
    let read = |prefix: &str| std::fs::read_to_string(root.join(prefix).join("lib/systemd/system/belayd.service"));
    let unit = read("usr").or_else(|_| read("usr/local"))?;
    let start = unit.lines().find(|line| line.starts_with("ExecStart=")).context("belayd.service starts nothing")?;
    let text = format!("[Service]\nExecStart=\n{start} --boot-id %b\n");
    disk::put(root, "etc/systemd/system/belayd.service.d/lab.conf", &text)
}

/// The `cluster.conf` for these hosts and VMs. A lost host is fenced at once, so that scenes don't have to wait.
///
/// # Errors
/// When a fence action is unknown.
pub fn configuration(hosts: &[(&str, FenceAction)], vms: &[Guest]) -> Result<String> {
    let mut text = "<?xml version=\"1.0\"?>\n<cluster name=\"lab\" config_version=\"1\">\n  \
         <fence_daemon post_join_delay=\"15\" silent_grace=\"0\"/>\n  <clusternodes>\n"
        .to_owned();
    for (number, (name, action)) in hosts.iter().enumerate() {
        let id = number + 1;
        let action = match *action {
            "reboot" => String::new(),
            "off" => " action=\"off\"".to_owned(),
            other => bail!("no such fence action: {other}"),
        };
        writeln!(text, "    <clusternode name=\"{name}\" nodeid=\"{id}\"><fence><method name=\"power\">")?;
        writeln!(text, "      <device name=\"bmc-{name}\"{action}/></method></fence></clusternode>")?;
    }
    text.push_str("  </clusternodes>\n  <fencedevices>\n");
    for (number, (name, _)) in hosts.iter().enumerate() {
        let (user, password, port) = (bmc::USER, bmc::PASSWORD, bmc::port(number));
        writeln!(text, "    <fencedevice name=\"bmc-{name}\" agent=\"fence_ipmilan\" ipaddr=\"{BMC_ADDRESS}\"")?;
        writeln!(text, "      ipport=\"{port}\" login=\"{user}\" passwd=\"{password}\" lanplus=\"1\" cipher=\"3\"/>")?;
    }
    text.push_str("  </fencedevices>\n  <rm>\n");
    for Guest { name, attributes, .. } in vms {
        writeln!(text, "    <vm name=\"{name}\" path=\"{}\" migration_uri=\"qemu+tcp://%s/system\"", guest::SHARED)?;
        writeln!(text, "      {attributes} recovery=\"restart\" max_restarts=\"2\" restart_expire_time=\"600\">")?;
        // A guest that ignores ACPI is killed after this time. One that was just booting is asked again after 10 s.
        writeln!(text, "      <action name=\"stop\" timeout=\"20\"/></vm>")?;
    }
    text.push_str("  </rm>\n</cluster>\n");
    Ok(text)
}

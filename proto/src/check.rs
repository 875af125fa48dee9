//! Findings of the readiness checks: what is wrong with a host, and what would keep a VM or a service from starting
//! there.
//!
//! `belay vm check`, `belay service check` and `belay doctor` show them before a failover depends on that host.

use crate::ServiceName;
use crate::repair::Repair;
use serde::{Deserialize, Serialize};

/// The longest sentence of a finding, in characters. Each member keeps all findings in its copy of the state.
const TEXT_MAX: usize = 400;

/// The placeholder for the VM's name in [`Finding::fix`], so that one finding can stand for many VMs.
pub const NAME: &str = "{name}";

/// One problem of a VM or a service on a host, or of the host itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Finding {
    /// The kind of problem.
    pub kind: FindingKind,
    /// A sentence for a person. It does not name the VM or the host.
    pub text: String,
    /// The command that solves it, to be run on the host. Each name in it is [quoted](crate::text::word).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fix: Option<String>,
    /// Whether the command stops nothing, deletes nothing and opens no port.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub safe: bool,
    /// What `belay doctor --fix` may do in place of that command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repair: Option<Repair>,
}

/// The kinds of problems. Their words are stable, because scripts select by them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    /// Two definitions have the same UUID, MAC address or writable disk.
    Conflict,
    /// The definition cannot be read, or is not a domain definition.
    Definition,
    /// A disk, a storage pool or a directory.
    Storage,
    /// A network, a bridge or a network device.
    Network,
    /// The model of the CPU, or one of its features.
    Cpu,
    /// The emulator, the type of the machine, or KVM.
    Machine,
    /// The firmware.
    Firmware,
    /// A device of the host that the VM uses.
    Device,
    /// A secret of libvirt.
    Secret,
    /// Another program than Belay may start or stop the VM.
    OtherManager,
    /// The lock manager of a shared volume does not wait for Belay's fencing.
    LockManager,
    /// The name of another host has no address here, or a wrong one.
    Name,
    /// The clock is not synchronised.
    Clock,
    /// One of corosync's links to another host.
    Link,
    /// The quorum device does not give this host its vote.
    QuorumDevice,
    /// VMs cannot migrate to another host.
    Migration,
    /// The host relies on its watchdog, and cannot use it.
    Watchdog,
    /// Automatic updates restart corosync.
    Updates,
    /// The power button does not shut the host down.
    PowerButton,
    /// The host could not check the VM. It may be able to run it.
    NotChecked,
    /// What a resource of a service needs: a program, an agent, a unit, a device or a network.
    Resource,
    /// The VM needs something that is there now, but not after the next boot of the host.
    AfterBoot,
    /// A mount option or a multipath setting turns a short outage of the storage into I/O errors.
    StorageSetting,
    /// The storage would keep the locks of a dead host.
    StorageLock,
    /// A hook in a directory such as `patch.d` is skipped because of its name or its mode.
    SkippedProgram,
    /// The host has fewer huge pages than the VM needs.
    HugePages,
    /// A bridge that VMs or corosync use blocks each new port for a while.
    ForwardDelay,
    /// logind does not delay a shutdown for as long as the VMs may need to leave.
    ShutdownDelay,
    /// The watchdog's driver is blacklisted, so it is not loaded at boot.
    WatchdogDriver,
    /// The last start of the VM on this host has failed, or a migration could not start its QEMU here.
    FailedStart,
    /// One need of the VM cannot be checked without a start, such as the value of a private secret.
    Unverifiable,
    /// Several VMs listen on the same fixed port, so none of them can start on a host that runs another one.
    SharedPort,
    /// QEMU ignores the flushes of a disk, so the loss of the host loses writes that the guest believes to be stored.
    UnsafeCache,
}

impl FindingKind {
    /// Whether the VM or the service cannot start on the host.
    #[must_use]
    pub fn prevents_start(self) -> bool {
        use FindingKind::{Cpu, Definition, Device, Firmware, HugePages, Machine, Network, Resource, Secret, Storage};
        matches!(
            self,
            Definition | Storage | Network | Cpu | Machine | Firmware | Device | Secret | Resource | HugePages
        ) || self == Self::FailedStart
    }

    /// Whether it is about the definitions of several VMs, so that it does not matter which host has reported it.
    #[must_use]
    pub fn is_between_vms(self) -> bool {
        matches!(self, Self::Conflict | Self::SharedPort)
    }

    /// Whether a new finding of this kind after an update suggests that the update has damaged the host.
    ///
    /// The exceptions are settings that an older Belay did not check, and that keep no VM from running. They would look like
    /// a regression caused by the update that installs a newer Belay.
    #[must_use]
    pub fn suggests_bad_update(self) -> bool {
        !matches!(
            self,
            Self::SkippedProgram
                | Self::ForwardDelay
                | Self::ShutdownDelay
                | Self::WatchdogDriver
                | Self::Unverifiable
                | Self::SharedPort
                | Self::UnsafeCache
        )
    }
}

impl Finding {
    /// A finding without a command.
    #[must_use]
    pub fn new(kind: FindingKind, text: impl Into<String>) -> Self {
        let mut text: String = text.into();
        if let Some((end, _)) = text.char_indices().nth(TEXT_MAX) {
            text.truncate(end);
            text.push('…');
        }
        Self { kind, text, fix: None, safe: false, repair: None }
    }

    /// With the command that solves it.
    #[must_use]
    pub fn fixed_by(self, command: impl Into<String>) -> Self {
        Self { fix: Some(command.into()), ..self }
    }

    /// With a repair that `belay doctor --fix` may carry out.
    #[must_use]
    pub fn fixed_safely_by(self, repair: &Repair) -> Self {
        Self { fix: Some(repair.command()), safe: true, repair: Some(repair.clone()), ..self }
    }
}

/// One finding, and the VMs and services that it concerns. Without any, it concerns the host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The finding.
    pub finding: Finding,
    /// The names of the VMs, ascending.
    pub vms: Vec<String>,
    /// The names of the services without `service:`, ascending.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
}

impl Found {
    /// A finding about these VMs, or without any about the host.
    #[must_use]
    pub fn new(finding: Finding, vms: Vec<String>) -> Self {
        Self { finding, vms, services: Vec::new() }
    }

    /// Whether it concerns the host itself.
    #[must_use]
    pub fn is_of_host(&self) -> bool {
        self.vms.is_empty() && self.services.is_empty()
    }

    /// Whether it names this VM or service.
    #[must_use]
    pub fn names(&self, name: &ServiceName) -> bool {
        let names = match name.kind() {
            ServiceName::VM => &self.vms,
            ServiceName::RESOURCE_GROUP => &self.services,
            _ => return false,
        };
        names.binary_search_by(|own| own.as_str().cmp(name.name())).is_ok()
    }
}

crate::since! {
    struct Finding { FIRST: kind, text, fix, safe; V0_6: repair; }
    enum FindingKind {
        FIRST: Conflict, Definition, Storage, Network, Cpu, Machine, Firmware, Device, Secret, OtherManager,
            LockManager, Name, Clock, Link, QuorumDevice, Migration, Watchdog, Updates, PowerButton, NotChecked;
        SERVICES: Resource;
        V0_3: AfterBoot;
        V0_4: StorageSetting, StorageLock, SkippedProgram, HugePages, ForwardDelay, ShutdownDelay, WatchdogDriver;
        V0_5: FailedStart, Unverifiable, SharedPort, UnsafeCache;
    }
    struct Found { FIRST: finding, vms; SERVICES: services; }
}

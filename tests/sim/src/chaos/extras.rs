//! Optional features that only some seeds have. Each has a name by which the shrinker can turn it off.

use super::stream;
use crate::cut::Reduction;
use crate::sim::{Sim, SimEvent, WorldEvent};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extra {
    /// The cluster keeps definitions, TPMs and snapshots, and administrators change them.
    Definitions,
    /// The cluster uses fabric fencing, so fenced hosts keep running.
    Switch,
    /// Some hosts join for the first time when the cluster is already running.
    LateHosts,
    /// Administrators change the votes of hosts.
    Votes,
    /// Writes to the stores hang.
    HangingDisks,
    /// The cluster has resource groups as well as VMs.
    Services,
    /// A two-node cluster has a quorum device.
    QuorumDevice,
    /// After the faults, a host stays in maintenance for a while.
    Maintenance,
    /// VMs need networks and systemd units. Hosts lose these, or have failing hardware.
    HostHealth,
    /// Guests and their QEMU hang, and Belay restarts most of them soon.
    Hangs,
    /// The run ends with a rolling update (`belay patch`).
    Patch,
    /// The storage keeps the locks of a dead host until its lease expires.
    DiskLocks,
    /// A host's BMC loses power together with the host.
    OnboardBmcs,
    /// Single mounts hang, switches reboot, backups run and libvirt is stopped, both among the other faults and
    /// afterwards.
    Everyday,
    /// Administrators change the configuration with commands instead of an editor.
    Commands,
    /// After the faults, a host is removed from the cluster and added again.
    Replacement,
    /// Fence devices get new addresses: during the faults, and afterwards just before a host dies.
    NewDevices,
    /// After the faults, a VM is renamed, if the cluster keeps definitions.
    Rename,
    /// After the faults, a backup is restored into a new cluster.
    Restore,
    /// The hosts write heartbeats to a witness, which is slow and fails. In the end, a running host is declared off.
    Witness,
    /// That witness has a vote, if the number of hosts is even. Two hosts then have no `two_node`.
    TieBreaker,
    /// After the faults, the cluster has a wrong password for a BMC for a while.
    WrongPassword,
    /// The configuration has a `silent_grace` and a `ride_out`. Otherwise both are 0.
    Patience,
    /// The disks are on NFS 4, and the cluster releases the locks of a fenced host. Some calls are very late.
    Nfs,
}

/// Each with its name and its share of the seeds, in percent.
const EXTRAS: [(Extra, &str, u64); 24] = [
    (Extra::Definitions, "definitions", 15),
    (Extra::Switch, "switch", 6),
    (Extra::LateHosts, "late_hosts", 15),
    (Extra::Votes, "votes", 30),
    (Extra::HangingDisks, "hanging_disks", 10),
    (Extra::Services, "services", 25),
    (Extra::QuorumDevice, "quorum_device", 30),
    (Extra::Maintenance, "maintenance", 20),
    (Extra::HostHealth, "host_health", 20),
    (Extra::Hangs, "hangs", 12),
    (Extra::Patch, "patch", 8),
    (Extra::DiskLocks, "disk_locks", 20),
    (Extra::OnboardBmcs, "onboard_bmcs", 25),
    (Extra::Everyday, "everyday", 25),
    (Extra::Commands, "commands", 40),
    (Extra::Replacement, "replacement", 15),
    (Extra::NewDevices, "new_devices", 15),
    (Extra::Rename, "rename", 50),
    (Extra::Restore, "restore", 10),
    (Extra::Witness, "witness", 35),
    (Extra::TieBreaker, "tie_breaker", 70),
    (Extra::WrongPassword, "wrong_password", 6),
    (Extra::Patience, "patience", 50),
    (Extra::Nfs, "nfs", 30),
];

impl Extra {
    /// The extras of a seed, with their names.
    pub(crate) fn draw(seed: u64, cut: &Reduction) -> (Vec<Self>, Vec<&'static str>) {
        let mut rng = stream(seed, 8, 0);
        let drawn = EXTRAS.into_iter().filter(|(_, name, share)| rng.chance(*share) && !cut.without.contains(*name));
        drawn.map(|(extra, name, _)| (extra, name)).unzip()
    }
}

impl Sim {
    /// Switches a majority of the hosts on now, and the others within two minutes.
    pub(crate) fn power_on_some_late(&mut self, seed: u64) {
        let (mut rng, ids) = (stream(seed, 9, 0), self.ids());
        let late: Vec<_> = (0..(ids.len() - 1) / 2).filter_map(|_| rng.pick(&ids)).collect();
        for host in ids {
            let delay = if late.contains(&host) { rng.range(3000, 120_000) } else { 0 };
            self.after(delay, SimEvent::World(WorldEvent::PowerOn(host)));
        }
    }
}

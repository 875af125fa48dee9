//! What the test breaks in a round, how it heals that, and which harm Belay cannot avoid.

use super::round::Dice;
use super::site::{Setup, Site};
use anyhow::Result;
use belay_lab::bmc::BmcFault;
use belay_lab::{Host, disk};
use std::time::{Duration, Instant};

/// The times at which Belay changes its mind about a host that has gone: corosync's timeout, `silent_grace` after it,
/// and `quorum_grace` or `storage_timeout`.
const TIMEOUTS_MS: [u64; 7] = [2200, 2200, 2200, 12_200, 12_200, 12_200, 62_200];
/// An outage ends within this time before or after such a timeout.
const NEAR_MS: u64 = 2000;
/// The longest outages that must cost no guest: of a host that is silent, and of one that still writes its heartbeat.
/// Each is well below its timeout, because a busy machine delays a host's return.
const HARMLESS_SILENCE: Duration = Duration::from_secs(5);
const HARMLESS_OUTAGE: Duration = Duration::from_secs(40);
/// A host that has stepped aside needs its first try to return, because the second may come too late.
const HARMLESS_STALL: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    PowerCut(Duration),
    /// The BMC loses power too.
    Blackout,
    Freeze(Duration),
    Cable(Duration),
    /// The same, and the BMC takes seconds for each request.
    CableAndSlowBmc(Duration),
    CableAndStorage(Duration),
    /// The host gets no packets from one other host.
    BrokenPath(Duration),
    /// It loses a third of corosync's packets.
    LostPackets(Duration),
    Storage(Duration),
    CephStalls(Duration),
    /// The system disk.
    FullDisk(Duration),
    KillCorosync,
    KillDaemon,
    KillAgent,
    KillLibvirt,
    KillQemu,
    RestartUnit(&'static str),
}

use Fault::{
    Blackout, BrokenPath, Cable, CableAndSlowBmc, CableAndStorage, CephStalls, Freeze, FullDisk, KillAgent,
    KillCorosync, KillDaemon, KillLibvirt, KillQemu, LostPackets, PowerCut, RestartUnit, Storage,
};

impl Fault {
    pub(super) fn draw(setup: Setup, dice: &mut Dice) -> Self {
        let time = Duration::from_millis(dice.one_of(&TIMEOUTS_MS) - NEAR_MS) + dice.millis(2 * NEAR_MS);
        let outages =
            [PowerCut(time), Freeze(time), Cable(time), CableAndSlowBmc(time), CableAndStorage(time), Storage(time)];
        let programs = [KillCorosync, KillDaemon, KillDaemon, KillAgent, KillLibvirt, KillLibvirt, KillQemu];
        let restarts = ["belayd", "corosync", "libvirtd"].map(RestartUnit);
        // The hosts on Ceph have no second way to be fenced.
        let special = if setup == Setup::Ceph { CephStalls(time) } else { Blackout };
        // To a pair, a broken path is a pulled cable.
        let partial = if setup == Setup::Pair { &[][..] } else { &[BrokenPath(time), LostPackets(time)] };
        dice.one_of(&[&outages[..], &programs, &restarts, &[special, FullDisk(time)], partial].concat())
    }

    /// How long it lasts.
    pub(super) fn time(self) -> Duration {
        match self {
            PowerCut(time)
            | Freeze(time)
            | Cable(time)
            | CableAndSlowBmc(time)
            | CableAndStorage(time)
            | BrokenPath(time)
            | LostPackets(time)
            | Storage(time)
            | CephStalls(time)
            | FullDisk(time) => time,
            // Longer than the watchdog and `ride_out` together.
            Blackout => Duration::from_secs(135),
            KillCorosync | KillDaemon | KillAgent | KillLibvirt | KillQemu | RestartUnit(_) => Duration::ZERO,
        }
    }

    /// Whether it may cost the victim its power, and so its guests, if it has really lasted this long.
    pub(super) fn may_cost_host(self, lasted: Duration) -> bool {
        match self {
            PowerCut(_) | Blackout => true,
            Freeze(_) | CableAndStorage(_) => lasted > HARMLESS_SILENCE,
            BrokenPath(_) | LostPackets(_) => lasted > HARMLESS_STALL,
            Cable(_) | CableAndSlowBmc(_) | Storage(_) => lasted > HARMLESS_OUTAGE,
            CephStalls(_) | FullDisk(_) | KillCorosync | KillDaemon | KillAgent | KillLibvirt | KillQemu
            | RestartUnit(_) => false,
        }
    }

    /// The hosts that may drop out of the ring: either end of a broken path.
    pub(super) fn ends(self, victim: usize) -> Vec<usize> {
        if matches!(self, BrokenPath(_)) { vec![victim, far_end(victim)] } else { vec![victim] }
    }

    pub(super) fn ends_daemon(self) -> bool {
        self.may_cost_host(self.time()) || matches!(self, KillDaemon | RestartUnit("belayd"))
    }

    pub(super) fn begin(self, site: &Site, host: &Host, vm: &str) -> Result<()> {
        // The operation may have taken the host down already, and then there is nothing left to break.
        let type_there = |command: &str| drop(host.run(command));
        match self {
            PowerCut(_) => host.power_cut()?,
            Blackout => host.silence_bmc(true).and_then(|()| host.power_cut())?,
            KillCorosync => type_there("systemctl kill --kill-whom=main --signal=KILL corosync"),
            KillDaemon => type_there("systemctl kill --kill-whom=main --signal=KILL belayd"),
            KillAgent => type_there("pkill -KILL --parent $(systemctl show -P MainPID belayd) belay-agent"),
            KillLibvirt => type_there("systemctl kill --kill-whom=main --signal=KILL libvirtd"),
            KillQemu => type_there(&format!("kill -KILL $(cat /run/libvirt/qemu/{vm}.pid)")),
            RestartUnit(unit) => type_there(&format!("systemctl restart --no-block {unit}")),
            _ => self.set_outage(site, host, true)?,
        }
        Ok(())
    }

    pub(super) fn heal(self, site: &Site, host: &Host) -> Result<()> {
        match self {
            PowerCut(_) | Blackout => host.silence_bmc(false).and_then(|()| host.power_on()),
            _ => self.set_outage(site, host, false),
        }
    }

    fn set_outage(self, site: &Site, host: &Host, is_out: bool) -> Result<()> {
        // These two fail for a host that is off. It boots without them.
        if matches!(self, Freeze(_)) {
            drop(host.freeze(is_out));
        }
        if matches!(self, CableAndStorage(_) | Storage(_)) {
            drop(host.hang_storage(is_out));
        }
        if matches!(self, CableAndSlowBmc(_)) {
            site.cluster.lab.set_habit(host, is_out.then_some(BmcFault::Slow(Duration::from_secs(3))));
        }
        let dropped = match self {
            BrokenPath(_) => Some(format!("--source {}", disk::address(far_end(host.number)))),
            LostPackets(_) => {
                Some("--protocol udp --dport 5405 --match statistic --mode random --probability 0.35".into())
            }
            _ => None,
        };
        if let Some(packets) = dropped {
            site.cable_was_out.set(Some(Instant::now()));
            // This too fails for a host that is off, or has booted.
            drop(
                host.run(&format!(
                    "iptables --{} INPUT {packets} --jump DROP",
                    if is_out { "append" } else { "delete" }
                )),
            );
        }
        match (self, &site.ceph) {
            (Cable(_) | CableAndSlowBmc(_) | CableAndStorage(_), _) if is_out => host.cut_link(),
            (Cable(_) | CableAndSlowBmc(_) | CableAndStorage(_), _) => {
                site.cable_was_out.set(Some(Instant::now()));
                host.heal_link()
            }
            (CephStalls(_), Some(ceph)) => ceph.stall(is_out),
            (FullDisk(_), _) => host.fill_disk(is_out),
            _ => Ok(()),
        }
    }
}

/// The other end of a broken path, which is never the host that is spared.
fn far_end(victim: usize) -> usize {
    victim % 2 + 1
}

//! What an administrator does in a round.

use super::round::{Dice, Moment, Round};
use crate::twins;
use belay_lab::disk;
use belay_lab::guest::SHARED;
use std::time::Duration;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Migrate,
    VirshMigrate,
    Drain,
    Reboot,
    Fence,
    Restart,
    Relocate,
    DisableAndEnable,
    RelocateService,
    Set,
    VirshEdit,
    /// A line of the twins' table.
    Libvirt(String),
    /// Installs this build on the source.
    Upgrade,
}

use Operation::{
    DisableAndEnable, Drain, Fence, Libvirt, Migrate, Reboot, Relocate, RelocateService, Restart, Set, Upgrade,
    VirshEdit, VirshMigrate,
};

impl Operation {
    pub(super) fn draw(dice: &mut Dice) -> Self {
        if dice.below(4) == 0 {
            let lines = dice.one_of(&twins::lines_for_running_vm());
            return Libvirt(dice.one_of(&lines));
        }
        let rare = [Fence, Restart, Relocate, DisableAndEnable, RelocateService, Set, VirshEdit];
        let usual = [Migrate, VirshMigrate, Drain, Reboot];
        dice.one_of(&[&rare[..], &usual, &usual].concat())
    }

    /// A second operation, which leaves the source its power.
    pub(super) fn draw_beside(first: &Self, dice: &mut Dice) -> Self {
        let all = [Migrate, VirshMigrate, Drain, Restart, Relocate, RelocateService, Set, VirshEdit];
        dice.one_of(&Vec::from_iter(all.into_iter().filter(|second| second != first)))
    }

    /// The moments at which an overlap is most likely to do harm.
    pub(super) fn moments(&self) -> &'static [Moment] {
        const AT_ONCE: Moment = Moment::After(Duration::ZERO);
        match self {
            Migrate | VirshMigrate | Drain | Reboot => &[Moment::NewProcess, Moment::Paused],
            Fence => &[Moment::PowerOff, Moment::NewProcess],
            Restart | Relocate | DisableAndEnable => &[Moment::NewProcess],
            Libvirt(_) => &[Moment::Paused, AT_ONCE],
            RelocateService | Set | VirshEdit | Upgrade => &[AT_ONCE],
        }
    }

    pub(super) fn needs_new_vm(&self) -> bool {
        matches!(self, Libvirt(_))
    }

    pub(super) fn edits_in_libvirt(&self) -> bool {
        matches!(self, VirshEdit | Libvirt(_))
    }

    /// Whether it ends the daemon of the source.
    pub(super) fn ends_daemon(&self) -> bool {
        matches!(self, Reboot | Fence | Upgrade)
    }

    pub(super) fn boots_vm(&self) -> bool {
        matches!(self, Restart | Relocate | DisableAndEnable)
    }

    /// The host on which it is typed, and the command. It may fail, as it may for an administrator.
    pub(super) fn command(&self, Round { vm, source, target, .. }: &Round) -> (usize, String) {
        let (from, to) = (format!("h{}", source + 1), format!("h{}", target + 1));
        let belay = |arguments: String| (*target, format!("belay {arguments}"));
        match self {
            Migrate => belay(format!("migrate {vm} --to {to}")),
            VirshMigrate => {
                (*source, format!("virsh migrate --live {vm} qemu+tls://{}/system", disk::address(*target)))
            }
            Drain => belay(format!("maintenance {from}")),
            // The command returns at once. The sleep lasts until the host goes down, so that the drain's moments can come.
            Reboot => (*source, "systemctl reboot && sleep infinity".to_owned()),
            Fence => belay(format!("fence {from} --yes")),
            Restart => belay(format!("restart {vm}")),
            Relocate => belay(format!("relocate {vm} --to {to}")),
            DisableAndEnable => belay(format!("disable {vm}; belay enable {vm}")),
            RelocateService => belay("relocate shop".to_owned()),
            Set => belay(format!("vm set {vm} priority=$((RANDOM % 99 + 1)) --yes")),
            VirshEdit => (*source, format!("virsh desc {vm} --config --title $RANDOM")),
            Libvirt(line) => (*source, twins::shell(vm, line)),
            Upgrade => (*source, Self::install()),
        }
    }

    /// What the administrator types afterwards to finish their own work, even if the command was interrupted. Belay and
    /// libvirt cannot know that they want this.
    pub(super) fn ending(&self, Round { vm, source, .. }: &Round) -> Option<String> {
        match self {
            Drain => Some(format!("belay maintenance h{} --off --no-wait", source + 1)),
            DisableAndEnable => Some(format!("belay enable {vm} || belay why {vm} | grep -q ' is started'")),
            // Some lines suspend the guest and resume it, or begin a job and end it.
            Libvirt(_) => Some(format!(
                "if virsh domstate {vm} --reason | grep -F '(user)'; then virsh resume {vm}; fi; \
                 virsh blockjob {vm} vda --abort; virsh domjobinfo {vm} | grep Backup && virsh domjobabort {vm}; true"
            )),
            Upgrade => Some(format!(
                "dpkg-query --show --showformat='${{Status}} ${{Version}}' belay | grep -F ' installed {}' || {}",
                env!("CARGO_PKG_VERSION"),
                Self::install()
            )),
            _ => None,
        }
    }

    fn install() -> String {
        format!("dpkg --no-triggers --force-unsafe-io --install {SHARED}/*.deb")
    }
}

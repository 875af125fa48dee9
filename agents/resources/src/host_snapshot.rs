//! Finds out whether an address or a device is in use on this host.

use crate::host::mounts;
use crate::host::network::Network;
use crate::host::program::Runner;
use crate::parts::address;
use crate::step::StepResult;
use belay_proto::tree::{Claim, ResourceGroup, ResourceKind};
use belay_system::mounts::Mounts;
use std::cell::OnceCell;
use std::path::PathBuf;

/// A lazily read snapshot of the host's addresses and mounts.
#[derive(Default)]
pub(crate) struct HostSnapshot {
    network: OnceCell<StepResult<Network>>,
    mounts: OnceCell<StepResult<Mounts>>,
}

impl HostSnapshot {
    pub(crate) fn lacks_link(&self, tree: &ResourceGroup) -> bool {
        let lacks =
            |wanted| self.network.get_or_init(Network::read).as_ref().is_ok_and(|it| address::lacks_link(wanted, it));
        tree.resources.iter().any(|it| matches!(&it.kind, ResourceKind::Address(wanted) if lacks(wanted)))
    }

    /// Describes where the claimed address or device is in use on this host, if it is. Ignores mounts on the
    /// mountpoints in `own`.
    pub(crate) fn find(&self, claim: &Claim, own: &[PathBuf], runner: &Runner) -> StepResult<Option<String>> {
        match claim {
            Claim::Address(address) => {
                let network = self.network.get_or_init(Network::read).as_ref()?;
                Ok(network.find(*address).next().map(|found| format!("{address} is on {}", found.interface)))
            }
            Claim::Device(source) => {
                let device = mounts::known_device(source, runner);
                let table = self.mounts.get_or_init(mounts::read).as_ref()?;
                let mut entries = table.0.iter().filter(|entry| !own.contains(&entry.point));
                let found = entries.find(|entry| match device {
                    Some(device) => mounts::is_of(entry, device),
                    None => source.contains('/') && entry.source == *source,
                });
                Ok(found.map(|entry| format!("{source} is mounted on {}", entry.point.display())))
            }
        }
    }
}

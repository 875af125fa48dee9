//! All hosts lose their power and all that Belay and libvirt have stored. Only the guests' disks and a backup are left.

use super::{PATIENCE, settled};
use anyhow::{Result, ensure};
use belay_lab::cluster::{Cluster, configuration};
use belay_lab::guest::SHARED;
use belay_lab::{Host, disk, expect, until};
use std::fs;

const LOST: [&str; 6] = [
    "var/lib/belay",
    "etc/libvirt/qemu",
    "var/lib/libvirt/swtpm",
    "var/lib/libvirt/qemu/nvram",
    "var/lib/libvirt/qemu/snapshot",
    "var/lib/libvirt/qemu/checkpoint",
];

/// `is_back` waits for the guests that ran. `count1` is disabled meanwhile.
pub(super) fn and_restore(cluster: &Cluster, is_back: impl FnOnce() -> Result<()>) -> Result<()> {
    expect::boots(&["count1"]);
    let (lab, first) = (&cluster.lab, &cluster.lab.hosts()[0]);
    ensure!(first.run_within("belay disable count1", PATIENCE)?.ok(), "count1 cannot be disabled");
    let boots = lab.boots("count1")?;
    eprint!("{}", first.must(&format!("belay backup {SHARED}/lab.belay"))?);
    lab.hosts().iter().try_for_each(Host::power_cut)?;
    let hosts: Vec<_> = lab.hosts().iter().map(|host| (host.name.as_str(), "off")).collect();
    for host in lab.hosts() {
        let text = configuration(&hosts, &[])?;
        lab.with_disk(&host.name, move |root| {
            LOST.iter().map(|folder| root.join(folder)).filter(|it| it.exists()).try_for_each(fs::remove_dir_all)?;
            disk::put(root, "etc/cluster/cluster.conf", &text)
        })?;
    }
    lab.power_on()?;
    until("the new cluster is complete", PATIENCE, || cluster.clustat(first).ok().filter(|it| it.online.len() == 3))?;
    // A restored copy of the storage has another identity.
    eprint!("{}", first.must(&format!("rm {SHARED}/.belay-storage && belay restore {SHARED}/lab.belay --yes"))?);
    is_back()?;
    first.must("clustat | grep 'count1 .*disabled'")?;
    ensure!(lab.boots("count1")? == boots, "count1 has started although it was disabled");
    first.must("belay enable count1")?;
    settled(cluster)
}

//! libvirt hands a VM's images to QEMU's user at the start, and back to root after the stop.

use super::{Vm, hosts};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;

/// libvirt restores the owners between its hooks `stopped` and `release`, so a slow hook delays that.
const SLOW_HOOK: &str = r#"install /dev/stdin /etc/libvirt/hooks/qemu.d/slow <<'END'
#!/bin/sh
case "$1 $2" in
'late1 stopped') sleep 3 ;;
'late1 release' | 'late1 prepare') echo "$2 $(uname -n)" >>/srv/vm/late1.hooks ;;
esac
END"#;

/// On NFS without ACLs, a guest gets I/O errors if its former host hands its image back to root.
pub(super) fn are_restored_before_the_next_start(cluster: &Cluster) -> Result<()> {
    let ([first, second, _], vm) = (hosts(cluster)?, Vm::hand_written(cluster, "late1", 20)?);
    vm.add(first, "")?;
    for host in [first, second] {
        host.must(SLOW_HOOK)?;
    }
    vm.boots_after_command(first, "clusvcadm -r vm:late1 -m h2")?;
    let order = first.must("cat /srv/vm/late1.hooks")?;
    ensure!(order.lines().eq(["release h1", "prepare h2"]), "libvirt has called its hooks in this order: {order}");
    for host in [first, second] {
        host.must("rm /etc/libvirt/hooks/qemu.d/slow")?;
    }
    vm.remove(second)
}

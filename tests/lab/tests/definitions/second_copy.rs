//! A second copy must end at once, even if libvirt on its host cannot help.

use super::{PATIENCE, hosts, shows};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Guest, until};

const VM: &str = "twice1";
const HOOK: &str = "/etc/libvirt/hooks/qemu.d/belay";
const LIBVIRT: &str = "libvirtd.socket libvirtd-ro.socket libvirtd-admin.socket libvirtd-tcp.socket libvirtd.service";

pub(super) fn is_killed_without_libvirt(cluster: &Cluster) -> Result<()> {
    let ([first, second, _], why) = (hosts(cluster)?, format!("belay why vm:{VM}"));
    cluster.lab.add_guest(Guest::new(VM), 22)?;
    first.must(&format!("virsh define /srv/vm/{VM}.xml && virsh start {VM} && belay vm add {VM} --yes"))?;
    shows(first, &format!("clustat -s vm:{VM}"), "started")?;
    let original = cluster.watch.running(VM).context("it does not run")?;

    // The freeze keeps the copy alive until libvirt is down. It is paused, so that the first guest loses no write.
    first.must(&format!("belay freeze vm:{VM}"))?;
    second.must(&format!("sed 's/{VM}.serial/{VM}.unused/' /srv/vm/{VM}.xml >/root/{VM}.xml"))?;
    second.must(&format!("mv {HOOK} /root/ && virsh create --paused /root/{VM}.xml; mv /root/belay {HOOK}"))?;
    shows(first, &why, "the second copy on h2 is left alone")?;
    second.must(&format!("systemctl stop {LIBVIRT}"))?;
    first.must(&format!("belay unfreeze vm:{VM}"))?;
    let (survivor, took) = until("only one copy is left", PATIENCE / 3, || cluster.watch.running(VM))?;
    eprintln!("   the second copy was gone after {:.2} s", took.as_secs_f64());
    ensure!(survivor.pid == original.pid, "the wrong copy has survived");
    shows(first, &why, "the copy on h2 is gone")?;
    ensure!(!second.run("systemctl is-active libvirtd.service")?.ok(), "libvirt has come back");
    cluster.watch.excuse(VM);

    second.must(&format!("systemctl start {LIBVIRT}"))?;
    cluster.lab.wait_for_writes(VM, PATIENCE)?;
    first.must(&format!("belay vm clear-alarm vm:{VM} && belay disable vm:{VM} && belay vm remove {VM} --yes"))?;
    Ok(())
}

//! Servers that accept connections and deliver no data.

use super::{PATIENCE, Site, says};
use anyhow::{Result, ensure};
use belay_lab::ceph::{MONITOR, OSD_PORTS};
use belay_lab::{Host, expect, until};
use std::time::{Duration, Instant};

fn set_storage_timeout(site: &Site, timeout: &str) -> Result<()> {
    let edit = format!("s/storage_timeout=\"[^\"]*\" //; s/<fence_daemon /&storage_timeout=\"{timeout}\" /");
    site.cluster.configure(&site.cluster.lab.hosts()[0], &edit)
}

/// One host has both VMs and loses its connections too, while the others can still connect. Fencing it would bring no
/// VM back.
pub(super) fn for_all_hosts(site: &Site) -> Result<()> {
    let (host, witness) = site.hosts_around("rbd1")?;
    set_storage_timeout(site, "10s")?;
    expect::boots(&["lun1"]);
    host.must(&format!("belay relocate vm:lun1 --to {}", host.name))?;
    site.settled()?;
    let (processes, fenced, began) = (site.cluster.processes()?, site.cluster.fenced(), Instant::now());
    site.ceph.stall(true).and(site.iscsi.stall(true))?;
    says(witness, "belay status --json", "where these VMs hang: vm:lun1, vm:rbd1")?;
    eprintln!("   the alarm came after {:.1} s", began.elapsed().as_secs_f64());
    let rule = "OUTPUT --protocol tcp --match multiport --dports 3260,3300,6789 --jump DROP";
    host.must(&format!("iptables --append {rule}"))?;
    says(witness, "belay vm check rbd1", "can run on no host")?;
    // This is past the timeout. A slow machine would only make the test weaker.
    std::thread::sleep(Duration::from_secs(12));
    host.must(&format!("iptables --delete {rule}"))?;
    site.ceph.stall(false).and(site.iscsi.stall(false))?;
    until("the alarm clears", PATIENCE, || {
        witness.must("belay status --json").ok().filter(|it| !it.contains("storage-hangs"))
    })?;
    ensure!(
        site.cluster.fenced() == fenced && site.cluster.processes()? == processes,
        "a guest that could wait was killed"
    );
    says(witness, "belay vm check", "Each of the 3 VMs")
}

/// The agent's reads fail, and those of the other hosts work, but the guest writes through the connection that it has.
pub(super) fn of_new_connections(site: &Site) -> Result<()> {
    let (host, witness) = site.hosts_around("rbd1")?;
    let alarms = || anyhow::Ok(witness.must("belay events --last 5000")?.matches("where these VMs hang").count());
    let (before, rule) = (alarms()?, "OUTPUT --protocol tcp --syn --match multiport --dports 3300,6789 --jump DROP");
    host.must(&format!("iptables --append {rule}"))?;
    says(witness, "belay vm check rbd1", &format!("{}: the storage rbd pool vms", host.name))?;
    // A whole round of the watch has passed by then.
    std::thread::sleep(Duration::from_secs(22));
    host.must(&format!("iptables --delete {rule}"))?;
    ensure!(alarms()? == before, "a guest that works was reported");
    witness.must("belay vm check").map(drop)
}

pub(super) fn during_a_start(site: &Site) -> Result<()> {
    set_storage_timeout(site, "1h")?;
    for (vm, ports) in [("lun1", "3260"), ("rbd1", OSD_PORTS)] {
        let (host, witness) = site.hosts_around(vm)?;
        let rule = format!("OUTPUT --protocol tcp --dport {ports} --jump DROP");
        host.must(&format!("iptables --append {rule}"))?;
        site.writes_again(vm, || site.kill(vm))?;
        says(witness, &format!("belay why vm:{vm}"), "could not be read for 10 s")?;
        host.must(&format!("iptables --delete {rule}"))?;
    }
    Ok(())
}

/// A power failure of the whole site. Ceph still has the lock of the VM's earlier copy when it returns.
pub(super) fn at_boot(site: &Site) -> Result<()> {
    site.cluster.lab.hosts().iter().try_for_each(Host::power_cut)?;
    site.ceph.stall(true).and(site.iscsi.stall(true))?;
    site.cluster.lab.power_on()?;
    std::thread::sleep(Duration::from_secs(300));
    site.writes_again("lun1", || site.writes_again("rbd1", || site.ceph.stall(false).and(site.iscsi.stall(false))))
}

/// Reads still work, and writes wait.
pub(super) fn of_a_full_pool(site: &Site) -> Result<()> {
    let (_, witness) = site.hosts_around("rbd1")?;
    set_storage_timeout(site, "5s")?;
    let processes = site.cluster.processes()?;
    site.ceph.admin("ceph tell osd.0 injectfull full")?;
    says(witness, "belay status --json", "where these VMs hang: vm:rbd1")?;
    says(witness, "belay status --json", "is full")?;
    // This is past the timeout. A slow machine would only make the test weaker.
    std::thread::sleep(Duration::from_secs(7));
    site.ceph.admin("ceph tell osd.0 injectfull none")?;
    until("the alarm clears", PATIENCE, || {
        witness.must("belay status --json").ok().filter(|it| !it.contains("storage-hangs"))
    })?;
    ensure!(site.cluster.processes()? == processes, "a guest that could wait was killed");
    Ok(())
}

/// The monitor still answers that host. At first the host has the folder of that only monitor, so Ceph says that it is
/// needed.
pub(super) fn on_one_host(site: &Site) -> Result<()> {
    expect::failovers();
    // The working guests migrate away before the host is fenced.
    ["file1", "lun1"].iter().for_each(|vm| site.cluster.watch.migrating(vm));
    let (host, witness) = site.hosts_around("rbd1")?;
    let keyring = site.ceph.admin("ceph auth get client.admin")?;
    host.must(&format!(
        "mkdir -p /etc/ceph /var/lib/ceph/mon/ceph-a/store.db && cd /etc/ceph && echo '{keyring}' >ceph.client.admin.keyring &&
         printf '[global]\\nmon_host={MONITOR}\\n' >ceph.conf"
    ))?;
    set_storage_timeout(site, "1h")?;
    host.must(&format!("iptables --append OUTPUT --protocol tcp --dport {OSD_PORTS} --jump DROP"))?;
    says(witness, "belay status --json", "Ceph cannot do without this host; see: ceph mon ok-to-stop a")?;
    set_storage_timeout(site, "5s")?;
    std::thread::sleep(Duration::from_secs(10));
    let gives_up = format!("{} gives up its VMs", host.name);
    ensure!(!witness.must("belay events --last 200")?.contains(&gives_up), "a host that Ceph needs was fenced");
    site.writes_again("rbd1", || host.must("rm -r /etc/ceph/ceph.* /var/lib/ceph/mon/ceph-a").map(drop))?;
    says(witness, "belay events --last 200", &gives_up)
}

//! A VM of libvirt becomes a VM of the cluster while it runs, and another host starts it with a disk that was attached
//! later.

use super::{PATIENCE, settled};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Guest, Host, expect, until};
use std::time::Instant;

const VM: &str = "lib1";

pub(crate) fn add_and_change(cluster: &Cluster) -> Result<()> {
    expect::boots(&[VM]);
    let before = cluster.processes()?;
    let [first, second, ..] = cluster.lab.hosts() else { anyhow::bail!("this needs two hosts") };
    cluster.lab.add_guest(Guest::new(VM), 8)?;
    first.must(&format!("virsh define /srv/vm/{VM}.xml && virsh autostart {VM} && virsh start {VM}"))?;
    let process = |host: &Host| host.must(&format!("pgrep -f guest={VM},"));
    let running = process(first)?;

    let said = first.must(&format!("belay vm add {VM} --yes"))?;
    ensure!(said.contains("keeps running on this host"), "{said}");
    until("libvirt does not start it with its host any more", PATIENCE, || {
        let started = first.must("virsh list --all --autostart --name").ok()?;
        (!started.lines().any(|name| name == VM)).then_some(())
    })?;
    ensure!(is_defined(first)?, "libvirt would lose its snapshots");
    runs_on(first, first)?;
    ensure!(process(first)? == running, "the VM was started again");

    first.must(&format!("virsh setmaxmem {VM} 65536 --config"))?;
    until("the cluster knows the new size", PATIENCE, || {
        second.must(&format!("belay vm show {VM}")).ok()?.contains("65536").then_some(())
    })?;

    first.must("truncate --size=1M /srv/vm/more.img")?;
    let start = Instant::now();
    first.must(&format!("virsh attach-disk {VM} /srv/vm/more.img vdb --live --config"))?;
    until("the cluster knows the new disk", PATIENCE, || {
        second.must(&format!("belay vm show {VM}")).ok()?.contains("/srv/vm/more.img").then_some(())
    })?;
    eprintln!("   the cluster knows the attached disk after {:.2} s", start.elapsed().as_secs_f64());

    first.must(&format!("belay relocate vm:{VM} --to {}", second.name))?;
    runs_on(first, second)?;
    ensure!(second.must(&format!("virsh dumpxml {VM}"))?.contains("/srv/vm/more.img"), "the new disk is missing");
    ensure!(is_defined(second)?, "libvirt would lose its snapshots");
    until("libvirt defines it only where it runs", PATIENCE, || (!is_defined(first).ok()?).then_some(()))?;

    first.must(&format!("belay disable vm:{VM} && belay vm remove {VM} --yes"))?;
    settled(cluster)?;
    ensure!(cluster.processes()? == before, "another VM was moved or started again");
    Ok(())
}

fn is_defined(host: &Host) -> Result<bool> {
    Ok(host.must("virsh list --all --persistent --name")?.lines().any(|name| name == VM))
}

fn runs_on(asked: &Host, host: &Host) -> Result<()> {
    let shown = || {
        let status = asked.run(&format!("clustat -s vm:{VM}")).ok()?.stdout;
        (status.contains(&host.name) && status.contains("started")).then_some(())
    };
    until(&format!("{VM} is started on {}", host.name), PATIENCE, shown)?;
    host.must(&format!("pgrep -f guest={VM},")).map(drop)
}

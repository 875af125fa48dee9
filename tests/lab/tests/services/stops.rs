//! Stops that leave something behind.

use super::hosts::boots;
use super::stage::{BYSTANDER, FRONT, GATE, PATIENCE, SHOP, Stage, alarm, must, raises, wait};
use anyhow::{Result, ensure};
use belay_lab::shop::{self, DATA, Thing};
use belay_lab::{Host, expect};

/// It stops before the address that contains it, and takes the interface down.
const UNPLUG: &str = r#"<script name="front-gate" file="/usr/local/bin/front-gate"/>"#;

pub(crate) fn interface_down(stage: &Stage) -> Result<()> {
    let fenced = stage.cluster.fenced();
    move_while_unplugged(stage, &format!(r#"<ip address="{FRONT}">{UNPLUG}</ip>"#))?;
    ensure!(stage.cluster.fenced() == fenced, "a host was fenced");
    Ok(())
}

/// The agent answers 0 and leaves the address, so only a fence lets the service move.
pub(crate) fn interface_down_with_ipaddr2(stage: &Stage) -> Result<()> {
    let fenced = stage.cluster.fenced();
    let address = shop::ocf(r#"name="front" agent="IPaddr2""#, &[("ip", FRONT.to_string())], UNPLUG);
    move_while_unplugged(stage, &address)?;
    // No assertion: a later version of the agent may remove the address.
    eprintln!("   hosts fenced because the address stayed: {}", stage.cluster.fenced() - fenced);
    Ok(())
}

/// Relocates a second service, on a host without the first one.
fn move_while_unplugged(stage: &Stage, address: &str) -> Result<()> {
    expect::failovers();
    let (to, lab) = (stage.owner()?, &stage.cluster.lab);
    let from = stage.next(to);
    for host in [from, to] {
        let up = format!("ip address add 10.78.0.{}/24 dev front0 && ip link set front0 up", 11 + host.number);
        must(host, &format!("ip link add front0 type veth peer name front1 && ip link set front1 up && {up}"))?;
    }
    let service = format!(r#"<service name="front" autostart="0">{address}</service>"#);
    stage.configure(&[("</rm>", &format!("{service}</rm>"))])?;
    must(to, &format!("clusvcadm -e front -m {}", from.name))?;
    ensure!(lab.holders(Thing::Address(FRONT))? == [from.name.clone()], "the address is not on {}", from.name);

    must(from, "touch /run/stop-unplugs")?;
    to.run_within(&format!("clusvcadm -r front -m {}", to.name), PATIENCE)?;
    let has_moved = || stage.shown(to, "service:front").ok().filter(|now| *now == (to.name.clone(), "started".into()));
    wait("the service runs on the other host", has_moved)?;
    if from.leader()?.is_some() {
        must(from, "rm /run/stop-unplugs && ip link set front0 up")?;
    }
    ensure!(lab.holders(Thing::Address(FRONT))? == [to.name.clone()], "the address is not only on {}", to.name);

    boots(from)?;
    must(to, "clusvcadm -d front")?;
    stage.configure(&[(&service, "")])?;
    [from, to].into_iter().try_for_each(|host| host.run("ip link delete front0").map(drop))
}

pub(crate) fn hangs(stage: &Stage) -> Result<()> {
    let host = stage.owner()?;
    let (vms, fenced) = (stage.cluster.boots()?, stage.fenced(host));
    with_a_stop_that_hangs(stage, || {
        relocate(stage, host)?;
        wait("the host is fenced", || (stage.fenced(host) > fenced).then_some(()))?;
        stage.serves()?;
        boots(host)
    })?;
    ensure!(stage.cluster.boots()? == vms, "a VM was killed instead of migrated");
    Ok(())
}

/// A frozen VM does not move.
pub(crate) fn hangs_beside_a_vm(stage: &Stage) -> Result<()> {
    let host = stage.owner()?;
    with_a_stop_that_hangs(stage, || {
        must(host, &format!("clusvcadm -Z vm:{BYSTANDER}"))?;
        let vm = stage.cluster.watch.running(BYSTANDER).map(|copy| copy.pid);
        relocate(stage, host)?;
        let text = raises(stage.next(host), "service-not-stopped")?;
        let gives_up = |why: &String| why.contains(BYSTANDER);
        let why = wait("Belay spares the host", || host.must(&format!("belay why {SHOP}")).ok().filter(gives_up))?;
        eprintln!("   {text}\n{why}");
        ensure!(stage.cluster.fenced() == 0, "a host was fenced");
        ensure!(stage.cluster.watch.running(BYSTANDER).map(|copy| copy.pid) == vm, "the VM has ended");
        ensure!(stage.traces()?[0] == [host.name.clone()], "the file system is not only on {}", host.name);
        ensure!(stage.shown(host, SHOP)?.1 == "failed" && alarm(host, "service-not-stopped")?.is_some(), "no alarm");

        // The service goes on by itself when the administrator has removed the rest.
        let remove = format!("rm /run/stop-hangs /run/gate.running && systemctl stop holder; umount {DATA}");
        must(host, &format!("{remove}; clusvcadm -U vm:{BYSTANDER}"))?;
        stage.serves().map(drop)
    })
}

fn relocate(stage: &Stage, host: &Host) -> Result<()> {
    stage.next(host).run_within(&format!("clusvcadm -r {SHOP}"), PATIENCE).map(drop)
}

/// A script does not end, and a process keeps the file system busy. The host also has a VM. Only this scene has short
/// time limits, which a good stop could miss on a busy machine.
fn with_a_stop_that_hangs(stage: &Stage, scene: impl FnOnce() -> Result<()>) -> Result<()> {
    let (host, before) = (stage.owner()?, stage.pids()?);
    let limit = r#" __enforce_timeouts="1"><action name="stop" timeout="2"/>"#;
    let (gate, short_gate) = (GATE, GATE.replace("/>", &format!("{limit}</script>")));
    let (fs, short_fs) = (r#"fstype="ext4"/>"#, format!(r#"fstype="ext4"{limit}</fs>"#));
    let events = format!("belay events --service {SHOP} --last 1000");
    let changes = || anyhow::Ok(must(host, &events)?.matches("its resources were updated to").count());
    let earlier = changes()?;
    stage.configure(&[(gate, &short_gate), (fs, &short_fs)])?;
    wait("the agent has the new limits", || changes().ok().filter(|now| *now > earlier))?;
    if stage.cluster.host_of(BYSTANDER)?.name != host.name {
        must(host, &format!("belay migrate vm:{BYSTANDER} --to {}", host.name))?;
    }
    must(
        host,
        &format!("touch /run/stop-hangs && systemd-run --unit=holder --working-directory={DATA} sleep infinity"),
    )?;
    ensure!(stage.pids()? == before, "new time limits have restarted the service");
    scene()?;
    stage.configure(&[(&short_gate, gate), (&short_fs, fs)])
}

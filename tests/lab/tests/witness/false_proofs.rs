//! A host is cut off from everything but its storage, and is declared off.

use super::{EVENTS, PATIENCE, bring_back, guest_on, refuses, runs_elsewhere, settled, shows};
use anyhow::{Result, ensure};
use belay_lab::bmc::BmcFault;
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::{Host, expect, until};
use std::time::Duration;

const STILL_WRITES: &str = "still writes its heartbeat";

/// Really switches off a host that Belay could not fence, and confirms that.
fn pull_the_plug(cluster: &Cluster, vm: &str, host: &Host) -> Result<()> {
    ensure!(cluster.host_of(vm)?.name == host.name, "the guest has not kept running");
    host.power_cut()?;
    let confirm = format!("belay ack-fence {} --yes-i-am-sure", host.name);
    until("the confirmation is accepted", PATIENCE, || cluster.host("h1").ok()?.must(&confirm).ok())?;
    runs_elsewhere(cluster, vm, host)
}

pub(super) fn true_proofs(cluster: &Cluster) -> Result<()> {
    let (first, host) = (cluster.host("h1")?, cluster.host("h2")?);
    let vm = guest_on(cluster, host)?;
    host.power_cut()?;
    runs_elsewhere(cluster, &vm, host)?;
    shows(first, EVENTS, "h2 is silent everywhere")?;
    bring_back(cluster, host)?;
    let vm = guest_on(cluster, host)?;
    host.cut_link()?;
    runs_elsewhere(cluster, &vm, host)?;
    // A boot that has had no quorum writes no heartbeat, which would raise an alarm.
    host.power_on()?;
    host.wait_booted(PATIENCE)?;
    std::thread::sleep(Duration::from_secs(5));
    host.must("systemctl is-active belay-witness")?;
    ensure!(!first.must("belay status")?.contains("fenced-host-writes"));
    host.heal_link()?;
    settled(cluster)
}

/// The BMC says that its host is off, and does nothing, so the host has to hand over. `repair` runs before the host returns.
pub(super) fn wrong_bmc(cluster: &Cluster, repair: impl FnOnce() -> Result<()>) -> Result<()> {
    let (first, host) = (cluster.host("h1")?, cluster.host("h3")?);
    let vm = cluster.watch.on("h3").into_iter().next().map_or_else(|| guest_on(cluster, host), |copy| Ok(copy.vm))?;
    expect::alarms(&["fence-method-wrong"]);
    cluster.lab.set_habit(host, Some(BmcFault::TooEarly(Duration::from_secs(3600))));
    host.cut_link()?;
    shows(first, "belay status", "cut off, and still writes to the storage")?;
    shows(first, EVENTS, "h3 still writes to the storage, although method power says that it is off")?;
    eprint!("{}", first.must("belay status")?);
    shows(first, EVENTS, "h3 has confirmed through the storage that its services have stopped")?;
    runs_elsewhere(cluster, &vm, host)?;
    cluster.lab.set_habit(host, None);
    repair()?;
    bring_back(cluster, host)
}

/// The heartbeat also outlasts `belayd`, and a restart of the service that writes it.
pub(super) fn administrator(cluster: &Cluster) -> Result<()> {
    let (first, host) = (cluster.host("h1")?, cluster.host("h4")?);
    let vm = guest_on(cluster, host)?;
    host.silence_bmc(true)?;
    host.cut_link()?;
    // Its daemon would hand the guest over.
    host.must("systemctl stop belayd")?;
    shows(first, EVENTS, "could not fence h4")?;
    shows(first, &format!("belay why vm:{vm}"), "is in an unknown state on h4")?;
    refuses(host, "belay vm permit web1 --yes-i-am-sure --ignore-running-hosts", "still write their heartbeats")?;
    refuses(first, "belay node remove h4 --yes", STILL_WRITES)?;
    refuses(first, "belay ack-fence h4 --yes-i-am-sure", STILL_WRITES)?;
    host.must("systemctl stop corosync && systemctl restart belay-witness")?;
    for option in ["--ignore-ping", "--storage-cut-off"] {
        refuses(first, &format!("belay ack-fence h4 --yes-i-am-sure {option}"), STILL_WRITES)?;
    }
    pull_the_plug(cluster, &vm, host)?;
    bring_back(cluster, host)
}

/// A named pipe accepts all that a watchdog does, and resets nothing. A daemon that outlives its watchdog kills its
/// guests, so it is stopped too.
pub(super) fn watchdog(cluster: &Cluster) -> Result<()> {
    let (first, host) = (cluster.host("h1")?, cluster.host("h2")?);
    let vm = guest_on(cluster, host)?;
    for host in cluster.lab.hosts() {
        host.must("mkfifo /dev/watchdog && systemd-run --unit=device sh -c 'exec cat <>/dev/watchdog >/dev/null'")?;
    }
    cluster.configure(first, "s/<fence_daemon/& watchdog=\"always\" ride_out=\"0\"/")?;
    shows(first, EVENTS, "h2 resets itself")?;
    expect::alarms(&["fence-method-wrong"]);
    host.silence_bmc(true)?;
    host.cut_link()?;
    host.must("systemctl kill --signal=STOP belayd && systemctl mask --runtime belayd")?;
    shows(first, EVENTS, "h2 still writes to the storage, although its watchdog should have reset it")?;
    pull_the_plug(cluster, &vm, host)?;
    cluster.configure(first, "s/ watchdog=\"always\" ride_out=\"0\"//")?;
    bring_back(cluster, host)
}

/// h4 leaves and becomes a new cluster, so this is the last scene.
pub(super) fn restore(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h4")?;
    host.must("belay backup /root/lab.belay")?;
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    // The hand-written corosync.conf of the others still names h4, and the new cluster cannot fence its only host.
    expect::alarms(&["corosync-conf-differs", "failover-at-risk"]);
    host.must("belay leave --yes && belay init --yes --no-bmc")?;
    let restore = "belay restore /root/lab.belay --dry-run";
    refuses(host, &format!("{restore} --ignore-old-hosts"), "a host of the old cluster still writes its heartbeat")?;
    host.must(&format!("{restore} --disabled"))?;
    // A backup of 0.3.0 names no witness.
    host.must(
        r#"python3 -c '
import hashlib, json
saved = json.loads(open("/root/lab.belay").read().split("\n", 1)[1])
del saved["witnesses"]
text = json.dumps(saved)
open("/root/lab.belay", "w").write(f"belay-backup 1 {hashlib.sha256(text.encode()).hexdigest()}\n{text}")'"#,
    )?;
    refuses(host, restore, &format!("hosts of another cluster write heartbeats to {SHARED}"))
}

//! Ceph's blocklist behind BMCs that do not answer, with a real Ceph.

use anyhow::{Context, Result, ensure};
use belay_lab::ceph::{Ceph, MONITOR};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::thread::BASE;
use belay_lab::{Guest, Host, expect, until};
use libtest_mimic::Trial;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(180);
const VICTIM: &str = "10.77.0.13";

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("blocklist", Site::boot)
        .after_each(|site, _| site.cluster.check_guests())
        .step("one command sets it up, and doctor names the VM that it does not cover", set_up)
        .scene("a host loses power together with its BMC", power_loss)
        .scene("a host that is cut off writes no more until it has rebooted", cut_off)
        .scene("the agent refuses another cluster, a weak key and a foreign address", refusals)
        .tests()
}

struct Site {
    cluster: Cluster,
    ceph: Ceph,
}

impl Site {
    fn boot() -> Result<Self> {
        let (hosts, mut started) = (["h1", "h2", "h3"].map(|name| (name, "off")), None);
        let cluster = Cluster::boot_after("debug", &hosts, &["file1", "rbd1"].map(Guest::new), |lab| {
            let ceph = started.insert(Ceph::start(lab)?);
            // A guest that writes then shows that the old client was evicted, and has not merely timed out.
            ceph.admin("ceph config set osd osd_client_watch_timeout 3600")?;
            ceph.take_disk(lab, "rbd1")?;
            // A blocklisted copy pauses at its first error. Otherwise it would go on printing to the serial log of its
            // successor.
            ceph.admin(&format!("sed -i \"s/<driver /&error_policy='stop' /\" {BASE}/shared/rbd1.xml")).map(drop)
        })?;
        Ok(Self { cluster, ceph: started.context("no Ceph")? })
    }

    /// Waits until h3 takes VMs, and lets it run only the one on Ceph. Returns h1 and h3.
    fn prepare_victim(&self) -> Result<(&Host, &Host)> {
        let (first, victim) = (self.cluster.host("h1")?, self.cluster.host("h3")?);
        for (vm, host) in [("file1", "h1"), ("rbd1", "h3")] {
            self.cluster.watch.migrating(vm);
            until(&format!("{vm} runs on {host}"), PATIENCE, || {
                first.run_within(&format!("belay migrate {vm} --to {host}"), PATIENCE).ok()?;
                self.cluster.watch.running(vm).filter(|copy| copy.host == host)
            })?;
            self.cluster.watch.migrated(vm);
        }
        Ok((first, victim))
    }

    fn is_blocked(&self) -> Result<bool> {
        Ok(self.ceph.admin("ceph osd blocklist ls")?.contains(&format!("{VICTIM}:0/0 ")))
    }

    fn boot_victim(&self, victim: &Host) -> Result<()> {
        ensure!(self.is_blocked()?, "the entry is gone before the boot");
        victim.silence_bmc(false)?;
        victim.power_on()?;
        self.cluster.settled(&Vec::from_iter(self.cluster.lab.hosts()), PATIENCE)?;
        self.prepare_victim()?;
        ensure!(!self.is_blocked()?, "the entry has outlasted the boot");
        Ok(())
    }
}

fn says(host: &Host, command: &str, text: &str) -> Result<String> {
    let output = || host.run_within(command, PATIENCE).map(|it| it.stdout).unwrap_or_default();
    Ok(until(text, PATIENCE, || Some(output()).filter(|said| said.contains(text))).with_context(output)?.0)
}

fn set_up(site: &Site) -> Result<()> {
    site.cluster.settled(&Vec::from_iter(site.cluster.lab.hosts()), PATIENCE)?;
    let (first, _) = site.prepare_victim()?;
    first.must("belay vm set rbd1 path= --yes && belay vm set file1 path= --yes")?;
    // The gap of file1 must be reported below, although the risk was accepted before.
    first.must("belay fence-device fallback none --yes")?;
    let command = "belay fence-device fallback ceph";
    says(first, &format!("{command} --yes 2>&1"), "the key of client.admin")?;
    let admin = site.ceph.admin("ceph auth get-key client.admin")?;
    first.must(&format!("printf '[global]\\nmon_host={MONITOR}\\nkey={admin}\\n' >/etc/ceph/ceph.conf"))?;
    first.must(&format!("{command} --dry-run && ! ceph auth get client.belay-fence"))?;
    says(first, &format!("{command} --alias h2 --yes 2>&1"), "h2 does not resolve to a monitor")?;
    let said = first.must(&format!("{command} --yes 2>&1"))?;
    eprintln!("{said}");
    // The new devices are untested, and the command rightly says so.
    let warns = said.lines().any(|line| line.contains("warning") && !line.contains("never fenced so far"));
    ensure!(!warns && !said.contains(&site.ceph.admin("ceph auth get-key client.belay-fence")?));
    says(first, &format!("{command} --yes"), "no change")?;
    says(first, "belay check --protected | grep h3", "with these devices; to test them")?;
    eprintln!("{}", says(first, "belay doctor", "no proof, because vm:file1")?);
    first
        .must("belay simulate --fail h1 | grep 'no proof' && ! belay simulate --fail h3 | grep 'loss of power'")
        .map(drop)
}

fn power_loss(site: &Site) -> Result<()> {
    let ((first, victim), lab) = (site.prepare_victim()?, &site.cluster.lab);
    let boots = lab.boots("rbd1")?;
    victim.silence_bmc(true)?;
    let cut = Instant::now();
    victim.power_cut()?;
    until("rbd1 writes again", PATIENCE, || lab.writes_after("rbd1", boots).then_some(()))?;
    eprintln!("   rbd1 writes after {:.2} s\n{}", cut.elapsed().as_secs_f64(), first.must("belay events --last 15")?);
    says(first, "belay status", "fenced by Ceph's blocklist")?;
    site.boot_victim(victim)?;
    // The BMC has failed, so it is as untested as before.
    says(first, "belay check --protected | grep h3", "never fenced so far").map(drop)
}

/// The host still reaches Ceph, so only the blocklist stops its guest.
fn cut_off(site: &Site) -> Result<()> {
    expect::boots(&["rbd1"]);
    let ((first, victim), lab) = (site.prepare_victim()?, &site.cluster.lab);
    let key = site.ceph.admin("ceph auth get-key client.vm")?;
    let write = format!("rados --mon-host {MONITOR} --id vm --key {key} --pool vms put probe /etc/hostname");
    victim.must(&write)?;
    let boots = lab.boots("rbd1")?;
    // The old QEMU lives on beside the new one. The guest's counter would still show a second writer.
    site.cluster.watch.migrating("rbd1");
    victim.silence_bmc(true)?;
    victim.must("for to in 11 12; do ip route add blackhole 10.77.0.$to; done")?;
    until("rbd1 writes again", PATIENCE, || lab.writes_after("rbd1", boots).then_some(()))?;
    victim.must("for to in 11 12; do ip route del blackhole 10.77.0.$to; done")?;
    says(first, "belay status", "is back without a restart")?;
    until("the old copy is gone", PATIENCE, || site.cluster.watch.on("h3").is_empty().then_some(()))?;
    ensure!(!victim.run(&write)?.ok(), "a new client on the fenced host can write");
    // A lost host that may still have a copy would be fenced again, and its BMC could switch it off while it boots.
    says(first, "belay events --last 100", "the copy on h3 is gone")?;
    victim.power_cut()?;
    says(first, "belay status", "2 of 3 members online")?;
    site.boot_victim(victim)
}

fn refusals(site: &Site) -> Result<()> {
    let (fsid, key) = (site.ceph.admin("ceph fsid")?, site.ceph.admin("ceph auth get-key client.belay-fence")?);
    let usual = format!("monitors={MONITOR} fsid={} login=belay-fence passwd={key} addresses=192.0.2.7", fsid.trim());
    let weak = format!("action=status login=vm passwd={}", site.ceph.admin("ceph auth get-key client.vm")?);
    // This entry expires after an hour, so it is no proof, and the agent has to replace it.
    site.ceph.admin("ceph osd blocklist add 192.0.2.7")?;
    site.ceph.admin("ceph osd blocklist range add 198.51.100.0/24")?;
    for (options, status, reason) in [
        ("action=on addresses=10.77.0.12,198.51.100.7", 0, ""),
        ("action=status", 0, ""),
        ("action=off addresses=192.0.2.7,2001:db8::7", 0, ""),
        ("action=status", 2, ""),
        ("action=on", 1, "not an address of this host"),
        ("action=off fsid=other", 1, "another Ceph cluster"),
        ("action=off addresses=", 1, "no address"),
        (&weak, 1, "access denied"),
    ] {
        let said = site.cluster.host("h2")?.run(&format!("printf '%s\\n' {usual} {options} | fence_belay_ceph"))?;
        ensure!(said.code == Some(status) && said.stderr.contains(reason), "{options}: {said:?}");
        ensure!(said.stdout.contains("Status: OFF") == (status == 2), "{options}: {said:?}");
    }
    site.ceph.admin("ceph osd blocklist range add 10.77.0.12/32")?;
    let unfence = format!("printf '%s\\n' {usual} action=on addresses=10.77.0.12 | fence_belay_ceph");
    let said = site.cluster.host("h2")?.run(&unfence)?;
    ensure!(said.code == Some(1) && said.stderr.contains("ceph osd blocklist range rm 10.77.0.12/32"), "{said:?}");
    site.ceph.admin("ceph osd blocklist range rm 10.77.0.12/32").map(drop)
}

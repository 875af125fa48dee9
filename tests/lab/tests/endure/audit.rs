//! The audits after a round. They take their facts from the kernel, the guests and the hosts' files, and compare Belay's
//! status with those.

use super::site::{ADDRESS, Site};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::shop::Thing;
use belay_lab::{Host, until};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How often an audit says what it is waiting for, because a violation shows only after ten minutes.
const REPORT_EVERY: Duration = Duration::from_secs(60);

/// What a round may have cost. Hosts are given by their numbers.
#[derive(Debug, Default)]
pub(super) struct Excused {
    /// When the round began.
    pub(super) since: Option<Instant>,
    /// These may have lost their power, and each guest that they had may boot.
    pub(super) lost_hosts: BTreeSet<usize>,
    /// These may have rebooted, without a guest.
    pub(super) rebooted_hosts: BTreeSet<usize>,
    /// The hosts whose `belayd` may have restarted.
    pub(super) daemons: BTreeSet<usize>,
    /// Some hosts may still have the last release, which is an alarm.
    pub(super) older_hosts: bool,
    /// The service may have lost its link five times in a row, and the alarm about that stands for ten minutes.
    pub(super) failing_service: bool,
    /// These may boot.
    pub(super) guests: BTreeSet<String>,
    /// An edit of this VM in libvirt may wait for the administrator's decision.
    pub(super) undecided_edit: Option<String>,
    /// `virsh migrate` may have taken this VM to a host that was lost before it could report that.
    pub(super) unreported_arrival: Option<String>,
}

/// The facts before a round.
pub(super) struct Before {
    /// Each guest, and how often it had booted.
    boots: Vec<(String, usize)>,
    /// The boot id of each host, and the process of its `belayd`.
    lives: Vec<(String, Option<i32>)>,
}

impl Before {
    pub(super) fn take(site: &Site, vms: &[&str]) -> Result<Self> {
        let boots = vms.iter().map(|vm| Ok(((*vm).to_owned(), site.cluster.lab.boots(vm)?)));
        Ok(Self { boots: boots.collect::<Result<_>>()?, lives: site.hosts().iter().map(life).collect::<Result<_>>()? })
    }

    fn vms(&self) -> impl Iterator<Item = &str> {
        self.boots.iter().map(|(vm, _)| vm.as_str())
    }

    /// Names the guests and the hosts that have booted since.
    pub(super) fn losses(&self, site: &Site) -> Result<String> {
        let now = Self::take(site, &Vec::from_iter(self.vms()))?;
        let guests = self.boots.iter().zip(&now.boots).filter(|(old, new)| old != new).map(|(old, _)| old.0.as_str());
        let hosts = site.hosts().iter().filter(|host| self.lives[host.number].0 != now.lives[host.number].0);
        Ok(format!("boots: [{}]", Vec::from_iter(hosts.map(|host| host.name.as_str()).chain(guests)).join(", ")))
    }
}

fn life(host: &Host) -> Result<(String, Option<i32>)> {
    Ok((host.must("cat /proc/sys/kernel/random/boot_id")?, Cluster::daemon(host)?))
}

/// Runs all audits. Those that wait for the cluster to recover fail after `patience`.
pub(super) fn all(site: &Site, before: &Before, excused: &Excused, patience: Duration) -> Result<()> {
    let recovers = || {
        excused.unreported_arrival.iter().try_for_each(|vm| eventually(patience, || runs_again(site, vm)))?;
        guests_write(site, before, patience)?;
        eventually(patience, || site.hosts().iter().try_for_each(|host| status_is_true(site, before, &status(host)?)))?;
        eventually(patience, || site.hosts().iter().try_for_each(|host| no_alarm(host, excused)))?;
        // A VM may have moved back meanwhile.
        guests_write(site, before, patience)
    };
    let recovered = recovers()
        .with_context(|| site.hosts().iter().find_map(|host| host.must("belay status").ok()).unwrap_or_default());
    // A second writer explains more than anything that follows from it.
    data_is_safe(site).and(recovered)?;
    no_needless_boot(site, before, excused)?;
    eventually(patience, || same_configuration(site))?;
    site.hosts().iter().try_for_each(no_internal_error)?;
    eventually(patience, || site.hosts().iter().try_for_each(|host| site.growth.borrow_mut().check(host)))
}

fn eventually(patience: Duration, mut check: impl FnMut() -> Result<()>) -> Result<()> {
    let (mut last, mut report_at) = (Ok(()), Instant::now() + REPORT_EVERY);
    let _ = until("the audit passes", patience, || {
        last = check();
        if let Err(error) = &last
            && Instant::now() > report_at
        {
            eprintln!("   still waiting: {:.400}", format!("{error:#}"));
            report_at += REPORT_EVERY;
        }
        last.as_ref().ok().copied()
    });
    last
}

/// Fails until the VM runs, and helps if Belay thinks that it may have left the cluster. libvirt does not tell the source
/// where a VM went. Without the target's report, a start could therefore make a second copy (S1).
fn runs_again(site: &Site, vm: &str) -> Result<()> {
    let host = &site.hosts()[0];
    if site.cluster.watch.running(vm).is_some() {
        return Ok(());
    }
    if status(host)?["alarm_details"].as_array().into_iter().flatten().any(|it| it["name"] == "vm-left-cluster") {
        eprintln!("   the administrator knows that {vm} has not left the cluster");
        host.must(&format!("belay disable {vm} && belay enable {vm}"))?;
    }
    anyhow::bail!("{vm} does not run")
}

/// Each disk and the virtual IP have had one user at a time, and no guest has lost a write.
pub(super) fn data_is_safe(site: &Site) -> Result<()> {
    site.cluster.check_guests().and_then(|()| site.holders.check()).map(drop)
}

pub(super) fn guests_write(site: &Site, before: &Before, patience: Duration) -> Result<()> {
    let written = |vm| site.cluster.lab.history(vm).ok()?.last().map(|boot| boot.counter + boot.writes);
    let marks = Vec::from_iter(before.vms().map(|vm| (vm, written(vm).unwrap_or(0) + 1)));
    eventually(patience, || {
        site.hosts().iter().for_each(|host| drop(host.leader()));
        let silent = marks.iter().find(|(vm, mark)| written(vm).is_none_or(|now| now <= *mark));
        silent.map_or(Ok(()), |(vm, _)| anyhow::bail!("{vm} does not write to its disk"))
    })
}

pub(super) fn status(host: &Host) -> Result<Value> {
    serde_json::from_str(&host.must("belay status --json")?).with_context(|| format!("the status on {}", host.name))
}

/// All hosts are online, and each VM and the service is started, and serving, where it really is.
pub(super) fn status_is_true(site: &Site, before: &Before, status: &Value) -> Result<()> {
    let list = |name: &str| status[name].as_array().cloned().unwrap_or_default();
    let online = list("members").iter().filter(|host| host["online"] == true && host["mode"] == "active").count();
    ensure!(status["quorate"] == true && online == site.hosts().len(), "only {online} hosts are active members");
    let vms = before
        .vms()
        .map(|vm| (format!("vm:{vm}"), Vec::from_iter(site.cluster.watch.running(vm).map(|copy| copy.host))));
    for (name, places) in vms.chain([("service:shop".to_owned(), site.cluster.lab.holders(Thing::Address(ADDRESS))?)]) {
        let shown = list("services").into_iter().find(|service| service["name"] == name).unwrap_or_default();
        let is_true =
            places == [format!("h{}", shown["owner"])] && shown["state"] == "started" && shown["serving"] == "yes";
        ensure!(is_true, "{name} is on {places:?}, but the status says {shown}");
        // It is about to migrate back.
        ensure!(shown["home"].is_null(), "{name} has not returned: {shown}");
        if let (Some(vm), [host]) = (name.strip_prefix("vm:"), places.as_slice()) {
            let listed = site.cluster.host(host)?.must("virsh list --name")?;
            ensure!(listed.lines().any(|line| line == vm), "libvirt on {host} does not know that {vm} runs");
        }
    }
    Ok(())
}

pub(super) fn no_alarm(host: &Host, excused: &Excused) -> Result<()> {
    let status = status(host)?;
    let mut alarms = status["alarm_details"].as_array().context("the status has no alarms")?.iter();
    let is_excused = |alarm: &Value| match alarm["name"].as_str() {
        Some("host-is-older") => excused.older_hosts,
        Some("service-keeps-failing") => excused.failing_service,
        _ => false,
    };
    let Some(alarm) = alarms.find(|alarm| !is_excused(alarm)) else { return Ok(()) };
    if let Some(vm) = &excused.undecided_edit
        && alarm["name"] == "definition-differs"
    {
        eprintln!("   the administrator decides on their edit: {:.400}", alarm.to_string());
        host.must(&format!("belay vm adopt {vm} --yes || belay vm revert {vm}"))?;
    }
    anyhow::bail!("an alarm stands on {}: {alarm}", host.name)
}

pub(super) fn no_needless_boot(site: &Site, before: &Before, excused: &Excused) -> Result<()> {
    let mut lost = BTreeSet::new();
    for (host, old) in site.hosts().iter().zip(&before.lives) {
        let (new, number) = (life(host)?, &host.number);
        if new.0 != old.0 {
            ensure!(
                excused.lost_hosts.contains(number) || excused.rebooted_hosts.contains(number),
                "{} has booted",
                host.name
            );
        } else {
            ensure!(new.1 == old.1 || excused.daemons.contains(number), "belayd on {} has restarted", host.name);
        }
        lost.extend(excused.lost_hosts.contains(number).then_some(&host.name));
    }
    for (vm, boots) in &before.boots {
        let mut copies = site.cluster.watch.history(vm).into_iter().filter(|copy| Some(copy.last) >= excused.since);
        let is_excused = excused.guests.contains(vm) || copies.any(|copy| lost.contains(&copy.host));
        ensure!(is_excused || site.cluster.lab.boots(vm)? == *boots, "{vm} has booted");
    }
    Ok(())
}

pub(super) fn same_configuration(site: &Site) -> Result<()> {
    let files = site.hosts().iter().map(|host| host.must("sha256sum /etc/cluster/cluster.conf"));
    ensure!(files.collect::<Result<BTreeSet<_>>>()?.len() == 1, "the hosts have different files cluster.conf");
    Ok(())
}

/// No program of Belay has panicked, and no guard has had to undo a decision.
pub(super) fn no_internal_error(host: &Host) -> Result<()> {
    let found = host.run(
        "journalctl --quiet --cursor-file=/root/audited --unit='belay*' --output=cat | grep 'panicked at'; \
         journalctl --quiet --output=cat BELAY_KIND=guard",
    )?;
    ensure!(found.stdout.is_empty(), "an internal error on {}: {}", host.name, found.stdout);
    Ok(())
}

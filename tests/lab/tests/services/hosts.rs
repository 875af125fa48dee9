//! The host of the service fails or reboots.

use super::stage::{BYSTANDER, DEPENDANT, PATIENCE, SHOP, Stage, must, wait};
use anyhow::{Result, ensure};
use belay_lab::guest::SHARED;
use belay_lab::shop::DATA;
use belay_lab::{Host, expect};

pub(crate) fn power_cut(stage: &Stage) -> Result<()> {
    let (host, crashes) = (stage.owner()?, crashes(stage)?);
    must(host, &format!("echo only in the cache >{DATA}/unflushed"))?;
    host.power_cut()?;
    let heir = stage.serves()?;
    ensure!(self::crashes(stage)? == crashes + 1, "PostgreSQL has not noticed the power cut");
    // No assertion: the kernel may write at any time.
    let is_lost = !heir.run(&format!("test -s {DATA}/unflushed"))?.ok();
    eprintln!("   a write without fsync {}", if is_lost { "is lost, as on a real host" } else { "has survived" });
    boots(host)
}

/// The host still reaches the device, and has it mounted until it is fenced or has stopped the service.
pub(crate) fn cut_cable(stage: &Stage) -> Result<()> {
    expect::failovers();
    let host = stage.owner()?;
    let fenced = stage.fenced(host);
    host.cut_link()?;
    let heir = stage.serves()?;
    ensure!(heir.name != host.name && stage.fenced(host) > fenced, "{} was not fenced", host.name);
    host.heal_link()?;
    boots(host)
}

pub(crate) fn reboot(stage: &Stage) -> Result<()> {
    let (host, crashes, fenced) = (stage.owner()?, crashes(stage)?, stage.cluster.fenced());
    let (leader, boots) = (host.leader()?, stage.cluster.boots()?);
    must(host, "systemctl reboot")?;
    wait("the host boots again", || host.leader().ok()?.filter(|now| Some(*now) != leader))?;
    host.wait_booted(PATIENCE)?;
    stage.serves()?;
    // The daemon has handed the service over before it ended.
    let journal = must(host, "journalctl --unit=belayd --boot=-1 --output=cat")?;
    let after = journal.rsplit_once("this host is shutting down: leaving").map_or("", |(_, after)| after);
    ensure!(after.contains(&format!("{SHOP} starting on")), "the service has not moved first: {after}");
    ensure!(self::crashes(stage)? == crashes, "PostgreSQL was killed");
    ensure!(stage.cluster.fenced() == fenced && stage.cluster.boots()? == boots, "a host or a VM has ended");
    Ok(())
}

/// The start of the service waits at its last resource, so that a VM which did not wait for it would overtake it.
pub(crate) fn power_failure(stage: &Stage) -> Result<()> {
    let (first, watch) = (&stage.hosts()[0], &stage.cluster.watch);
    must(first, &format!("touch {SHARED}/start-waits"))?;
    // No host may outlive the others long enough to recover anything.
    stage.hosts().iter().try_for_each(|host| host.freeze(true))?;
    stage.hosts().iter().try_for_each(Host::power_cut)?;
    let copies = watch.history(DEPENDANT).len();
    stage.cluster.lab.power_on()?;
    stage.client.is_served(PATIENCE)?;
    wait("the other VM starts", || watch.running(BYSTANDER))?;
    stage.comes_to(first, SHOP, "starting")?;
    ensure!(watch.history(DEPENDANT).len() == copies, "{DEPENDANT} has started before its storage");
    must(first, &format!("rm {SHARED}/start-waits")).map(drop)
}

pub(crate) fn boots(host: &Host) -> Result<()> {
    host.power_on()?;
    host.wait_booted(PATIENCE).map(drop)
}

/// How often PostgreSQL has found that it was not shut down. Its log has no `fsync`.
fn crashes(stage: &Stage) -> Result<usize> {
    let log = must(stage.owner()?, &format!("sync {DATA}/db/log && cat {DATA}/db/log"))?;
    Ok(log.matches("automatic recovery in progress").count())
}

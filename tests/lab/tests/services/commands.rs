//! The commands of an administrator.

use super::stage::{DEPENDANT, SHOP, Stage, clears, must, refused, wait};
use anyhow::{Result, ensure};
use belay_lab::expect;
use belay_lab::shop::{ADDRESS, Program};

pub(crate) fn show_and_move(stage: &Stage) -> Result<()> {
    let from = stage.owner()?;
    let (to, boots) = (stage.next(from), stage.cluster.boots()?);
    // As in rgmanager, a name without a kind is that of a service.
    must(from, &format!("clusvcadm -r shop -m {}", to.name))?;
    ensure!(stage.owner()?.name == to.name, "the service has not moved");
    must(from, "! pgrep --list-full 'nginx|postgres'")?;
    let why = || must(stage.next(to), &format!("belay why {SHOP}")).ok();
    wait("the third host knows of it", || why().filter(|why| why.contains(&format!("started on {}", to.name))))?;

    let (_, before) = stage.pids()?;
    must(from, &format!("clusvcadm -R {SHOP}"))?;
    let (host, after) = stage.pids()?;
    ensure!(host == to.name && before.iter().all(|pid| !after.contains(pid)), "no restart in place: {host} {after:?}");
    ensure!(stage.cluster.boots()? == boots, "a VM was started again");
    Ok(())
}

pub(crate) fn freeze_and_stop(stage: &Stage) -> Result<()> {
    expect::boots(&[DEPENDANT]);
    let (host, before) = (stage.owner()?, stage.pids()?);
    must(host, &format!("clusvcadm -Z {SHOP}"))?;
    Program::Nginx.kill(host)?;
    refused(host, &format!("clusvcadm -r {SHOP}"))?;
    must(host, "while systemctl is-active nginx; do sleep 0.1; done; sleep 1; ! systemctl is-active nginx")?;
    ensure!(
        stage.owner()?.name == before.0 && Program::Postgres.pid(host)? == before.1[1],
        "a frozen service has recovered"
    );
    must(host, &format!("clusvcadm -U {SHOP}"))?;
    stage.serves()?;

    let shutdowns = stage.cluster.lab.shutdowns(DEPENDANT)?;
    must(host, &format!("clusvcadm -s {SHOP}"))?;
    ensure!(stage.cluster.lab.shutdowns(DEPENDANT)? == shutdowns + 1, "{DEPENDANT} was not shut down first");
    stage.comes_to(host, SHOP, "stopped")?;
    stage.is_nowhere()?;
    sampler_sees_two_hosts(stage)?;
    must(host, &format!("clusvcadm -e {SHOP} -m {}", stage.next(host).name))?;
    ensure!(stage.owner()?.name == stage.next(host).name, "it has started on another host");
    Ok(())
}

/// Without this, a sampler that sees nothing would pass all scenes.
fn sampler_sees_two_hosts(stage: &Stage) -> Result<()> {
    stage.holders.check()?;
    let on_two = |verb: &str| {
        let command = format!("ip address {verb} {ADDRESS}/32 dev lo");
        stage.hosts()[..2].iter().try_for_each(|host| must(host, &command).map(drop))
    };
    on_two("add")?;
    wait("the sampler sees the address twice", || stage.holders.check().err())?;
    let names_both = |text: &String| {
        stage.hosts()[..2].iter().all(|it| text.contains(&format!("{} may be using its IP address", it.name)))
    };
    for host in stage.hosts() {
        wait("both hosts report it", || must(host, "belay status --json").ok().filter(names_both))?;
    }
    on_two("del")?;
    // A sample may have begun before.
    let samples = wait("the sampler sees it nowhere", || stage.holders.check().ok())?;
    wait("the next sample", || stage.holders.check().ok().filter(|now| *now > samples + 1))?;
    stage.hosts().iter().try_for_each(|host| clears(host, "resource-unmanaged"))
}

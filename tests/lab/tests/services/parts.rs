//! Single resources fail or change.

use super::stage::{SHOP, Stage, clears, must, raises, wait};
use anyhow::{Result, ensure};
use belay_lab::Host;
use belay_lab::shop::Program;

/// The whole service restarts where it is.
pub(crate) fn killed(stage: &Stage, program: Program) -> Result<()> {
    let (host, (_, before)) = (stage.owner()?, stage.pids()?);
    program.kill(host)?;
    stage.serves()?;
    let (now, after) = stage.pids()?;
    ensure!(now == host.name && before.iter().all(|pid| !after.contains(pid)), "no restart in place: {now} {after:?}");
    Ok(())
}

const SUBTREES: &str = r#"<systemd name="idle@cache" __independent_subtree="1"><systemd name="idle@worker"/></systemd><systemd name="idle@report" __independent_subtree="2"/>"#;

/// nginx and PostgreSQL keep their processes through all of this.
pub(crate) fn subtrees(stage: &Stage) -> Result<()> {
    let (host, before) = (stage.owner()?, stage.pids()?);
    stage.configure(&[("</service>", &format!("{SUBTREES}</service>"))])?;
    let (cache, worker, report) = (runs(host, "cache", 0)?, runs(host, "worker", 0)?, runs(host, "report", 0)?);

    must(host, &format!("kill -KILL {worker}"))?;
    let (cache, worker) = (runs(host, "cache", cache)?, runs(host, "worker", worker)?);
    ensure!(pid(host, "report")? == report, "a resource outside of the subtree was restarted");

    must(host, &format!("kill -KILL {report}"))?;
    let text = raises(stage.next(host), "service-partial")?;
    ensure!(text.contains("idle@report") && pid(host, "report")? == 0, "{text}");
    must(stage.next(host), &format!("clusvcadm -c {SHOP}"))?;
    let report = pid(host, "report")?;
    ensure!(report != 0, "clusvcadm -c has not started it");
    clears(host, "service-partial")?;

    stage.configure(&[("idle@worker", "idle@other")])?;
    runs(host, "other", 0)?;
    must(host, &format!("test ! -e /proc/{worker}"))?;
    ensure!([pid(host, "cache")?, pid(host, "report")?] == [cache, report], "the change has restarted others");

    stage.configure(&[(&SUBTREES.replace("idle@worker", "idle@other"), "")])?;
    wait("the removed resources stop", || host.must("! pgrep --exact --full '/bin/sleep infinity'").ok())?;
    ensure!(stage.pids()? == before, "nginx or PostgreSQL was restarted");
    Ok(())
}

fn pid(host: &Host, instance: &str) -> Result<i32> {
    Ok(must(host, &format!("systemctl show --property=MainPID --value idle@{instance}"))?.trim().parse()?)
}

/// Waits for a process other than `old`.
fn runs(host: &Host, instance: &str, old: i32) -> Result<i32> {
    wait(&format!("idle@{instance} starts"), || pid(host, instance).ok().filter(|pid| ![0, old].contains(pid)))
}

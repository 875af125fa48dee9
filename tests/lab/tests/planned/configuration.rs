//! A change of the configuration on one host reaches all hosts, and touches no other VM.

use super::{PATIENCE, settled};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Guest, Host, until};
use std::time::Instant;

const FILE: &str = "/etc/cluster/cluster.conf";

pub(crate) fn change(cluster: &Cluster) -> Result<()> {
    let before = cluster.processes()?;
    let [first, .., last] = cluster.lab.hosts() else { anyhow::bail!("this needs two hosts") };
    last.must(&format!("chown root:daemon {FILE} && chmod 640 {FILE}"))?;

    cluster.lab.add_guest(Guest::new("new1"), 9)?;
    let start = Instant::now();
    first.must("belay vm add new1 path=/srv/vm --yes")?;
    same_everywhere(cluster, "new1", true)?;
    eprintln!("   the new configuration is on all hosts after {:.2} s", start.elapsed().as_secs_f64());
    let rights = last.must(&format!("stat --format='%G %a' {FILE}"))?;
    ensure!(rights.trim() == "daemon 640", "the file has other rights now: {rights}");
    runs(last, true)?;

    // The administrator of the Cluster Suite edits the file, and puts it into force on all hosts.
    last.must("clusvcadm -d vm:new1")?;
    runs(last, false)?;
    last.must(&format!("sed --in-place '/<vm name=\"new1\"/d' {FILE}"))?;
    until("the edit is an alarm", PATIENCE, || {
        status(last).ok().filter(|text| text.contains("was edited on this host"))
    })?;
    let version = status_version(last)?;
    last.must(&format!("sed --in-place 's/config_version=\"{version}\"/config_version=\"{}\"/' {FILE}", version + 1))?;
    last.must(&format!("ccs_tool update {FILE}"))?;
    same_everywhere(cluster, "new1", false)?;
    settled(cluster)?;
    ensure!(cluster.processes()? == before, "a VM was moved or started again");
    Ok(())
}

fn same_everywhere(cluster: &Cluster, vm: &str, has_it: bool) -> Result<()> {
    let texts = || cluster.lab.hosts().iter().map(|host| host.must(&format!("cat {FILE}"))).collect::<Result<Vec<_>>>();
    let same = || {
        let texts = texts().ok()?;
        let expected = texts.iter().all(|text| text.contains(vm) == has_it);
        (expected && texts.windows(2).all(|pair| pair[0] == pair[1])).then_some(())
    };
    until("all hosts have the new configuration", PATIENCE, same).map(drop)
}

fn status(host: &Host) -> Result<String> {
    host.must("belay status")
}

fn status_version(host: &Host) -> Result<u64> {
    let status: serde_json::Value = serde_json::from_str(&host.must("belay status --json")?)?;
    status["config_version"].as_u64().context("the status has no config_version")
}

fn runs(host: &Host, expected: bool) -> Result<()> {
    let started = || (host.run("clustat -s vm:new1").ok()?.stdout.contains("started") == expected).then_some(());
    until("the new VM is started or disabled", PATIENCE, started).map(drop)
}

//! Heartbeats on the shared storage, on four real hosts. The storage passes no image locks between hosts, so a second
//! copy of a guest would really run and write.

mod device_users;
mod false_proofs;
mod hand_over;
pub(crate) mod outages;
mod storage;
pub(crate) mod tie_breaker;

use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, device, disk, expect, until};
use libtest_mimic::Trial;
use std::path::Path;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);
const LUN: &str = "/dev/san/witness";
const EVENTS: &str = "belay events --last 5000";

pub(crate) fn tests() -> Vec<Trial> {
    let slow = Suite::new("slow_witness", || boot_hosts("debug", 3))
        .ignored()
        .after_each(|cluster, _| cluster.check_guests())
        .scene("a witness that was deleted is replaced, and one that is garbled too", storage::replaced);
    let usual = Suite::new("witness", || boot_hosts("debug", 4))
        .after_each(|cluster, _| cluster.check_guests())
        .step("a witness appears beside the disks without any setting", storage::appears)
        .scene("a dead host is silent everywhere, and a host that is cut off is fenced", false_proofs::true_proofs)
        .scene("a host that cannot be fenced hands over, and rejoins without a reboot", hand_over::asked)
        .scene("no host hands over when all hosts lose each other", hand_over::unasked)
        .scene("a drained host can unmount the storage", storage::unmounted)
        .scene("a witness that is garbled, deleted or replaced by a link causes only an alarm", storage::damaged)
        .scene("a witness and a VM or service never get the same device", device_users::kept_apart)
        .scene("witness init overwrites no data, and a LUN vetoes a wrong BMC", storage::lun)
        .scene("no confirmation, removal or permit counts against a heartbeat", false_proofs::administrator)
        .scene("a watchdog that does not reset its host is no proof", false_proofs::watchdog)
        .scene("a backup is not restored while the old hosts write", false_proofs::restore);
    [usual, slow].into_iter().flat_map(Suite::tests).collect()
}

/// Boots hosts that soon give up on a lost one, because these scenes are about what follows.
fn boot_hosts(build: &'static str, count: usize) -> Result<Cluster> {
    boot_hosts_with(build, count, move |root| {
        let file = "etc/cluster/cluster.conf";
        let short = if build == "debug" { r#"<fence_daemon quorum_grace="15s""# } else { "<fence_daemon" };
        disk::put(root, file, &std::fs::read_to_string(root.join(file))?.replace("<fence_daemon", short))
    })
}

/// Boots up to four hosts, each with a guest, and an empty LUN. `prepare` changes the disk of each host.
fn boot_hosts_with(
    build: &'static str,
    count: usize,
    prepare: impl Fn(&Path) -> Result<()> + Copy + Send + 'static,
) -> Result<Cluster> {
    let hosts = ["h1", "h2", "h3", "h4"].map(|name| (name, "off"));
    let guests = ["web1", "web2", "web3", "web4"].map(Guest::new);
    Cluster::boot_after(build, &hosts[..count], &guests[..count], |lab| {
        let folder = tempfile::tempdir()?;
        let lun = folder.path().join(device::FILE);
        std::fs::File::create(&lun)?.set_len(8 << 20)?;
        lab.share(&lun)?;
        lab.hosts().iter().try_for_each(|host| lab.with_disk(&host.name, prepare))
    })
}

/// Gives the LUN the stable name [`LUN`] on all hosts, as udev would.
fn link_lun(cluster: &Cluster) -> Result<()> {
    let link = format!("L {LUN} - - - - {}", device::PATH);
    let command = format!("echo '{link}' >/etc/tmpfiles.d/lun.conf && systemd-tmpfiles --create lun.conf && sync");
    cluster.lab.hosts().iter().try_for_each(|host| host.must(&command).map(drop))
}

/// Waits until all hosts are members, all guests run, and all hosts see each other's heartbeats.
fn settled(cluster: &Cluster) -> Result<()> {
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    cluster.settled(&all, PATIENCE)?;
    let status = || all[0].run("belay witness status");
    let works = || status().ok().filter(|it| it.ok() && it.stdout.lines().all(|line| !line.starts_with("  on ")));
    until("all hosts write heartbeats", PATIENCE, works).map(drop).with_context(|| format!("{:?}", status()))
}

/// Moves a guest to this host, and returns its name.
fn guest_on(cluster: &Cluster, host: &Host) -> Result<String> {
    let vm = cluster.vms()[host.number].clone();
    if cluster.host_of(&vm)?.name != host.name {
        expect::boots(&[&vm]);
        let order = format!("belay relocate vm:{vm} --to {}", host.name);
        until(&order, PATIENCE, || host.must(&order).ok())?;
        settled(cluster)?;
    }
    Ok(vm)
}

/// Waits until the output of a command contains a text.
fn shows(host: &Host, command: &str, text: &str) -> Result<()> {
    let output = || host.run(command).map(|it| it.stdout).unwrap_or_default();
    until(text, PATIENCE, || output().contains(text).then_some(())).map(drop).with_context(output)
}

fn refuses(host: &Host, command: &str, text: &str) -> Result<()> {
    let said = host.must(&format!("! {command} 2>&1"))?;
    ensure!(said.split_whitespace().collect::<Vec<_>>().join(" ").contains(text), "{command}: {said}");
    Ok(())
}

fn runs_elsewhere(cluster: &Cluster, vm: &str, lost: &Host) -> Result<()> {
    expect::failovers();
    expect::boots(&[vm]);
    until("the guest runs elsewhere", PATIENCE, || cluster.watch.running(vm).filter(|copy| copy.host != lost.name))
        .map(drop)
}

fn bring_back(cluster: &Cluster, host: &Host) -> Result<()> {
    host.silence_bmc(false)?;
    host.heal_link()?;
    host.power_on()?;
    host.wait_booted(PATIENCE)?;
    settled(cluster)
}

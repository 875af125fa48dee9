//! Belay takes corosync over, changes it while it runs, and removes a host and adds it again. No VM notices, and the
//! cluster never loses its quorum.

use super::{PATIENCE, restarts, settled};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::lab::BMC_ADDRESS;
use belay_lab::{Host, bmc, until};
use std::time::{Duration, Instant, SystemTime};

const CONF: &str = "/etc/corosync/corosync.conf";
const KEY: &str = "/etc/corosync/authkey";

/// The target for a change of the configuration.
const TARGET: Duration = Duration::from_secs(1);

/// The hosts have a `corosync.conf` that was written by hand, without encryption. The name of h1 does not lead to its
/// address there.
pub(crate) fn take_over(cluster: &Cluster) -> Result<()> {
    let hosts = cluster.lab.hosts();
    let start = SystemTime::now();
    let before = cluster.processes()?;
    ensure!(!hosts[0].must("belay status")?.contains("by hand"), "the hand-written file has no differences");
    let on_all = |command: &str| hosts.iter().try_for_each(|host| host.must(command).map(drop));
    on_all("sed --in-place 's/^10.77.0.11 /10.77.0.99 /' /etc/hosts")?;
    hosts[0].must("belay config corosync --yes")?;
    everywhere(hosts, "has a corosync.conf of Belay", &format!("grep --quiet 'Belay writes this file' {CONF}"))?;
    on_all(&format!("grep 'ring0_addr: 10.77.0.11' {CONF} && grep 'ring0_addr: h2' {CONF}"))?;
    on_all("sed --in-place 's/^10.77.0.99 /10.77.0.11 /' /etc/hosts")?;
    let copied = hosts[0].run("belay node set h2 address=10.77.0.11 --yes")?;
    ensure!(!copied.ok() && copied.stdout.contains("the same address"), "{copied:?}");
    hosts[0].must(&format!("corosync-keygen -l && cp {KEY} /srv/vm/"))?;
    for host in &hosts[1..] {
        host.must(&format!("install --mode=400 /srv/vm/authkey {KEY}"))?;
    }
    everywhere(hosts, "encrypts", "corosync-cmapctl -g totem.crypto_cipher | grep --quiet aes256")?;
    ensure!(cluster.processes()? == before, "a VM was moved or started again");
    quorum_was_kept(&hosts[0], start)
}

/// Two hosts have jumbo frames, and the switch has none. Corosync runs on with Belay's file, and stands still without
/// its limit.
pub(crate) fn jumbo_frames(cluster: &Cluster) -> Result<()> {
    let [first, second, third] = cluster.lab.hosts() else { anyhow::bail!("this needs three hosts") };
    let on_both = |command: &str| [first, second].iter().try_for_each(|host| host.must(command).map(drop));
    let lost = "packets of 9000 bytes do not reach h3 at 10.77.0.13";
    let before = cluster.processes()?;
    // Corosync looks for the largest size every 30 s.
    on_both("corosync-cmapctl -s totem.knet_pmtud_interval u32 1 && ip link set host0 mtu 9000")?;
    let found = third.run_within("belay doctor --wait 100s", PATIENCE)?.stdout;
    ensure!(found.contains(&format!("h1, h2: {lost}")) && !found.contains("delivered nothing"), "{found}");

    // The hosts go on one after the other, and the last one must not be fenced.
    first.must("belay disarm --for 10m --reason MTU")?;
    on_both("timeout 1 corosync-cmapctl -s totem.knet_mtu u32 0 || true")?;
    until("clustat says that it is old", PATIENCE, || first.run("clustat").ok()?.stderr.contains("OLD").then_some(()))?;
    let status = first.must("belay status")?;
    ensure!(status.contains("[ring-silent] corosync has delivered nothing"), "{status}");
    let start = Instant::now();
    let found = first.run_within("belay doctor", PATIENCE)?.stdout;
    eprintln!("   belay doctor names the MTU after {:.2} s", start.elapsed().as_secs_f64());
    ensure!(found.contains(lost) && found.contains("ring\n"), "{found}");
    on_both("ip link set host0 mtu 1500")?;
    everywhere(cluster.lab.hosts(), "hears the ring", "! clustat 2>&1 | grep OLD")?;
    settled(cluster)?;
    first.must("belay arm && corosync-cfgtool -R")?;
    let found = first.run_within("belay doctor --wait 100s", PATIENCE)?.stdout;
    ensure!(!found.contains("packets of"), "{found}");
    ensure!(cluster.processes()? == before, "a VM was moved or started again");
    Ok(())
}

pub(crate) fn change_token(cluster: &Cluster) -> Result<()> {
    let hosts = cluster.lab.hosts();
    let start_of_scene = SystemTime::now();
    hosts[0]
        .must("sed --in-place 's,<clusternodes>,<totem token=\"1200\"/><clusternodes>,' /etc/cluster/cluster.conf")?;
    let start = Instant::now();
    hosts[0].must("belay config apply --yes")?;
    let in_force = start.elapsed();
    everywhere(hosts, "has the new token", "corosync-cmapctl -g runtime.config.totem.token | grep --quiet 1200")?;
    let all = start.elapsed();
    eprintln!(
        "   in force after {:.2} s, in corosync on all hosts after {:.2} s",
        in_force.as_secs_f64(),
        all.as_secs_f64()
    );
    if all > TARGET {
        eprintln!("   this is above the target of {TARGET:?}; the machine may be busy");
    }
    quorum_was_kept(&hosts[0], start_of_scene)
}

/// Corosync cannot change an address while it runs. The alarm says what to do, and ends by itself.
pub(crate) fn change_address(cluster: &Cluster) -> Result<()> {
    let hosts = cluster.lab.hosts();
    let (first, second) = (&hosts[0], &hosts[1]);
    second.must("ip address add 10.77.0.22/24 dev host0")?;
    second.must("sed --in-place '/^Address/a Address=10.77.0.22/24' /etc/systemd/network/10-host0.network")?;
    first.must("sed --in-place 's/name=\"h2\" nodeid/address=\"10.77.0.22\" &/' /etc/cluster/cluster.conf")?;
    first.must("belay config apply --yes")?;
    let alarm = || first.must("belay status").is_ok_and(|status| status.contains("corosync does not use the new"));
    until("the alarm", PATIENCE, || alarm().then_some(()))?;
    restarts::everywhere(cluster, &["corosync"])?;
    until("the end of the alarm", PATIENCE, || (!alarm()).then_some(()))?;
    let links = second.must("corosync-cfgtool -s")?;
    ensure!(links.contains("10.77.0.22"), "{links}");
    Ok(())
}

/// Of three hosts, two stay, each of which is quorate alone. Then the third one is added again.
pub(crate) fn remove_and_add(cluster: &Cluster) -> Result<()> {
    let [first, second, third] = cluster.lab.hosts() else { anyhow::bail!("this needs three hosts") };
    let start = SystemTime::now();
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    let refused = first.run("belay node remove h3 --yes")?;
    ensure!(!refused.ok() && refused.stderr.contains("belay standby h3"), "{refused:?}");
    first.must("belay standby h3 --wait 2m")?;
    let left = || {
        let processes = cluster.processes().ok()?;
        cluster.watch.on(&third.name).is_empty().then_some(processes)
    };
    let (before, _) = until("the watch sees that the VMs have left", PATIENCE, left)?;
    let said = first.must("belay node remove h3 --yes")?;
    ensure!(said.contains("ssh h3 systemctl disable --now belayd corosync"), "{said}");
    let members = |host: &Host| host.must("corosync-quorumtool -s").unwrap_or_default();
    let is_pair = || [first, second].iter().all(|host| members(host).contains("Expected votes:   2")).then_some(());
    let ((), took) = until("corosync forgets the host", PATIENCE, is_pair)?;
    eprintln!("   corosync has forgotten the host after {:.2} s", took.as_secs_f64());
    let since = start.duration_since(SystemTime::UNIX_EPOCH)?.as_secs_f64();
    ensure!(
        !first.run(&format!("journalctl --since=@{since:.6} --grep='Failed to receive the leave message'"))?.ok(),
        "h3 was lost"
    );
    ensure!(members(first).contains("2Node"), "{}", members(first));
    until("belayd ends on the host", PATIENCE, || Cluster::daemon(third).ok()?.is_none().then_some(()))?;
    third.must("systemctl disable --now belayd corosync")?;
    let by_hand = third.run(&format!("belay-libvirt-hook {} prepare", cluster.vms()[0]))?;
    ensure!(
        by_hand.stderr.contains("belayd has no quorum here"),
        "the removed host could start a second copy: {by_hand:?}"
    );
    cluster.settled(&[first, second], PATIENCE)?;
    ensure!(cluster.processes()? == before, "a VM was moved or started again");

    // The fence device was removed together with its host.
    let login = format!("ipport={} login={} passwd={}", bmc::port(third.number), bmc::USER, bmc::PASSWORD);
    first.must(&format!(
        "belay fence-device add bmc-h3 fence_ipmilan ipaddr={BMC_ADDRESS} {login} lanplus=1 cipher=3 --yes"
    ))?;
    let said = first.must("belay node add h3 --fence bmc-h3 --yes")?;
    let copies = said.lines().find(|line| line.contains("tar -cP")).context(said.clone())?;
    // The hosts of the lab have no SSH.
    let (pack, unpack) = copies.trim().split_once(" | ssh h3 ").context(said.clone())?;
    until("the file names the host", PATIENCE, || first.must(&format!("grep 'name: h3' {CONF}")).ok())?;
    first.must(&format!("{pack} > /srv/vm/h3.tar"))?;
    third.must(&format!("{{ {}; }} < /srv/vm/h3.tar", unpack.trim_matches('\'')))?;
    settled(cluster)?;
    ensure!(cluster.processes()? == before, "a VM was moved or started again");
    ensure!(!members(first).contains("2Node"), "{}", members(first));
    first.must("belay standby h3 --off")?;
    settled(cluster)?;
    cluster.vms().iter().for_each(|vm| cluster.watch.migrated(vm));
    quorum_was_kept(first, start)?;
    quorum_was_kept(second, start)
}

fn everywhere(hosts: &[Host], what: &str, test: &str) -> Result<()> {
    until(&format!("each host {what}"), PATIENCE, || {
        hosts.iter().all(|host| host.run(test).is_ok_and(|output| output.ok())).then_some(())
    })
    .with_context(|| hosts[0].must("belay status").unwrap_or_default())
    .map(drop)
}

/// Corosync says so when it loses the quorum. Earlier scenes restart it on all hosts, so only what it says from `start`
/// on counts.
fn quorum_was_kept(host: &Host, start: SystemTime) -> Result<()> {
    let start = start.duration_since(SystemTime::UNIX_EPOCH)?.as_secs_f64();
    let lost = host.run(&format!(
        "journalctl --identifier=corosync --since=@{start:.6} --grep='within the non-primary component'"
    ))?;
    ensure!(!lost.ok(), "{} lost the quorum: {}", host.name, lost.stdout);
    Ok(())
}

//! The lab's network for guests does what other scenes rely on. Belay does not run, so nothing reacts to the faults.

use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::network::{BRIDGE, Client, GATEWAY, UPLINK, Uplink};
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, Lab, expect, until};
use libtest_mimic::Trial;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(400);
/// The client asks ten times in this time.
const SILENT: Duration = Duration::from_secs(1);
const VM: &str = "web1";

pub(crate) fn tests() -> Vec<Trial> {
    let small = Suite::new("lab_network", boot)
        .scene("a guest answers unless its way is cut or it hangs", |cluster| play(cluster, Guest::new(VM)));
    let linux = Suite::new("slow_lab_network", boot)
        .ignored()
        .scene("a Linux guest answers unless its way is cut or it hangs", |cluster| play(cluster, Guest::linux(VM)));
    [small, linux].into_iter().flat_map(Suite::tests).collect()
}

fn boot() -> Result<Cluster> {
    Cluster::boot_after("debug", &[("h1", "off"), ("h2", "off")], &[], |lab| {
        let link = "etc/systemd/system/multi-user.target.wants/belayd.service";
        for host in lab.hosts() {
            lab.with_disk(&host.name, move |root| Ok(std::fs::remove_file(root.join(link))?))?;
        }
        lab.add_guest_network()
    })
}

fn play(cluster: &Cluster, guest: Guest) -> Result<()> {
    expect::boots(&[VM]);
    let (lab, first, second) = (&cluster.lab, cluster.host("h1")?, cluster.host("h2")?);
    lab.add_guest(guest.networked(), 1)?;
    let client = Client::start(lab, VM)?;
    first.must(&format!("virsh create {SHARED}/{VM}.xml && virsh dommemstat {VM} --period 1 --live"))?;
    client.is_served(PATIENCE)?;
    beats(first)?;
    cut_the_way(lab, first, &client)?;

    second.power_cut()?;
    second.set_uplink(Uplink::Pulled)?;
    second.power_on()?;
    second.wait_booted(PATIENCE)?;
    has_carrier(second, false)?;
    second.set_uplink(Uplink::Working)?;
    finds_gateway(second, true)?;

    let start = Instant::now();
    cluster.watch.migrating(VM);
    first.must(&format!("virsh migrate --live {VM} qemu+tcp://h2/system"))?;
    client.is_served(PATIENCE)?;
    eprintln!("   no answer during the migration: {:.2} s", client.gap(start).as_secs_f64());
    until("only the target runs it", PATIENCE, || cluster.watch.running(VM))?;
    cluster.idle_guest(VM)?;
    stands_still(second, "block.0.wr.reqs")?;
    beats(second)?;

    cluster.hang_guest(VM)?;
    stands_still(second, "balloon.last-update")?;
    falls_silent(&client)?;
    ensure!(second.must(&format!("virsh domstate {VM}"))?.trim() == "running", "QEMU has noticed the hang");
    second.must(&format!("virsh screenshot {VM} /tmp/screen && test -s /tmp/screen && virsh reset {VM}"))?;
    client.is_served(PATIENCE)?;
    beats(second)?;

    second.must(&format!("virsh destroy {VM}"))?;
    first.must(&format!("virsh create {SHARED}/{VM}.xml"))?;
    // After 300 s the switch forgets the old port by itself.
    client.is_served(Duration::from_secs(280)).context("the guest has not announced itself on its new host")
}

fn cut_the_way(lab: &Lab, host: &Host, client: &Client) -> Result<()> {
    let (one, all) = (|state| host.set_uplink(state), |state| lab.set_switch(state));
    let faults: [(&dyn Fn(Uplink) -> Result<()>, _); 3] =
        [(&one, Uplink::Pulled), (&one, Uplink::DeadSwitch), (&all, Uplink::Pulled)];
    for (set, state) in faults {
        let start = Instant::now();
        client.is_served(PATIENCE)?;
        set(state)?;
        has_carrier(host, state == Uplink::DeadSwitch)?;
        if state == Uplink::DeadSwitch {
            finds_gateway(host, false)?;
        }
        falls_silent(client)?;
        set(Uplink::Working)?;
        client.is_served(PATIENCE)?;
        ensure!(client.gap(start) >= SILENT, "the client has not measured the silence of {state:?}");
    }
    lab.silence_gateway(true)?;
    finds_gateway(host, false)?;
    client.is_served(PATIENCE)?;
    lab.silence_gateway(false)
}

fn falls_silent(client: &Client) -> Result<()> {
    until("the guest falls silent", PATIENCE, || (client.silence() > SILENT).then_some(())).map(drop)
}

fn has_carrier(host: &Host, has: bool) -> Result<()> {
    let check = format!("grep -x {} /sys/class/net/{UPLINK}/carrier", u8::from(has));
    until(&check, PATIENCE, || host.must(&check).ok()).map(drop)
}

fn finds_gateway(host: &Host, finds: bool) -> Result<()> {
    let check = format!(
        "ip neighbour flush dev {BRIDGE} && echo >/dev/udp/{GATEWAY}/9 && sleep 0.3 && ip neighbour show {GATEWAY} | grep -E '{}'",
        if finds { "lladdr" } else { "INCOMPLETE|FAILED" }
    );
    until(&check, PATIENCE, || host.must(&check).ok()).map(drop)
}

fn statistic(host: &Host, name: &str) -> Result<u64> {
    let all = host.must(&format!("virsh domstats --balloon --block {VM}"))?;
    let value = all.lines().find_map(|line| line.trim().strip_prefix(name)?.strip_prefix('='));
    Ok(value.with_context(|| format!("no {name} in {all}"))?.parse()?)
}

/// Waits for two heartbeats, since a driver sends its first one without a request.
fn beats(host: &Host) -> Result<()> {
    let last = || statistic(host, "balloon.last-update");
    (0..2).try_for_each(|_| {
        let before = last()?;
        until("a heartbeat", PATIENCE, || last().ok().filter(|&now| now > before)).map(drop)
    })
}

/// Waits until a number that has grown each second stays the same.
fn stands_still(host: &Host, name: &str) -> Result<()> {
    let stays = || {
        let before = statistic(host, name).ok()?;
        std::thread::sleep(2 * SILENT);
        (statistic(host, name).ok()? == before).then_some(())
    };
    until(&format!("{name} stands still"), PATIENCE, stays).map(drop)
}

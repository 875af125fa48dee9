//! VMs whose processes run and whose clients get no answer: a guest that hangs, a QEMU that hangs, and one that keeps
//! dying.

use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::network::Client;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, expect, until};
use libtest_mimic::Trial;
use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(400);

pub(crate) fn tests() -> Vec<Trial> {
    let quick = || boot(r#"hang_timeout="10""#, Guest::new, r#"hang_timeout="10" guest_hang="restart""#);
    let quick = Suite::new("hangs", quick).ready(ready);
    let quick = quick
        .scene("a VM that keeps dying is an alarm, and restarts after a pause", crash_loop)
        .scene("a status_program that fails is an alarm", status_program);
    // The same with the default times, and with Linux in db1.
    let slow =
        Suite::new("slow_hangs", || boot("", Guest::linux, r#"guest_hang="restart""#)).ignored().ready(|cluster| {
            ready(cluster)?;
            // From here on, libvirt waits for the guest agent without a limit.
            cluster.host_of("db1")?.must("virsh domtime db1")?;
            // With the wait for heartbeats, the time for its boot is over.
            std::thread::sleep(Duration::from_secs(360));
            Ok(())
        });
    let with_hangs = |suite: Suite<Cluster>| {
        suite
            .after_each(|cluster, _| cluster.check_guests())
            .scene("a guest that hangs is restarted after a screenshot", hung_guest)
            .scene("a QEMU that hangs is an alarm, and blocks no maintenance", hung_qemu)
            .tests()
    };
    [quick, slow].into_iter().flat_map(with_hangs).collect()
}

fn boot(web: &'static str, kind: fn(&'static str) -> Guest, db: &'static str) -> Result<Cluster> {
    let guest = |(guest, attributes): (Guest, _)| Guest { attributes, ..guest.networked() };
    Cluster::boot(
        &[("h1", "off"), ("h2", "off"), ("h3", "off")],
        &[(Guest::new("web1"), web), (kind("db1"), db)].map(guest),
    )
}

/// From here on, only its heartbeat keeps db1 from a restart.
fn ready(cluster: &Cluster) -> Result<()> {
    cluster.settled(&cluster.lab.hosts().iter().collect::<Vec<_>>(), LIMIT)?;
    cluster.host_of("web1")?.must("belay vm set web1 max_restarts= restart_expire_time= --yes")?;
    served(cluster, "db1")?;
    cluster.idle_guest("db1")
}

fn says(host: &Host, command: &str, text: &str) -> Result<()> {
    let said = || host.run(command).ok().filter(|said| said.stdout.contains(text));
    until(&format!("{command} says {text}"), LIMIT, said).map(drop)
}

fn alarms(host: &Host, name: &str, count: u32) -> Result<()> {
    says(host, "belay metrics", &format!("belay_alarms_by_name{{name=\"{name}\"}} {count}"))
}

fn served(cluster: &Cluster, vm: &str) -> Result<Client> {
    let client = Client::start(&cluster.lab, vm)?;
    client.is_served(LIMIT)?;
    Ok(client)
}

fn crash_loop(cluster: &Cluster) -> Result<()> {
    expect::crashes(&["web1"]);
    expect::alarms(&["vm-keeps-crashing"]);
    let (host, client, start) = (cluster.host_of("web1")?, served(cluster, "web1")?, Instant::now());
    for count in 1..=5 {
        host.must("kill -KILL $(cat /run/libvirt/qemu/web1.pid)")?;
        says(host, "belay metrics", &format!("belay_service_crashes{{vm=\"web1\"}} {count}"))?;
        says(host, "belay why vm:web1", "vm:web1 is started")?;
        client.is_served(LIMIT)?;
    }
    eprintln!("the longest time without an answer: {:.1?}", client.gap(start));
    alarms(host, "vm-keeps-crashing", 1)?;
    let why = host.must("belay why vm:web1")?;
    ensure!(why.contains("It has crashed 5 times") && why.contains("a pause of 5s"), "{why}");
    Ok(())
}

fn status_program(cluster: &Cluster) -> Result<()> {
    let host = cluster.host_of("web1")?;
    let program = "cat /run/$OCF_RESKEY_name.serves && echo >> /run/checks";
    host.must(&format!(
        "touch /run/web1.serves && belay vm set web1 guest_hang=alarm 'status_program={program}' --yes"
    ))?;
    says(host, "cat /run/checks", "\n\n")?;
    host.must("rm /run/web1.serves")?;
    alarms(host, "status-program-fails", 1)?;
    says(host, "journalctl --unit belayd", "status_program fails: cat: /run/web1.serves")?;
    host.must("belay vm set web1 status_program= --yes")?;
    alarms(host, "status-program-fails", 0)
}

fn hung_guest(cluster: &Cluster) -> Result<()> {
    expect::crashes(&["db1"]);
    let (host, client) = (cluster.host_of("db1")?, served(cluster, "db1")?);
    // The host has to hear two heartbeats first, and asks for one at least in each hang_timeout.
    let mut beats = std::collections::BTreeSet::new();
    until("the guest has a heartbeat", LIMIT, || {
        beats.extend(host.must("virsh dommemstat db1 | grep last_update").ok());
        (beats.len() > 12).then_some(())
    })?;
    ensure!(cluster.lab.boots("db1")? == 1, "the idle guest was restarted");
    let start = Instant::now();
    cluster.hang_guest("db1")?;
    says(host, "belay why vm:db1", "its guest has no heartbeat")?;
    let noticed = start.elapsed();
    client.is_served(LIMIT)?;
    eprintln!("noticed after {noticed:.1?}; no answer for {:.1?}", client.gap(start));
    // Linux answers before it reports its boot, which the next scene would not expect.
    until("the guest reports its boot", LIMIT, || cluster.lab.boots("db1").ok().filter(|boots| *boots > 1))?;
    let file = "/var/lib/belay/screenshots/db1.png";
    says(host, "belay why vm:db1", &format!("{file} on {}", host.name))?;
    host.must(&format!("grep --quiet PNG {file} && ! runuser --user nobody cat {file}"))?;
    alarms(host, "definition-differs", 0)
}

/// The migration begins before the hang is known.
fn hung_qemu(cluster: &Cluster) -> Result<()> {
    expect::crashes(&["web1"]);
    let (host, client, start) = (cluster.host_of("web1")?, served(cluster, "web1")?, Instant::now());
    host.must("kill -STOP $(cat /run/libvirt/qemu/web1.pid)")?;
    host.run(&format!("belay maintenance {} --wait 1", host.name))?;
    says(host, "belay events", &format!("hangs on {}: its QEMU does not answer", host.name))?;
    let noticed = start.elapsed();
    client.is_served(LIMIT)?;
    eprintln!("noticed after {noticed:.1?}; no answer for {:.1?}", client.gap(start));
    says(host, "belay status", "no VM is left here")
}

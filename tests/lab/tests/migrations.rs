//! Migrations of a busy guest, VMs that Belay does not manage, and the balance, on three real hosts.

use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, expect, until};
use libtest_mimic::Trial;
use serde_json::Value;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(600);
const GUESTS: [Guest; 3] = [Guest::new("a"), Guest::new("b"), Guest::new("busy")];

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("migrations", || Cluster::boot(&[("h1", "off"), ("h2", "off"), ("h3", "off")], &GUESTS))
        .ready(ready)
        .after_each(|cluster, _| {
            ensure!(
                cluster.fenced() == 0 && cluster.boots()?.iter().all(|boots| *boots <= 1),
                "a host or a guest has restarted"
            );
            cluster.check_guests()
        })
        .scene("belay balance refills an empty host", balance)
        .scene("an unmanaged VM counts, and is reached and protected from another host", unmanaged)
        .scene("a migration is retried if the target is just removing its old definition", target_undefines)
        .scene("a busy guest is watched, cancelled, and migrates over a slow link", busy_guest)
        .all_also_on_own_system()
        .tests()
}

fn ready(cluster: &Cluster) -> Result<()> {
    cluster.settled(&cluster.lab.hosts().iter().collect::<Vec<_>>(), PATIENCE)?;
    ["a", "b", "busy", "101"].iter().for_each(|vm| cluster.watch.migrating(vm));
    let settings = r#"s|<rm>|<rm migration_uri="qemu+tcp://%s/system"><placement migration_bandwidth="13"/>|"#;
    cluster.configure(cluster.host("h1")?, &format!(r#"{settings}; s|<clusternode |&cpus="1" |"#))
}

/// Runs a command, which must end with this status and say these texts.
pub(crate) fn says(host: &Host, command: &str, status: i32, texts: &[&str]) -> Result<()> {
    let output = host.run_within(command, PATIENCE)?;
    let said = output.stdout + &output.stderr;
    eprintln!("{}# {command}\n{said}", host.name);
    ensure!(
        output.code == Some(status) && texts.iter().all(|text| said.contains(text)),
        "{:?}, or not {texts:?}",
        output.code
    );
    Ok(())
}

pub(crate) fn comes_to_say(host: &Host, command: &str, text: &str) -> Result<()> {
    until(text, PATIENCE, || host.run(command).ok().filter(|said| said.stdout.contains(text))).map(drop)
}

fn balance(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h3")?;
    says(host, "belay migrate a b busy --to h1", 0, &["migrate vm:busy: done; it runs on h1"])?;
    comes_to_say(host, "belay status", "Uneven load: h1 has 75 %")?;
    says(host, "belay balance </dev/null", 1, &["vm:a  h1 -> h2  gains 25.0 points", "Nothing was changed"])?;
    says(host, "belay balance --yes", 0, &["vm:b runs on h3", "75 % ->  25 %"])?;
    says(host, "belay balance --yes", 0, &["Nothing to do"])
}

/// virsh would take its name for a number.
fn unmanaged(cluster: &Cluster) -> Result<()> {
    let (here, there) = (cluster.host("h1")?, cluster.host("h2")?);
    cluster.lab.add_guest(Guest::new("101"), 9)?;
    let devices = r#"s|<serial type.*</serial>|<serial type="pty"/><graphics type="vnc" listen="127.0.0.1"/>|"#;
    there.must(&format!(
        "sed '{devices}' {SHARED}/101.xml >/root/101.xml && virsh define /root/101.xml && virsh start 101"
    ))?;
    comes_to_say(here, "belay vm list", "101  h2  32 MiB, 1 vCPU")?;
    says(here, "belay check --survives 1", 0, &["does not manage them: 101"])?;
    says(here, "belay migrate 101", 252, &["belay vm add 101"])?;
    says(here, "belay patch --yes", 249, &["h2: 101 still runs there"])?;
    says(here, "belay maintenance h2", 237, &["101 still runs there, and Belay does not manage it"])?;
    says(here, "belay maintenance h2 --force", 0, &["101 still runs there"])?;
    says(here, "belay maintenance h2 --off --wait 10m && ! belay status --json | grep -c '\"home\"'", 0, &[])?;
    says(here, "belay vm console 101 --screen", 0, &["vnc://127.0.0.1:5900", "on h2"])?;
    // The guest prints a dot for each write, and Ctrl-] ends the console.
    let keys = r"until grep -qs '\.\.' /root/seen; do sleep 1; done; printf '\035'";
    says(
        here,
        &format!("({keys}) | script -qefc 'belay vm console 101' /root/seen"),
        0,
        &["Connected to domain '101'"],
    )?;
    let process = cluster.watch.running("101").context("it does not run")?.pid;
    says(here, "belay vm add 101 --yes", 0, &["101 keeps running on h2"])?;
    comes_to_say(here, "clustat -s vm:101", "started")?;
    ensure!(cluster.watch.running("101").is_some_and(|now| now.pid == process), "it was started again");
    says(here, "belay migrate 101 && ! belay status | grep 'Not protected'", 0, &["done; it runs on"])
}

/// The real race lasts for a moment. libvirt reports a domain with the same name and another UUID with the same error
/// code but other words, so a hook on the target defines one for the first attempt, and undefines it for the second.
fn target_undefines(cluster: &Cluster) -> Result<()> {
    let target = &cluster.lab.hosts()[(cluster.host_of("a")?.number + 1) % 3];
    target.must(
        r#"install /dev/stdin /etc/libvirt/hooks/qemu.d/once <<'END'
#!/bin/sh
[ $1$2 = amigrate ] || exit 0
exec >/dev/null 2>&1
virsh undefine a
echo >>/run/attempts
[ $(wc -l </run/attempts) != 1 ] || echo "<domain type='qemu'><name>a</name><memory>32768</memory>
    <os><type>hvm</type></os></domain>" | virsh define /dev/stdin
END"#,
    )?;
    says(target, &format!("belay migrate a --to {}", target.name), 0, &["done; it runs on"])?;
    target.must("rm /etc/libvirt/hooks/qemu.d/once && test $(wc -l </run/attempts) = 2").map(drop)
}

/// corosync shares the link. The kernel does not show its speed here, so `migration_bandwidth` is 70 % of it.
fn busy_guest(cluster: &Cluster) -> Result<()> {
    // The third host has no route to the target's migration address.
    expect::alarms(&["guest-paused", "migration-broken"]);
    let source = cluster.host_of("busy")?;
    let target = &cluster.lab.hosts()[(source.number + 1) % 3];
    let term =
        || Ok::<_, anyhow::Error>(serde_json::from_str::<Value>(&target.must("belay status --json")?)?["term"].take());
    source.must(
        "ip address add 10.79.0.1/24 dev host0 && tc qdisc add dev host0 root tbf rate 160mbit burst 128k latency 50ms",
    )?;
    target.must("ip address add 10.79.0.2/24 dev host0")?;
    target.must(&format!("belay node set {} migration_address=10.79.0.2 --yes", target.name))?;
    cluster.lab.make_busy(source, "busy", PATIENCE)?;
    let (before, migrate) = (term()?, format!("belay migrate busy --to {}", target.name));

    source.must("virsh migrate-setspeed busy 1")?;
    says(target, &format!("{migrate} --wait 1s"), 124, &[])?;
    comes_to_say(target, "belay status", &format!("to {}: round ", target.name))?;
    says(source, "ss -Htn dst 10.79.0.2", 0, &["ESTAB"])?;
    says(target, "belay vm screenshot busy /root/busy.png", 1, &["which a screenshot could disturb"])?;
    says(target, "belay migrate busy --cancel", 0, &[&format!("done; it runs on {}", source.name)])?;
    says(target, "belay vm screenshot busy /root/busy.png", 1, &["busy has no screen"])?;

    source.must("test $(virsh migrate-getspeed busy) = 1 && virsh migrate-setspeed busy 1000")?;
    source.must(
        "virt-admin 'daemon-log-filters 1:libvirt.domain; daemon-log-outputs \"1:file:/root/calls 3:journald\"'",
    )?;
    says(target, &format!("script -qec '{migrate}' /dev/null"), 0, &["-] ", "MiB left", "done; it runs on"])?;
    says(target, "belay why busy", 0, &["was paused for"])?;
    allowed_pauses_are_within_the_limit(&source.must("grep virDomainMigrate /root/calls")?)?;
    ensure!(term()? == before, "corosync has lost a member");
    target.must("virsh suspend busy").map(drop)
}

/// The real pause depends on the speed of this machine, so this checks what Belay has allowed, in libvirt's log of its
/// calls. Of the default `max_pause` of 5 s, QEMU gets four fifths.
fn allowed_pauses_are_within_the_limit(calls: &str) -> Result<()> {
    let mut allowed_ms = Vec::new();
    for call in calls.lines().filter(|line| line.contains("virDomainMigrateSetMaxDowntime")) {
        let value = call.split_once("downtime=").and_then(|(_, rest)| rest.split(',').next());
        allowed_ms.push(value.with_context(|| format!("no downtime in: {call}"))?.parse::<u64>()?);
    }
    allowed_ms.dedup();
    eprintln!("   allowed pauses: {allowed_ms:?} ms");
    ensure!(
        allowed_ms.is_sorted() && allowed_ms.iter().all(|pause| [600, 1200, 2400, 4000].contains(pause)),
        "{calls}"
    );
    Ok(())
}

//! The target of an encrypted, parallel migration vanishes without closing its connections.

use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, expect, until};
use libtest_mimic::Trial;
use std::time::Duration;

/// Generous for a busy machine, and still far below the 15 minutes after which TCP gives up.
const PATIENCE: Duration = Duration::from_secs(180);

/// One certificate for all hosts.
const CERTIFICATES: &str = "mkdir /srv/vm/pki && cd /srv/vm/pki && touch made-by-belay &&
new='openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:prime256v1' &&
$new -subj /CN=ca -addext keyUsage=keyCertSign -keyout ca-key.pem -out ca-cert.pem &&
$new -subj /CN=host -CA ca-cert.pem -CAkey ca-key.pem -addext basicConstraints=CA:FALSE \
    -addext subjectAltName=DNS:h1,DNS:h2,DNS:h3 -keyout server-key.pem -out server-cert.pem &&
cp server-key.pem client-key.pem && cp server-cert.pem client-cert.pem";
const FORCE_TLS: &str = "cp -rT /srv/vm/pki /etc/pki/qemu &&
echo 'migrate_tls_force = 1' >>/etc/libvirt/qemu.conf && systemctl restart libvirtd belayd";

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("vanished_target", || Cluster::boot(&[("h1", "off"), ("h2", "off"), ("h3", "off")], &[Guest::new("db")]))
        .ready(ready)
        .after_each(|cluster, _| cluster.check_guests())
        .scene("the migration is cancelled, and the guest migrates elsewhere", cancel)
        .scene("a guest in its final pause resumes, but not while memory still arrives", final_pause)
        .tests()
}

fn ready(cluster: &Cluster) -> Result<()> {
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    cluster.settled(&all, PATIENCE)?;
    cluster.watch.migrating("db");
    all[0].must(CERTIFICATES)?;
    for host in &all {
        host.must(FORCE_TLS)?;
        cluster.settled(&all, PATIENCE)?;
    }
    Ok(())
}

fn cancel(cluster: &Cluster) -> Result<()> {
    let source = cluster.host_of("db")?;
    let [target, other] = [1, 2].map(|step| &cluster.lab.hosts()[(source.number + step) % 3]);
    let writes = || Some(cluster.lab.history("db").ok()?.pop()?.writes);
    cluster.lab.make_busy(source, "db", PATIENCE)?;
    let process = cluster.processes()?;
    // The guest is tiny. It fills its memory, and small socket buffers make QEMU block as it would with a large one.
    source.must("echo 4096 16384 16384 >/proc/sys/net/ipv4/tcp_wmem")?;
    source.must("virsh migrate-setspeed db 1")?;
    source.run(&format!("belay migrate db --to {} --wait 1s", target.name))?;
    let is_true = |command| source.run(command).ok().filter(|output| output.ok());
    until("memory is being sent", PATIENCE, || is_true("virsh domjobinfo db | grep 'Memory processed:.*MiB'"))?;

    expect::alarms(&["host-stays-off"]);
    target.cut_link()?;
    // More than one blocked connection cannot be the main connection alone.
    let blocked = "test $(ss -Htnp state established | awk '/qemu/ && $2 > 0' | wc -l) -ge 2";
    until("the parallel connections block", PATIENCE, || is_true(blocked))?;
    // The loss of the target may have cancelled the migration already.
    source.run("belay migrate db --cancel --wait 1s")?;
    let (_, time) = until("the job ends", PATIENCE, || is_true("virsh domjobinfo db | grep 'Job type: *None'"))?;
    eprintln!("   the migration ended {:.1} s after its cancellation", time.as_secs_f64());

    cluster.settled(&[source, other], PATIENCE)?;
    let before = writes();
    until("the guest still writes", PATIENCE, || (writes() > before).then_some(()))?;
    ensure!(cluster.processes()? == process, "the guest was restarted");
    source.must("virsh migrate-setspeed db 1000")?;
    let moved = source.run_within(&format!("belay migrate db --to {}", other.name), PATIENCE)?;
    ensure!(moved.ok() && cluster.host_of("db")?.name == other.name, "{}{}", moved.stdout, moved.stderr);
    ensure!(cluster.boots()? == [1], "the guest has booted again");
    Ok(())
}

fn final_pause(cluster: &Cluster) -> Result<()> {
    for host in cluster.lab.hosts() {
        host.heal_link().and_then(|()| host.power_on())?;
    }
    cluster.settled(&Vec::from_iter(cluster.lab.hosts()), PATIENCE)?;
    let source = cluster.host_of("db")?;
    let target = &cluster.lab.hosts()[(source.number + 1) % 3];
    cluster.lab.make_busy(source, "db", PATIENCE)?;
    let process = cluster.processes()?;
    // With this downtime QEMU pauses the guest at once, and at this speed the pause lasts for minutes.
    source.slow_down_migrations()?;
    source.must("tc class change dev host0 parent 1: classid 1:1 htb rate 500kbit")?;
    source.must("echo 4096 16384 16384 >/proc/sys/net/ipv4/tcp_wmem && virsh migrate-setmaxdowntime db 2000000")?;
    source.must(&format!("systemd-run virsh migrate --live --tls --parallel db qemu+tcp://{}/system", target.name))?;
    let is_paused =
        || source.run("grep \"<domstatus state='paused'\" /run/libvirt/qemu/db.xml").is_ok_and(|it| it.ok());
    until("the final pause begins", PATIENCE, || is_paused().then_some(()))?;
    std::thread::sleep(Duration::from_secs(15));
    ensure!(is_paused(), "a migration that makes progress was ended");

    expect::alarms(&["host-stays-off"]);
    target.cut_link()?;
    let (_, time) = until("the pause ends", PATIENCE, || (!is_paused()).then_some(()))?;
    eprintln!("   the guest resumed {:.1} s after the target had vanished", time.as_secs_f64());
    cluster.lab.wait_for_writes("db", PATIENCE)?;
    target.power_cut()?;
    cluster.settled(&[source, &cluster.lab.hosts()[(source.number + 2) % 3]], PATIENCE)?;
    ensure!(cluster.processes()? == process && cluster.boots()? == [1], "the guest was restarted");
    Ok(())
}

//! Hosts that are no good for guests. A client on the guests' network measures the time without an answer.

use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::network::{Client, Uplink};
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, expect, until};
use libtest_mimic::Trial;
use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(180);
const VM: &str = "web1";

pub(crate) fn tests() -> Vec<Trial> {
    let suite = |name| Suite::new(name, boot).ready(ready).after_each(trust_all);
    let quick = suite("host_health")
        .scene("tap devices are put back, also a hot-plugged and isolated one", taps_are_put_back)
        .scene("a VM starts only where its unit is active", a_vm_needs_its_unit)
        .scene("a program of health.d empties a host", a_program_empties_a_host)
        .scene("a VM leaves a pulled uplink", |cluster| a_vm_leaves(cluster, Uplink::Pulled))
        .scene("a VM leaves a dead switch behind a live port", |cluster| a_vm_leaves(cluster, Uplink::DeadSwitch));
    let slow = suite("slow_host_health")
        .ignored()
        .scene("a switch that fails for all hosts moves nothing", a_shared_switch_moves_nothing)
        .scene("a host that keeps crashing gets no VM back", a_crashing_host_gets_no_vm_back)
        .scene("watching 80 cards starts no program", watching_is_cheap);
    quick.tests().into_iter().chain(slow.tests()).collect()
}

fn boot() -> Result<Cluster> {
    Cluster::boot(&[("h1", "off"), ("h2", "off"), ("h3", "off")], &[Guest::new(VM).networked(), Guest::new("plain")])
}

fn ready(cluster: &Cluster) -> Result<()> {
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    settled(cluster)
}

fn settled(cluster: &Cluster) -> Result<()> {
    cluster.settled(&cluster.lab.hosts().iter().collect::<Vec<_>>(), LIMIT).map(drop)
}

/// A host that had a finding would be no target in the next scene.
fn trust_all(cluster: &Cluster, _: Instant) -> Result<()> {
    for host in cluster.lab.hosts() {
        host.must(&format!("belay node trust {}", host.name))?;
    }
    settled(cluster)?;
    cluster.check_guests()
}

fn served(cluster: &Cluster) -> Result<Client> {
    let client = Client::start(&cluster.lab, VM)?;
    client.is_served(LIMIT)?;
    Ok(client)
}

fn succeeds(host: &Host, command: &str) -> Result<Duration> {
    let waited = until(command, LIMIT, || host.must(command).ok());
    Ok(waited.with_context(|| format!("{:?}", host.run("belay status")))?.1)
}

fn has_alarm(host: &Host, name: &str, has: bool) -> Result<Duration> {
    succeeds(host, &format!("{} belay status --json | grep -q '\"{name}\"'", if has { "" } else { "!" }))
}

fn other<'a>(cluster: &'a Cluster, than: &Host) -> &'a Host {
    cluster.lab.hosts().iter().find(|host| host.name != than.name).unwrap()
}

fn has_left(cluster: &Cluster, vm: &str, host: &Host) -> Result<()> {
    let waited = until("the VM leaves", LIMIT, || cluster.host_of(vm).ok().filter(|now| now.name != host.name));
    waited.map(drop).with_context(|| format!("{:?}", host.run("belay status")))
}

/// Beacons count only after they have worked. A host sends them to an address when it has heard that host.
fn hosts_hear_each_other(cluster: &Cluster) -> Result<()> {
    let listen = "import socket; s = socket.socket(socket.AF_PACKET, socket.SOCK_RAW); s.bind(('br0', 0x88b5)); heard = set()\n\
        while len(heard) < 2: frame = s.recv(60); frame[0] == 255 or heard.add(frame[6:12])";
    for host in &cluster.lab.hosts()[..2] {
        ensure!(host.run_within(&format!("python3 -c \"{listen}\""), LIMIT)?.ok(), "{} gets no beacons", host.name);
    }
    Ok(())
}

fn a_vm_leaves(cluster: &Cluster, fault: Uplink) -> Result<()> {
    let (host, client) = (cluster.host_of(VM)?, served(cluster)?);
    if cluster.host_of("plain")?.name != host.name {
        host.must(&format!("clusvcadm -M vm:plain -m {}", host.name))?;
    }
    // The beacons alone must find the dead switch.
    for host in cluster.lab.hosts() {
        host.run("ip route del default dev br0")?;
    }
    hosts_hear_each_other(cluster)?;
    let (boots, start) = (cluster.lab.boots(VM)?, Instant::now());
    host.set_uplink(fault)?;
    has_left(cluster, VM, host)?;
    client.is_served(LIMIT)?;
    eprintln!("the client had no answer for {:.1?}", client.gap(start));
    let began = cluster.watch.history(VM).last().map(|copy| copy.first - start).unwrap_or_default();
    eprintln!("the target of the migration had its process after {began:.1?}");
    settled(cluster)?;
    has_alarm(host, "host-network", true)?;
    ensure!(cluster.lab.boots(VM)? == boots && cluster.fenced() == 0, "the VM was not migrated live");
    ensure!(cluster.host_of("plain")?.name == host.name, "a VM without that network has moved");
    host.set_uplink(Uplink::Working)?;
    has_alarm(host, "host-network", false).map(drop)
}

fn taps_are_put_back(cluster: &Cluster) -> Result<()> {
    let (host, client) = (cluster.host_of(VM)?, served(cluster)?);
    let network = "<network><name>lan</name><forward mode='bridge'/><bridge name='br0'/></network>";
    for host in cluster.lab.hosts() {
        host.must(&format!(
            "echo \"{network}\" | virsh net-define /dev/stdin && virsh net-autostart lan && virsh net-start lan"
        ))?;
    }
    // A slow machine may need so long for the new bridge that the VM would leave.
    host.must(&format!("belay disarm --for 10m --reason bridge && virsh attach-interface {VM} network lan --model virtio --target second"))?;
    // libvirt cannot isolate a port in a container. When the first device is back, the host has seen the second one
    // isolated.
    let first = host.must("ls /sys/class/net/br0/brif | grep vnet")?;
    host.must(&format!("bridge link set dev second isolated on && ip link set {} nomaster", first.trim()))?;
    eprintln!("a device was back after {:.1?}", succeeds(host, "ls /sys/class/net/br0/brif | grep vnet")?);
    client.is_served(LIMIT)?;
    let start = Instant::now();
    host.must("ip link del br0; systemctl restart systemd-networkd")?;
    succeeds(host, "ip -details link show dev second up | grep -q 'isolated on'")?;
    client.is_served(LIMIT)?;
    eprintln!("the client had no answer for {:.1?}", client.gap(start));
    succeeds(host, "belay events --json | grep -q tap-put-back")?;
    has_alarm(host, "tap-loose", false)?;
    has_alarm(host, "host-network", false)?;
    host.must("belay arm").map(drop)
}

fn a_vm_needs_its_unit(cluster: &Cluster) -> Result<()> {
    expect::boots(&["plain"]);
    let host = other(cluster, cluster.host_of("plain")?);
    host.must("clusvcadm -d vm:plain")?;
    cluster.configure(host, r#"s/<vm name="plain"/& requires_units="gfs-lock.service"/"#)?;
    host.must("systemd-run --unit=gfs-lock sleep infinity")?;
    eprintln!("the VM ran after {:.1?}", succeeds(host, "clusvcadm -e vm:plain")?);
    settled(cluster)?;
    ensure!(cluster.host_of("plain")?.name == host.name, "the VM runs without its unit");
    let why = host.must("belay why vm:plain")?;
    ensure!(why.contains("gfs-lock.service"), "{why}");
    let alarm = format!("belay status --json | grep -q 'is not active on [^;]*{}[^;]* so '", host.name);
    host.must(&format!("! {alarm}"))?;
    host.must("systemctl stop gfs-lock")?;
    eprintln!("the end of the unit was an alarm after {:.1?}", succeeds(host, &alarm)?);
    cluster.configure(host, r#"s/ requires_units="[^"]*"//"#)?;
    settled(cluster)
}

fn a_program_empties_a_host(cluster: &Cluster) -> Result<()> {
    let (host, client) = (cluster.host_of(VM)?, served(cluster)?);
    let (boots, start, file) = (cluster.lab.boots(VM)?, Instant::now(), "/etc/cluster/health.d/heat");
    host.must(&format!("printf '#!/bin/sh\\necho the inlet is too hot; exit 2' >{file} && chmod 755 {file}"))?;
    cluster.vms().iter().try_for_each(|vm| has_left(cluster, vm, host))?;
    client.is_served(LIMIT)?;
    eprintln!("empty after {:.1?}; the client had no answer for {:.1?}", start.elapsed(), client.gap(start));
    succeeds(host, "belay status | grep -q 'too hot'")?;
    ensure!(cluster.lab.boots(VM)? == boots, "the VM was not migrated live");
    host.must(&format!("rm {file}"))?;
    has_alarm(host, "host-hardware", false)?;
    settled(cluster)
}

fn a_shared_switch_moves_nothing(cluster: &Cluster) -> Result<()> {
    let (host, client, before) = (cluster.host_of(VM)?, served(cluster)?, cluster.processes()?);
    for fault in [Uplink::Pulled, Uplink::DeadSwitch] {
        hosts_hear_each_other(cluster)?;
        cluster.lab.set_switch(fault)?;
        eprintln!("an alarm after {:.1?}", has_alarm(host, "host-network", true)?);
        std::thread::sleep(Duration::from_secs(10));
        cluster.lab.set_switch(Uplink::Working)?;
        client.is_served(LIMIT)?;
        has_alarm(host, "host-network", false)?;
    }
    settled(cluster)?;
    ensure!(cluster.processes()? == before, "a VM has moved: {}", host.must("belay events")?);
    Ok(())
}

fn a_crashing_host_gets_no_vm_back(cluster: &Cluster) -> Result<()> {
    let (bad, client) = (cluster.host_of(VM)?, served(cluster)?);
    let (good, boots) = (other(cluster, bad), cluster.lab.boots(VM)?);
    good.must(&format!("belay domain add west {}:1 {}:2 ordered=1 --yes", bad.name, good.name))?;
    good.must(&format!("belay vm set {VM} domain=west --yes"))?;
    let others: Vec<_> = cluster.lab.hosts().iter().filter(|host| host.name != bad.name).collect();
    for crash in 1..=3 {
        let start = Instant::now();
        bad.power_cut()?;
        cluster.settled(&others, LIMIT)?;
        client.is_served(LIMIT)?;
        bad.power_on()?;
        settled(cluster)?;
        // Time for a failback.
        std::thread::sleep(Duration::from_secs(10));
        settled(cluster)?;
        eprintln!("crash {crash}: the client had no answer for {:.1?}", client.gap(start));
    }
    has_alarm(good, "host-unstable", true)?;
    ensure!(cluster.host_of(VM)?.name != bad.name, "the VM is back on the host that crashes");
    ensure!(cluster.lab.boots(VM)? <= boots + 2, "the host has killed the VM three times");
    Ok(())
}

/// The cards have real tap devices and status files, but no QEMU.
fn watching_is_cheap(cluster: &Cluster) -> Result<()> {
    const SPAN: Duration = Duration::from_secs(60);
    let host = cluster.host_of(VM)?;
    host.must(&format!(
        "cd /run/libvirt/qemu; for n in $(seq 79); do ip tuntap add idle$n mode tap && ip link set idle$n up master br0 \
         && sed \"s/vnet[0-9]*/idle$n/\" {VM}.xml >idle$n.xml; done"
    ))?;
    hosts_hear_each_other(cluster)?;
    host.must("printf '#!/bin/sh\\ntouch /run/ip-ran; exec /bin/ip \"$@\"' | install /dev/stdin /usr/local/sbin/ip")?;
    let threads = format!("grep -lxE 'networks|sensors' /proc/{}/task/*/comm", Cluster::daemon(host)?.unwrap());
    let used = || {
        let times = host.must(&format!("cut -d' ' -f1 $({threads} | sed s/comm$/schedstat/)")).unwrap();
        times.lines().map(|line| Duration::from_nanos(line.parse().unwrap())).sum::<Duration>()
    };
    std::thread::sleep(Duration::from_secs(10));
    let (used, _) = until("a minute without a program", LIMIT, || {
        let before = used();
        host.must("rm -f /run/ip-ran").ok()?;
        std::thread::sleep(SPAN);
        host.must("[ ! -e /run/ip-ran ]").ok().map(|_| used().saturating_sub(before))
    })?;
    eprintln!("the threads used {:.3} % of a core", 100.0 * used.div_duration_f64(SPAN));
    host.must("rm /run/libvirt/qemu/idle*.xml").map(drop)
}

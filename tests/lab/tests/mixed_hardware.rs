//! Hosts that differ in their CPUs and huge pages, VMs that libvirt cannot migrate, and the reboot of a host with a
//! large guest.

use crate::migrations::{comes_to_say, says};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, expect, until};
use libtest_mimic::Trial;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(600);
/// QEMU's emulation has no `host-passthrough`. This mode is its equivalent, and libvirt does not compare it either.
pub(crate) const CPU_OF_HOST: &str = "<cpu mode='maximum'/>";

pub(crate) fn tests() -> Vec<Trial> {
    let quick = suite("mixed_hardware")
        .scene("a guest with the CPU of its host stays away from an older one, until it has the baseline", cpus)
        .scene("the plans name a VM that libvirt refuses to migrate", unmigratable)
        .scene("huge pages are pools of their own", huge_pages);
    let slow = suite("slow_reboot").ignored().scene("a reboot waits for a migration of seven minutes", long_reboot);
    [quick, slow].into_iter().flat_map(Suite::tests).collect()
}

fn suite(name: &'static str) -> Suite<Cluster> {
    let boot = || {
        let hosts = [("h1", "off"), ("h2", "off"), ("h3", "off")];
        Cluster::boot_after("debug", &hosts, &[Guest::new("a")], |lab| lab.age_cpu("h3"))
    };
    Suite::new(name, boot).ready(ready).after_each(|cluster, _| {
        ensure!(cluster.fenced() == 0, "a host was fenced");
        cluster.check_guests()
    })
}

fn ready(cluster: &Cluster) -> Result<()> {
    cluster.settled(&cluster.lab.hosts().iter().collect::<Vec<_>>(), PATIENCE)?;
    ["a", "fast", "tied", "large"].iter().for_each(|vm| cluster.watch.migrating(vm));
    let settings = r#"s|<rm>|<rm migration_uri="qemu+tcp://%s/system"><placement />|"#;
    cluster.configure(cluster.host("h1")?, settings)
}

/// Defines a guest on a host, after this `sed` command has changed its definition.
fn define(cluster: &Cluster, host: &Host, (name, number): (&'static str, usize), edit: &str) -> Result<()> {
    cluster.lab.add_guest(Guest::new(name), number)?;
    host.must(&format!("sed \"{edit}\" {SHARED}/{name}.xml >/root/{name}.xml && virsh define /root/{name}.xml"))
        .map(drop)
}

fn remove(host: &Host, vm: &str) -> Result<()> {
    says(host, &format!("belay disable {vm} && belay vm remove {vm} --yes"), 0, &[])
}

fn cpus(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h1")?;
    define(cluster, host, ("fast", 7), &format!("s|<features>|{CPU_OF_HOST}&|"))?;
    host.must("virsh start fast")?;
    says(host, "belay vm add fast --yes", 0, &["the CPU of h3 lacks avx2", "run: belay vm baseline fast"])?;
    comes_to_say(host, "clustat -s vm:fast", "started")?;
    says(host, "belay migrate fast --to h3", 249, &["the CPU of h3 lacks avx2"])?;
    says(host, "belay why fast", 0, &["it could restart here, but not migrate: the CPU of h3 lacks avx2"])?;
    says(host, "belay doctor", 3, &["fast: the CPU of h3 lacks avx2", "run: belay vm baseline fast"])?;

    // The guest `a` has QEMU's default model, which the old host can provide.
    says(host, "belay migrate a --to h1 && belay standby h2", 0, &[])?;
    comes_to_say(host, "belay maintenance h1 --dry-run", "vm:a     migrates to h3")?;
    let plan = ["vm:fast  STAYS: the CPU of h3 lacks avx2", "The migrations take about 1s for 32 MiB"];
    says(host, "belay maintenance h1 --dry-run", 237, &plan)?;
    says(host, "belay patch --dry-run", 249, &["h1: vm:fast cannot move (the CPU of h3 lacks avx2)"])?;
    says(host, "belay maintenance h1", 237, &["vm:fast cannot migrate, because the CPU of h3 lacks avx2"])?;
    ensure!(cluster.host_of("a")?.name == "h3" && cluster.host_of("fast")?.name == "h1");
    says(host, "belay maintenance h1 --off && belay standby h2 --off", 0, &[])?;

    says(host, "belay vm baseline fast", 0, &["from its next start"])?;
    says(host, "belay vm baseline fast", 0, &["has this CPU already"])?;
    expect::boots(&["fast"]);
    says(host, "belay restart fast", 0, &[])?;
    comes_to_say(host, "belay migrate fast --to h3", "it runs on h3")?;
    let ask = "virsh qemu-monitor-command fast --hmp 'qom-get /machine/unattached/device[0] avx'";
    ensure!(cluster.host("h3")?.must(ask)?.trim() == "true", "the baseline has lost a common feature");
    remove(host, "fast")
}

fn unmigratable(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h2")?;
    let shmem = "<shmem name='tied'><model type='ivshmem-plain'/><size unit='M'>4</size></shmem>";
    define(cluster, host, ("tied", 8), &format!("s|</devices>|{shmem}&|"))?;
    says(host, "virsh start tied && belay vm add tied --yes", 0, &[])?;
    comes_to_say(host, "belay maintenance h2 --dry-run", "STAYS: it has a shmem device")?;
    says(host, "belay patch --dry-run", 249, &["h2: vm:tied cannot move (it has a shmem device"])?;
    says(host, "! belay migrate tied --to h1", 0, &["cannot"])?;
    ensure!(cluster.host_of("tied")?.name == "h2");
    remove(host, "tied")
}

/// The hosts share this machine's kernel, so they get imitated pools, and no guest really uses one.
fn huge_pages(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h1")?;
    let set_pool = |host: &str, mib: u64| {
        let pools = "/sys/kernel/mm/hugepages";
        let (pool, pages) = (format!("{pools}/hugepages-2048kB"), mib / 2);
        let script = format!(
            "{{ mountpoint -q {pools} || mount -t tmpfs tmpfs {pools}; }} && mkdir -p {pool} && echo {pages} >{pool}/nr_hugepages"
        );
        cluster.host(host)?.must(&script).map(drop)
    };
    ["h1", "h2", "h3"].into_iter().try_for_each(|name| set_pool(name, 0))?;
    define(cluster, host, ("huge", 9), "s|<features>|<memoryBacking><hugepages/></memoryBacking>&|")?;
    says(host, "belay vm add huge autostart=0 --yes", 0, &[])?;
    says(host, "belay vm check huge", 3, &["the VM needs 32 MiB in huge pages of 2 MiB, but the host has 0 MiB"])?;
    // A libvirt hook could allocate the pages, so the start is tried, and fails in libvirt.
    says(host, "! belay enable huge", 0, &["internal error"])?;
    says(host, "belay disable huge && belay migrate a --to h1", 0, &[])?;

    // All memory of the two other hosts is in huge pages now.
    ["h2", "h3"].into_iter().try_for_each(|name| set_pool(name, 1 << 30))?;
    for host in cluster.lab.hosts() {
        host.must("mkdir -p /dev/hugepages && { mountpoint -q /dev/hugepages || mount -t hugetlbfs hugetlbfs /dev/hugepages; }")?;
    }
    says(host, "belay vm check huge", 0, &["vm:huge can run on two hosts or more"])?;
    says(host, "belay check --survives 1", 3, &["no host has 32 MiB free: h2 has 0, h3 has 0"])?;
    ["h2", "h3"].into_iter().try_for_each(|name| set_pool(name, 0))?;
    says(host, "belay vm remove huge --yes && belay vm check", 0, &[])
}

/// The migration outlasts `shutdown_timeout`, and also the delay that logind grants.
fn long_reboot(cluster: &Cluster) -> Result<()> {
    let (host, other) = (cluster.host("h1")?, cluster.host("h2")?);
    // QEMU does not send pages that are all zeros, so the guest's memory is filled from a file.
    host.must(&format!("head -c 420M /dev/urandom >{SHARED}/noise"))?;
    let loader = format!(
        "<commandline xmlns='http://libvirt.org/schemas/domain/qemu/1.0'><arg value='-device'/>\
         <arg value='loader,file={SHARED}/noise,addr=0x2000000,force-raw=on'/></commandline>"
    );
    define(cluster, host, ("large", 6), &format!("s|>32<|>512<|; s|</domain>|{loader}&|"))?;
    says(host, "virsh start large && belay vm add large --yes && belay migrate a --to h2", 0, &[])?;
    comes_to_say(host, "clustat -s vm:large", "started")?;
    cluster.configure(host, r#"s|<placement |&migration_bandwidth="1" shutdown_timeout="300" |"#)?;
    says(host, "belay doctor", 3, &["h1: its migrations take about 9m for 512 MiB, but a reboot allows 3m"])?;
    cluster.configure(host, r#"s|shutdown_timeout="300"||"#)?;
    says(host, "! belay doctor | grep 'a reboot allows'", 0, &[])?;

    host.slow_down_migrations()?;
    host.must("systemctl reboot")?;
    comes_to_say(other, "belay status", "while its migrations make progress")?;
    let has_left = || {
        other
            .run("clustat -s vm:large")
            .ok()
            .filter(|said| said.stdout.contains("started") && !said.stdout.contains("h1"))
    };
    let (_, took) = until("the guest has left", PATIENCE * 2, has_left)?;
    eprintln!("   the migration took {took:.0?} after the first extension");
    ensure!(cluster.lab.boots("large")? == 1, "the guest was restarted");
    ensure!(took > Duration::from_secs(360), "the migration was too quick to outlast logind's delay");
    host.wait_booted(PATIENCE).map(drop).context("the host does not return")
}

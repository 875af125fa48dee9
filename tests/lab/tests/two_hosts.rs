//! Two real hosts with `two_node` that lose each other, while both reach all fence devices. Then the store of one
//! hangs. Then a third machine with `corosync-qnetd` decides instead. Then a host loses its power, with the fastest and
//! the slowest profile of `totem`, and last its corosync is held up. The scenes print the times. `DEVICE_CUTS=5` also
//! measures five power cuts with the third machine.

use anyhow::{Context, Result, ensure};
use belay_lab::bmc::BmcFault;
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, device, expect, until};
use libtest_mimic::Trial;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(120);

pub(crate) fn tests() -> Vec<Trial> {
    let boot =
        || Cluster::boot(&[("h1", "off"), ("h2", "off"), ("h3", "off")], &["web1", "web2", "web3"].map(Guest::new));
    Suite::new("two_hosts", boot)
        .after_each(|cluster, _| cluster.check_guests())
        .step("of three hosts one is removed", one_is_removed)
        .scene("an outage of the switch costs nothing, and the host with more VMs survives a separation", more_vms)
        .scene("the host whose fence agent waits 8 s survives a separation", delayed_agent)
        .scene("the store of one host hangs, and the other one restarts its VM", hanging_store)
        .scene("a fence test finds that survivor_delay is too short", fence_test)
        .scene("after a power failure one host starts alone", starts_alone)
        .scene("a host that has missed the stop of the last VM does not start it", missed_stop)
        .scene("a third machine decides a separation", third_machine)
        .scene("a host loses power, with the profile fast", |cluster| profile(cluster, "fast"))
        .step("a host loses power, with the profile patient", |cluster| profile(cluster, "patient"))
        .scene("corosync is held up for 1.5 s, which is not long enough to lose a host", held_up)
        .tests()
}

fn hosts(cluster: &Cluster) -> Result<[&Host; 3]> {
    let [first, second, third] = cluster.lab.hosts() else { anyhow::bail!("this needs three hosts") };
    Ok([first, second, third])
}

fn one_is_removed(cluster: &Cluster) -> Result<()> {
    expect::alarms(&["authkey-missing"]);
    let [first, second, third] = hosts(cluster)?;
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    cluster.settled(&all, PATIENCE)?;
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    first.must("belay config corosync --yes")?;
    first.must("belay standby h3 --wait 2m")?;
    first.must("belay node remove h3 --yes")?;
    until("corosync knows that there are two hosts", PATIENCE, || {
        first.run("corosync-quorumtool -s").ok()?.stdout.contains("2Node").then_some(())
    })?;
    third.must("systemctl disable --now belayd corosync")?;
    cluster.settled(&[first, second], PATIENCE)?;
    cluster.vms().iter().for_each(|vm| cluster.watch.migrated(vm));
    Ok(())
}

fn move_all_to_second(cluster: &Cluster) -> Result<()> {
    let [first, second, _] = hosts(cluster)?;
    for vm in cluster.vms() {
        expect::boots(&[vm]);
        first.must(&format!("belay relocate vm:{vm} --to h2"))?;
    }
    cluster.settled(&[first, second], PATIENCE).map(drop)
}

fn more_vms(cluster: &Cluster) -> Result<()> {
    let [first, second, _] = hosts(cluster)?;
    move_all_to_second(cluster)?;
    ports_return_one_by_one(cluster, first, second)?;
    survives(cluster, second, first)
}

/// The survivor reaches the other host's BMC again before the hosts reach each other.
fn ports_return_one_by_one(cluster: &Cluster, first: &Host, second: &Host) -> Result<()> {
    let records = |text: &str| {
        let found = || second.must("belay events --last 10").ok().filter(|events| events.contains(text));
        until(text, 2 * PATIENCE, found).map(drop)
    };
    let works = || first.must("belay witness status").ok().filter(|it| it.contains("heartbeats from h1, h2"));
    until("both hosts write heartbeats", PATIENCE, works)?;
    cluster.configure(first, r#"s/<fence_daemon/& quorum_grace="30s"/"#)?;
    let before = cluster.fenced();
    [first, second].into_iter().try_for_each(|host| host.silence_bmc(true))?;
    first.must("ip route add blackhole 10.77.0.12/32")?;
    records("could not fence h1")?;
    first.silence_bmc(false)?;
    records("fence device bmc-h1 says that it is on")?;
    std::thread::sleep(Duration::from_secs(5));
    ensure!(cluster.fenced() == before, "a host was fenced");
    second.silence_bmc(false)?;
    returned(cluster, first, second)?;
    cluster.configure(first, r#"s/ quorum_grace="30s"//"#)
}

fn delayed_agent(cluster: &Cluster) -> Result<()> {
    let [first, second, _] = hosts(cluster)?;
    move_all_to_second(cluster)?;
    cluster.configure(first, "s,<device name=\"bmc-h1\",& delay=\"8\",")?;
    survives(cluster, first, second)?;
    cluster.configure(first, "s, delay=\"8\",,")
}

/// The second host has its store on the lab's block device, whose writes hang with the storage of that host.
fn hanging_store(cluster: &Cluster) -> Result<()> {
    expect::crashes(&["web1"]);
    let [first, second, _] = hosts(cluster)?;
    let (file, disk) = (format!("{SHARED}/{}", device::FILE), device::PATH);
    first.must(&format!("truncate --size=64M {file} && mkfs.ext4 -q {file}"))?;
    // The host gets the device when it boots.
    power_cut(cluster, first, second)?;
    second.must(&format!(
        "systemctl stop belayd && cp -a /var/lib/belay /var/lib/before && mount {disk} /var/lib/belay && \
         cp -a /var/lib/before/. /var/lib/belay && systemctl start belayd"
    ))?;
    cluster.settled(&[first, second], PATIENCE)?;

    second.hang_storage(true)?;
    let before = cluster.watch.running("web1").context("web1 does not run")?;
    let killed = Instant::now();
    kill(Pid::from_raw(before.pid), Signal::SIGKILL)?;
    let restarted =
        until("web1 runs again", PATIENCE, || cluster.watch.running("web1").filter(|copy| copy.pid != before.pid));
    let has_alarm = |status: &String| status.contains("store-not-writable");
    let alarm =
        until("the store is an alarm", PATIENCE, || first.must("belay status --json || true").ok().filter(has_alarm));
    second.hang_storage(false)?;
    eprintln!("   the VM runs again after {:.2} s", (restarted?.0.first - killed).as_secs_f64());
    alarm?;

    cluster.settled(&[first, second], PATIENCE)?;
    second.must(&format!(
        "systemctl stop belayd && rm -r /var/lib/before && mv /var/lib/belay/lost+found /tmp && cp -a /var/lib/belay /var/lib/after && \
         umount {disk} && rm -r /var/lib/belay && mv /var/lib/after /var/lib/belay && rm {file} && systemctl start belayd"
    ))?;
    cluster.settled(&[first, second], PATIENCE).map(drop)
}

fn fence_test(cluster: &Cluster) -> Result<()> {
    let [first, second, _] = hosts(cluster)?;
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    cluster.lab.set_habit(second, Some(BmcFault::Postpones));
    let began = Instant::now();
    first.must(
        "systemd-run --quiet --collect sh -c 'belay fence test h2 --yes >/run/tested 2>&1; echo exit $? >>/run/tested'",
    )?;
    let is_ordered = || cluster.lab.bmc("h2").iter().any(|call| call.at > began && call.request == "set power 0");
    until("the BMC is told to cut the power", PATIENCE, || is_ordered().then_some(()))?;
    std::thread::sleep(Duration::from_secs(8));
    second.power_cut()?;
    cluster.lab.set_habit(second, None);
    until("the host is fenced", PATIENCE, || first.must("grep survivor_delay /run/tested").ok())
        .with_context(|| first.must("cat /run/tested").unwrap_or_default())?;
    returned(cluster, first, second)?;
    let (said, _) =
        until("the test ends", PATIENCE, || first.must("grep -q ^exit /run/tested && cat /run/tested").ok())?;
    ensure!(said.contains("h2 is back") && said.contains("exit 0"), "{said}");
    cluster.settled(&[first, second], PATIENCE)?;
    cluster.vms().iter().for_each(|vm| cluster.watch.migrated(vm));
    Ok(())
}

fn starts_alone(cluster: &Cluster) -> Result<()> {
    let [first, second, _] = hosts(cluster)?;
    // The second host boots too, but at first without the cluster.
    let held = "/etc/systemd/system/corosync.service.d /etc/systemd/system/belayd.service.d";
    second.must(&format!(
        "for d in {held}; do mkdir -p $d && printf '[Unit]\\nConditionPathExists=/run/go\\n' >$d/held.conf; done"
    ))?;
    [first, second].into_iter().try_for_each(Host::power_cut)?;
    for host in [first, second] {
        host.power_on()?;
        host.wait_booted(PATIENCE)?;
    }
    second.must(&format!("for d in {held}; do rm $d/held.conf; done"))?;
    until("an alarm names the command", PATIENCE, || first.must("belay status | grep 'belay start-alone'").ok())?;
    let said = first.run_within("belay start-alone --yes", PATIENCE)?;
    ensure!(!said.ok() && said.stderr.contains("h2 answers ping"), "{said:?}");

    second.power_cut()?;
    second.silence_bmc(true)?;
    let said = first.run_within("belay start-alone --yes --wait 20s", PATIENCE);
    let started = cluster.watch.on(&first.name).len();
    second.silence_bmc(false)?;
    let said = said?;
    ensure!(!said.ok() && started == 0, "{started} VMs have started without proof: {said:?}");
    until("the other host is found off", PATIENCE, || first.must("belay start-alone --wait 5s").ok())?;
    until("all VMs run", PATIENCE, || (cluster.watch.on(&first.name).len() == cluster.vms().len()).then_some(()))?;
    let said = first.run("belay lock && belay unlock")?;
    ensure!(said.ok() && said.stderr.contains("only h1 has this change"), "{said:?}");
    returned(cluster, first, second)
}

/// Without an enabled VM, Belay would normally remove its witness.
fn missed_stop(cluster: &Cluster) -> Result<()> {
    expect::alarms(&["state-is-outdated"]);
    let [first, second, _] = hosts(cluster)?;
    move_all_to_second(cluster)?;
    until("there is a witness", PATIENCE, || first.must("belay witness status | grep 'heartbeats from h1, h2'").ok())?;
    first.must("systemctl stop belayd")?;
    let all = cluster.vms().join(" ");
    second.must(&format!("belay stop {all}"))?;
    // The hosts look for unused witnesses every 5 s.
    std::thread::sleep(Duration::from_secs(12));
    second.power_cut()?;
    first.must("systemctl start belayd")?;
    until("the alarm", PATIENCE, || first.must("belay status --json | grep state-is-outdated").ok())?;
    ensure!(cluster.watch.on(&first.name).is_empty(), "it has started a VM");
    second.power_on()?;
    second.wait_booted(PATIENCE)?;
    until("the VMs are enabled", PATIENCE, || first.must(&format!("belay start {all}")).ok())?;
    cluster.settled(&[first, second], PATIENCE).map(drop)
}

fn third_machine(cluster: &Cluster) -> Result<()> {
    let [first, second, third] = hosts(cluster)?;
    let pair = [first, second];
    ask_third_machine(cluster, first, second, third)?;
    let survivor = separated(cluster, first, second, Some(third))?;
    returned(cluster, first, second)?;
    let loser = if survivor.name == first.name { second } else { first };
    let raced = loser.run("journalctl --boot=-1 --unit=belayd | grep 'may be a stale vote'")?.ok();
    eprintln!("   {} survives; corosync called the other one quorate too: {raced}", survivor.name);
    let votes = |host: &Host| host.must("corosync-quorumtool -s").unwrap_or_default();
    let counts = || pair.iter().all(|host| votes(host).matches("A,V,NMW").count() == 2).then_some(());
    until("both hosts have the vote of the third machine", PATIENCE, counts).with_context(|| votes(first))?;
    for _ in 0..std::env::var("DEVICE_CUTS").map_or(Ok(0), |cuts| cuts.parse())? {
        power_cut(cluster, first, second)?;
        until("both hosts have the vote again", PATIENCE, counts)?;
    }
    let has_alarm = || first.must("belay status").is_ok_and(|status| status.contains("a failover could go wrong"));
    until("no alarm is left", PATIENCE, || (!has_alarm()).then_some(()))?;
    third.must("systemctl stop corosync-qnetd")?;
    let ((), took) = until("the missing vote is an alarm", PATIENCE, || has_alarm().then_some(()))?;
    eprintln!("   the end of that machine is an alarm after {:.2} s", took.as_secs_f64());
    let problems = first.run_within("belay doctor --wait 100s", PATIENCE)?.stdout;
    ensure!(problems.contains("the quorum device on 10.77.0.13 gives it no vote"), "{problems}");
    // `corosync-qdevice` exits when its vote is removed, but not when the same edit gives a vote to a witness.
    first.must(&format!("belay witness init {SHARED} --yes"))?;
    cluster.configure(first, r#"s,<qdevice[^>]*>,,; s,<cman[^>]*>,,; s,<witness ,&vote="1" ,"#)?;
    let problems = || first.run_within("belay doctor --wait 100s", PATIENCE).map(|it| it.stdout).unwrap_or_default();
    let is_named = || problems().contains("systemctl disable --now corosync-qdevice").then_some(());
    until("the doctor names the former device", PATIENCE, is_named).with_context(problems)?;
    first.must("belay witness remove --yes")?;
    pair.iter().try_for_each(|host| host.must("systemctl disable --now corosync-qdevice").map(drop))
}

fn profile(cluster: &Cluster, profile: &str) -> Result<()> {
    let [first, second, _] = hosts(cluster)?;
    // The VMs move first, because a busy machine can lose a host with the profile `fast`.
    move_all_to_second(cluster)?;
    first.must(&format!("belay timing set {profile} --yes"))?;
    let token = if profile == "fast" { 500 } else { 3000 };
    let in_force = format!("corosync-cmapctl -g runtime.config.totem.token | grep '= {token}$'");
    until("corosync has the token", PATIENCE, || first.must(&in_force).ok())?;
    power_cut(cluster, first, second)
}

fn held_up(cluster: &Cluster) -> Result<()> {
    let [first, second, _] = hosts(cluster)?;
    second.must("pkill -STOP -x corosync; sleep 1.5; pkill -CONT -x corosync")?;
    let late = |line: &str| line.contains("h1") && !line.contains("token 0.0") && !line.contains("not measured");
    let ((), _) = until("all hosts have measured their delays", PATIENCE, || {
        let timing = first.run("belay timing").ok()?.stdout;
        (timing.lines().any(late) && !timing.contains("not measured")).then_some(())
    })?;
    eprintln!("{}", first.must("belay timing")?);
    ensure!(first.must("belay timing set recommended --dry-run")?.contains("token="), "there is no recommendation");
    Ok(())
}

/// Cuts the two hosts off from each other, but not from the fence devices. Returns the one that is left.
///
/// `device` gives its first votes before corosync has noticed the cut. Corosync then calls both hosts quorate for 5 s.
fn separated<'a>(cluster: &'a Cluster, first: &'a Host, second: &'a Host, device: Option<&Host>) -> Result<&'a Host> {
    expect::failovers();
    let cut = Instant::now();
    first.must("ip route add blackhole 10.77.0.12/32")?;
    let _ = second.run("ip route add blackhole 10.77.0.11/32");
    if let Some(device) = device {
        device.must("systemctl kill --signal CONT corosync-qnetd")?;
    }
    let is_off = |host: &Host| host.leader().is_ok_and(|leader| leader.is_none());
    let (off, _) =
        until("one host is switched off", PATIENCE, || [first, second].into_iter().find(|host| is_off(host)))?;
    let survivor = if off.name == first.name { second } else { first };
    let running = |vm: &String| cluster.watch.running(vm).is_some_and(|copy| copy.host == survivor.name);
    until("all VMs run on the other host", PATIENCE, || cluster.vms().iter().all(running).then_some(()))?;
    eprintln!("   all VMs run on {} after {:.2} s", survivor.name, cut.elapsed().as_secs_f64());
    std::thread::sleep(Duration::from_secs(12));
    ensure!(!is_off(survivor), "both hosts were switched off");
    let calls = cluster.lab.bmc(&survivor.name);
    ensure!(!calls.iter().any(|call| call.at > cut && call.request == "set power 0"), "each host fenced the other");
    cluster.check_guests()?;
    Ok(survivor)
}

fn survives(cluster: &Cluster, expected: &Host, other: &Host) -> Result<()> {
    let (first, second) = if expected.number < other.number { (expected, other) } else { (other, expected) };
    let survivor = separated(cluster, first, second, None)?;
    let history = survivor.must("belay events --last 40")?;
    ensure!(survivor.name == expected.name, "{} survives: {history}", survivor.name);
    let on = format!("fence device bmc-{} says that it is on", other.name);
    ensure!(history.contains(&on) && history.contains("does not answer"), "{history}");
    returned(cluster, first, second)
}

/// Repairs the network and switches the fenced host on.
fn returned(cluster: &Cluster, first: &Host, second: &Host) -> Result<()> {
    for host in [first, second] {
        if host.leader()?.is_some() {
            host.run("ip route del blackhole 10.77.0.11/32; ip route del blackhole 10.77.0.12/32")?;
        } else {
            host.power_on()?;
            host.wait_booted(PATIENCE)?;
        }
    }
    cluster.settled(&[first, second], PATIENCE).map(drop)
}

/// What `corosync-qdevice-net-certutil -Q` does by SSH, which the lab's hosts do not have. The third machine does not
/// answer yet.
fn ask_third_machine(cluster: &Cluster, first: &Host, second: &Host, third: &Host) -> Result<()> {
    let (tool, share) = ("corosync-qdevice-net-certutil", "/srv/vm");
    let folder = "/etc/corosync/qdevice/net/nssdb";
    third.must(&format!("cp /etc/corosync/qnetd/nssdb/qnetd-cacert.crt {share} && systemctl start corosync-qnetd"))?;
    first.must(&format!("{tool} -i -c {share}/qnetd-cacert.crt && {tool} -r -n lab"))?;
    first.must(&format!("cp {folder}/qdevice-net-node.crq {share}"))?;
    third.must(&format!("corosync-qnetd-certutil -s -c {share}/qdevice-net-node.crq -n lab"))?;
    third.must(&format!("cp /etc/corosync/qnetd/nssdb/cluster-lab.crt {share}"))?;
    first.must(&format!("{tool} -M -c {share}/cluster-lab.crt && cp {folder}/qdevice-net-node.p12 {share}"))?;
    second.must(&format!("{tool} -i -c {share}/qnetd-cacert.crt && {tool} -m -c {share}/qdevice-net-node.p12"))?;
    cluster.configure(first, "s,<clusternodes>,<qdevice host=\"10.77.0.13\"/>&,")?;
    third.must("systemctl kill --signal STOP corosync-qnetd")?;
    for host in [first, second] {
        // Its start fails before that.
        until("corosync knows the device", PATIENCE, || host.must("corosync-cmapctl -g quorum.device.model").ok())?;
        host.must("systemctl enable --now corosync-qdevice")?;
    }
    Ok(())
}

/// Measures the time from the power cut of `second` until the last of its VMs runs on `first`.
fn power_cut(cluster: &Cluster, first: &Host, second: &Host) -> Result<()> {
    move_all_to_second(cluster)?;
    let cut = Instant::now();
    // A container that ends closes its connections, which tells the third machine at once. A real host cannot.
    second.cut_link()?;
    second.power_cut()?;
    let copy = |vm: &String| cluster.watch.running(vm).filter(|copy| copy.host == first.name);
    let (started, _) = until("all VMs run on the other host", PATIENCE, || {
        cluster.vms().iter().map(|vm| copy(vm).map(|copy| copy.first)).collect::<Option<Vec<_>>>()
    })?;
    let last = started.into_iter().max().context("there are no VMs")?;
    eprintln!("   the last VM runs after {:.2} s", (last - cut).as_secs_f64());
    second.heal_link()?;
    returned(cluster, first, second)
}

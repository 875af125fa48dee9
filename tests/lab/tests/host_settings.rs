//! Settings that other packages and distributions bring along: STP on a bridge, a short shutdown delay, a blacklisted
//! watchdog driver and needrestart. The bridges and logind are real.

use crate::planned::checks::doctor_finds;
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::{Cluster, package_files};
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, expect, until};
use libtest_mimic::Trial;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(600);
const ETC: &str = "/etc/systemd/logind.conf.d";
const RELOAD: &str = "systemctl kill --signal=HUP systemd-logind";
/// The drop-in of the package unattended-upgrades.
const UNATTENDED: &str = "/usr/lib/systemd/logind.conf.d/unattended-upgrades-logind-maxdelay.conf";
/// Gives corosync's address to a device above a bridge too. That device is down, so it gets no traffic.
const BELOW_COROSYNC: &str =
    "ip link add br-ring type bridge stp_state 1 && ip link add ring link br-ring type macvlan &&
ip address add $(ip -4 -brief address show host0 | grep -o '10\\.[0-9.]*' | head -1)/32 dev ring";

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("host_settings", || Cluster::boot(&[("h1", "off"), ("h2", "off"), ("h3", "off")], &[]))
        .ready(settled)
        .scene("doctor finds a forward delay on the bridges of VMs and of corosync", bridges)
        .scene("the shutdown delay survives unattended-upgrades, and doctor finds one that is cut", shutdown_delay)
        .scene("an upgrade keeps the administrator's shutdown delay", own_delay)
        .scene("these findings raise no alarm, and do not pause a rolling update", rolling_update)
        .scene("needrestart spares the units of services", needrestart)
        .scene("doctor finds a blacklisted watchdog driver", blacklist)
        .tests()
}

fn settled(cluster: &Cluster) -> Result<()> {
    cluster.settled(&cluster.lab.hosts().iter().collect::<Vec<_>>(), PATIENCE).map(drop)
}

fn bridges(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h1")?;
    cluster.lab.add_guest(Guest::new("wired"), 1)?;
    // libvirt creates `br-own` with STP and the shortest delay, like `virbr0`.
    host.must(&format!(
        r#"for name in br-direct br-named br-unused; do ip link add $name type bridge stp_state 1 || exit; done &&
        for network in "named</name><forward mode='bridge'/><bridge name='br-named'/>" "own</name><bridge name='br-own'/>"; do
            echo "<network><name>$network</network>" | virsh net-create /dev/stdin || exit
        done && grep -x 1 /sys/class/net/br-own/bridge/stp_state && {BELOW_COROSYNC}"#
    ))?;
    let cards = [("bridge", "br-direct"), ("network", "named"), ("network", "own")]
        .map(|(kind, name)| format!("<interface type='{kind}'><source {kind}='{name}'/></interface>"))
        .concat();
    host.must(&format!(r#"sed --in-place "s#</devices>#{cards}&#" /srv/vm/wired.xml"#))?;
    host.must("belay vm add wired path=/srv/vm autostart=0 --yes")?;
    let slow = ["h1: wired: the bridge br-direct", "h1: wired: the bridge br-named", "h1: the bridge br-ring"];
    doctor_finds(host, "exactly the three slow bridges", |said| {
        let is_found = |bridge: &&str| said.contains(&format!("{bridge} has STP on, so it blocks traffic for 30 s"));
        slow.iter().all(is_found) && said.matches("has STP on").count() == slow.len()
    })?;
    host.must("for name in br-direct br-named br-ring; do ip link set $name type bridge stp_state 0 || exit; done")?;
    doctor_finds(host, "that the delay is harmless without STP", |said| !said.contains("has STP on"))?;
    host.must("ip link delete br-ring && belay vm remove wired --yes").map(drop)
}

fn set_delay(file: &str, seconds: u32) -> String {
    format!(r#"mkdir -p {ETC} && printf "[Login]\nInhibitDelayMaxSec={seconds}\n" >{file}"#)
}

/// Runs a command, reloads logind, and waits until it has this delay.
fn delay_after(host: &Host, command: &str, seconds: u32) -> Result<()> {
    host.must(&format!("{command} && {RELOAD}"))?;
    let ask = "busctl get-property org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager \
               InhibitDelayMaxUSec";
    let has_it = || host.must(ask).ok().filter(|said| said.trim() == format!("t {seconds}000000"));
    until(&format!("logind's delay is {seconds} s"), PATIENCE, has_it).map(drop)
}

fn shutdown_delay(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h2")?;
    // The first step shows that logind has read the new file.
    delay_after(host, &format!("{} && ln -s /dev/null {ETC}/zz-belay.conf", set_delay(UNATTENDED, 30)), 30)?;
    let cut = format!("InhibitDelayMaxSec=30 in {UNATTENDED}");
    doctor_finds(host, "the file that wins", |said| said.contains("h2: logind delays") && said.contains(&cut))?;
    let said = host.run_within("belay doctor --wait 50s", PATIENCE)?.stdout;
    let fix = said.lines().filter_map(|line| line.trim().strip_prefix("run there: ")).find(|fix| fix.contains(ETC));
    delay_after(host, fix.with_context(|| format!("no command: {said}"))?, 360)?;
    doctor_finds(host, "that the command has helped", |said| !said.contains("logind delays"))?;
    delay_after(host, &format!("rm {ETC}/zz-shutdown-delay.conf"), 30)?;
    delay_after(host, &format!("rm {ETC}/zz-belay.conf"), 360)
}

fn own_delay(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h3")?;
    package_files("debug")?.iter().try_for_each(|package| cluster.lab.share(package))?;
    host.must(&set_delay(&format!("{ETC}/belay.conf"), 1200))?;
    let upgrade = host.run_within("dpkg --no-triggers --force-unsafe-io --install /srv/vm/belay_*.deb", PATIENCE)?;
    ensure!(upgrade.ok() && upgrade.stdout.contains("is now a link"), "{}{}", upgrade.stdout, upgrade.stderr);
    delay_after(host, "true", 1200)?;
    let again = "/usr/libexec/belay/keep-shutdown-delay";
    ensure!(host.must(again)?.is_empty(), "a second upgrade has changed something");
    // A mask leaves logind with its default.
    delay_after(host, &format!("rm {ETC}/*belay.conf && ln -s /dev/null {ETC}/belay.conf && {again}"), 5)?;
    let power_key = format!("printf '[Login]\\nHandlePowerKey=poweroff\\n' >{ETC}/belay.conf");
    delay_after(host, &format!("rm {ETC}/*belay.conf && {power_key} && {again}"), 360)?;
    settled(cluster)
}

/// The findings appear with the update, as they do when it installs the first version of Belay that has these checks.
fn rolling_update(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h1")?;
    let cut = set_delay(&format!("{ETC}/zzz.conf"), 30);
    host.must(&format!(
        "install /dev/stdin /etc/cluster/patch.d/update <<'END'\n#!/bin/sh\n\
         [ $BELAY_CLUSTER = lab ] && {cut} && {RELOAD} && {BELOW_COROSYNC}\nEND"
    ))?;
    let monitor = || Ok::<_, anyhow::Error>(host.run("belay status --monitor")?.code);
    let before = monitor()?;
    let run = host.run_within("belay patch h1 --no-reboot --watch 1s --yes", PATIENCE)?;
    ensure!(run.ok(), "{}{}", run.stdout, run.stderr);
    doctor_finds(host, "both", |said| said.contains("zzz.conf: raise it there") && said.contains("br-ring has STP"))?;
    let status = host.must("belay status")?;
    ensure!(!status.contains("STP") && !status.contains("logind") && monitor()? == before, "{status}");
    host.must(&format!("ip link delete br-ring && rm {ETC}/zzz.conf && {RELOAD}")).map(drop)
}

/// Evaluates Belay's settings and matches them against unit names in the same way as needrestart.
fn needrestart(cluster: &Cluster) -> Result<()> {
    for host in cluster.lab.hosts() {
        host.must("printf '[Service]\\nExecStart=sleep infinity\\n' >/etc/systemd/system/shop@.service")?;
    }
    let first = cluster.host("h1")?;
    first.must("belay service add shop --systemd shop@1 --yes")?;
    let spared = r#"perl -e 'use strict; our %nrconf; my @units = @ARGV;
        eval do { local(@ARGV, $/) = "/etc/needrestart/conf.d/belay.conf"; <> }; die $@ if $@;
        print join " ", grep { my $unit = $_; grep { $unit =~ /$_/ } keys %{$nrconf{override_rc}} } @units
        ' virtqemud.service dlm.service lvmlockd.service shop@1.service shop@2.service ssh.service"#;
    let expected = "virtqemud.service dlm.service lvmlockd.service shop@1.service";
    first.must(spared)?;
    let on_owner = || cluster.lab.hosts().iter().find(|host| host.must(spared).is_ok_and(|it| it.trim() == expected));
    until("the service's host spares its unit", PATIENCE, on_owner).map(drop)
}

/// The hosts have no watchdog device.
fn blacklist(cluster: &Cluster) -> Result<()> {
    expect::alarms(&["failover-at-risk"]);
    let host = cluster.host("h2")?;
    host.must("mkdir -p /usr/lib/modprobe.d && echo blacklist softdog >/usr/lib/modprobe.d/blacklist_linux.conf")?;
    doctor_finds(host, "that it does not matter without watchdogs", |said| !said.contains("blacklisted"))?;
    cluster.configure(host, r#"s/<fence_daemon/& watchdog="always"/"#)?;
    let text = "h2: the watchdog driver softdog is blacklisted in /usr/lib/modprobe.d/blacklist_linux.conf";
    doctor_finds(host, "the blacklist", |said| said.contains(text))?;
    host.must("systemctl enable belay-watchdog-driver")?;
    doctor_finds(host, "that the unit overcomes it", |said| !said.contains("blacklisted")).map(drop)
}

//! A new user installs Belay without packages, on hosts that have only what the documented `apt-get` command installs.
//! `tests/fresh/from-git` makes their system, and builds the programs with `cargo install --git`.

use crate::new_user::{PATIENCE, Session, killed_vm_returns, never_twice, plain_system, three_commands};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, Lab, expect, guest, lab, until};
use libtest_mimic::Trial;
use std::fs;

const INSTALL: &str = "~/.cargo/bin/belay install";

/// Lists all that is in `/usr`, and the files elsewhere that make other programs use Belay.
const FILES: &str = "{ find /usr -not -path '*/__pycache__*'; find /etc -not -type d -name 'belay*'; } | sort";

/// A package with Belay's name, and without files.
const PACKAGE: &str = "mkdir -p /tmp/p/DEBIAN && printf '%s\\n' 'Package: belay' 'Version: 1' 'Architecture: all' \
    'Maintainer: a' 'Description: b' >/tmp/p/DEBIAN/control && dpkg-deb --build /tmp/p && dpkg --install /tmp/p.deb";

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("from_git", boot)
        .after_each(|user, _| never_twice(user))
        .scene("a host that is not ready is told why, and stays unchanged", refusals)
        .step("belay install completes the hosts", install)
        .step("three commands protect a VM", three_commands)
        .scene("a second install restarts belayd and not the VM", upgrade)
        .scene("its QEMU is killed and it runs again", killed_vm_returns)
        .scene("the removal leaves only configuration and state", remove)
        .tests()
}

fn boot() -> Result<Session> {
    let lab = Lab::create_with(plain_system("host-git")?, &["node1", "node2"])?;
    lab.add_guest(Guest::new("web1"), 1)?;
    for host in lab.hosts() {
        lab.with_disk(&host.name, |root| {
            let folder = root.join("root/.cargo/bin");
            fs::create_dir_all(&folder)?;
            for program in fs::read_dir(lab::target().join("fresh/from-git/bin")).context("run tests/fresh/from-git")? {
                let program = program?;
                fs::copy(program.path(), folder.join(program.file_name()))?;
            }
            Ok(())
        })?;
    }
    Session::boot(lab)
}

fn refuses(host: &Host, command: &str, advice: &str) -> Result<()> {
    let files = || host.must(&format!("{FILES} | cksum; cksum /etc/corosync/*.conf"));
    let before = files()?;
    let said = host.run_within(&format!("{command} 2>&1 </dev/null"), PATIENCE)?;
    eprint!("{}", said.stdout);
    ensure!(said.code == Some(1) && said.stdout.contains(advice), "{command} did not refuse with: {advice}");
    ensure!(files()? == before, "{command} changed the host");
    Ok(())
}

fn refusals(user: &Session) -> Result<()> {
    let host = user.lab.host("node1")?;
    refuses(host, "~/.cargo/bin/belay init --yes --no-bmc", "sudo /root/.cargo/bin/belay install")?;
    let older = "mv belayd /root && printf '#!/bin/sh\\necho belayd 0.3.0' >belayd && chmod +x belayd";
    for (fault, advice, repair) in [
        (
            "mv /usr/bin/{virsh,ipmitool} /root",
            "apt-get install libvirt-clients ipmitool\n",
            "mv /root/{virsh,ipmitool} /usr/bin",
        ),
        ("mv belay-agent-resources /root", "belay-agent-resources is missing", "mv /root/belay-agent-resources ."),
        (older, "belayd has version 0.3.0", "mv /root/belayd ."),
        ("echo mine >/usr/local/sbin/clustat", "  /usr/local/sbin/clustat\n", "rm /usr/local/sbin/clustat"),
        (PACKAGE, "apt-get purge belay", "dpkg --purge belay"),
    ] {
        host.must(&format!("cd ~/.cargo/bin && {fault}"))?;
        refuses(host, INSTALL, advice)?;
        host.must(&format!("cd ~/.cargo/bin && {repair}"))?;
    }
    Ok(())
}

fn install(user: &Session) -> Result<()> {
    for host in user.lab.hosts() {
        host.must(&format!("{FILES} >/root/before"))?;
        user.types(host, &format!("(umask 077; {INSTALL})"), &[])?;
        assert_eq!(host.must("find /usr/local -not -perm -o=r")?, "");
        // libvirt was running before the hook existed, and must have loaded it.
        let domain =
            "<domain type='qemu'><name>belay-hook-test</name><memory>8192</memory><os><type>hvm</type></os></domain>";
        let refusal = host.run_within(&format!("echo \"{domain}\" | virsh create /dev/stdin"), PATIENCE)?.stderr;
        ensure!(refusal.contains("Belay's hook"), "libvirt does not call the hook: {refusal}");
        // Nothing may depend on the programs in a home folder.
        host.must("getent group belay && mv ~/.cargo ~/elsewhere")?;
        user.lab.with_disk(&host.name, belay_lab::cluster::pass_boot_id)?;
        host.must("systemctl daemon-reload")?;
    }
    Ok(())
}

fn upgrade(user: &Session) -> Result<()> {
    let before = user.watch.running("web1").context("web1 does not run")?;
    let host = user.lab.host(&before.host)?;
    let daemon = Cluster::daemon(host)?;
    host.must("echo another build >>~/elsewhere/bin/belayd")?;
    user.types(host, "~/elsewhere/bin/belay install", &[])?;
    let new = Cluster::daemon(host)?.filter(|new| Some(*new) != daemon).context("belayd was not restarted")?;
    host.must(&format!("cmp /proc/{new}/exe ~/elsewhere/bin/belayd"))?;
    user.types(host, "belay wait", &[])?;
    assert_eq!((user.watch.running("web1").map(|copy| copy.pid), user.lab.fenced()), (Some(before.pid), 0));
    Ok(())
}

fn remove(user: &Session) -> Result<()> {
    let before = user.watch.running("web1").context("web1 does not run")?;
    let host = user.lab.host(&before.host)?;
    refuses(host, "belay install --remove", "Nothing was changed")?;
    host.must(PACKAGE)?;
    refuses(host, "belay install --remove --yes", "apt-get purge belay")?;
    host.must("dpkg --purge belay && systemctl enable --now belay-metrics.socket && systemctl start belay-resources")?;

    user.types(host, "belay install --remove", &["y"])?;
    host.must(&format!("{FILES} | diff /root/before -"))?;
    assert_eq!(host.must("systemctl list-units --no-legend 'belay*'")?, "");
    host.must("test -s /etc/cluster/cluster.conf -a ! -e /var/lib/belay/vms && grep -rq '^SQLite' /var/lib/belay")?;
    let other = user.lab.hosts().iter().find(|other| other.name != host.name).context("no other host")?;
    let has_left = || other.run("belay status").ok()?.stdout.contains("1 of 2 members online").then_some(());
    until("the other host knows that this one has left", PATIENCE, has_left)?;
    assert_eq!((user.watch.running("web1").map(|copy| copy.pid), user.lab.fenced()), (Some(before.pid), 0));
    // libvirt must not miss the hook.
    expect::boots(&["web1"]);
    host.must(&format!("virsh destroy web1 && virsh create {}/web1.xml", guest::SHARED))?;
    ensure!(user.types(host, "~/elsewhere/bin/belay install --remove", &[])?.contains("nothing to remove"));
    Ok(())
}

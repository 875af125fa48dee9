//! The way of a common guide to highly available VMs with the Red Hat Cluster Suite, with the commands of that suite.
//!
//! A hand-written `cluster.conf` without any setting of Belay's own takes the place of Conga's forms, and `virt-install` that
//! of `virt-manager`. Containers
//! have no KVM, SAN, clustered LVM or GFS2, which `tests/machines` covers.

use super::{boot_after, is_back, migrates, running};
use crate::new_user::{PATIENCE, Session, never_twice, unconfigured};
use anyhow::{Result, ensure};
use belay_lab::disk::{self, put};
use belay_lab::lab::BMC_ADDRESS;
use belay_lab::suite::Suite;
use belay_lab::virt_install::Chipset;
use belay_lab::{Guest, Host, bmc, expect, guest, storage, until};
use std::fs;
use std::thread::sleep;
use std::time::Duration;

const VM: &str = "mytestVM";
const IMAGES: &str = "/var/lib/libvirt/images";

pub(super) fn suite() -> Suite<Session> {
    Suite::new("guide", boot)
        .after_each(|user, _| never_twice(user))
        .step("the cluster is created, and its services are started", create_cluster)
        .step("fence_node tests the fencing of each host", test_fencing)
        .step("a VM is created, defined on each host and added to cluster.conf", add_vm)
        .scene("clusvcadm stops, starts and migrates it", use_clusvcadm)
        .scene("virsh migrates it over SSH", use_virsh)
        .scene("its QEMU is killed", kill_qemu)
        .scene("it is edited, and then its host loses power", cut_power)
        .scene("its file is changed", change_file)
        .scene("a cable is out for some seconds", short_outage)
        .scene("its guest powers off, and stays off", power_off)
        .scene("the hosts have made certificates, and no password is on a command line", keep_secrets)
        .scene("a UPS shuts the cluster down, with a guest that is not protected", shut_down)
}

/// Hosts with the shared volume in `/etc/fstab`, and with sshd.
fn boot() -> Result<Session> {
    let lab = unconfigured(&["node1", "node2", "node3"])?;
    for host in lab.hosts() {
        lab.with_disk(&host.name, |root| {
            let mounts = fs::read_to_string(root.join("etc/fstab"))?;
            put(root, "etc/fstab", &format!("{mounts}{} {IMAGES} none bind,noatime 0 0\n", storage::SERVER))?;
            disk::enable(root, "ssh.service", "multi-user.target")
        })?;
    }
    Session::boot(lab)
}

fn create_cluster(user: &Session) -> Result<()> {
    let [first, ..] = user.hosts()?;
    let (mut nodes, mut devices) = (String::new(), String::new());
    for Host { name, number, .. } in user.lab.hosts() {
        let (id, port, user, password) = (number + 1, bmc::port(*number), bmc::USER, bmc::PASSWORD);
        nodes += &format!(
            r#"<clusternode name="{name}" nodeid="{id}"><fence><method name="1"><device name="bmc-{name}"/></method></fence></clusternode>"#
        );
        devices += &format!(
            r#"<fencedevice name="bmc-{name}" agent="fence_ipmilan" ipaddr="{BMC_ADDRESS}" ipport="{port}" login="{user}" passwd="{password}" lanplus="1" cipher="3"/>"#
        );
    }
    let text = format!(
        r#"<cluster name="guide" config_version="1"><clusternodes>{nodes}</clusternodes><fencedevices>{devices}</fencedevices><rm/></cluster>"#
    );
    first.must(&format!("mkdir -p /etc/cluster && (umask 027; echo '{text}' >/etc/cluster/cluster.conf)"))?;
    exchange_ssh_keys(user)?;
    user.types(first, "belay config corosync --yes", &[])?;
    for host in &user.lab.hosts()[1..] {
        first.must(&format!("tar -c /etc/cluster /etc/corosync | ssh {} tar -xpC /", host.name))?;
    }
    for host in user.lab.hosts() {
        host.must("systemctl enable corosync belayd")?;
        user.types(host, "service cman start", &[])?;
        user.types(host, "service rgmanager start", &[])?;
    }
    let all_online = || user.lab.hosts()[0].must("clustat").ok().filter(|said| said.matches("Online").count() == 3);
    until("clustat shows three members", PATIENCE, all_online).map(drop)
}

fn exchange_ssh_keys(user: &Session) -> Result<()> {
    let new_key = "ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519 && cat /root/.ssh/id_ed25519.pub";
    let keys = user.lab.hosts().iter().map(|host| host.must(new_key)).collect::<Result<String>>()?;
    let trust =
        format!("echo '{keys}' >>/root/.ssh/authorized_keys && ssh-keyscan node1 node2 node3 >>/root/.ssh/known_hosts");
    user.lab.hosts().iter().try_for_each(|host| host.must(&trust).map(drop))
}

fn test_fencing(user: &Session) -> Result<()> {
    let [first, second, third] = user.hosts()?;
    for (host, victim) in [(first, second), (second, third), (third, first)] {
        let before = user.lab.fenced();
        user.types(host, &format!("fence_node {}", victim.name), &[])?;
        ensure!(user.lab.fenced() > before, "{} was not switched off", victim.name);
        is_back(user, victim)?;
    }
    Ok(())
}

fn add_vm(user: &Session) -> Result<()> {
    let (first, new) = (user.lab.host("node1")?, Guest::new(VM));
    user.lab.add_guest(new, 2)?;
    let create = first.virt_install_command(new, Chipset::Q35)?;
    first.must(&create.replace(&format!("--disk {}", guest::SHARED), &format!("--disk {IMAGES}")))?;
    first.must(&format!("mkdir {IMAGES}/xml_defs && cd {IMAGES}/xml_defs && virsh dumpxml {VM} > {VM}.xml"))?;
    for host in user.lab.hosts() {
        user.types(host, &format!("virsh define {IMAGES}/xml_defs/{VM}.xml"), &[])?;
    }
    first.must("cd /etc/cluster && mkdir backups && cp cluster.conf ./backups/cluster.conf-`date +%Y_%m_%d`")?;
    let line = format!(
        r#"<vm name="{VM}" path="{IMAGES}/xml_defs/" autostart="0" exclusive="0" recovery="restart" max_restarts="2" restart_expire_time="600"/>"#
    );
    let edit = format!(r#"s|(<rm[^>]*)/>|$1></rm>|; s|</rm>|{line}$&|; s/(?<=config_version=")\d+/$&+1/e"#);
    first.must(&format!("perl -pi -e '{edit}' /etc/cluster/cluster.conf"))?;
    user.types(first, "xmllint --noout --relaxng /usr/share/cluster/cluster.rng /etc/cluster/cluster.conf", &[])?;
    user.types(first, "ccs_tool update /etc/cluster/cluster.conf", &[])?;
    // Because of `autostart="0"`, the cluster takes the running VM over only now.
    user.types(first, &format!("clusvcadm -e vm:{VM}"), &[])?;
    ensure!(running(user, VM)?.name == first.name, "it has moved");
    user.types(first, "clustat", &[]).map(drop)
}

fn use_clusvcadm(user: &Session) -> Result<()> {
    let [first, second, third] = user.hosts()?;
    expect::boots(&[VM]);
    for start in [format!("clusvcadm -e vm:{VM}"), format!("clusvcadm -e vm:{VM} -m {}", second.name)] {
        let (boots, shutdowns) = (user.lab.boots(VM)?, user.lab.shutdowns(VM)?);
        user.types(first, &format!("clusvcadm -d vm:{VM}"), &[])?;
        ensure!(user.lab.shutdowns(VM)? == shutdowns + 1, "the guest was not shut down");
        boot_after(user, &[VM], || user.types(first, &start, &[]))?;
        ensure!(user.lab.boots(VM)? == boots + 1, "it has booted more than once");
    }
    ensure!(running(user, VM)?.name == second.name, "it is not on the host that was named");
    let boots = user.lab.boots(VM)?;
    migrates(user, VM, &format!("clusvcadm -M vm:{VM} -m {}", third.name), third)?;
    ensure!(user.lab.boots(VM)? == boots, "the migration has restarted it");
    Ok(())
}

fn use_virsh(user: &Session) -> Result<()> {
    let from = running(user, VM)?;
    let to = &user.lab.hosts()[(from.number + 1) % 3];
    migrates(user, VM, &format!("virsh migrate --live {VM} qemu+ssh://root@{}/system", to.name), to)?;
    ensure!(user.types(to, "virsh list --all", &[])?.contains("running"));
    Ok(())
}

fn kill_qemu(user: &Session) -> Result<()> {
    let (host, boots) = (running(user, VM)?, user.lab.boots(VM)?);
    expect::crashes(&[VM]);
    boot_after(user, &[VM], || host.must(&format!("kill -KILL $(cat /run/libvirt/qemu/{VM}.pid)")))?;
    ensure!(running(user, VM)?.name == host.name && user.lab.boots(VM)? == boots + 1, "it was not simply restarted");
    Ok(())
}

fn memory_mib(user: &Session) -> Result<u64> {
    let info = running(user, VM)?.must(&format!("virsh dominfo {VM} | awk '/^Max memory/ {{ print $3 }}'"))?;
    Ok(info.trim().parse::<u64>()? / 1024)
}

fn cut_power(user: &Session) -> Result<()> {
    let host = running(user, VM)?;
    user.types(host, &format!("virsh setmaxmem {VM} 96M --config"), &[])?;
    let is_marked = || host.must("belay vm list").ok().filter(|list| list.contains("wait for belay restart"));
    until("the list shows the edit", PATIENCE, is_marked)?;
    boot_after(user, &[VM], || host.power_cut())?;
    ensure!(memory_mib(user)? == 96, "the failover has dropped the edit");
    host.power_on()?;
    is_back(user, host)
}

fn change_file(user: &Session) -> Result<()> {
    expect::boots(&[VM]);
    let host = running(user, VM)?;
    let file = format!("{IMAGES}/xml_defs/{VM}.xml");
    host.must(&format!("sed -i 's|</domain>|</domian>|' {file}"))?;
    kill_qemu(user)?;
    ensure!(memory_mib(user)? == 96, "a typo in the file has cost the edit");
    host.must(&format!("sed -i -E 's|</domian>|</domain>|; s|(<memory unit=.KiB.>)[0-9]+|\\1131072|' {file}"))?;
    boot_after(user, &[VM], || user.types(host, &format!("clusvcadm -R vm:{VM}"), &[]))?;
    ensure!(memory_mib(user)? == 128, "the file does not count");
    let status = host.run("belay status --json")?.stdout;
    ensure!(status.contains("96 MiB of memory instead of 128"), "the edit was dropped silently: {status}");
    user.types(host, &format!("belay vm revert {VM}"), &[]).map(drop)
}

fn short_outage(user: &Session) -> Result<()> {
    let (host, fenced) = (running(user, VM)?, user.lab.fenced());
    let other = &user.lab.hosts()[(host.number + 1) % 3];
    host.cut_link()?;
    until("the others miss the host", PATIENCE, || other.must("clustat").ok().filter(|it| it.contains("Offline")))?;
    sleep(Duration::from_secs(3));
    host.heal_link()?;
    is_back(user, host)?;
    ensure!(user.lab.fenced() == fenced && running(user, VM)?.name == host.name, "the host was fenced");
    Ok(())
}

fn power_off(user: &Session) -> Result<()> {
    expect::boots(&[VM]);
    let (host, boots) = (running(user, VM)?, user.lab.boots(VM)?);
    let is_disabled = || host.must(&format!("clustat -s vm:{VM} | grep disabled")).ok();
    for stop in [format!("virsh shutdown {VM}"), format!("belay stop {VM}")] {
        user.types(host, &stop, &[])?;
        until("the VM is disabled", PATIENCE, is_disabled)?;
        // A VM that is merely stopped would start now.
        user.lab.hosts()[(host.number + 1) % 3].must("systemctl restart belayd")?;
        is_back(user, host)?;
        ensure!(is_disabled().is_some(), "it has not stayed off after {stop}");
        boot_after(user, &[VM], || user.types(host, &format!("belay start {VM} --to {}", host.name), &[]))?;
    }
    ensure!(user.lab.boots(VM)? == boots + 2, "it has booted without need");
    Ok(())
}

fn keep_secrets(user: &Session) -> Result<()> {
    let (from, hosts) = (running(user, VM)?, user.lab.hosts());
    let to = &hosts[(from.number + 1) % 3];
    for host in hosts {
        host.must("test -e /etc/pki/qemu/made-by-belay")?;
    }
    migrates(user, VM, &format!("clusvcadm -M vm:{VM} -m {}", to.name), to)?;

    // A program in front of the real one records each command line.
    let spy = "printf '#!/bin/sh\\necho \"$*\" >>/run/ipmitool-calls\\nexec /usr/bin/ipmitool \"$@\"\\n' >/usr/local/bin/ipmitool";
    from.must(&format!("{spy} && chmod 755 /usr/local/bin/ipmitool && systemctl restart belayd"))?;
    let (calls, _) =
        until("a fence device is checked", PATIENCE, || from.must("grep status /run/ipmitool-calls").ok())?;
    from.must("rm /usr/local/bin/ipmitool")?;
    ensure!(calls.contains("-E") && !calls.contains(bmc::PASSWORD), "{calls}");
    is_back(user, from)
}

fn shut_down(user: &Session) -> Result<()> {
    const OTHER: &str = "web1";
    let host = running(user, VM)?;
    host.must(&format!("virsh -q create {}/{OTHER}.xml", guest::SHARED))?;
    user.lab.wait_for_writes(OTHER, PATIENCE)?;
    let (shutdowns, memory) = (user.lab.shutdowns(VM)?, memory_mib(user)?);
    expect::boots(&[VM]);
    host.must("systemctl start --no-block belay-shutdown")?;
    for host in user.lab.hosts() {
        until("the host is off", PATIENCE, || host.leader().ok()?.is_none().then_some(()))?;
    }
    ensure!((user.lab.shutdowns(VM)?, user.lab.shutdowns(OTHER)?) == (shutdowns + 1, 1), "a guest was killed");
    boot_after(user, &[VM], || user.lab.power_on())?;
    ensure!(memory_mib(user)? == memory, "it has another definition");
    Ok(())
}

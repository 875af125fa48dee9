//! The way of a common guide to highly available VMs with the Red Hat Cluster Suite, with the commands of that suite.
//!
//! `belay init` and `belay join` take the place of Conga's forms, and `virt-install` that of `virt-manager`. Containers
//! have no KVM, SAN, clustered LVM or GFS2, which `tests/machines` covers.

use super::{boot_after, is_back, migrates, running};
use crate::new_user::{PATIENCE, Session, form_cluster, never_twice, unconfigured};
use anyhow::{Result, ensure};
use belay_lab::disk::{self, put};
use belay_lab::suite::Suite;
use belay_lab::virt_install::Chipset;
use belay_lab::{Guest, expect, guest, storage, until};
use std::fs;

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
        .scene("its host loses power", cut_power)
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
    form_cluster(user)?;
    for host in user.lab.hosts() {
        user.types(host, "service cman start", &[])?;
        user.types(host, "service rgmanager start", &[])?;
    }
    let all_online = || user.lab.hosts()[0].must("clustat").ok().filter(|said| said.matches("Online").count() == 3);
    until("clustat shows three members", PATIENCE, all_online).map(drop)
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
    let key = from.must("ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519 && cat /root/.ssh/id_ed25519.pub")?;
    to.must(&format!("mkdir -p /root/.ssh && echo '{}' >>/root/.ssh/authorized_keys", key.trim()))?;
    from.must(&format!("ssh-keyscan {} >>/root/.ssh/known_hosts", to.name))?;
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

fn cut_power(user: &Session) -> Result<()> {
    let host = running(user, VM)?;
    boot_after(user, &[VM], || host.power_cut())?;
    host.power_on()?;
    is_back(user, host)
}

//! A cluster whose hosts and BMCs have only IPv6 addresses.

use super::{boot_after, is_back, migrates, running};
use crate::new_user::{PATIENCE, Session, code, never_twice, unconfigured};
use anyhow::{Result, ensure};
use belay_lab::disk::{self, put};
use belay_lab::suite::Suite;
use belay_lab::{Host, bmc, guest, until};
use std::fs;

const BMCS: &str = "fd77::1";
const CARD: &str = "etc/systemd/network/10-host0.network";

pub(super) fn suite() -> Suite<Session> {
    Suite::new("ipv6", boot)
        .after_each(|user, _| never_twice(user))
        .step("init and join find the addresses, and accept those of the BMCs", set_up)
        .scene("a VM migrates", migrate)
        .scene("its host loses power", cut_power)
}

fn address(host: &Host) -> String {
    format!("fd77::1{}", host.number + 1)
}

fn boot() -> Result<Session> {
    let lab = unconfigured(&["node1", "node2", "node3"])?;
    lab.move_bmcs(BMCS)?;
    for host in lab.hosts() {
        let (old, new) = (format!("{}/24", disk::address(host.number)), format!("{}/64", address(host)));
        lab.with_disk(&host.name, move |root| {
            put(root, CARD, &fs::read_to_string(root.join(CARD))?.replace(&old, &new))?;
            put(root, "etc/hosts", "127.0.0.1 localhost\n")
        })?;
    }
    Session::boot(lab)
}

fn set_up(user: &Session) -> Result<()> {
    let [first, second, third] = user.hosts()?;
    let options = |host: &Host| {
        until("the host reaches its BMC", PATIENCE, || host.must(&format!("ping -c 1 {BMCS}")).ok())?;
        host.must(&format!("echo '{}' >/root/bmc", bmc::PASSWORD))?;
        let (port, login) = (bmc::port(host.number), bmc::USER);
        anyhow::Ok(format!("--yes --bmc [{BMCS}]:{port} --bmc-user {login} --bmc-password-file /root/bmc"))
    };
    user.types(first, &format!("belay init {}", options(first)?), &[])?;
    first.must("systemd-run --quiet --property=StandardOutput=file:/root/screen belay invite")?;
    let mut used = Vec::new();
    for host in [second, third] {
        let (new, _) = until("the first host shows a code", PATIENCE, || code(first, &used))?;
        user.types(host, &format!("belay join {} {}", address(first), options(host)?), &[&new])?;
        used.push(new);
    }
    first.must(&format!("virsh define {}/web1.xml && virsh start web1", guest::SHARED))?;
    user.types(first, "belay vm add web1 --yes", &[])?;
    is_back(user, third)
}

fn migrate(user: &Session) -> Result<()> {
    let to = &user.lab.hosts()[(running(user, "web1")?.number + 1) % 3];
    migrates(user, "web1", &format!("belay migrate web1 --to {}", to.name), to)
}

fn cut_power(user: &Session) -> Result<()> {
    let host = running(user, "web1")?;
    boot_after(user, &["web1"], || host.power_cut())?;
    ensure!(user.lab.bmc(&host.name).iter().any(bmc::Call::proves_off), "its BMC was not asked");
    host.power_on()?;
    is_back(user, host)
}

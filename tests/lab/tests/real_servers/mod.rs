//! Hosts as a data centre has them: with a firewall, and with BMCs that speak only Redfish.
//!
//! The firewalls are the real firewalld and ufw, and the real `fence_redfish` switches the hosts through
//! `sushy-emulator`.

mod role;
mod story;

use crate::new_user::{PATIENCE, never_twice};
use anyhow::{Context, Result, ensure};
use belay_lab::suite::Suite;
use belay_lab::{Host, Lab, disk, until};
use libtest_mimic::Trial;
use std::process::{Command, Stdio};

pub(crate) fn tests() -> Vec<Trial> {
    let story = Suite::new("real_servers", story::boot)
        .after_each(|site, _| never_twice(&site.user))
        .step(
            "three hosts with Redfish, firewalld and one older CPU are set up by the manual, and run a guest",
            story::set_up,
        )
        .scene("the ports are open only to the other hosts, and other ports stay open", story::ports)
        .scene("all hosts are patched, and the guest keeps running", story::patch)
        .scene("a wrong password does not lock a BMC's account", story::wrong_password)
        .scene("a host hangs, is switched off over Redfish, and its guest runs elsewhere", story::lose_host)
        .step("a host leaves, and the ports are closed in both directions", story::leave)
        .scene("a host with the BMC of another one is refused, with the reason", story::wrong_bmc);
    let role = Suite::new("real_servers_by_ansible", role::boot)
        .step("the role sets up Redfish, another fence agent and ufw", role::first_run)
        .scene("the second run changes nothing", role::second_run);
    story.tests().into_iter().chain(role.tests()).collect()
}

/// A port of another program, which the firewall has open to everyone before Belay comes.
const OTHER_PORT: u16 = 6789;
/// libvirt's port, the last one for migrations, that of `belay invite`, and that of the DLM.
const LIBVIRT: u16 = 16514;
const MIGRATION: u16 = 49215;
const INVITATION: u16 = 5409;
const DLM: u16 = 21064;

/// A script that succeeds if packets get through to a TCP port. If nothing listens there, the kernel refuses the
/// connection, whereas firewalld answers "No route to host" and ufw does not answer.
fn probe(to: &Host, port: u16) -> String {
    let address = disk::address(to.number);
    format!("said=$(LC_ALL=C timeout 2 bash -c ': </dev/tcp/{address}/{port}' 2>&1) || [[ $said == *refused* ]]")
}

fn host_reaches(from: &Host, to: &Host, port: u16) -> Result<bool> {
    Ok(from.run(&probe(to, port))?.ok())
}

/// Connects from the address of the lab's bridge, which is in the hosts' network but not in their cluster.
fn stranger_reaches(lab: &Lab, to: &Host, port: u16) -> Result<bool> {
    let mut shell = Command::new("bash");
    shell.args(["-c", &probe(to, port)]).stdin(Stdio::null());
    Ok(lab.spawn(shell)?.wait()?.success())
}

/// Checks that each host admits the others and no stranger to Belay's ports, and everyone to the other program's.
fn only_members_are_admitted(lab: &Lab) -> Result<()> {
    for to in lab.hosts() {
        for from in lab.hosts().iter().filter(|from| from.name != to.name) {
            for port in [LIBVIRT, MIGRATION, OTHER_PORT] {
                let is_open = || host_reaches(from, to, port).ok()?.then_some(());
                until("the port is open", PATIENCE, is_open)
                    .with_context(|| format!("{port} of {} to {}", to.name, from.name))?;
            }
        }
        ensure!(stranger_reaches(lab, to, OTHER_PORT)?, "{} has closed the port of another program", to.name);
        ensure!(!stranger_reaches(lab, to, LIBVIRT)?, "a stranger reaches libvirt on {}", to.name);
    }
    let first = lab.host("node1")?;
    until("the invitation's port is closed", PATIENCE, || {
        (!stranger_reaches(lab, first, INVITATION).ok()?).then_some(())
    })
    .map(drop)
}

/// Checks the ports that are open only for a while: that of the DLM, and that of an invitation.
fn ports_follow_their_use(lab: &Lab) -> Result<()> {
    let (first, second) = (lab.host("node1")?, lab.host("node2")?);
    first.must("mkdir -p /etc/dlm && touch /etc/dlm/dlm.conf")?;
    until("the DLM's port is open", PATIENCE, || host_reaches(second, first, DLM).ok()?.then_some(()))?;
    first.must("rm /etc/dlm/dlm.conf")?;
    until("the DLM's port is closed", PATIENCE, || (!host_reaches(second, first, DLM).ok()?).then_some(()))?;
    // The command warns instead if the firewall does not list the rule exactly as it was added.
    let said = first.must("belay invite --for 1s --from 2001:DB8::1/64 2>&1")?;
    ensure!(said.contains("opens port 5409 to 2001:db8::/64"), "{said}");
    first.must("belay firewall open").map(drop)
}

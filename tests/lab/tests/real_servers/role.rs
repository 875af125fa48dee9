//! The Ansible role on two hosts with ufw: one with Redfish, and one with an agent that the inventory names.

use super::{OTHER_PORT, only_members_are_admitted, ports_follow_their_use};
use crate::new_user::{Session, unconfigured};
use anyhow::{Context, Result, ensure};
use belay_lab::disk::{address, put};
use belay_lab::{bmc, command, lab};
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// Stands in for ssh, which the suite `ansible` tests. Its last two arguments are a host's process 1 and a command.
const SSH: &str = "#!/bin/sh\nshift $(($# - 2))\nexec nsenter --target \"$1\" --all env -i PATH=/usr/sbin:/usr/bin sh -c \"cd / && $2\"\n";

pub(super) struct Site {
    user: Session,
    folder: TempDir,
}

pub(super) fn boot() -> Result<Site> {
    let lab = unconfigured(&["node1", "node2"])?;
    let fingerprint = lab.add_redfish(lab.host("node1")?)?;
    let (user, folder) = (Session::boot(lab)?, tempfile::tempdir()?);
    let mut leaders = Vec::new();
    for host in user.lab.hosts() {
        host.must(&format!("ufw logging off && ufw allow {OTHER_PORT}/tcp && ufw --force enable"))?;
        leaders.push(host.leader()?.context("the host is off")?.to_string());
    }
    let first = json!({
        "ansible_host": leaders[0], "belay_bmc_address": lab::BMC_ADDRESS, "belay_bmc_port": bmc::redfish_port(0),
        "belay_bmc_user": bmc::USER, "belay_bmc_password": bmc::PASSWORD, "belay_bmc_fingerprint": fingerprint,
    });
    let second = json!({
        "ansible_host": leaders[1], "belay_address": address(1), "belay_fence_agent": "fence_ilo4", "belay_fence_secret": bmc::PASSWORD,
        "belay_fence_settings": { "ipaddr": lab::BMC_ADDRESS, "ipport": bmc::port(1), "login": bmc::USER, "cipher": 3 },
    });
    let ssh = folder.path().join("ssh");
    let shared = json!({ "belay_firewall": true, "ansible_ssh_executable": ssh, "ansible_python_interpreter": "/usr/bin/python3" });
    let inventory = json!({ "belay": { "hosts": { "node1": first, "node2": second }, "vars": shared } });
    put(folder.path(), "inventory.json", &inventory.to_string())?;
    put(folder.path(), "site.yml", "- {hosts: belay, gather_facts: false, roles: [belay]}\n")?;
    put(folder.path(), "ssh", SSH)?;
    std::fs::set_permissions(ssh, std::fs::Permissions::from_mode(0o755))?;
    Ok(Site { user, folder })
}

fn play(site: &Site) -> Result<String> {
    let mut playbook = Command::new("ansible-playbook");
    playbook.args(["-i", "inventory.json", "site.yml", "-vvv"]).current_dir(&site.folder);
    playbook.env_clear().env("PATH", "/usr/bin").env("LC_ALL", "C.UTF-8").env("HOME", site.folder.path());
    playbook.env("ANSIBLE_ROLES_PATH", lab::repository().join("packaging/ansible/roles"));
    let output = command::run(&mut playbook, Duration::from_secs(1200))?;
    ensure!(output.ok() && !output.stdout.contains(bmc::PASSWORD), "{}{}", output.stdout, output.stderr);
    Ok(output.stdout)
}

pub(super) fn first_run(site: &Site) -> Result<()> {
    play(site)?;
    let first = site.user.lab.host("node1")?;
    let devices = first.must("belay fence-device list")?;
    ensure!(devices.contains("fence_redfish") && devices.contains("fence_ilo4"), "{devices}");
    only_members_are_admitted(&site.user.lab)?;
    ports_follow_their_use(&site.user.lab)
}

pub(super) fn second_run(site: &Site) -> Result<()> {
    let output = play(site)?;
    ensure!(output.matches("changed=0").count() == 2, "{output}");
    Ok(())
}

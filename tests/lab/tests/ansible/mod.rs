//! The role for Ansible, with the real `ansible-playbook` and SSH.

mod site;

use anyhow::{Result, ensure};
use belay_lab::host::COMMAND_LIMIT;
use belay_lab::suite::Suite;
use belay_lab::{expect, until};
use libtest_mimic::Trial;
use site::{Site, no_secret};

const THREE: [&str; 3] = ["node1", "node2", "node3"];

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("ansible", Site::boot)
        .after_each(|site, _| nothing_leaks(site))
        .step("three bare hosts become a cluster with VMs and a service, as check mode has said", first_run)
        .scene("the second run changes nothing", second_run)
        .scene("check mode shows a change, and only the real run makes it", change)
        .scene("a mistake is named without its password", mistake)
        .scene("a fourth host joins, and founds no cluster of its own", fourth_host)
        .scene("a host that hangs is fenced, and its VM runs elsewhere", failover)
        .tests()
}

fn nothing_leaks(site: &Site) -> Result<()> {
    ensure!(no_secret(r"stdin=K7QM-3XRP-9VDT\n").is_err(), "the search finds no code");
    for host in site.lab.hosts() {
        no_secret(&host.must("test ! -e /run/belay-invite && journalctl --all --output=verbose")?)?;
    }
    ensure!(site.watch.violations().is_empty(), "{:?}", site.watch.violations());
    Ok(())
}

/// The configuration with its version, and the processes of the daemons and VMs.
fn state(site: &Site) -> Result<Vec<String>> {
    let look = "cat /etc/cluster/cluster.conf; command -v belay; systemctl show -p MainPID belayd corosync; \
                cat /run/libvirt/qemu/{web1,db1}.pid";
    site.lab.hosts().iter().map(|host| Ok(host.run(look)?.stdout)).collect()
}

/// Check mode changes nothing, and names the hosts that the real run then changes. Returns its output.
fn check_and_run(site: &Site, options: &str, changed: &[&str]) -> Result<String> {
    let before = state(site)?;
    let check = site.play(&format!("--check {options}"))?;
    assert_eq!(check.changed()?, changed);
    assert_eq!(state(site)?, before);
    assert_eq!(site.play(options)?.changed()?, changed);
    assert_ne!(state(site)?, before);
    Ok(check.output)
}

/// The names in a list of `belay status` whose state is this one.
fn names(site: &Site, list: &str, state: &str) -> Result<Vec<String>> {
    let status: serde_json::Value = serde_json::from_str(&site.lab.host("node1")?.must("belay status --json")?)?;
    let found = status[list].as_array().unwrap().iter().filter(|one| one["state"] == state);
    let mut names = Vec::from_iter(found.map(|one| one["name"].as_str().unwrap().to_owned()));
    names.sort();
    Ok(names)
}

fn first_run(site: &Site) -> Result<()> {
    check_and_run(site, "", &THREE)?;
    assert_eq!(names(site, "members", "online")?, THREE);
    assert_eq!(names(site, "services", "started")?, ["service:front", "vm:db1", "vm:web1"]);
    // Each host has sshd, so the one with the service's address answers.
    site.lab.host("node4")?.must(": </dev/tcp/10.77.0.50/22")?;
    assert_eq!(site.lab.fenced(), 0);
    Ok(())
}

fn second_run(site: &Site) -> Result<()> {
    let before = state(site)?;
    assert!(site.play("")?.changed()?.is_empty());
    assert_eq!(state(site)?, before);
    Ok(())
}

fn change(site: &Site) -> Result<()> {
    let host = site.lab.host("node1")?;
    host.must("echo former | belay fence-device set bmc-node2 passwd --yes")?;
    host.must("belay domain add by-hand node1 --yes")?;
    host.must("belay vm show web1 | sed 's|</name>|&<title>newer</title>|' | belay vm define web1 /dev/stdin")?;
    site.edit(r#"priority="2""#, r#"priority="7""#)?;
    let (stopped, ask) = (site.lab.host("node3")?, "systemctl show -p MainPID corosync");
    let corosync = stopped.must(&format!("systemctl stop belayd && {ask}"))?;
    let said = check_and_run(site, "-e belay_prune=true", &THREE)?;
    assert_eq!(stopped.must(&format!("systemctl -q is-active belayd && {ask}"))?, corosync);
    assert!(said.contains(r#"priority=\"7\""#));
    assert!(host.must("belay vm show web1")?.contains("newer"));
    let text = host.must("belay config show --with-passwords")?;
    assert!(text.contains(r#"priority="7""#) && !text.contains("former") && !text.contains("by-hand"), "{text}");
    Ok(())
}

fn mistake(site: &Site) -> Result<()> {
    let wrong = r#"<fencedevices><fencedevize name="strip" passwd="{{ vault_bmc_password }}"/></fencedevices><rm>"#;
    site.edit("<rm>", wrong)?;
    assert!(site.play("--check --limit node1")?.fails_with("fencedevize"));
    assert!(site.play("--limit node1 -e belay_cluster=beta")?.fails_with("is in the cluster alpha"));
    assert!(site.play("--limit node1 -e belay_bmc_user=")?.fails_with("needs belay_bmc_user"));
    assert!(site.play("--limit node1 -e belay_bmc_address=10.77.0.1:623")?.fails_with("has a port"));
    assert!(site.play(r#"--limit node1 -e {"belay_vms":{"web":""}}"#)?.fails_with("belay_vms has web."));
    // As before a restore.
    assert!(site.play("--limit node1 --skip-tags belay_config")?.changed()?.is_empty());
    site.edit(wrong, "<rm>")
}

fn fourth_host(site: &Site) -> Result<()> {
    // The first host of the inventory would found a new cluster.
    let wrong = r#"node4: {belay_bmc_password: "{{ vault_bmc_password }}2"}"#;
    site.edit("  hosts:\n", &format!("  hosts:\n    {wrong}\n"))?;
    assert!(site.play("--limit node4")?.fails_with("another one may be"));
    assert!(site.play("--limit node4,node2")?.fails_with("Check the password"));
    site.edit(wrong, "node4:")?;
    check_and_run(site, "", &["node4"])?;
    assert_eq!(names(site, "members", "online")?, ["node1", "node2", "node3", "node4"]);
    assert_eq!((site.lab.boots("web1")?, site.lab.boots("db1")?, site.lab.fenced()), (1, 1, 0));
    Ok(())
}

fn failover(site: &Site) -> Result<()> {
    expect::failovers();
    let host = site.lab.host(&until("web1 runs", COMMAND_LIMIT, || site.watch.running("web1"))?.0.host)?;
    host.freeze(true)?;
    until("web1 runs elsewhere", COMMAND_LIMIT, || site.watch.running("web1").filter(|copy| copy.host != host.name))?;
    assert_eq!(site.lab.fenced(), 1);
    host.wait_booted(COMMAND_LIMIT).map(drop)
}

//! Guests that shut themselves down.

use anyhow::{Context, Result, ensure};
use belay_demo::client;
use belay_faults::{Cluster, Configuration, until};
use belay_proto::ServiceState;
use std::fs;

/// Real mode code at 0000:7c00: waits about two seconds of timer ticks, then enters the ACPI state S5.
const SWITCHES_ITSELF_OFF: [u8; 29] = [
    0xfa, 0x31, 0xc0, 0x8e, 0xd8, 0x8e, 0xc0, 0x8e, 0xd0, 0xbc, 0x00,
    0x7c, // cli; ax, ds, es, ss = 0; sp = 0x7c00
    0xfb, 0xb9, 40, 0x00, 0xf4, 0xe2, 0xfd, // sti; cx = 40 ticks of 55 ms; hlt; loop
    0xba, 0x04, 0x06, 0xb8, 0x00, 0x20, 0xef, // out 0x604, 0x2000: state S5
    0xf4, 0xeb, 0xfd, // hlt, without end
];

fn define(cluster: &Cluster, vm: &str) -> Result<()> {
    let mut disk = SWITCHES_ITSELF_OFF.to_vec();
    disk.resize(510, 0);
    disk.extend([0x55, 0xaa]);
    disk.resize(1024 * 1024, 0);
    let image = cluster.run.dir.join(format!("shared/{vm}.img"));
    fs::write(&image, disk)?;
    let text = fs::read_to_string(cluster.run.definitions().join("web2.xml"))?.replace("web2", vm);
    let old = cluster.run.disk().display().to_string();
    ensure!(text.contains(&old), "the definition has no disk that could be replaced: {text}");
    fs::write(cluster.run.definitions().join(format!("{vm}.xml")), text.replace(&old, &image.display().to_string()))?;
    Ok(())
}

/// Asks each host, since one may be behind another.
fn becomes_disabled(cluster: &Cluster, vm: &str) -> Result<()> {
    (1..=3).try_for_each(|host| {
        until(&format!("{vm} to be disabled on node{host}"), || {
            let service = client::service(&cluster.status(host)?, vm);
            Ok(service.is_some_and(|service| service.state == ServiceState::Disabled).then_some(()))
        })
    })
}

#[test]
fn a_guest_that_shuts_itself_down_stays_off_unless_its_setting_says_restart() -> Result<()> {
    let configuration = Configuration::of(&["steady"])
        .with("may", "autostart=\"0\"")
        .with("maynot", "autostart=\"0\" guest_shutdown=\"restart\"");
    let cluster = Cluster::start(&configuration)?;
    define(&cluster, "may")?;
    define(&cluster, "maynot")?;

    cluster.succeeds(1, &["clusvcadm", "-e", "vm:maynot"])?;
    until("maynot to have been restarted twice", || Ok((cluster.service("maynot")?.epoch.0 >= 4).then_some(())))?;
    cluster.shows(2, &["belay", "why", "vm:maynot"], &["the guest powered itself off"])?;
    cluster.succeeds(1, &["clusvcadm", "-d", "vm:maynot"])?;

    cluster.succeeds(1, &["clusvcadm", "-e", "vm:may"])?;
    becomes_disabled(&cluster, "may")?;
    ensure!(cluster.look()?.running("may").is_empty(), "a process of it is left");
    cluster.shows(2, &["belay", "why", "vm:may"], &["its guest powered itself off; enable it"])?;
    let status = cluster.succeeds(3, &["clustat"])?;
    let line = status.lines().find(|line| line.contains("vm:may ")).context("clustat does not list it")?;
    ensure!(line.contains("disabled"), "{line}");
    // A change of membership must not start it, although it would start a VM that was stopped by hand.
    cluster.kill_daemon(2)?;
    cluster.whole()?;
    ensure!(cluster.service("may")?.state == ServiceState::Disabled, "the change of membership started it");
    cluster.succeeds(1, &["clusvcadm", "-e", "vm:may"])?;
    becomes_disabled(&cluster, "may")?;
    cluster.end()
}

//! A cluster from `belay init` and `join`, in which a host loses power together with its BMC.
//!
//! A container cannot load a driver, so the unit for that creates a named pipe here. `tests/machines/drivers` loads
//! real ones.

use crate::new_user::{PATIENCE, Session, code, never_twice, unconfigured};
use anyhow::{Context, Result, ensure};
use belay_lab::suite::Suite;
use belay_lab::{Host, bmc, guest, lab, until};
use libtest_mimic::Trial;
use std::time::Instant;

const PIPE_AS_DRIVER: &str = "cd /etc/systemd/system && mkdir belay-watchdog-driver.service.d && \
    printf '[Unit]\\nConditionVirtualization=\\n[Service]\\nExecStartPre=mkfifo /dev/watchdog\\n' \
    >belay-watchdog-driver.service.d/lab.conf && systemctl daemon-reload";
const BMC_ALONE: &str = "its BMC alone does not cover a loss of power";

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("dead_bmc", boot)
        .after_each(|user, _| never_twice(user))
        .step("with two links, the third host arms the watchdogs", two_links)
        .scene("a host loses power together with its BMC", power_loss)
        .scene("with one link, join explains the risk and asks", one_link)
        .scene("join proposes a second link, and stores a refusal of the watchdog", proposes_link)
        .tests()
}

/// The second link is in the network for guests.
fn boot() -> Result<Session> {
    let lab = unconfigured(&["node1", "node2", "node3"])?;
    lab.add_guest_network()?;
    Session::boot(lab)
}

fn bmc_options(host: &Host) -> String {
    format!(
        "--bmc {}:{} --bmc-user {} --bmc-password-file /root/bmc",
        lab::BMC_ADDRESS,
        bmc::port(host.number),
        bmc::USER
    )
}

fn second_address(host: &Host) -> String {
    format!("10.78.0.{}", 11 + host.number)
}

/// Invites a host, and returns the command with which it joins.
fn join_command(first: &Host, host: &Host) -> Result<String> {
    first.must(
        "systemctl stop invite || true; rm -f /root/screen; systemd-run --quiet --collect --unit=invite \
         --property=StandardOutput=file:/root/screen --property=StandardError=inherit belay invite",
    )?;
    let (code, _) = until("the first host shows a code", PATIENCE, || code(first, &[]))?;
    Ok(format!("BELAY_CODE={code} belay join 10.77.0.11 {}", bmc_options(host)))
}

fn all_are_covered(host: &Host) -> Result<()> {
    let status = || host.must("belay status").unwrap_or_default();
    let is_covered = |text: &String| {
        text.contains("3 of 3 members online") && !text.contains(BMC_ALONE) && !text.contains("it has none")
    };
    until("all watchdogs are armed", PATIENCE, || Some(status()).filter(is_covered)).map(drop).with_context(status)
}

fn two_links(user: &Session) -> Result<()> {
    let first = user.lab.host("node1")?;
    for host in user.lab.hosts() {
        let address = second_address(host);
        host.must(&format!("echo {} >/root/bmc && {PIPE_AS_DRIVER}", bmc::PASSWORD))?;
        first.must("test ! -e /dev/watchdog")?;
        let command = match host.number {
            0 => format!("belay init --address 10.77.0.11 {}", bmc_options(host)),
            _ => join_command(first, host)?,
        };
        let said = user.types(host, &format!("{command} --yes --second-address {address}"), &[])?;
        ensure!(said.contains("add a PDU") == (host.number == 1));
        ensure!(said.contains("The watchdog is set up") == (host.number == 2));
    }
    first.must("corosync-cfgtool -s | grep 'LINK ID 1'")?;
    all_are_covered(first)
}

fn power_loss(user: &Session) -> Result<()> {
    let (first, victim) = (user.lab.host("node1")?, user.lab.host("node2")?);
    victim.must(&format!("virsh -q define {}/web1.xml && virsh -q start web1", guest::SHARED))?;
    user.types(victim, "belay vm add web1 --yes && belay wait", &[])?;
    victim.silence_bmc(true)?;
    let cut = Instant::now();
    victim.power_cut()?;
    let elsewhere = || user.watch.running("web1").filter(|copy| copy.host != victim.name);
    let (copy, _) = until("web1 runs elsewhere", PATIENCE, elsewhere)?;
    eprintln!("   with a watchdog of 30 s, web1 runs after {:.2} s", (copy.first - cut).as_secs_f64());
    eprintln!("{}", first.must("belay events | grep 'node2 has been reset by its own watchdog'")?);
    victim.silence_bmc(false)?;
    victim.power_on()?;
    victim.wait_booted(PATIENCE)?;
    // The boot has removed the device, so this shows that the driver is loaded again.
    all_are_covered(first)
}

fn one_link(user: &Session) -> Result<()> {
    let (first, third) = (user.lab.host("node1")?, user.lab.host("node3")?);
    user.watch.migrating("web1");
    user.types(third, "belay leave", &["y"])?;
    let refused = third.run_within(&format!("{} --yes", join_command(first, third)?), PATIENCE)?;
    ensure!(refused.stderr.contains("Join with --second-address"), "{refused:?}");
    first.must("echo '<cluster><fence_daemon watchdog=\"auto\"/></cluster>' | belay config apply /dev/stdin --yes")?;
    // `script` gives the command a terminal. The first two answers accept the address, and decline a second one.
    let on_terminal = format!("script --quiet --return --command '{}' /dev/null", join_command(first, third)?);
    let said = user.types(third, &on_terminal, &["", "", ""])?;
    ensure!(said.contains("ALL hosts reset themselves") && said.contains("The watchdog is set up"));
    ensure!(said.contains("resets itself after 5m30s"), "{said}");
    all_are_covered(first)
}

fn proposes_link(user: &Session) -> Result<()> {
    let (first, third) = (user.lab.host("node1")?, user.lab.host("node3")?);
    user.watch.migrating("web1");
    user.types(third, "belay leave", &["y"])?;
    first.must(
        r#"EDITOR="sed -i -E 's/<altname [^>]*>//; s/ (watchdog|watchdog_timeout|ride_out)=.[a-z0-9]*.//g'" belay config edit --yes"#,
    )?;
    ensure!(first.run("belay doctor")?.stdout.contains("all hosts are also in the network 10.78.0.0/16"));
    let on_terminal = format!("script --quiet --return --command '{}' /dev/null", join_command(first, third)?);
    // With two links the watchdog would need no question, so the first join declines the link.
    let said = user.types(third, &on_terminal, &["", "", "n", "n"])?;
    ensure!(said.contains("node3: 10.78.0.13") && said.contains("its VMs stay down until you run"));
    first.must("belay config show | grep 'bmc_only=\"accept\"'")?;
    user.types(third, "belay leave", &["y"])?;
    first.must(r#"EDITOR="sed -i 's/ bmc_only=.accept.//'" belay config edit --yes"#)?;
    let on_terminal = format!("script --quiet --return --command '{}' /dev/null", join_command(first, third)?);
    ensure!(user.types(third, &on_terminal, &["", "", "y"])?.contains("The watchdog is set up"));
    let is_up = || third.must("test $(corosync-cfgtool -s | grep -cw connected) = 4").ok();
    until("both links are up", PATIENCE, is_up)?;
    all_are_covered(first)
}

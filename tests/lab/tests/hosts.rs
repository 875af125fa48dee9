//! Tests the lab itself without Belay: its hosts boot, form a ring and migrate a VM, and a BMC really switches a host
//! off.

use anyhow::{Context, Result, bail, ensure};
use belay_lab::command::Output;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, Lab, Watch, expect, guest, lab, until};
use libtest_mimic::Trial;
use std::time::{Duration, Instant};

/// No step takes that long, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(180);
const CAP_SYS_TIME: u64 = 1 << 25;

pub(crate) fn tests() -> Vec<Trial> {
    let safeguards = Suite::new("hosts", boot)
        .scene("neither a service nor a command on a host may set the clock", |(lab, _)| keeps_the_clock(lab))
        .scene("the watch notices a second copy, and a guest a second writer and an old disk", |(lab, watch)| {
            notices_wrong_disks(lab, watch)
        });
    // `real_cluster` does all this with Belay. After a change of the lab, these scenes tell a fault of the lab from one
    // of Belay.
    let basics = Suite::new("lab_basics", boot)
        .ignored()
        .step("corosync forms a quorate ring of three", |(lab, _)| ring_of(&lab.hosts()[0], 3))
        .step("libvirtd runs a guest, and migrates it while it runs", |(lab, watch)| migrates(lab, watch))
        .scene("a cut cable leaves the host running and alone", |(lab, _)| cut_cable(lab))
        .scene("fence_ipmilan switches a host off and on through its BMC", |(lab, watch)| fences(lab, watch));
    [safeguards, basics].into_iter().flat_map(Suite::tests).collect()
}

fn boot() -> Result<(Lab, Watch)> {
    let lab = Lab::boot(&["h1", "h2", "h3"])?;
    let watch = Watch::start(&lab)?;
    Ok((lab, watch))
}

fn took(what: &str, time: Duration) {
    eprintln!("   {what}: {:.2} s", time.as_secs_f64());
}

fn is_quorate_with(host: &Host, members: usize) -> Option<()> {
    let said = host.run("corosync-quorumtool -s").ok()?.stdout;
    let rows = said.lines().skip_while(|line| !line.contains("Nodeid")).skip(1).filter(|line| !line.trim().is_empty());
    (said.contains("Quorate:          Yes") && rows.count() == members).then_some(())
}

fn ring_of(host: &Host, members: usize) -> Result<()> {
    let what = format!("a ring of {members}");
    took(&what, until(&what, PATIENCE, || is_quorate_with(host, members))?.1);
    Ok(())
}

fn fence(from: &Host, number: usize, action: &str) -> Result<Output> {
    let port = belay_lab::bmc::port(number);
    let (address, user, password) = (lab::BMC_ADDRESS, belay_lab::bmc::USER, belay_lab::bmc::PASSWORD);
    let input = format!(
        "action={action}\\nipaddr={address}\\nipport={port}\\nlogin={user}\\npasswd={password}\\nlanplus=1\\ncipher=3\\n"
    );
    from.run_within(&format!("printf '{input}' | fence_ipmilan"), PATIENCE / 3)
}

/// What all tests rely on: the end of each lab reports such faults.
fn notices_wrong_disks(lab: &Lab, watch: &Watch) -> Result<()> {
    expect::boots(&["twin1"]);
    lab.add_guest(Guest::new("twin1"), 2)?;
    let [first, second, ..] = lab.hosts() else { bail!("this needs two hosts") };
    let (create, image) = (format!("virsh -q create {0}/twin1.xml", guest::SHARED), format!("{}/twin1", guest::SHARED));
    let reported = |text: &str| {
        let found = || lab.lost_writes().ok()?.iter().any(|fault| fault.contains(text)).then_some(());
        until(text, PATIENCE, found).map(drop)
    };
    first.must(&format!("cp {image}.qcow2 {image}.old && {create}"))?;
    second.must(&create)?;
    reported("another writer changed the disk of twin1")?;
    let twice = || watch.violations().iter().any(|line| line.starts_with("twin1 runs on")).then_some(());
    until("the watch sees both copies", PATIENCE, twice)?;
    second.must("virsh -q destroy twin1")?;
    lab.forget_writes("twin1")?;
    first.must(&format!("virsh -q destroy twin1 && {create}"))?;
    until("it writes", PATIENCE, || lab.history("twin1").ok()?.last().filter(|boot| boot.writes > 0).copied())?;
    first.must(&format!("virsh -q destroy twin1 && cp {image}.old {image}.qcow2 && {create}"))?;
    reported("found 0, but its disk had acknowledged")?;
    first.must("virsh -q destroy twin1")?;
    lab.forget_writes("twin1")
}

fn keeps_the_clock(lab: &Lab) -> Result<()> {
    for process in ["1", "self"] {
        let allowed = lab.hosts()[0].must(&format!("awk '/^CapBnd/ {{ print $2 }}' /proc/{process}/status"))?;
        ensure!(u64::from_str_radix(allowed.trim(), 16)? & CAP_SYS_TIME == 0, "process {process} may set it");
    }
    Ok(())
}

fn migrates(lab: &Lab, watch: &Watch) -> Result<()> {
    let h1 = lab.host("h1")?;
    lab.add_guest(Guest::new("web1"), 1)?;
    let start = Instant::now();
    h1.must(&format!("virsh -q create {}/web1.xml", guest::SHARED))?;
    took("virsh create", start.elapsed());
    until("the guest boots", PATIENCE, || (lab.boots("web1").ok()? == 1).then_some(()))?;
    watch.migrating("web1");
    let start = Instant::now();
    h1.must("virsh -q migrate --live web1 qemu+tcp://h2/system")?;
    took("live migration", start.elapsed());
    until("one process, on h2", PATIENCE, || watch.running("web1").filter(|copy| copy.host == "h2"))?;
    watch.migrated("web1");
    let image = format!("{}/web1.qcow2", guest::SHARED);
    let counted = h1.counter(&image)?;
    until("it goes on to write to its disk", PATIENCE, || h1.counter(&image).ok().filter(|&now| now > counted))?;
    ensure!(lab.boots("web1")? == 1, "a migrated guest does not boot again");
    let mut twice = watch.violations();
    twice.retain(|violation| violation.starts_with("web1"));
    ensure!(twice.is_empty(), "{twice:?}");
    Ok(())
}

fn cut_cable(lab: &Lab) -> Result<()> {
    let (h1, h3) = (lab.host("h1")?, lab.host("h3")?);
    h3.cut_link()?;
    ring_of(h1, 2)?;
    let alone =
        || h3.run("corosync-quorumtool -s").ok().filter(|output| output.stdout.contains("Quorate:          No"));
    until("h3 sees it as well", PATIENCE, alone)?;
    h3.heal_link()?;
    ring_of(h1, 3)
}

fn fences(lab: &Lab, watch: &Watch) -> Result<()> {
    let (h1, h2) = (lab.host("h1")?, lab.host("h2")?);
    // On a busy machine the simulated BMC sometimes drops a session.
    let fenced = |action: &str, code: i32| {
        let mut last = None;
        let ends = until(&format!("fence_ipmilan {action} ends with {code}"), PATIENCE, || {
            last = Some(fence(h1, 1, action));
            last.as_ref()?.as_ref().ok().filter(|output| output.code == Some(code)).cloned()
        });
        ends.map(|(output, _)| took(&format!("fence_ipmilan {action}"), output.took))
            .with_context(|| format!("{last:?}"))
    };
    fenced("status", 0)?;
    fenced("off", 0)?;
    ensure!(h2.leader()?.is_none(), "h2 is on");
    until("a host that is off runs no guest", PATIENCE, || watch.on("h2").is_empty().then_some(()))?;
    fenced("status", 2)?;
    ring_of(h1, 2)?;
    fenced("on", 0)?;
    took("boot", h2.wait_booted(PATIENCE)?);
    ring_of(h1, 3)?;
    // ipmitool repeats a request that takes long, so their number proves nothing.
    ensure!(lab.bmc("h2").iter().any(|call| call.request == "set power 0"), "the BMC has not switched h2 off");
    Ok(())
}

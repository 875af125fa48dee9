//! Fence devices that refuse, lie, or cut only half of the power.

use super::{PATIENCE, bring_back, causes, run_elsewhere, settled, vms_of};
use anyhow::{Result, ensure};
use belay_lab::bmc::{self, BmcFault};
use belay_lab::cluster::Cluster;
use belay_lab::lab::BMC_ADDRESS;
use belay_lab::{expect, until};
use std::time::{Duration, Instant};

/// The VMs wait until an administrator has corrected the password.
pub(crate) fn wrong_password(cluster: &Cluster) -> Result<()> {
    let (host, witness) = (cluster.host("h2")?, cluster.host("h1")?);
    let vms = vms_of(cluster, &[host])?;
    let (right, wrong) = (bmc::PASSWORD, "other-secret");
    let device = "/name=\"bmc-h2\" agent/,/>/";
    cluster.configure(witness, &format!("{device}s/{right}/{wrong}/"))?;
    causes(witness, "could not fence h2", || host.power_cut())?;
    let status = witness.must("belay status")?;
    ensure!(status.contains("refuses the login") && !status.contains("ERROR"), "{status}");
    ensure!(vms.iter().all(|vm| cluster.watch.running(vm).is_none()), "a VM was started without proof");
    for text in [status, witness.must("belay events --last 500")?, witness.must("journalctl --output=json")?] {
        ensure!(!text.contains(wrong) && !text.contains(right), "a password is shown");
    }
    let corrected = Instant::now();
    cluster.configure(witness, &format!("{device}s/{wrong}/{right}/"))?;
    run_elsewhere(cluster, &vms, &[host], corrected)?;
    bring_back(cluster, &[host])
}

/// The host runs on for 7 s after its BMC has said that it is off. `power_wait` tells the agent to wait longer than
/// that, and no other member may believe the BMC meanwhile.
pub(crate) fn too_early(cluster: &Cluster) -> Result<()> {
    let (host, witness) = (cluster.host("h3")?, cluster.host("h1")?);
    let vms = vms_of(cluster, &[host])?;
    cluster.configure(witness, "s/name=\"bmc-h3\" agent/power_wait=\"9\" &/")?;
    cluster.lab.set_habit(host, Some(BmcFault::TooEarly(Duration::from_secs(7))));
    let cut = Instant::now();
    host.cut_link()?;
    run_elsewhere(cluster, &vms, &[host], cut)?;
    cluster.lab.set_habit(host, None);
    host.heal_link()?;
    bring_back(cluster, &[host])?;
    cluster.configure(witness, "s/power_wait=\"9\" //")
}

/// A technician has switched the host off, so Belay must not take that for its own doing and switch it on again.
pub(crate) fn slow(cluster: &Cluster) -> Result<()> {
    let (host, witness) = (cluster.host("h3")?, cluster.host("h1")?);
    let vms = vms_of(cluster, &[host])?;
    cluster.lab.set_habit(host, Some(BmcFault::Slow(Duration::from_secs(6))));
    let cut = Instant::now();
    let proof = causes(witness, "; fencing took ", || host.power_cut())?;
    cluster.lab.set_habit(host, None);
    ensure!(proof.contains("h3 is off"), "{proof}");
    run_elsewhere(cluster, &vms, &[host], cut)?;
    let switched = cluster.lab.bmc(&host.name).into_iter().find(|call| call.at > cut && call.request != "get power");
    ensure!(switched.is_none(), "{switched:?}");
    bring_back(cluster, &[host])
}

/// The members take turns until the BMC works again.
pub(crate) fn busy(cluster: &Cluster) -> Result<()> {
    expect::alarms(&["host-not-fenced", "fence-device-fails"]);
    let (host, witness) = (cluster.host("h3")?, cluster.host("h1")?);
    let vms = vms_of(cluster, &[host])?;
    let hung = Instant::now();
    cluster.lab.set_habit(host, Some(BmcFault::Fails(5)));
    causes(witness, "could not fence h3", || host.freeze(true))?;
    run_elsewhere(cluster, &vms, &[host], hung)?;
    cluster.lab.set_habit(host, None);
    bring_back(cluster, &[host])
}

/// The host is down only when both are off.
pub(crate) fn two_supplies(cluster: &Cluster) -> Result<()> {
    expect::alarms(&["fence-device-fails"]);
    const PORT: u16 = 700;
    let (host, witness) = (cluster.host("h4")?, cluster.host("h1")?);
    let vms = vms_of(cluster, &[host])?;
    cluster.lab.add_supply(host, PORT)?;
    let (user, password) = (bmc::USER, bmc::PASSWORD);
    let second = format!(
        "<fencedevice name=\"second-h4\" agent=\"fence_ipmilan\" ipaddr=\"{BMC_ADDRESS}\" ipport=\"{PORT}\" \
         login=\"{user}\" passwd=\"{password}\" lanplus=\"1\" cipher=\"3\"/>"
    );
    let both = "<device name=\"bmc-h4\"/><device name=\"second-h4\"/>";
    cluster.configure(witness, &format!("s,<device name=\"bmc-h4\"[^>]*>,{both},; s,</fencedevices>,{second}&,"))?;
    let cut = Instant::now();
    host.cut_link()?;
    run_elsewhere(cluster, &vms, &[host], cut)?;
    let calls = || cluster.lab.bmc("h4").into_iter().chain(cluster.lab.bmc("h4.2")).filter(|call| call.at > cut);
    // ipmitool repeats a request that takes long, so their number proves nothing.
    for supply in ["h4", "h4.2"] {
        let is_off = calls().any(|call| call.host == supply && call.request == "set power 0");
        ensure!(is_off, "the supply {supply} was not switched off");
    }
    host.heal_link()?;
    // The lab's hosts boot so fast that they are back before the second supply is switched on, and Belay warns of that.
    until("a supply is on again", PATIENCE, || calls().find(|call| call.request == "set power 1"))?;
    // Otherwise a check of the device that is still off would raise an alarm during a later scene.
    host.power_on()?;
    settled(cluster)
}

/// A copied line is refused. No file shows that a device switches a machine outside of the cluster, but the hung host
/// still answers to ping then. So the next method fences it.
pub(crate) fn of_another_machine(cluster: &Cluster) -> Result<()> {
    let (host, witness) = (cluster.host("h2")?, cluster.host("h1")?);
    let vms = vms_of(cluster, &[host])?;
    let copied = witness.must(&format!("! belay fence-device set bmc-h2 ipport={} --yes", bmc::port(0)))?;
    ensure!(copied.contains("h1 has the same outlet"), "{copied}");
    let method = "<method name=\"wrong\"><device name=\"other\"/></method>";
    let device = "<fencedevice name=\"other\" agent=\"fence_dummy\"/>";
    cluster.configure(witness, &format!("s,nodeid=\"2\"><fence>,&{method},; s,</fencedevices>,{device}&,"))?;
    let hung = Instant::now();
    causes(witness, "although method wrong says that it is off", || host.freeze(true))?;
    run_elsewhere(cluster, &vms, &[host], hung)?;
    ensure!(host.leader()?.is_none(), "h2 runs on");
    cluster.configure(witness, &format!("s,{method},,; s,{device},,"))?;
    bring_back(cluster, &[host])
}

/// The test of h3 switches h2 off. To fence h2 would then switch h3 off.
pub(crate) fn swapped(cluster: &Cluster) -> Result<()> {
    let (witness, hit, meant) = (cluster.host("h1")?, cluster.host("h2")?, cluster.host("h3")?);
    let vms = vms_of(cluster, &[hit])?;
    let [two, three] = [hit, meant].map(|host| format!("ipport=\"{}\"", bmc::port(host.number)));
    let swap = format!("s/{two}/SWAP/; s/{three}/{two}/; s/SWAP/{three}/");
    cluster.configure(witness, &swap)?;
    let leader = meant.leader()?;
    causes(witness, "could not fence h2", || {
        let answer = witness.must("! belay fence h3 --yes 2>&1")?;
        ensure!(answer.contains("belay ack-fence h2"), "{answer}");
        Ok(())
    })?;
    ensure!(hit.leader()?.is_none() && meant.leader()? == leader, "not only h2 was switched off");
    let corrected = Instant::now();
    cluster.configure(witness, &swap)?;
    run_elsewhere(cluster, &vms, &[hit], corrected)?;
    bring_back(cluster, &[hit])
}

//! libvirt's hook keeps `virsh` and libvirt's autostart from starting a second copy of a VM.

use super::checks::doctor_finds;
use super::{PATIENCE, settled};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Guest, Host, expect, until};

const VM: &str = "hand1";
const LINK: &str = "/etc/libvirt/hooks/qemu.d/belay";

pub(crate) fn starts_by_hand(cluster: &Cluster) -> Result<()> {
    expect::crashes(&[VM]);
    let [first, second, ..] = cluster.lab.hosts() else { anyhow::bail!("this needs two hosts") };
    let (start, create) = (format!("virsh start {VM}"), format!("virsh create /srv/vm/{VM}.xml"));
    add(cluster, first)?;
    let to_move =
        format!("vm:{VM} is started on {}. To move it here: belay migrate vm:{VM} --to {}", first.name, second.name);
    refused(second, &start, &to_move)?;
    refused(second, &create, &to_move)?;

    // For libvirt's hook, a start looks like the second half of a migration.
    first.must(&format!("virsh migrate --offline --persistent {VM} qemu+tcp://{}/system", second.name))?;
    refused(second, &start, &to_move)?;

    // On its own host an administrator may stop and start it.
    first.must(&format!("belay freeze vm:{VM} && virsh destroy {VM}"))?;
    until("it has ended", PATIENCE, || cluster.watch.on(&first.name).iter().all(|copy| copy.vm != VM).then_some(()))?;
    // If libvirt does not say in time why it has ended, the hook refuses until the other hosts have looked for it.
    succeeds(first, &start)?;
    first.must(&format!("belay unfreeze vm:{VM}"))?;
    is_started(first, first)?;
    first.must(&format!("belay disable vm:{VM}"))?;
    refused(second, &start, &format!("To start it here: belay enable vm:{VM} --to {}", second.name))?;
    until("libvirt knows that it has ended", PATIENCE, || {
        first.must(&format!("virsh domstate {VM}")).ok().filter(|state| state.trim() == "shut off")
    })?;
    first.must(&format!("{start} && belay enable vm:{VM}"))?;
    is_started(first, first)?;

    // A daemon that hangs or has ended cannot say where the VM runs.
    first.must(&format!("belay freeze vm:{VM} && virsh destroy {VM} && systemctl stop belayd"))?;
    refused(first, &start, &format!("If all other hosts are off and stay off: belay vm permit {VM}"))?;
    let said = first.run(&format!("belay vm permit {VM} --yes-i-am-sure"))?;
    anyhow::ensure!(!said.ok() && said.stdout.contains(&format!("{} answers ping", second.name)), "{said:?}");
    // No option overrides the heartbeats of the other hosts.
    let on_all = |command: &str| cluster.lab.hosts().iter().try_for_each(|host| host.must(command).map(drop));
    on_all("systemctl stop belay-witness")?;
    first.must(&format!("belay vm permit {VM} --yes-i-am-sure --ignore-running-hosts && {start}"))?;
    on_all("systemctl start belay-witness")?;
    first.must("systemctl start belayd")?;
    settled(cluster)?;
    is_started(first, first)?;

    first.must(&format!("belay unfreeze vm:{VM} && belay disable vm:{VM} && belay vm remove {VM} --yes"))?;
    succeeds(second, &create).context("Belay does not protect it any more")?;
    second.must(&format!("virsh destroy {VM}")).map(drop)
}

/// A domain with the UUID of a protected VM is that VM.
pub(crate) fn renamed(cluster: &Cluster) -> Result<()> {
    let [first, second, ..] = cluster.lab.hosts() else { anyhow::bail!("this needs two hosts") };
    let (old, new) = ("before1", "after1");
    cluster.lab.add_guest(Guest::new(old), 41)?;
    first.must(&format!("virsh define /srv/vm/{old}.xml && belay vm add {old} autostart=0 --yes"))?;
    first.must(&format!("virsh domrename {old} {new}"))?;
    let because = format!("has the UUID of vm:{old}");
    refused(first, &format!("virsh start {new}"), &because)?;
    second.must(&format!("sed 's/<name>{old}</<name>{new}</' /srv/vm/{old}.xml >/root/{new}.xml"))?;
    refused(second, &format!("virsh create /root/{new}.xml"), &because)?;
    refused(first, &format!("belay vm add {new} --yes"), &format!("belay vm remove {old}"))?;

    // As before the hook was there.
    first.must(&format!("mv {LINK} /root/ && virsh start {new}; mv /root/belay {LINK}"))?;
    let alarm = format!("vm:{old} runs on {} under the name {new}", first.name);
    until("the alarm", PATIENCE, || second.run("belay status").ok().filter(|said| said.stdout.contains(&alarm)))?;
    refused(second, &format!("belay enable vm:{old} --to {}", second.name), &format!("under the name {new}"))?;
    refused(second, &format!("virsh create /srv/vm/{old}.xml"), &format!("is already running, under the name {new}"))?;
    let checked = second.run_within(&format!("belay vm check {old} --wait 100s"), PATIENCE)?;
    ensure!(checked.stdout.contains("can run on no host"), "{checked:?}");

    // The administrator finishes the rename, as the alarm says.
    first.must(&format!("belay vm remove {old} --yes && belay vm add {new} --yes"))?;
    until("Belay manages it", PATIENCE, || {
        let status = second.run(&format!("clustat -s vm:{new}")).ok()?.stdout;
        (status.contains(&first.name) && status.contains("started")).then_some(())
    })?;
    let elsewhere = second.must("virsh list --name")?;
    ensure!(!elsewhere.contains(old) && !elsewhere.contains(new), "it runs twice: {elsewhere}");
    first.must(&format!("belay vm remove {new} --yes && virsh destroy {new} && virsh undefine {new}")).map(drop)
}

/// libvirt on a host that does not have the VM starts it at boot.
pub(crate) fn autostart(cluster: &Cluster) -> Result<()> {
    let other = cluster.host_of("batch1")?;
    let owner = cluster.lab.hosts().iter().find(|host| host.name != other.name).context("this needs two hosts")?;
    add(cluster, owner)?;
    let folder = "/etc/libvirt/qemu";
    other.must(&format!("mkdir -p {folder}/autostart && ln -s {folder}/{VM}.xml {folder}/autostart/"))?;
    super::shutdowns::reboot(cluster)?;
    let refusal = format!("journalctl --unit=libvirtd | grep \"Failed to autostart VM '{VM}'\"");
    until("libvirt was refused", PATIENCE, || other.run(&refusal).ok().filter(|said| said.ok()))?;
    is_started(other, owner)?;
    other.must(&format!("rm -f {folder}/autostart/{VM}.xml"))?;
    owner.must(&format!("belay disable vm:{VM} && belay vm remove {VM} --yes")).map(drop)
}

pub(crate) fn doctor_finds_it_missing(cluster: &Cluster) -> Result<()> {
    let host = &cluster.lab.hosts()[0];
    let danger = "so virsh start could start a second copy of a VM";
    let finds = |text: String| doctor_finds(host, &text, |said| said.contains(&text));
    let repair = || {
        let finished = || {
            host.run_within("belay doctor --wait 50s --fix", PATIENCE)
                .ok()
                .filter(|said| !said.stdout.contains("unfinished checks"))
        };
        until("doctor finishes all checks", PATIENCE, finished)?;
        doctor_finds(host, "that the repair has helped", |said| !said.contains("hook")).map(drop)
    };
    doctor_finds(host, "that the hook works", |said| !said.contains("hook"))?;
    host.must(&format!("rm {LINK}"))?;
    finds(format!("{LINK} is missing, {danger}"))?;
    repair()?;

    host.must(&format!("mv {LINK} /root/ && systemctl restart libvirtd && mv /root/belay {LINK}"))?;
    settled(cluster)?;
    finds(format!("libvirt has not loaded Belay's hook, {danger}"))?;
    repair()
}

fn add(cluster: &Cluster, owner: &Host) -> Result<()> {
    cluster.lab.add_guest(Guest::new(VM), 11)?;
    // With this setting every host keeps it defined.
    let settings = format!("--file /srv/vm/{VM}.xml define=1 autostart=0 migration_uri=qemu+tcp://%s/system");
    owner.must(&format!("belay vm add {VM} {settings} --yes && belay enable vm:{VM} --to {}", owner.name))?;
    is_started(owner, owner)?;
    until("all hosts define it", PATIENCE, || {
        cluster
            .lab
            .hosts()
            .iter()
            .all(|host| host.run(&format!("virsh dominfo {VM}")).is_ok_and(|it| it.ok()))
            .then_some(())
    })
    .map(drop)
}

/// Repeats a command that the hook refuses until its host knows what has happened.
fn succeeds(host: &Host, command: &str) -> Result<()> {
    let mut last = None;
    let waited = until(command, PATIENCE, || host.must(command).map_err(|error| last = Some(error)).ok());
    waited.map(drop).with_context(|| format!("{last:?}"))
}

/// The command must never succeed. The host may give an older reason, until it knows what another host has just done.
fn refused(host: &Host, command: &str, because: &str) -> Result<()> {
    let mut last = String::new();
    let waited = until(because, PATIENCE, || {
        let output = host.run(command).ok()?;
        last.clone_from(&output.stderr);
        (output.ok() || output.stderr.contains(because)).then_some(output)
    });
    let (output, _) = waited.with_context(|| format!("on {}: {command}: {last}", host.name))?;
    ensure!(!output.ok(), "on {}: {command}: {output:?}", host.name);
    eprintln!("   refused after {:.2} s: {because}", output.took.as_secs_f64());
    Ok(())
}

fn is_started(asked: &Host, owner: &Host) -> Result<()> {
    until(&format!("{VM} is started on {}", owner.name), PATIENCE, || {
        let status = asked.run(&format!("clustat -s vm:{VM}")).ok()?.stdout;
        (status.contains(&owner.name) && status.contains("started")).then_some(())
    })
    .map(drop)
}

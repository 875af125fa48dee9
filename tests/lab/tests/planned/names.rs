//! VMs with names that libvirt accepts, and that scripts would misread, are protected like others. The scene types what
//! an administrator types, and an old script that takes the names from `clustat`.

use super::{PATIENCE, settled};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Guest, Host, expect, until};
use belay_proto::ServiceName;
use belay_proto::text::word;

const NAMES: [&str; 3] = [
    "Home Assistant",
    "Bob's \"PC\", 100%",
    "a-name-that-is-longer-than-the-63-bytes-for-which-rgmanager-had-some-room",
];
/// Their disks and definitions have names that the lab's shell scripts can take.
const FILES: [Guest; 3] = [Guest::new("strange1"), Guest::new("strange2"), Guest::new("strange3")];

pub(crate) fn any_name(cluster: &Cluster) -> Result<()> {
    let before = cluster.processes()?;
    for (number, (name, files)) in NAMES.into_iter().zip(FILES).enumerate() {
        cluster.lab.add_guest(files, 20 + number)?;
        lives_as_others(cluster, name, files.name).with_context(|| format!("the VM {name}"))?;
    }
    settled(cluster)?;
    ensure!(cluster.processes()? == before, "another VM was moved or started again");
    Ok(())
}

fn lives_as_others(cluster: &Cluster, name: &str, files: &str) -> Result<()> {
    expect::crashes(&[name, files]);
    let [first, second, ..] = cluster.lab.hosts() else { anyhow::bail!("this needs two hosts") };
    let (typed, plain) = (word(name), ServiceName::vm(name)?.plain());
    let definition = format!("/srv/vm/{files}.xml");
    let xml = name.replace('&', "&amp;").replace('\'', "&apos;");
    let renamed =
        first.must(&format!("cat {definition}"))?.replace(&format!("<name>{files}<"), &format!("<name>{xml}<"));
    first.must(&format!("cat > {definition} << 'END'\n{renamed}\nEND"))?;
    first.must(&format!("virsh define {definition} && virsh start {typed}"))?;

    first.must(&format!("belay vm add {typed} migration_uri=qemu+tcp://%s/system --yes"))?;
    runs_on(first, first, &plain, name)?;
    let process = |host: &Host| host.must(&format!("pgrep --full /{files}.qcow2"));
    let running = process(first)?;
    let checked = second.run_within(&format!("belay vm check {typed}"), PATIENCE)?;
    ensure!(checked.code == Some(0), "{} {}", checked.stdout, checked.stderr);

    cluster.watch.migrating(name);
    second.must(&format!("clusvcadm -M {plain} -m {}", second.name))?;
    runs_on(first, second, &plain, name)?;
    cluster.watch.migrated(name);
    ensure!(cluster.lab.boots(files)? == 1, "it was started again instead of migrated");
    second.must(&format!("pkill --signal KILL --full /{files}.qcow2"))?;
    until("it boots again after a crash", PATIENCE, || (cluster.lab.boots(files).ok()? == 2).then_some(()))?;
    runs_on(first, second, &plain, name)?;
    first.must(&format!("belay relocate vm:{typed} --to {}", first.name))?;
    runs_on(second, first, &plain, name)?;
    ensure!(process(first)? != running, "it was to start there");

    second.must(&format!("clusvcadm -d {plain} && belay vm remove {typed} --yes"))?;
    ensure!(process(first).is_err(), "it still runs");
    Ok(())
}

/// What a script finds in the columns of `clustat`, and what libvirt says.
fn runs_on(asked: &Host, host: &Host, plain: &str, name: &str) -> Result<()> {
    let shown = || {
        let row = asked.run(&format!("clustat | awk '$1 == \"{plain}\" {{ print $2, $3 }}'")).ok()?;
        (row.stdout.trim() == format!("{} started", host.name)).then_some(())
    };
    until(&format!("{plain} is started on {}", host.name), PATIENCE, shown)?;
    ensure!(host.must("virsh list --name")?.lines().any(|running| running == name), "libvirt has no {name} there");
    Ok(())
}

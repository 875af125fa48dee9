//! Invalid VM definitions, and a definition that only some hosts have.

use anyhow::{Result, ensure};
use belay_faults::{Cluster, Configuration};
use std::fs;
use std::os::unix::fs::PermissionsExt;

/// Each daemon works in its host's directory, so a relative path names another file on each host.
const OWN_FILE: &str = "autostart=\"0\" xmlfile=\"/proc/self/cwd/picky.xml\"";

#[test]
fn a_bad_definition_is_reported_and_a_vm_starts_where_its_definition_exists() -> Result<()> {
    let configuration = Configuration::of(&["steady"])
        .with("garbled", "autostart=\"0\"")
        .with("impostor", "autostart=\"0\"")
        .with("exposed", "autostart=\"0\"")
        .with("endless", "autostart=\"0\"")
        .with("picky", OWN_FILE);
    let cluster = Cluster::start(&configuration)?;
    let steady = cluster.runs("steady")?;
    fs::write(cluster.run.definitions().join("garbled.xml"), "VMs are described\nin prose here\n")?;
    cluster.define("impostor", "other")?;

    cluster.define("exposed", "exposed")?;
    let exposed = cluster.run.definitions().join("exposed.xml");
    fs::set_permissions(&exposed, fs::Permissions::from_mode(0o666))?;
    let attributes: String = (0..400_000).map(|number| format!(" a{number:x}=\"\"")).collect();
    fs::write(cluster.run.definitions().join("endless.xml"), format!("<domain{attributes}/>"))?;

    // For a file that is invalid on all hosts, the answer and `belay why` name the file and its error.
    for (vm, why) in [
        ("garbled", "XML"),
        ("impostor", "other"),
        ("exposed", "every user can change"),
        ("endless", "too many attributes"),
    ] {
        let printed = cluster.command(2, &["clusvcadm", "-e", &format!("vm:{vm}")])?;
        ensure!(!printed.ok(), "{vm} was enabled: {}", printed.text);
        ensure!(printed.text.contains(why), "{vm}: the answer does not say why: {}", printed.text);
        let [one, two, three] = [1, 2, 3].map(|host| format!("could not be started on node{host}"));
        cluster.shows(1, &["belay", "why", &format!("vm:{vm}")], &[why, &one, &two, &three])?;
        ensure!(!cluster.look()?.copies.contains_key(vm), "a process of {vm} was there");
    }
    ensure!(!cluster.look()?.copies.contains_key("other"), "another VM was started in its name");
    // With a correct file it starts at once.
    cluster.define("garbled", "garbled")?;
    cluster.succeeds(3, &["clusvcadm", "-e", "vm:garbled"])?;
    cluster.runs("garbled")?;

    // The file is missing on the requested host.
    fs::write(cluster.run.host(3).dir.join("picky.xml"), cluster.definition("picky")?)?;
    cluster.succeeds(2, &["clusvcadm", "-e", "vm:picky", "-m", "node1"])?;
    ensure!(cluster.runs("picky")?.host == 3, "it runs where there is no definition of it");
    let missing = "could not be started on node1: found no definition of vm picky";
    cluster.shows(2, &["belay", "why", "vm:picky"], &[missing])?;
    // A file that disappears while the VM runs changes nothing for the VM.
    fs::remove_file(cluster.run.host(3).dir.join("picky.xml"))?;
    let pid = cluster.runs("picky")?.pid;
    cluster.kill_daemon(3)?;
    cluster.whole()?;
    ensure!(cluster.runs("picky")?.pid == pid, "a VM whose definition went was started again");
    ensure!(cluster.runs("steady")? == steady, "another VM was touched");
    cluster.end()
}

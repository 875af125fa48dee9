//! VMs that run on their host, and could start on no other one.

use super::{PATIENCE, shell};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Host, expect, until};

const VM: &str = "bound1";
const SECRET: &str = "be1a0000-0000-4000-8000-00000000b0d1";

struct Need {
    /// What all hosts run first.
    everywhere: &'static str,
    /// What only the VM's host runs.
    at_home: &'static str,
    /// The device of the VM. `$ADDRESS` is that of its host.
    device: &'static str,
    finding: &'static str,
}

/// Needs that the checks find.
const NEEDS: [Need; 5] = [
    Need {
        everywhere: "virsh net-define <(echo \"<network><name>vlan</name><forward mode='bridge'/><bridge name='br20'/></network>\") && \
                     virsh net-start vlan && virsh net-autostart vlan",
        at_home: "ip link add br20 type bridge",
        device: "<interface type='network'><source network='vlan'/></interface>",
        finding: "there is no bridge br20",
    },
    Need {
        everywhere: "true",
        at_home: "true",
        device: "<serial type='tcp'><source mode='bind' host='$ADDRESS' service='4555'/></serial>",
        finding: "which is not an address of this host",
    },
    Need {
        everywhere: "true",
        at_home: "virsh nwfilter-define <(echo \"<filter name='web-only'/>\")",
        device: "<interface type='bridge'><source bridge='br0'/><filterref filter='web-only'/></interface>",
        finding: "no network filter web-only",
    },
    Need {
        everywhere: "true",
        at_home: "install -d -m 777 /var/spool/sound",
        device: "<audio id='1' type='file' path='/var/spool/sound/a.wav'/>",
        finding: "QEMU needs /var/spool/sound/a.wav",
    },
    Need {
        everywhere: "true",
        at_home: "cp /srv/vm/tools.iso /var/tmp/",
        device: "<disk device='cdrom'><source file='/var/tmp/tools.iso'/><target dev='sdd' bus='sata'/></disk>",
        finding: "h2, h3: /var/tmp/tools.iso does not exist",
    },
];

pub(super) fn agree(cluster: &Cluster) -> Result<()> {
    expect::boots(&[VM]);
    let hosts = cluster.lab.hosts();
    for need in &NEEDS {
        hosts.iter().try_for_each(|host| host.must(need.everywhere).map(drop))?;
        hosts[0].must(need.at_home)?;
    }
    protect(&hosts[0], &NEEDS.map(|need| need.device).concat())?;
    let printed = verdict(&hosts[0], false)?;
    ensure!(NEEDS.iter().all(|need| printed.contains(need.finding)) && !printed.contains("h1:"), "{printed}");
    remove(&hosts[0])?;
    wrong_passphrase(cluster).context("a wrong passphrase")
}

/// Only a real start shows this.
fn wrong_passphrase(cluster: &Cluster) -> Result<()> {
    let [home, second, third] = cluster.lab.hosts() else { anyhow::bail!("the cluster has three hosts") };
    let set = |value: &str| format!("virsh secret-set-value {SECRET} --plain --file <(printf {value})");
    let define = format!("virsh secret-define <(echo \"<secret private='yes'><uuid>{SECRET}</uuid></secret>\")");
    home.must(&format!("{define} && {} && cp /srv/vm/encrypted.qcow2 /srv/vm/{VM}.luks", set("key")))?;
    second.must(&define)?;
    third.must(&format!("{define} && {}", set("wrong")))?;
    let disk = format!(
        "<disk><driver type='qcow2'/><target dev='vdc'/><source file='/srv/vm/{VM}.luks'><encryption format='luks'>\
         <secret type='passphrase' uuid='{SECRET}'/></encryption></source></disk>"
    );
    protect(home, &disk)?;
    let printed = verdict(home, true)?;
    ensure!(printed.contains("as far as that could be checked"), "{printed}");

    // One host fails in a migration, and the other in a start.
    cluster.watch.migrating(VM);
    ensure!(!home.run_within(&format!("belay migrate {VM} --to h2"), PATIENCE)?.ok(), "it has migrated");
    cluster.watch.migrated(VM);
    home.run_within(&format!("belay disable {VM} && belay enable {VM} --to h3"), PATIENCE)?;
    until("it runs at home", PATIENCE, || home.must(&format!("clustat -s vm:{VM} | grep 'h1.*started'")).ok())?;
    let printed = verdict(home, false)?;
    ensure!(
        printed.contains("h2: its QEMU did not start") && printed.contains("h3: its last start failed"),
        "{printed}"
    );

    // A drain still tries them.
    third.must(&set("key"))?;
    cluster.watch.migrating(VM);
    let drained = home.run_within("belay maintenance h1 && belay maintenance h1 --off --wait 3m", PATIENCE)?;
    ensure!(drained.ok(), "{drained:?}");
    cluster.watch.migrated(VM);
    verdict(home, true)?;
    remove(home)
}

fn protect(host: &Host, devices: &str) -> Result<()> {
    let script = format!(
        "ADDRESS=$(getent ahostsv4 h1 | awk '{{ print $1; exit }}'); create q35 \"s|</devices>|{devices}&|\" && \
         virsh start $VM && belay vm add $VM --yes"
    );
    host.must(&shell(VM, &script)).map(drop)
}

fn remove(host: &Host) -> Result<()> {
    host.must(&shell(VM, "belay disable $VM && belay vm remove $VM --yes && virsh undefine $VM && rm $FILE*")).map(drop)
}

/// Checks that all commands say the same about a loss of the first host. Returns what `belay vm check` has printed.
fn verdict(host: &Host, fails_over: bool) -> Result<String> {
    let checked = host.run_within(&format!("belay vm check {VM}"), PATIENCE)?;
    eprintln!("{}", checked.stdout);
    for output in [&checked, &host.run("belay check --survives 1")?, &host.run("belay simulate --fail h1")?] {
        ensure!(output.code == Some(if fails_over { 0 } else { 3 }), "{output:?}");
    }
    let (drain, status) = (host.run("belay maintenance h1 --dry-run")?, host.run("belay status --json")?.stdout);
    ensure!(drain.ok() == fails_over, "{drain:?}");
    ensure!(status.contains("vm-unprotected") != fails_over, "{status}");
    Ok(checked.stdout)
}

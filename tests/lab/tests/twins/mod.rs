//! After any use of libvirt on a VM's host, the VM's next start, on any host, is the one that libvirt alone would have
//! made there (invariant L7).
//!
//! Each case does the same to a protected VM and to an unprotected twin. Then libvirt restarts the twin, Belay restarts
//! the other on another host, and the two are compared.
//!
//! `BELAY_TWINS=TEXT` plays only the cases whose description has this text, and `BELAY_TWINS_BUILD=released` plays them
//! on the last release.

mod backup;
mod pair;
mod table;
mod verdicts;

use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::host::Shell;
use belay_lab::suite::Suite;
use belay_lab::virt_install::Chipset;
use belay_lab::{Guest, Host, Lab, released};
use libtest_mimic::Trial;
use pair::Pair;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use table::{FUNCTIONS, Line, NOT_PLAYED, Needs, READ_ONLY, SETTINGS, STORAGE};

const PATIENCE: Duration = Duration::from_secs(180);
/// How many pairs are played at the same time, for each CPU.
const PAIRS_PER_CPU: usize = 2;
/// How many cases with settings share a pair and its restart, which takes most of the time.
const CASES_PER_PAIR: usize = 8;
const SEQUENCES: u64 = 12;
const SCOPES: [&str; 3] = ["--live", "--config", "--live --config"];

/// The number of the next pair.
static PAIRS: AtomicUsize = AtomicUsize::new(0);

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("twins", boot)
        .ready(prepare)
        .after_each(|cluster, _| cluster.check_guests())
        .scene("each command of virsh is in the table, or has a reason not to be", is_complete)
        .scene("a running VM", |cluster| play(cluster, &single_lines(When::Running)))
        .scene("a disabled VM", |cluster| play(cluster, &single_lines(When::Disabled)))
        .scene("a VM before it is protected", |cluster| play(cluster, &single_lines(When::BeforeAdd)))
        .scene("sequences of three", |cluster| play(cluster, &Vec::from_iter((0..SEQUENCES).map(sequence))))
        .scene("all commands agree on whether a VM can fail over", verdicts::agree)
        .scene("a nightly incremental backup follows its VM, and is restored", backup::follows_its_vm)
        .all_also_on_own_system()
        .tests()
}

/// The state of the protected VM while the command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum When {
    Running,
    Disabled,
    BeforeAdd,
}

#[derive(Clone)]
struct Case {
    when: When,
    command: String,
}

impl Case {
    /// One case that runs these commands in turn.
    fn of_all<'a>(when: When, commands: impl Iterator<Item = &'a String>) -> Self {
        Self { when, command: Vec::from_iter(commands.map(|command| format!("{{ {command}; }}"))).join(" && ") }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.when, self.command)
    }
}

/// A script that runs a command with the variables and functions of the table.
pub(crate) fn shell(vm: &str, command: &str) -> String {
    format!("VM={vm} FILE=/srv/vm/{vm}; set -o pipefail; {FUNCTIONS}\n{command}")
}

/// The command of a line with this scope, unless libvirt would refuse it. A line without a scope comes with `--config`.
fn command(&(needs, text): &Line, when: When, scope: &str) -> Option<String> {
    let is_off = when == When::Disabled;
    let fits = match needs {
        Needs::Scope => !is_off || scope == "--config",
        Needs::Nothing => scope == "--config",
        Needs::Running => !is_off && scope == "--live",
        Needs::Stopped => is_off && scope == "--config",
    };
    fits.then(|| text.replace("$SCOPE", scope))
}

/// All cases of one line, grouped by the pair that plays them.
fn single_lines(when: When) -> Vec<Vec<Case>> {
    let cases = |lines: &[Line], scope| -> Vec<Case> {
        lines.iter().filter_map(|line| command(line, when, scope)).map(|command| Case { when, command }).collect()
    };
    let mut pairs = Vec::new();
    for scope in SCOPES {
        pairs.extend(cases(SETTINGS, scope).chunks(CASES_PER_PAIR).map(<[Case]>::to_vec));
    }
    pairs.extend(SCOPES.into_iter().flat_map(|scope| cases(STORAGE, scope)).map(|case| vec![case]));
    pairs
}

/// The settings and the changes of storage that a running VM accepts, without those that take its disk back in time.
pub(crate) fn lines_for_running_vm() -> [Vec<String>; 2] {
    let commands = |line| SCOPES.into_iter().filter_map(move |scope| command(line, When::Running, scope));
    [SETTINGS, STORAGE]
        .map(|lines| lines.iter().filter(|line| !line.1.contains("snapshot-revert")).flat_map(commands).collect())
}

/// Two different settings and one change of the storage, in an order that depends on the seed.
fn sequence(seed: u64) -> Vec<Case> {
    let mut hasher = DefaultHasher::new();
    let mut below = |count: usize| {
        seed.hash(&mut hasher);
        usize::try_from(hasher.finish() >> 32).unwrap() % count
    };
    let when = [When::Running, When::Running, When::Disabled, When::BeforeAdd][below(4)];
    let mut lines: Vec<(&str, String)> = Vec::new();
    while lines.len() < 3 {
        let table = if lines.len() == 2 { STORAGE } else { SETTINGS };
        let line = &table[below(table.len())];
        if let Some(command) = command(line, when, SCOPES[below(3)])
            && lines.iter().all(|it| it.0 != line.1)
        {
            lines.insert(below(lines.len() + 1), (line.1, command));
        }
    }
    vec![Case::of_all(when, lines.iter().map(|(_, command)| command))]
}

/// The release on which the cases are played instead of this build.
fn release() -> Option<&'static str> {
    std::env::var("BELAY_TWINS_BUILD").is_ok_and(|build| build == released::BUILD).then_some(released::BUILD)
}

fn boot() -> Result<Cluster> {
    let hosts = ["h1", "h2", "h3"].map(|name| (name, "off"));
    Cluster::boot_after(release().unwrap_or("debug"), &hosts, &[], Lab::add_guest_network)
}

fn prepare(cluster: &Cluster) -> Result<()> {
    cluster.settled(&Vec::from_iter(cluster.lab.hosts()), PATIENCE)?;
    cluster.configure(cluster.host("h1")?, r#"s|<rm>|<rm migration_uri="qemu+tcp://%s/system">|"#)?;
    make_templates(cluster)
}

/// Makes the definitions and the images of which all VMs are copies.
pub(crate) fn make_templates(cluster: &Cluster) -> Result<()> {
    let (host, template) = (cluster.host("h1")?, Guest::new("template"));
    cluster.lab.add_guest(template, 1)?;
    host.must("cd /srv/vm && for name in tools inserted; do xorrisofs -quiet -o $name.iso /etc/hostname; done")?;
    for (chipset, file) in [(Chipset::I440fx, "pc"), (Chipset::Q35, "q35")] {
        let usual = host.virt_install_command(template, chipset)?.replace("--network none", "");
        let usual = usual
            .replace("bus=virtio", "bus=virtio,boot.order=1")
            .replace("device=cdrom", "device=cdrom,target=sdb,bus=sata");
        host.must(&format!(
            "cd /srv/vm && qemu-img create -q -f qcow2 template-x.qcow2 1M && cp template-x.qcow2 template-y.qcow2 && \
             {usual} --memory 64 --vcpus 1,maxvcpus=3 --iothreads 2 --input tablet,bus=usb,alias.name=ua-tablet \
             --disk inserted.iso,device=cdrom,target=sdc,bus=sata --disk template-x.qcow2,bus=usb,target=sdx \
             --disk template-y.qcow2,bus=usb,target=sdy --graphics vnc,listen=127.0.0.1,password=old \
             --network bridge=br0,mac=52:54:00:aa:00:01 --network bridge=br0,mac=52:54:00:aa:00:03 --print-xml >{file}.xml",
            usual = usual.replace("--graphics vnc", "")
        ))?;
    }
    prepare_encrypted_disk(cluster.lab.hosts())
}

fn prepare_encrypted_disk(hosts: &[Host]) -> Result<()> {
    const SECRET: &str = "be1a0000-0000-4000-8000-0000005ec4e7";
    for host in hosts {
        host.must(&format!(
            "virsh secret-define <(echo '<secret><uuid>{SECRET}</uuid></secret>') && \
             virsh secret-set-value {SECRET} --plain --file <(printf key)"
        ))?;
    }
    // qemu-img measures the speed of its key derivation, and gives up if the kernel has accounted no CPU time to it yet.
    hosts[0].must(&format!(
        "create() {{ for _ in $(seq 20); do qemu-img create -q --object secret,id=key,data=key \"$@\" 1M && return; done; false; }}; \
         cd /srv/vm && create -f qcow2 -o encrypt.format=luks,encrypt.key-secret=key,encrypt.iter-time=10 encrypted.qcow2 && \
         create -f luks -o key-secret=key,iter-time=10 encrypted.raw && \
         echo \"<disk type='file'><driver type='FORMAT'/><target dev='vdc'/><source file='FILE'><encryption format='luks'>\
         <secret type='passphrase' uuid='{SECRET}'/></encryption></source></disk>\" >encrypted.disk"
    ))?;
    Ok(())
}

fn is_complete(cluster: &Cluster) -> Result<()> {
    let help = "for group in domain snapshot checkpoint backup; do virsh help $group | awk 'NR > 1 { print $1 }'; done";
    let commands = cluster.host("h1")?.must(help)?;
    let listed: Vec<&str> =
        NOT_PLAYED.iter().map(|(_, names)| *names).chain([READ_ONLY]).flat_map(str::split_whitespace).collect();
    let is_played =
        |name: &str| SETTINGS.iter().chain(STORAGE).any(|(_, line)| line.contains(&format!("virsh {name} ")));
    let unknown: Vec<&str> =
        commands.split_whitespace().filter(|name| !is_played(name) && !listed.contains(name)).collect();
    ensure!(commands.contains("attach-disk") && unknown.is_empty(), "table.rs lacks {unknown:?}");
    Ok(())
}

/// Plays all cases, and fails with a line for each one that has failed.
fn play(cluster: &Cluster, pairs: &[Vec<Case>]) -> Result<()> {
    let hosts: Vec<Shell> = cluster.lab.hosts().iter().map(Host::shell).collect::<Result<_>>()?;
    let only = std::env::var("BELAY_TWINS").unwrap_or_default();
    let chosen = |cases: &Vec<Case>| cases.iter().filter(|case| case.to_string().contains(&only)).cloned().collect();
    let pairs: Vec<Vec<Case>> = pairs.iter().map(chosen).collect();
    let next = AtomicUsize::new(0);
    let work = || -> Result<Vec<String>> {
        let mut failures = Vec::new();
        while let Some(cases) = pairs.get(next.fetch_add(1, Ordering::Relaxed)) {
            failures.extend(failing(&hosts, cases)?);
        }
        Ok(failures)
    };
    let at_once = PAIRS_PER_CPU * std::thread::available_parallelism()?.get().min(8);
    let failures = std::thread::scope(|scope| {
        let workers = Vec::from_iter((0..at_once).map(|_| scope.spawn(work)));
        workers.into_iter().map(|worker| worker.join().unwrap()).collect::<Result<Vec<_>>>()
    })?;
    let (failures, count) = (failures.concat(), pairs.iter().map(Vec::len).sum::<usize>());
    eprintln!("   {} of {count} cases have failed", failures.len());
    ensure!(failures.is_empty(), "\n{}", failures.join("\n"));
    Ok(())
}

/// Plays the cases together. If that fails, plays each one alone to find the culprits.
fn failing(hosts: &[Shell], cases: &[Case]) -> Result<Vec<String>> {
    let all = match cases {
        [] => return Ok(Vec::new()),
        [only] => only.clone(),
        [first, ..] => Case::of_all(first.when, cases.iter().map(|case| &case.command)),
    };
    let mut pair = Pair::new(hosts, PAIRS.fetch_add(1, Ordering::Relaxed))?;
    let result =
        pair.play(&all).inspect_err(|error| eprintln!("   failed: {all}\n      {error:#}\n{}", pair.last_events()));
    pair.remove()?;
    let mut culprits = Vec::new();
    if result.is_err() && cases.len() > 1 {
        for case in cases.chunks(1) {
            culprits.extend(failing(hosts, case)?);
        }
    }
    Ok(if result.is_err() && culprits.is_empty() { vec![all.to_string()] } else { culprits })
}

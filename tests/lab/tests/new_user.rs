//! A new user sets up a cluster on three hosts with plain Debian, as the README says, and then cuts the power of one.
//! The suite `first_vm` is the cheap version: two hosts with this machine's system, so no Debian has to be
//! bootstrapped.

use anyhow::{Context, Result};
use belay_lab::cluster::install;
use belay_lab::disk::{System, put};
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, Lab, Watch, bmc, expect, guest, lab, until};
use libtest_mimic::Trial;
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::time::{Duration, Instant};

pub(crate) const PATIENCE: Duration = Duration::from_secs(240);
const WHOLE_PATCH_RUN: Duration = Duration::from_secs(1200);

const RESTART_LIBVIRT: &str = "for d in libvirtd virtqemud; do systemctl try-restart $d 2>/dev/null || true; done";

pub(crate) fn tests() -> Vec<Trial> {
    let debian_13 = first_days("new_user", || Session::begin("host-trixie"))
        .scene("two hosts with a tie-breaker renew their secrets, and a third one joins and leaves", with_tie_breaker);
    let first_vm = Suite::new("first_vm", || on_this_system(&["node1", "node2"]))
        .after_each(|user, _| never_twice(user))
        .scene("three commands protect a VM", |user| three_commands(user).and_then(|()| killed_vm_returns(user)))
        .also_on_own_system();
    let broken_join = Suite::new("broken_join", || Session::begin("host-trixie"))
        .step("a join that broke can be repeated, and no host is switched off", repeats_join)
        .scene("corosync starts with the shortest token", |user| shortest_token(&user.lab));
    // `make distributions` makes the systems of these two.
    let debian_12 = first_days("distributions/debian_12", || Session::begin("host-bookworm"))
        .ignored()
        .scene("libvirtd is restarted, a VM is killed, and a host shuts down", |user| daily_work(user, "libvirtd"));
    let modular = first_days("distributions/modular_libvirt", without_libvirtd)
        .ignored()
        .scene("virtqemud is restarted, a VM is killed, and a host shuts down", modular_work);
    [debian_13, first_vm, broken_join, debian_12, modular].into_iter().flat_map(Suite::tests).collect()
}

fn first_days(name: &'static str, boot: fn() -> Result<Session>) -> Suite<Session> {
    Suite::new(name, boot)
        .after_each(|user, _| never_twice(user))
        .step("three commands protect a VM", three_commands)
        .scene("its QEMU is killed and it runs again", killed_vm_returns)
        .scene(
            "a host without certificates for QEMU takes the VM through a tunnel, and doctor names it",
            without_certificates,
        )
        .step("the VM migrates while it runs, and libvirt insists that its memory is encrypted", encrypted_migration)
        .scene("the power of its host is cut", power_cut)
        .scene("a host leaves, the others renew their secrets, and it joins again", leaves_and_joins)
        .scene("new hardware replaces a host", new_hardware)
}

/// The hosts, and what the user has typed on them.
pub(crate) struct Session {
    pub(crate) lab: Lab,
    pub(crate) watch: Watch,
    lines: Cell<usize>,
    /// How often a scene has killed the VM.
    kills: Cell<usize>,
    /// The codes with which hosts have joined.
    codes: RefCell<Vec<String>>,
}

impl Session {
    pub(crate) fn begin(system: &str) -> Result<Self> {
        Self::boot(installed(system)?)
    }

    pub(crate) fn boot(lab: Lab) -> Result<Self> {
        lab.power_on()?;
        Ok(Self {
            watch: Watch::start(&lab)?,
            lab,
            lines: Cell::default(),
            kills: Cell::default(),
            codes: RefCell::default(),
        })
    }

    pub(crate) fn hosts(&self) -> Result<[&Host; 3]> {
        let [first, second, third] = self.lab.hosts() else { anyhow::bail!("this needs three hosts") };
        Ok([first, second, third])
    }

    /// Types a command and the answers to its questions, and waits until it ends.
    pub(crate) fn types(&self, host: &Host, command: &str, answers: &[&str]) -> Result<String> {
        self.lines.set(self.lines.get() + 1 + answers.len());
        let answers = answers.iter().map(|answer| format!("{answer}\\n")).collect::<String>();
        eprintln!("{}# {command}", host.name);
        let output = host.run_within(&format!("printf '{answers}' | {command} 2>&1"), PATIENCE)?;
        eprint!("{}", output.stdout);
        anyhow::ensure!(output.ok(), "{command} ended with {:?} on {}", output.code, host.name);
        Ok(output.stdout)
    }
}

/// The hosts reach no mirror. Without one in its sources, `belay patch` just finds no updates.
pub(crate) fn without_mirrors(root: &Path) -> Result<()> {
    std::fs::remove_dir_all(root.join("etc/apt/sources.list.d"))?;
    put(root, "etc/apt/sources.list", "")
}

/// Runs `belay patch` to its end, which reboots each host.
pub(crate) fn patch(user: &Session) -> Result<()> {
    let [first, ..] = user.hosts()?;
    let boot_ids = || {
        user.lab.hosts().iter().map(|host| host.must("cat /proc/sys/kernel/random/boot_id")).collect::<Result<Vec<_>>>()
    };
    let before = boot_ids()?;
    user.types(first, "belay patch --watch 1s --no-wait", &["y"])?;
    until("the run ends", WHOLE_PATCH_RUN, || {
        let status = user.lab.status_between_reboots(first)?;
        (status.get("patch")?["state"] != "running").then_some(())
    })?;
    anyhow::ensure!(user.types(first, "belay patch --follow", &[])?.contains("Patched: "));
    anyhow::ensure!(boot_ids()?.iter().all(|id| !before.contains(id)), "a host has not rebooted");
    Ok(())
}

/// The command of the README that begins like this, with the address that the first host has here.
pub(crate) fn from_readme(beginning: &str) -> Result<String> {
    let text = std::fs::read_to_string(lab::repository().join("README.md"))?;
    let line = text.lines().find(|line| line.starts_with(beginning));
    let command =
        line.with_context(|| format!("the README has no line {beginning} …"))?.split('#').next().unwrap_or_default();
    Ok(command.trim().replace("192.0.2.11", "10.77.0.11"))
}

/// The answers about a host: its address is the default, and its BMC has an unusual port here.
fn answers(host: &Host) -> [String; 4] {
    let bmc = format!("{}:{}", lab::BMC_ADDRESS, bmc::port(host.number));
    [String::new(), bmc, bmc::USER.to_owned(), bmc::PASSWORD.to_owned()]
}

/// The last code on the first host's screen, if it is a new one.
pub(crate) fn code(first: &Host, used: &[String]) -> Option<String> {
    let screen = first.run("cat /root/screen").ok()?.stdout;
    let code = screen.rsplit_once("Its code, for one host and 10m:")?.1.split_whitespace().next()?.to_owned();
    (!used.contains(&code)).then_some(code)
}

/// A host joins with the next code that the first host shows.
fn joins(host: &Host, first: &Host, user: &Session) -> Result<()> {
    let mut codes = user.codes.borrow_mut();
    let shown = until("the first host shows a code", PATIENCE, || code(first, &codes));
    let (code, _) = shown.with_context(|| first.must("cat /root/screen").unwrap_or_default())?;
    codes.push(code);
    let typed = [&answers(host)[..], &codes[codes.len() - 1..]].concat();
    let said = user.types(host, &from_readme("belay join ")?, &typed.iter().map(String::as_str).collect::<Vec<_>>())?;
    anyhow::ensure!(said.matches("its BMC alone").count() <= 1, "the warning about the BMC is repeated");
    Ok(())
}

/// The member has added the second host, which fails before it has the cluster's files. Both commands are then
/// repeated.
fn repeats_join(user: &Session) -> Result<()> {
    let [first, second, _] = user.hosts()?;
    let options = |host: &Host| {
        let [_, bmc, user, password] = answers(host);
        host.must(&format!("echo '{password}' >/root/bmc")).unwrap();
        format!("--yes --bmc {bmc} --bmc-user {user} --bmc-password-file /root/bmc")
    };
    assert!(first.run_within(&format!("belay init {}", options(first)), PATIENCE).unwrap().ok());
    let join = || {
        let invite = "systemctl stop invite; rm -f /root/screen; systemd-run --quiet --collect --unit=invite \
                      --property=StandardOutput=file:/root/screen --property=StandardError=inherit belay invite";
        first.must(&format!("set +e; {invite}")).unwrap();
        let (code, _) = until("the first host shows a code", PATIENCE, || code(first, &[])).unwrap();
        second.run_within(&format!("echo {code} | belay join 10.77.0.11 {} 2>&1", options(second)), PATIENCE).unwrap()
    };
    let leader = second.leader().unwrap();
    second.must("mkdir -p /etc/pki && touch /etc/pki/belay").unwrap();
    let broken = join();
    assert!(!broken.ok() && broken.stdout.contains("cannot write /etc/pki/belay"), "{}", broken.stdout);
    second.must("rm /etc/pki/belay").unwrap();
    // Longer than the cluster waits before it fences a host that is missing.
    std::thread::sleep(Duration::from_secs(15));
    eprintln!("{}", first.must("belay status; belay events").unwrap());
    let joined = join();
    assert!(joined.ok(), "{}", joined.stdout);
    status_shows(first, |status| status.contains("2 of 2 members online"))?;
    assert_eq!(second.leader().unwrap(), leader);
    Ok(())
}

/// The libknet of Debian 13 refuses ping timeouts that `corosync -t` accepts.
fn shortest_token(lab: &Lab) -> Result<()> {
    let host = lab.host("node1")?;
    lab.hosts().iter().try_for_each(|host| host.must("systemctl stop belayd corosync").map(drop))?;
    host.must("sed -i 's|<clusternodes>|<totem token=\"127\"/>&|' /etc/cluster/cluster.conf")?;
    host.must("belay config corosync --yes && grep 'token: 127' /etc/corosync/corosync.conf")?;
    host.must("systemctl start corosync && corosync-cfgtool -s && systemctl stop corosync")?;
    host.must("sed -i 's/knet_ping_timeout: .*/knet_ping_timeout: 127/' /etc/corosync/corosync.conf && corosync -t")?;
    anyhow::ensure!(!host.run("systemctl start corosync")?.ok(), "this corosync starts with any timeout");
    Ok(())
}

/// node1 has no libvirtd. The others have one that is disabled, and whose start would stop the modular daemons.
fn without_libvirtd() -> Result<Session> {
    let lab = installed("host-modular")?;
    let configure = |root: &Path| put(root, "etc/libvirt/virtqemud.conf", "host_uuid_source = \"machine-id\"\n");
    for host in lab.hosts() {
        lab.with_disk(&host.name, configure)?;
    }
    let user = Session::boot(lab)?;
    let [first, _, third] = user.hosts()?;
    first.must("rm /usr/sbin/libvirtd /usr/lib/systemd/system/libvirtd* && systemctl daemon-reload")?;
    // As after `dnf install` without a reboot.
    third.must("systemctl stop 'virt*d*.socket' 'virt*d.service'")?;
    Ok(user)
}

fn modular_work(user: &Session) -> Result<()> {
    let [_, second, third] = user.hosts()?;
    third.must("virsh secret-list")?;
    daily_work(user, "virtqemud")?;
    for host in [second, third] {
        // `belay doctor --fix` asks for a reload of both daemons, which systemd refuses for the inactive one.
        let journal = host.must("journalctl --quiet --unit=libvirtd.service --unit=libvirtd.socket")?;
        assert!(journal.lines().all(|line| line.ends_with("because it is inactive.")), "on {}: {journal}", host.name);
    }
    Ok(())
}

/// What depends on the name or the version of libvirt's daemon.
fn daily_work(user: &Session, daemon: &str) -> Result<()> {
    expect::crashes(&["web1"]);
    let Session { lab, watch, .. } = user;
    let (before, _) = until("web1 runs", PATIENCE, || watch.running("web1"))?;
    let host = lab.host(&before.host)?;
    let doctor =
        |options: &str| anyhow::Ok(host.run_within(&format!("belay doctor --wait 50s {options}"), PATIENCE)?.stdout);
    let says = |what: &str, holds: &dyn Fn(&str) -> bool| {
        until(what, PATIENCE, || doctor("").ok().filter(|said| holds(said)))
            .with_context(|| doctor("").unwrap_or_default())
    };

    eprintln!("── {daemon} is restarted without the hook, and doctor lets it load the hook");
    let link = "/etc/libvirt/hooks/qemu.d/belay";
    host.must(&format!("mv {link} /root/ && systemctl restart {daemon} belayd && mv /root/belay {link}"))?;
    says("doctor misses the hook", &|said| said.contains("libvirt has not loaded Belay's hook"))?;
    doctor("--fix")?;
    let complaints = ["hook", "libvirt", "virtqemud", "cannot migrate"];
    says("doctor is content with libvirt", &|said| {
        !said.is_empty() && !complaints.iter().any(|word| said.contains(word))
    })?;
    assert_eq!(watch.running("web1").map(|copy| copy.pid), Some(before.pid));

    eprintln!("── the VM is killed");
    let boots = lab.boots("web1")? + 1;
    host.must("kill -KILL $(cat /run/libvirt/qemu/web1.pid)")?;
    until("web1 boots again", PATIENCE, || (lab.boots("web1").ok()? == boots).then_some(()))?;

    eprintln!("── its host shuts down, and it migrates");
    let host = lab.host(&until("web1 runs", PATIENCE, || watch.running("web1"))?.0.host)?;
    watch.migrating("web1");
    host.must("systemctl poweroff")?;
    until("the host is off", PATIENCE, || host.leader().ok()?.is_none().then_some(()))?;
    until("web1 runs elsewhere", PATIENCE, || watch.running("web1").filter(|copy| copy.host != host.name))?;
    host.power_on()?;
    host.wait_booted(PATIENCE)?;
    assert_eq!(lab.boots("web1")?, boots);
    Ok(())
}

/// The lab's usual hosts, without the configuration that `init` and `join` have to make.
pub(crate) fn on_this_system(names: &[&str]) -> Result<Session> {
    Session::boot(unconfigured(names)?)
}

/// The same hosts while they are still off.
pub(crate) fn unconfigured(names: &[&str]) -> Result<Lab> {
    let lab = unconfigured_with("debug", names)?;
    lab.add_guest(Guest::new("web1"), 1).map(|()| lab)
}

/// The same with the packages of this build, and without a guest.
pub(crate) fn unconfigured_with(build: &'static str, names: &[&str]) -> Result<Lab> {
    let lab = Lab::create_hosts(names)?;
    for host in lab.hosts() {
        lab.with_disk(&host.name, move |root| {
            install(root, build)?;
            std::fs::remove_file(root.join("etc/corosync/corosync.conf"))?;
            for link in ["multi-user.target.wants/corosync.service", "sockets.target.wants/libvirtd-tcp.socket"] {
                std::fs::remove_file(root.join("etc/systemd/system").join(link))?;
            }
            // This machine may have certificates for its own libvirt, which `init` would try to use.
            let certificates = ["CA", "libvirt", "qemu", "belay"].map(|name| root.join("etc/pki").join(name));
            certificates.iter().filter(|folder| folder.exists()).try_for_each(std::fs::remove_dir_all)?;
            Ok(())
        })?;
    }
    Ok(lab)
}

pub(crate) fn plain_system(name: &str) -> Result<System> {
    let folder = lab::target().join("fresh").join(name);
    anyhow::ensure!(folder.exists(), "there is no system in {}: a script of tests/fresh makes it", folder.display());
    Ok(System::Plain(folder))
}

/// Three hosts with Belay's packages on a system of `tests/fresh`. They are off.
fn installed(system: &str) -> Result<Lab> {
    with_packages(Lab::create_with(plain_system(system)?, &["node1", "node2", "node3"])?)
}

fn with_packages(lab: Lab) -> Result<Lab> {
    lab.add_guest(Guest::new("web1"), 1)?;
    for host in lab.hosts() {
        lab.with_disk(&host.name, |root| install(root, "debug"))?;
    }
    Ok(lab)
}

pub(crate) fn never_twice(user: &Session) -> Result<()> {
    let faults = [user.watch.violations(), user.lab.lost_writes()?].concat();
    anyhow::ensure!(faults.is_empty(), "{}", faults.join("; "));
    Ok(())
}

pub(crate) fn three_commands(user: &Session) -> Result<()> {
    let first = user.lab.host("node1")?;
    first.must(&format!("virsh -q define {0}/web1.xml && virsh -q start web1", guest::SHARED))?;
    let began = Instant::now();
    form_cluster(user)?;
    user.types(first, &from_readme("belay vm add ")?, &["y"])?;
    eprintln!("   the user typed {} lines in {:.0} s of waiting", user.lines.get(), began.elapsed().as_secs_f64());
    eprintln!("{}", first.must("cat /root/screen; clustat")?);
    until("web1 runs", PATIENCE, || user.watch.running("web1")).map(drop)
}

/// Runs `belay init` on the first host, and `belay join` on the others, as the README says.
pub(crate) fn form_cluster(user: &Session) -> Result<()> {
    let (first, others) = user.lab.hosts().split_first().context("the lab has no hosts")?;
    // This command stays on the screen of the first host, and shows the codes.
    let typed = [&["office".to_owned()][..], &answers(first)].concat();
    user.lines.set(1 + typed.len());
    eprintln!("{}# belay init", first.name);
    first.must(&format!("printf '{}\\n' >/root/typed", typed.join("\\n")))?;
    let init = from_readme("belay init")?;
    first.must(&format!(
        "systemd-run --quiet --property=StandardInput=file:/root/typed \
        --property=StandardOutput=file:/root/screen --property=StandardError=inherit {init}"
    ))?;
    others.iter().try_for_each(|host| joins(host, first, user))
}

/// Shows that the VM is protected: libvirt refuses a second copy, and Belay restarts the first one.
pub(crate) fn killed_vm_returns(user: &Session) -> Result<()> {
    expect::crashes(&["web1"]);
    let (first, second) = (user.lab.host("node1")?, user.lab.host("node2")?);
    until("node2 knows web1", PATIENCE, || second.must("test -e /run/belay/vms/web1").ok())?;
    let copy = second.run(&format!("virsh create {}/web1.xml", guest::SHARED))?;
    anyhow::ensure!(
        !copy.ok() && copy.stderr.contains("qemu.d/belay"),
        "the hook did not refuse a second copy: {}",
        copy.stderr
    );

    let has_booted = || (user.lab.boots("web1").ok()? == 1 + user.kills.get()).then_some(());
    until("web1 has booted", PATIENCE, has_booted)?;
    first.must("kill -KILL $(cat /run/libvirt/qemu/web1.pid)")?;
    user.kills.set(user.kills.get() + 1);
    until("web1 boots again", PATIENCE, has_booted)?;
    user.types(first, "belay wait", &[])?;
    until("web1 runs in its place", PATIENCE, || user.watch.running("web1").filter(|copy| copy.host == first.name))
        .map(drop)
}

fn doctor_says(host: &Host, text: &str) -> Result<()> {
    let says = || host.run_within("belay doctor", PATIENCE).ok()?.stdout.contains(text).then_some(());
    until(text, PATIENCE, says).map(drop)
}

fn without_certificates(user: &Session) -> Result<()> {
    let [first, _, third] = user.hosts()?;
    third.must("mv /etc/pki/qemu/made-by-belay /root/")?;
    doctor_says(first, "node3: its QEMU has no certificates from Belay")?;
    for to in [third, first] {
        migrate(first, to, &user.watch)?;
    }
    third.must("mv /root/made-by-belay /etc/pki/qemu/").map(drop)
}

fn encrypted_migration(user: &Session) -> Result<()> {
    let [first, second, _] = user.hosts()?;
    for host in user.lab.hosts() {
        host.must(&format!("echo 'migrate_tls_force = 1' >>/etc/libvirt/qemu.conf && {RESTART_LIBVIRT}"))?;
    }
    all_hosts_work(first)?;
    doctor_says(first, ", encryption of migrations")?;
    migrate(first, second, &user.watch)?;
    assert_eq!(user.lab.boots("web1")?, 1 + user.kills.get());
    Ok(())
}

fn power_cut(user: &Session) -> Result<()> {
    let [first, second, _] = user.hosts()?;
    let cut = Instant::now();
    second.power_cut()?;
    until("web1 runs elsewhere", PATIENCE, || user.watch.running("web1").filter(|copy| copy.host != second.name))?;
    eprintln!("   web1 runs again after {:.1} s", cut.elapsed().as_secs_f64());
    second.power_on()?;
    until("node2 is back", PATIENCE, || first.run("clustat -m node2").ok()?.ok().then_some(())).map(drop)
}

fn leaves_and_joins(user: &Session) -> Result<()> {
    let [first, _, third] = user.hosts()?;
    third.must("cp -a /etc/pki /root/pki && cp /etc/corosync/authkey /root/")?;
    user.types(third, "belay leave", &["y"])?;
    until("two hosts are left", PATIENCE, || {
        first.run("corosync-quorumtool -s").ok()?.stdout.contains("2Node").then_some(())
    })?;
    renewal(&user.lab, &user.watch)?;
    joins(third, first, user)
}

/// The vote has no effect while there are three hosts, and counts again afterwards.
fn with_tie_breaker(user: &Session) -> Result<()> {
    let [first, second, third] = user.hosts()?;
    let both_write = || {
        let works = || first.run("belay witness status").ok().filter(|it| it.ok() && !it.stdout.contains("invalid"));
        until("both hosts write heartbeats", PATIENCE, works).map(drop)
    };
    let key = |host: &Host| host.must("grep -o '\"key\":\"[0-9a-f]*' /var/lib/belay/witness.json | head -1");
    let said = user.types(third, "belay leave", &["y"])?;
    anyhow::ensure!(said.contains("a tie-breaker makes two hosts safer"), "{said}");
    status_shows(first, |status| status.contains("2 of 2 members online"))?;
    user.types(first, &format!("belay witness init --vote {}", guest::SHARED), &["y"])?;
    let old_key = key(first)?;
    anyhow::ensure!(user.types(first, "belay renew --yes", &[])?.contains("the key of the tie-breaker"));
    until("the key is replaced", PATIENCE, || {
        key(first).ok().filter(|new| *new != old_key && key(second).is_ok_and(|it| it == *new))
    })?;
    both_write()?;

    joins(third, first, user)?;
    status_shows(first, |status| status.contains("3 of 3 members online"))?;
    anyhow::ensure!(
        !first.must("belay witness status || true")?.contains("(tie-breaker)"),
        "three hosts have a tie-breaker"
    );
    user.types(third, "belay leave", &["y"])?;
    status_shows(first, |status| status.contains("2 of 2 members online"))?;
    both_write()?;
    let lost = user.lab.host(&until("web1 runs", PATIENCE, || user.watch.running("web1"))?.0.host)?;
    lost.power_cut()?;
    let elsewhere = || user.watch.running("web1").filter(|copy| copy.host != lost.name);
    let winner = user.lab.host(&until("web1 runs elsewhere", PATIENCE, elsewhere)?.0.host)?;
    winner.must("corosync-quorumtool -s | grep 'Quorate Qdevice'").map(drop)
}

fn new_hardware(user: &Session) -> Result<()> {
    let [first, second, _] = user.hosts()?;
    second.must("systemctl disable --now belayd corosync")?;
    second.must("rm -rf /etc/cluster/cluster.conf /etc/corosync/authkey /var/lib/belay /etc/pki")?;
    joins(second, first, user)?;
    status_shows(first, |status| status.contains("3 of 3 members online") && !status.contains("standby"))
}

/// A member may learn of a join later than the host that joins.
fn status_shows(host: &Host, is_expected: fn(&str) -> bool) -> Result<()> {
    let status = || host.must("belay status");
    let waited = until("the status shows the host", PATIENCE, || status().ok().filter(|text| is_expected(text)));
    waited.map(drop).with_context(|| status().unwrap_or_default())
}

/// The administrator on one host migrates the VM to a host.
fn migrate(on: &Host, to: &Host, watch: &Watch) -> Result<()> {
    watch.migrating("web1");
    on.must(&format!("belay migrate web1 --to {} 2>&1", to.name))?;
    until("web1 has migrated", PATIENCE, || watch.running("web1").filter(|copy| copy.host == to.name))?;
    watch.migrated("web1");
    Ok(())
}

/// Waits until libvirt answers on each host, so that a VM can migrate there.
fn all_hosts_work(host: &Host) -> Result<()> {
    let ask = || host.run_within("belay vm check", PATIENCE).ok()?.ok().then_some(());
    until("all hosts can run the VM", PATIENCE, ask).map(drop)
}

/// The third host has left, and has kept its secrets in `/root`. The others replace theirs.
fn renewal(lab: &Lab, watch: &Watch) -> Result<()> {
    let [first, second, third] = lab.hosts() else { anyhow::bail!("this needs three hosts") };
    // Whether libvirt on the first host accepts a client's certificate. The client trusts each server.
    let accepts = |host: &Host, certificate: &str, key: &str| -> Result<bool> {
        let authority = first.must("cat /etc/pki/CA/cacert.pem")?;
        host.must(&format!(
            "mkdir -p /root/try && cd /root/try && echo '{authority}' >cacert.pem && cp {certificate} clientcert.pem && \
             cp {key} clientkey.pem && cat $(dirname {certificate})/ca-cert.pem /root/pki/CA/cacert.pem >>cacert.pem 2>&1 || true"
        ))?;
        Ok(host.run("virsh --connect 'qemu+tls://10.77.0.11/system?pkipath=/root/try' hostname")?.ok())
    };
    let controls_former = first.run("virsh --connect qemu+tls://10.77.0.13/system hostname")?.ok();
    anyhow::ensure!(!controls_former, "libvirt on the host that has left still listens");
    let former = || accepts(third, "/root/pki/libvirt/clientcert.pem", "/root/pki/libvirt/private/clientkey.pem");
    anyhow::ensure!(former()?, "the test cannot connect even with a valid certificate");
    let qemu = accepts(second, "/etc/pki/qemu/client-cert.pem", "/etc/pki/qemu/client-key.pem")?;
    anyhow::ensure!(!qemu, "libvirt must not accept a key that QEMU can read");
    let migrate = || -> Result<()> {
        let (before, _) = until("web1 runs", PATIENCE, || watch.running("web1"))?;
        let to = if before.host == first.name { second } else { first };
        migrate(first, to, watch)
    };
    let ring = || first.must("corosync-quorumtool -s | grep 'Ring ID'");
    let key = |host: &Host, folder: &str| host.must(&format!("sha256sum <{folder}/authkey"));
    let (boots, ring_before) = (lab.boots("web1")?, ring()?);

    eprintln!("── a renewal fails halfway on one host, and VMs still migrate");
    second.must("mount --bind -o ro /etc/pki/libvirt /etc/pki/libvirt")?;
    let failed = first.run_within("belay renew --yes 2>&1", PATIENCE)?;
    eprint!("{}", failed.stdout);
    anyhow::ensure!(!failed.ok() && failed.stdout.contains("node2: cannot write /etc/pki/libvirt/"));
    anyhow::ensure!(first.must("belay status")?.contains("the renewal of secrets did not finish"));
    migrate()?;
    migrate()?;
    second.must("umount /etc/pki/libvirt")?;

    eprintln!("── the next one locks the former member out, and interrupts nothing");
    let began = Instant::now();
    let renewed = second.run_within("belay renew --yes 2>&1", PATIENCE)?;
    let only_key =
        |host: &Host| host.must("cd /etc/corosync && echo authkey*").is_ok_and(|files| files.trim() == "authkey");
    eprintln!("{}   after {:.1} s", renewed.stdout, began.elapsed().as_secs_f64());
    anyhow::ensure!(renewed.ok() && renewed.stdout.contains("belay fence-device set bmc-node1 passwd"));
    anyhow::ensure!(!former()?, "the former member still controls libvirt");
    anyhow::ensure!(key(first, "/etc/corosync")? == key(second, "/etc/corosync")?);
    anyhow::ensure!(key(first, "/etc/corosync")? != key(third, "/root")?);
    anyhow::ensure!(ring()? == ring_before && !first.must("belay status")?.contains("renewal"));
    migrate()?;
    migrate()?;
    anyhow::ensure!(lab.boots("web1")? == boots);
    until("no old key is left", PATIENCE, || (only_key(first) && only_key(second)).then_some(()))?;
    // The host that joins next has only the new key, so corosync must use it.
    Ok(())
}

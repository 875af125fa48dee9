//! A new user sets up a cluster on three hosts with plain Debian, as the README says, and then cuts the power of one.

#![allow(clippy::unwrap_used)]

use anyhow::{Context, Result};
use belay_lab::cluster::install;
use belay_lab::disk::{System, put};
use belay_lab::{Guest, Host, Lab, Watch, bmc, guest, lab, until};
use std::path::Path;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(120);

const RESTART_LIBVIRT: &str = "for d in libvirtd virtqemud; do systemctl try-restart $d 2>/dev/null || true; done";

/// What the user typed, and how long it took.
struct Session {
    lines: usize,
    began: Instant,
}

impl Session {
    /// Types a command and the answers to its questions, and waits until it ends.
    fn types(&mut self, host: &Host, command: &str, answers: &[&str]) -> Result<String> {
        self.lines += 1 + answers.len();
        let answers = answers.iter().map(|answer| format!("{answer}\\n")).collect::<String>();
        eprintln!("{}# {command}", host.name);
        let output = host.run_within(&format!("printf '{answers}' | {command} 2>&1"), PATIENCE)?;
        eprint!("{}", output.stdout);
        anyhow::ensure!(output.ok(), "{command} ended with {:?} on {}", output.code, host.name);
        Ok(output.stdout)
    }
}

/// The command of the README that begins like this, with the address that the first host has here.
fn from_readme(beginning: &str) -> Result<String> {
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
fn code(first: &Host, used: &[String]) -> Option<String> {
    let screen = first.run("cat /root/screen").ok()?.stdout;
    let code = screen.rsplit_once("Its code, for one host and 10m:")?.1.split_whitespace().next()?.to_owned();
    (!used.contains(&code)).then_some(code)
}

/// A host joins with the next code that the first host shows.
fn joins(host: &Host, first: &Host, codes: &mut Vec<String>, user: &mut Session) -> Result<()> {
    let shown = until("the first host shows a code", PATIENCE, || code(first, codes));
    let (code, _) = shown.with_context(|| first.must("cat /root/screen").unwrap_or_default())?;
    codes.push(code);
    let typed = [&answers(host)[..], &codes[codes.len() - 1..]].concat();
    user.types(host, &from_readme("belay join ")?, &typed.iter().map(String::as_str).collect::<Vec<_>>())?;
    Ok(())
}

#[test]
fn three_commands_protect_a_vm_on_plain_debian() {
    let lab = installed("host");
    lab.power_on().unwrap();
    check(&lab).unwrap();
}

/// The member has added the second host, which fails before it has the cluster's files. Both commands are then repeated.
#[test]
fn a_join_that_broke_can_be_repeated_and_no_host_is_switched_off() {
    let lab = installed("host");
    lab.power_on().unwrap();
    let [first, second, _] = lab.hosts() else { unreachable!() };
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
    assert!(first.must("belay status").unwrap().contains("2 of 2 members online"));
    assert_eq!(second.leader().unwrap(), leader);
}

#[test]
#[ignore = "make distributions"]
fn three_commands_protect_a_vm_on_debian_13() {
    let lab = installed("host-trixie");
    lab.power_on().unwrap();
    check(&lab).unwrap();
    daily_work(&lab, "libvirtd").unwrap();
    shortest_token(&lab).unwrap();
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
#[test]
#[ignore = "make distributions"]
fn three_commands_protect_a_vm_with_the_modular_daemons_of_libvirt() {
    let lab = installed("host-modular");
    let configure = |root: &Path| put(root, "etc/libvirt/virtqemud.conf", "host_uuid_source = \"machine-id\"\n");
    for host in lab.hosts() {
        lab.with_disk(&host.name, configure).unwrap();
    }
    lab.power_on().unwrap();
    let [first, second, third] = lab.hosts() else { unreachable!() };
    first.must("rm /usr/sbin/libvirtd /usr/lib/systemd/system/libvirtd* && systemctl daemon-reload").unwrap();
    // As after `dnf install` without a reboot.
    third.must("systemctl stop 'virt*d*.socket' 'virt*d.service'").unwrap();
    check(&lab).unwrap();
    third.must("virsh secret-list").unwrap();
    daily_work(&lab, "virtqemud").unwrap();
    for host in [second, third] {
        assert_eq!(
            host.must("journalctl --quiet --unit=libvirtd.service --unit=libvirtd.socket").unwrap().trim(),
            "",
            "on {}",
            host.name
        );
    }
}

/// What depends on the name or the version of libvirt's daemon.
fn daily_work(lab: &Lab, daemon: &str) -> Result<()> {
    let watch = Watch::start(lab)?;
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
    assert!(watch.violations().is_empty(), "{:?}", watch.violations());
    Ok(())
}

/// Three hosts with Belay's packages on a system of `tests/fresh`. They are off.
fn installed(system: &str) -> Lab {
    let folder = lab::target().join("fresh").join(system);
    assert!(folder.exists(), "there is no system in {}: see tests/fresh/host", folder.display());
    let system = System::Plain(folder);
    let lab = Lab::create_with(system, &["node1", "node2", "node3"]).unwrap();
    lab.add_guest(Guest::new("web1"), 1).unwrap();
    for host in lab.hosts() {
        lab.with_disk(&host.name, |root| install(root, "debug")).unwrap();
    }
    lab
}

fn check(lab: &Lab) -> Result<()> {
    let [first, second, third] = lab.hosts() else { anyhow::bail!("this needs three hosts") };
    let watch = Watch::start(lab)?;
    first.must(&format!("virsh -q define {0}/web1.xml && virsh -q start web1", guest::SHARED))?;
    let mut user = Session { lines: 0, began: Instant::now() };

    // This command stays on the screen of the first host, and shows the codes.
    let typed = [&["office".to_owned()][..], &answers(first)].concat();
    user.lines += 1 + typed.len();
    eprintln!("{}# belay init", first.name);
    first.must(&format!("printf '{}\\n' >/root/typed", typed.join("\\n")))?;
    let init = from_readme("belay init")?;
    first.must(&format!(
        "systemd-run --quiet --property=StandardInput=file:/root/typed \
        --property=StandardOutput=file:/root/screen --property=StandardError=inherit {init}"
    ))?;
    let mut codes = Vec::new();
    joins(second, first, &mut codes, &mut user)?;
    joins(third, first, &mut codes, &mut user)?;
    user.types(first, &from_readme("belay vm add ")?, &["y"])?;
    let (lines, took) = (user.lines, user.began.elapsed());
    eprintln!("{}", first.must("cat /root/screen; clustat")?);

    eprintln!("── a host without certificates for QEMU still takes the VM, and doctor names it");
    let doctor_says = |text: &str| {
        until(text, PATIENCE, || first.run_within("belay doctor", PATIENCE).ok()?.stdout.contains(text).then_some(()))
    };
    third.must("mv /etc/pki/qemu /root/")?;
    doctor_says("node3: VMs migrate from and to it without encryption")?;
    for to in [third, first] {
        migrate(first, to, &watch)?;
    }
    third.must("mv /root/qemu /etc/pki/")?;

    eprintln!("── the VM migrates while it runs, and libvirt insists that its memory is encrypted");
    for host in lab.hosts() {
        host.must(&format!("echo 'migrate_tls_force = 1' >>/etc/libvirt/qemu.conf && {RESTART_LIBVIRT}"))?;
    }
    all_hosts_work(first)?;
    doctor_says(", encryption of migrations")?;
    watch.migrating("web1");
    user.types(first, "belay migrate web1 --to node2", &[])?;
    until("web1 runs on node2 only", PATIENCE, || watch.running("web1").filter(|copy| copy.host == "node2"))?;
    watch.migrated("web1");
    assert_eq!(lab.boots("web1")?, 1);

    eprintln!("── the power of its host is cut");
    let cut = Instant::now();
    second.power_cut()?;
    until("web1 runs elsewhere", PATIENCE, || watch.running("web1").filter(|copy| copy.host != "node2"))?;
    eprintln!("   web1 runs again after {:.1} s", cut.elapsed().as_secs_f64());
    eprintln!("   the user typed {lines} lines in {:.0} s of waiting", took.as_secs_f64());

    eprintln!("── a host leaves and joins again");
    second.power_on()?;
    until("node2 is back", PATIENCE, || first.run("clustat -m node2").ok()?.ok().then_some(()))?;
    third.must("cp -a /etc/pki /root/pki && cp /etc/corosync/authkey /root/")?;
    user.types(third, "belay leave", &["y"])?;
    until("two hosts are left", PATIENCE, || {
        first.run("corosync-quorumtool -s").ok()?.stdout.contains("2Node").then_some(())
    })?;
    renewal(lab, &watch)?;
    joins(third, first, &mut codes, &mut user)?;

    eprintln!("── new hardware replaces a host");
    second.must("systemctl disable --now belayd corosync")?;
    second.must("rm -rf /etc/cluster/cluster.conf /etc/corosync/authkey /var/lib/belay /etc/pki")?;
    joins(second, first, &mut codes, &mut user)?;
    let status = first.must("belay status")?;
    assert!(status.contains("3 of 3 members online") && !status.contains("standby"), "{status}");
    assert_eq!(watch.most(), 1);
    assert!(watch.violations().is_empty(), "{:?}", watch.violations());
    Ok(())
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

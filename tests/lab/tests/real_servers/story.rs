//! An administrator sets up three hosts at a terminal, one of them with an older CPU, patches them, and loses one.

use super::{LIBVIRT, OTHER_PORT, host_reaches, only_members_are_admitted, ports_follow_their_use, stranger_reaches};
use crate::migrations::says;
use crate::mixed_hardware::CPU_OF_HOST;
use crate::new_user::{self, PATIENCE, Session, code, from_readme, unconfigured, without_mirrors};
use anyhow::{Context, Result, ensure};
use belay_lab::disk::{self, enable, put};
use belay_lab::{Host, bmc, expect, guest, lab, until};

/// The zone of the hosts' network card. It is not the default zone, in which a rule would have no effect.
const ZONE: &str = "work";
/// A port that another program has opened only in the runtime configuration, so that a reload would close it.
const RUNTIME_PORT: u16 = 9100;

pub(super) struct Site {
    pub(super) user: Session,
    /// The fingerprint that each host's BMC shows.
    fingerprints: Vec<String>,
}

pub(super) fn boot() -> Result<Site> {
    let lab = unconfigured(&["node1", "node2", "node3"])?;
    let fingerprints = lab.hosts().iter().map(|host| lab.add_redfish(host)).collect::<Result<_>>()?;
    for host in lab.hosts() {
        lab.with_disk(&host.name, |root| {
            let zone = format!("<zone><interface name='host0'/><port protocol='tcp' port='{OTHER_PORT}'/></zone>");
            put(root, &format!("etc/firewalld/zones/{ZONE}.xml"), &zone)?;
            enable(root, "firewalld.service", "multi-user.target")?;
            without_mirrors(root)
        })?;
    }
    lab.age_cpu("node3")?;
    Ok(Site { user: Session::boot(lab)?, fingerprints })
}

/// A command that runs on a terminal of a host. The file `/root/screen` shows its output.
struct Terminal<'a>(&'a Host);

impl<'a> Terminal<'a> {
    fn run(host: &'a Host, command: &str) -> Result<Self> {
        host.must(&format!(
            "rm -f /root/keys /root/screen && mkfifo /root/keys && systemd-run --quiet \
             sh -c \"exec script -qfec '{command}' /root/screen 0<>/root/keys >/dev/null\""
        ))?;
        Ok(Self(host))
    }

    fn shows(&self, text: &str) -> Result<()> {
        let screen = || self.0.run("cat /root/screen").map(|output| output.stdout).unwrap_or_default();
        until(text, PATIENCE, || screen().contains(text).then_some(())).map(drop).with_context(screen)
    }

    fn answer(&self, question: &str, answer: &str) -> Result<()> {
        self.shows(question)?;
        self.0.must(&format!("echo '{answer}' >/root/keys")).map(drop)
    }

    /// The questions that `init` and `join` have in common.
    fn describe_host(&self, site: &Site) -> Result<()> {
        self.answer("for the other hosts [", "")?;
        self.answer("for a second link", "")?;
        self.answer("The address of its BMC", &format!("{}:{}", lab::BMC_ADDRESS, bmc::redfish_port(self.0.number)))?;
        self.answer("user: ", bmc::USER)?;
        self.answer("password: ", bmc::PASSWORD)?;
        self.answer(&site.fingerprints[self.0.number], "y")?;
        self.answer("Open Belay's ports in firewalld", "")
    }
}

pub(super) fn set_up(site: &Site) -> Result<()> {
    let [first, second, third] = site.user.hosts()?;
    first.must(&format!("firewall-cmd --zone={ZONE} --add-port={RUNTIME_PORT}/tcp"))?;
    let definition = format!("sed \"s|<features>|{CPU_OF_HOST}&|\" {}/web1.xml", guest::SHARED);
    first.must(&format!("{definition} >/root/web1.xml && virsh -q define /root/web1.xml && virsh -q start web1"))?;
    let init = Terminal::run(first, &from_readme("belay init")?)?;
    init.answer("The cluster's name", "office")?;
    init.describe_host(site)?;
    let mut codes = Vec::new();
    for host in [second, third] {
        let join = Terminal::run(host, &from_readme("belay join ")?)?;
        join.describe_host(site)?;
        let shown = until("the first host shows a code", PATIENCE, || code(first, &codes));
        let (shown, _) = shown.with_context(|| first.must("cat /root/screen").unwrap_or_default())?;
        join.answer("The code that", &shown)?;
        codes.push(shown);
        if host.name == third.name {
            join.answer("Use the watchdog on all hosts", "n")?;
        }
        join.shows("To see the cluster")?;
    }
    eprintln!("{}", third.must("cat /root/screen")?);
    // Ctrl-C
    first.must(r"printf '\003' >/root/keys")?;
    let said = site.user.types(first, &from_readme("belay vm add ")?, &["y"])?;
    ensure!(said.contains("the CPU of node3 lacks avx2") && said.contains("belay vm baseline web1"), "{said}");
    until("all hosts can run the VM", PATIENCE, || {
        first.run_within("belay vm check", PATIENCE).ok()?.ok().then_some(())
    })
    .map(drop)
}

pub(super) fn ports(site: &Site) -> Result<()> {
    let (lab, [first, ..]) = (&site.user.lab, site.user.hosts()?);
    only_members_are_admitted(lab)?;
    ports_follow_their_use(lab)?;
    ensure!(stranger_reaches(lab, first, RUNTIME_PORT)?, "a runtime rule of another program is gone");
    let again = first.must("belay firewall open --json")?;
    ensure!(again.contains(r#""changed":false"#), "{again}");
    let rules = first.must(&format!("firewall-cmd --permanent --zone={ZONE} --list-rich-rules"))?;
    ensure!(rules.lines().count() == 6 && rules.matches(r#"port="5405" protocol="udp""#).count() == 2, "{rules}");
    Ok(())
}

pub(super) fn patch(site: &Site) -> Result<()> {
    let (user, [first, ..]) = (&site.user, site.user.hosts()?);
    user.watch.migrating("web1");
    new_user::patch(user)?;
    user.watch.migrated("web1");
    assert_eq!((user.lab.boots("web1")?, user.lab.fenced()), (1, 0));
    let events = first.must("belay events --service vm:web1 --last 100")?;
    ensure!(events.contains("node2") && !events.contains("node3"), "the guest was on the older CPU: {events}");
    Ok(())
}

/// The last login shows that the account is not locked.
pub(super) fn wrong_password(site: &Site) -> Result<()> {
    expect::alarms(&["fence-device-fails"]);
    let first = site.user.lab.host("node1")?;
    let set =
        |password: &str, options: &str| format!("belay fence-device set bmc-node3 passwd={password} --yes {options}");
    let shows = |text: &str| first.must("belay status").is_ok_and(|status| status.contains(text));
    first.must(&set("mistyped", ""))?;
    until("no host can log in", PATIENCE, || shows("no other host can fence it").then_some(()))?;
    first.must(&set(bmc::PASSWORD, "--test"))?;
    ensure!(!first.run(&set("mistyped", "--test"))?.ok(), "a wrong password has passed the test");
    until("the alarm clears", PATIENCE, || (!shows("could not fence")).then_some(())).map(drop)
}

pub(super) fn lose_host(site: &Site) -> Result<()> {
    expect::failovers();
    let Session { lab, watch, .. } = &site.user;
    let lost = lab.host(&until("web1 runs", PATIENCE, || watch.running("web1"))?.0.host)?;
    let devices = lost.must("belay fence-device list")?;
    ensure!(devices.matches("fence_redfish").count() == 3, "{devices}");
    lost.freeze(true)?;
    let (copy, _) =
        until("web1 runs elsewhere", PATIENCE, || watch.running("web1").filter(|copy| copy.host != lost.name))?;
    ensure!(lab.fenced() == 1 && lab.bmc(&lost.name).iter().any(|call| call.request == "set power 0"));
    lost.wait_booted(PATIENCE)?;
    let survivor = lab.host(&copy.host)?;
    until("the host is back", PATIENCE, || {
        survivor.must("belay status").ok()?.contains("3 of 3 members online").then_some(())
    })
    .map(drop)
}

pub(super) fn leave(site: &Site) -> Result<()> {
    let [first, second, third] = site.user.hosts()?;
    site.user.watch.migrating("web1");
    site.user.types(third, "belay leave", &["y"])?;
    for member in [first, second] {
        until("the former member is locked out", PATIENCE, || {
            (!host_reaches(third, member, LIBVIRT).ok()?).then_some(())
        })?;
    }
    ensure!(host_reaches(first, second, LIBVIRT)? && host_reaches(third, first, OTHER_PORT)?);
    ensure!(!host_reaches(first, third, LIBVIRT)?, "the former member still admits the cluster");
    third.must("! grep -r 5405 /etc/firewalld/zones/*.xml && ! systemctl is-active belay-firewall").map(drop)
}

/// The host that has left joins again, but its administrator types the address of the first host's BMC.
pub(super) fn wrong_bmc(site: &Site) -> Result<()> {
    let [first, _, third] = site.user.hosts()?;
    Terminal::run(first, "belay invite")?;
    let (code, _) = until("the first host shows a code", PATIENCE, || code(first, &[]))?;
    let (member, port) = (disk::address(first.number), bmc::redfish_port(first.number));
    let options = format!("--bmc-user {} --bmc-fingerprint {}", bmc::USER, site.fingerprints[first.number]);
    let join = format!(
        "echo {} | BELAY_CODE={code} belay join {member} --yes --bmc {}:{port} --bmc-password-file /dev/stdin {options}",
        bmc::PASSWORD,
        lab::BMC_ADDRESS
    );
    says(third, &join, 1, &["would have an error", "bmc-node1"])
}

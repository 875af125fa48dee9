//! The three kinds of cluster, each set up with the commands of the guide.

use super::PATIENCE;
use super::growth::Growth;
use crate::new_user::{code, unconfigured_with};
use crate::twins;
use crate::witness::outages::{Expiry, add_watchdog};
use anyhow::{Context, Result, bail};
use belay_lab::ceph::{Ceph, MONITOR, SECRET};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::lab::BMC_ADDRESS;
use belay_lab::shop::{Holders, Thing};
use belay_lab::virt_install::Chipset;
use belay_lab::{Guest, Host, bmc, disk, released, until};
use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::time::Instant;

pub(super) const GUESTS: [&str; 3] = ["web1", "web2", "web3"];
/// The virtual IP of the service.
pub(super) const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    /// Three hosts with BMCs and watchdogs.
    Hosts,
    /// Two such hosts with a tie-breaker.
    Pair,
    /// Three hosts whose guests have their disks on Ceph.
    Ceph,
}

impl Setup {
    pub(super) fn hosts(self) -> &'static [&'static str] {
        if self == Self::Pair { &["h1", "h2"] } else { &["h1", "h2", "h3"] }
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl FromStr for Setup {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        [Self::Hosts, Self::Pair, Self::Ceph].into_iter().find(|setup| setup.to_string() == text).ok_or(())
    }
}

pub(super) struct Site {
    pub(super) setup: Setup,
    /// The hosts begin with the last release.
    pub(super) begins_old: bool,
    pub(super) cluster: Cluster,
    pub(super) ceph: Option<Ceph>,
    pub(super) holders: Holders,
    pub(super) growth: RefCell<Growth>,
    /// When a cable was last plugged in again.
    pub(super) cable_was_out: Cell<Option<Instant>>,
}

impl Site {
    pub(super) fn boot(setup: Setup, begins_old: bool) -> Result<Self> {
        let lab = unconfigured_with(if begins_old { released::BUILD } else { "debug" }, setup.hosts())?;
        lab.add_guest_network()?;
        let ceph = (setup == Setup::Ceph).then(|| Ceph::start(&lab)).transpose()?;
        for (number, name) in GUESTS.into_iter().enumerate() {
            lab.add_guest(Guest::new(name), number + 2)?;
            ceph.iter().try_for_each(|ceph| ceph.take_disk(&lab, name))?;
        }
        // These are the timeouts that the commands choose.
        let timeout = if setup == Setup::Pair { 10 } else { 30 };
        for host in setup.hosts() {
            lab.with_disk(host, move |root| add_watchdog(root, timeout, Expiry::Reboots))?;
        }
        let holders = Holders::start(&lab, vec![Thing::Address(ADDRESS)])?;
        let (cluster, growth) = (Cluster::of(lab, &GUESTS)?, RefCell::default());
        let site = Self { setup, begins_old, cluster, ceph, holders, growth, cable_was_out: Cell::default() };
        // A panic makes the lab keep its journals.
        site.cluster.lab.power_on().and_then(|()| site.set_up()).unwrap();
        Ok(site)
    }

    pub(super) fn hosts(&self) -> &[Host] {
        self.cluster.lab.hosts()
    }

    fn set_up(&self) -> Result<()> {
        let first = &self.hosts()[0];
        self.connect_hosts()?;
        match self.setup {
            Setup::Hosts => first.must("belay fence-device fallback watchdog --yes")?,
            Setup::Pair => first.must(&format!("belay witness init --vote --watchdog {SHARED} --yes"))?,
            Setup::Ceph => {
                first.must(&format!("belay witness init {SHARED} --yes && belay fence-device fallback none --yes"))?
            }
        };
        // With the default, each round in which a host loses power together with its BMC would take six minutes.
        self.cluster.configure(first, r#"s/<fence_daemon/& ride_out="90s"/"#)?;
        twins::make_templates(&self.cluster)?;
        for (number, name) in GUESTS.into_iter().enumerate() {
            let host = &self.hosts()[number % self.hosts().len()];
            let mut install =
                host.virt_install_command(Guest::new(name), [Chipset::Q35, Chipset::I440fx][number % 2])?;
            if self.ceph.is_some() {
                let image = format!(
                    "source.protocol=rbd,source.name=vms/{name},source.host.name={MONITOR},format=raw,cache=none"
                );
                install = install.replace(&format!("{SHARED}/{name}.qcow2"), &image);
                for part in ["@username=vm", "secret/@type=ceph", &format!("secret/@uuid={SECRET}")] {
                    install += &format!(" --xml './devices/disk[1]/source/auth/{part}'");
                }
            }
            self.cluster.watch.migrating(name);
            host.must(&format!("{install} && belay vm add {name} --yes"))?;
        }
        first.must(&format!("belay service add shop --ip {ADDRESS}/24 --yes"))?;
        self.cluster.settled(&Vec::from_iter(self.hosts()), PATIENCE).map(drop)
    }

    fn connect_hosts(&self) -> Result<()> {
        let [first, others @ ..] = self.hosts() else { bail!("there are no hosts") };
        let command = |host: &Host, what: &str| {
            let (address, port) = (disk::address(host.number), bmc::port(host.number));
            format!(
                "belay {what} --yes --address {address} --bmc {BMC_ADDRESS}:{port} --bmc-user {} --bmc-password-file <(echo {})",
                bmc::USER,
                bmc::PASSWORD
            )
        };
        first.must(&command(first, "init --cluster lab"))?;
        first.must("systemd-run --unit=invite --property=StandardOutput=file:/root/screen belay invite")?;
        let mut codes = Vec::new();
        for host in others {
            let shown = until("the first host shows a code", PATIENCE, || code(first, &codes));
            let (code, _) = shown.with_context(|| first.must("cat /root/screen").unwrap_or_default())?;
            host.must(&format!("echo {code} | {}", command(host, &format!("join {}", disk::address(0)))))?;
            codes.push(code);
        }
        first.must("systemctl stop invite").map(drop)
    }
}

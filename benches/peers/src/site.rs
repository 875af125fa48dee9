//! Three hosts with VMs, managed by Belay or by Pacemaker. All VMs prefer the first host, so that its loss concerns all
//! of them.

use crate::measurements::Manager;
use crate::{belay, pacemaker};
use anyhow::{Context, Result};
use belay_lab::{Guest, Host, Lab, Watch, until};
use std::time::Duration;

/// All hosts. The VMs prefer the first one.
pub(crate) const HOSTS: [&str; 3] = ["h1", "h2", "h3"];

/// Nothing takes that long, even with many VMs on a slow machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(600);

/// What proves that a lost host is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fencing {
    Bmc,
    /// The time after which its watchdog of 5 s has reset it. A container has none, so both managers feed a stand-in.
    Watchdog,
}

/// A cluster with its VMs.
pub(crate) struct Site {
    pub(crate) manager: Manager,
    pub(crate) lab: Lab,
    pub(crate) watch: Watch,
    pub(crate) vms: Vec<String>,
}

impl Site {
    /// Boots the hosts and waits until all VMs run on the first one.
    pub(crate) fn boot(manager: Manager, build: &'static str, count: usize, fencing: Fencing) -> Result<Self> {
        Self::boot_after(manager, build, count, fencing, |_| Ok(()))
    }

    /// The same, but `prepare` changes the lab before the hosts boot.
    pub(crate) fn boot_after(
        manager: Manager,
        build: &'static str,
        count: usize,
        fencing: Fencing,
        prepare: impl FnOnce(&Lab) -> Result<()>,
    ) -> Result<Self> {
        let lab = Lab::create_hosts(&HOSTS)?;
        let vms: Vec<String> = (1..=count).map(|number| format!("vm{number}")).collect();
        // The lab keeps the names of guests for the whole run.
        let guests: Vec<Guest> = vms.iter().map(|name| Guest::new(name.clone().leak())).collect();
        for (number, guest) in guests.iter().enumerate() {
            lab.add_guest(*guest, number + 1)?;
        }
        let settings = match manager {
            Manager::Belay => belay::configuration(&guests, fencing)?,
            Manager::Pacemaker => pacemaker::configuration(&vms, fencing),
        };
        for host in HOSTS {
            let settings = settings.clone();
            lab.with_disk(host, move |root| match manager {
                Manager::Belay => belay::install(root, build, &settings),
                Manager::Pacemaker => pacemaker::install(root, &settings, fencing),
            })?;
        }
        prepare(&lab)?;
        let watch = Watch::start(&lab)?;
        let site = Self { manager, lab, watch, vms };
        let started = site.start();
        if started.is_err() {
            site.lab.save_logs(&belay_lab::lab::log_folder())?;
        }
        started.map(|()| site)
    }

    fn start(&self) -> Result<()> {
        self.lab.power_on()?;
        if self.manager == Manager::Pacemaker {
            pacemaker::configure(self.survivor())?;
        }
        self.wait_for_rest()
    }

    /// The host that runs the VMs.
    pub(crate) fn home(&self) -> &Host {
        &self.lab.hosts()[0]
    }

    /// A host that outlasts the failures.
    pub(crate) fn survivor(&self) -> &Host {
        &self.lab.hosts()[1]
    }

    /// The host with the only process of a VM.
    pub(crate) fn host_of(&self, vm: &str) -> Result<&Host> {
        self.lab.host(&self.watch.running(vm).with_context(|| format!("{vm} has no process, or two"))?.host)
    }

    /// Waits until all hosts are members, all VMs run on the first host, and the manager has nothing left to do.
    pub(crate) fn wait_for_rest(&self) -> Result<()> {
        until("all VMs run on the first host", PATIENCE, || {
            let at_home = |vm: &String| self.watch.running(vm).is_some_and(|copy| copy.host == self.home().name);
            let rests = || match self.manager {
                Manager::Belay => belay::rests(self.survivor(), &self.vms),
                Manager::Pacemaker => pacemaker::rests(self.survivor()),
            };
            (self.vms.iter().all(at_home) && rests()).then_some(())
        })
        .with_context(|| format!("{} does not come to rest", self.manager))?;
        Ok(())
    }

    /// Switches the first host on after one of many power cuts, and waits until its VMs are back.
    pub(crate) fn restore_home(&self) -> Result<()> {
        self.home().power_on()?;
        if self.manager == Manager::Belay {
            // Belay returns no VMs to a host that keeps crashing. It counts the crash some seconds after the host has
            // joined.
            until("VMs return to the first host", PATIENCE, || {
                self.survivor().run(&format!("belay node trust {}; sleep 1", HOSTS[0])).ok()?;
                (self.watch.on(HOSTS[0]).len() == self.vms.len()).then_some(())
            })?;
        }
        self.wait_for_rest()
    }

    /// How often a VM ended without shutting itself down.
    pub(crate) fn kills(&self) -> Result<usize> {
        let mut kills = 0;
        for vm in &self.vms {
            kills += (self.lab.boots(vm)? - 1).saturating_sub(self.lab.shutdowns(vm)?);
        }
        Ok(kills)
    }
}

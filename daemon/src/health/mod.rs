//! Host health monitoring: the guests' networks, memory, hardware, and the systemd units that services require.
//!
//! The sensors report only facts. The engine compares the reports of all hosts, and decides whether to avoid or drain
//! one.
//!
//! Each sensor has its own thread and writes its own part of a shared `HealthReport`, so one that hangs does not stop
//! the others. The threads run until the process exits.

mod libvirt_unit;
mod memory;
mod network;
mod programs;
mod sensor;
pub(crate) mod served_storage;
mod units;

use crate::settings::Settings;
use belay_proto::NodeId;
use belay_proto::disk_lock::Addresses;
use belay_proto::entry::EntryPayload;
use belay_proto::health::{Carrier, HealthReport, NetworksByDomain, Watchlist};
use belay_proto::nfs::NfsClient;
use sensor::{SharedReport, set_if_changed, spawn};
use std::path::Path;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

const ADDRESSES_EVERY: Duration = Duration::from_secs(20);
/// The addresses become part of the replicated state, so their number is limited.
const ADDRESSES_MAX: usize = 256;

/// A change that the main loop passes on to the node.
pub(crate) enum SensorUpdate {
    Report(HealthReport),
    Networks(NetworksByDomain),
    Addresses(Addresses),
    Nfs(NfsClient),
    Carrier(Carrier),
}

/// The main loop's handle to the sensor threads. None of its methods blocks.
pub(crate) struct Sensors {
    report: watch::Receiver<HealthReport>,
    domains: watch::Receiver<NetworksByDomain>,
    addresses: watch::Receiver<Addresses>,
    nfs: watch::Receiver<NfsClient>,
    tests_nfs_servers: watch::Sender<bool>,
    carrier: watch::Receiver<Carrier>,
    orders: watch::Sender<network::Orders>,
    units: units::Units,
    memory: Option<memory::Memory>,
    may_be_fenced: Option<std::sync::mpsc::Sender<bool>>,
    libvirt_is_silent: Option<std::sync::mpsc::Sender<bool>>,
}

impl Sensors {
    pub(crate) fn start(
        settings: &Settings,
        cluster: &str,
        node: NodeId,
        events: mpsc::UnboundedSender<EntryPayload>,
    ) -> Self {
        let shared_report = SharedReport::default();
        let mut report = shared_report.0.subscribe();
        // Always send a first report, because the cluster may still have the previous daemon's findings.
        report.mark_changed();
        let (tell_domains, domains) = watch::channel(NetworksByDomain::new());
        let (tell_addresses, addresses) = watch::channel(Addresses::default());
        let (tell_nfs, nfs) = watch::channel(NfsClient::default());
        let (tests_nfs_servers, wants_nfs_tests) = watch::channel(false);
        let (tell_carrier, carrier) = watch::channel(Carrier::default());
        let orders = watch::Sender::default();
        let (mut memory, mut may_be_fenced) = (None, None);
        if has_machine_to_itself(settings) {
            let helpers = settings.agent.with_file_name("");
            let folders = |name| vec![helpers.join(name), settings.config.with_file_name(name)];
            programs::watch(folders("health.d"), shared_report.clone());
            may_be_fenced = Some(served_storage::watch(folders("patch.d"), shared_report.clone()));
            let repairs = network::Repairs::start(helpers.join("put-tap-back"), events);
            network::watch(
                cluster,
                node,
                orders.subscribe(),
                repairs,
                tell_domains,
                tell_carrier,
                shared_report.clone(),
            );
            spawn("addresses", move || watch_addresses(&tell_addresses));
            spawn("NFS shares", move || crate::nfs::shares::watch(&tell_nfs, &wants_nfs_tests));
            // In a container, the kernel's counters describe the whole machine, and not this host.
            if !Path::new("/run/systemd/container").exists() {
                memory = Some(memory::Memory::watch(shared_report.clone()));
            }
        }
        let libvirt_is_silent = has_machine_to_itself(settings).then(|| libvirt_unit::watch(shared_report.clone()));
        Self {
            report,
            domains,
            addresses,
            nfs,
            tests_nfs_servers,
            carrier,
            orders,
            libvirt_is_silent,
            units: units::Units::new(shared_report),
            memory,
            may_be_fenced,
        }
    }

    pub(crate) fn watch(&mut self, list: Watchlist) {
        self.units.watch(&list.units);
        self.tests_nfs_servers.send_replace(list.tests_nfs_servers);
        if let Some(sender) = &self.may_be_fenced {
            let _ = sender.send(list.may_be_fenced);
        }
        if let Some(sender) = &self.libvirt_is_silent {
            let _ = sender.send(list.libvirt_is_silent);
        }
        self.orders.send_modify(|orders| orders.list = list);
    }

    /// Updates the ring's members, which are the only hosts whose beacons are accepted.
    pub(crate) fn set_members(&self, members: impl Iterator<Item = NodeId>) {
        self.orders.send_modify(|orders| orders.set_members(members));
    }

    /// Checks for OOM kills right now, and returns the report if it has changed.
    ///
    /// The engine must know that the host is out of memory before it restarts a VM that was killed for that reason.
    pub(crate) fn check_oom_kills_now(&mut self) -> Option<HealthReport> {
        self.memory.as_ref()?.look_for_kills();
        let report = self.report.borrow_and_update();
        report.has_changed().then(|| report.clone())
    }

    pub(crate) async fn next(&mut self) -> Option<SensorUpdate> {
        tokio::select! {
            Ok(()) = self.report.changed() => Some(SensorUpdate::Report(self.report.borrow_and_update().clone())),
            Ok(()) = self.domains.changed() => Some(SensorUpdate::Networks(self.domains.borrow_and_update().clone())),
            Ok(()) = self.addresses.changed() => Some(SensorUpdate::Addresses(self.addresses.borrow_and_update().clone())),
            Ok(()) = self.nfs.changed() => Some(SensorUpdate::Nfs(self.nfs.borrow_and_update().clone())),
            Ok(()) = self.carrier.changed() => Some(SensorUpdate::Carrier(*self.carrier.borrow_and_update())),
            else => None,
        }
    }
}

fn watch_addresses(known: &watch::Sender<Addresses>) {
    loop {
        let own = belay_system::address::of_this_host().into_iter().filter(|address| !address.is_loopback());
        known.send_if_modified(|known| set_if_changed(known, Addresses::new(own.take(ADDRESSES_MAX).collect())));
        std::thread::sleep(ADDRESSES_EVERY);
    }
}

/// Whether this daemon has the machine to itself. Daemons that share one, as in the demo, must not send frames on its
/// networks or report on its hardware.
fn has_machine_to_itself(settings: &Settings) -> bool {
    settings.socket == Path::new(belay_proto::control::DEFAULT_SOCKET)
        && matches!(settings.hypervisor.split('?').next(), Some("qemu:///system" | "qemu+unix:///system"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::health::{Level, Source};
    use clap::Parser;

    #[test]
    fn daemons_that_share_a_machine_leave_it_alone() {
        let has = |line: &str| has_machine_to_itself(&Settings::parse_from(line.split(' ')));
        assert!(has("belayd") && has("belayd --ring local"));
        assert!(!has("belayd --socket /tmp/a/control.sock") && !has("belayd --hypervisor qemu:///embed?root=/a"));
    }

    #[test]
    fn only_another_level_changes_a_symptom() {
        let shared_report = SharedReport::default();
        let mut report = shared_report.0.subscribe();
        let mut changes = |found: Option<(Level, &str)>| {
            shared_report.symptom(Source::MemoryErrors, found.map(|(level, text)| (level, text.to_owned())));
            let report = report.borrow_and_update();
            (report.has_changed(), report.symptoms.iter().map(|symptom| symptom.text.as_str()).collect::<String>())
        };
        assert_eq!(changes(None), (false, String::new()));
        assert_eq!(changes(Some((Level::Avoid, "70"))), (true, "70".to_owned()));
        assert_eq!(changes(Some((Level::Avoid, "71"))), (false, "70".to_owned()));
        assert_eq!(changes(Some((Level::Leave, "90"))), (true, "90".to_owned()));
        assert_eq!(changes(None), (true, String::new()));
    }
}

//! `check_host`: finds problems with libvirt on this host, and between it and libvirt on the other hosts.
//!
//! Each check has its own file. The checks run in parallel, and each has timeouts that keep it within the call's
//! deadline, even if a name server or another host does not respond. Checks that are not about libvirt are in
//! `daemon/src/host`.

mod guests;
mod hook;
mod libvirt_guests;
mod migration;
mod program;

use crate::calls::context::Context;
use crate::calls::migrate::host_in;
use crate::calls::witness;
use crate::link::ConnectionManager;
use crate::uplink::Uplink;
use belay_proto::agent::OtherHost;
use belay_proto::check::{Finding, Found};
use belay_proto::migration::MigrationLink;
use belay_system::in_parallel;
use guests::LocalHost;
use std::time::Duration;

/// How long the check waits for libvirt to probe QEMU for the CPU. A later answer is still reported.
const CPU_WITHIN: Duration = Duration::from_secs(5);

/// All findings, and the running domains that each concerns.
pub(super) fn findings(context: &Context, others: &[OtherHost], witness: Option<&str>) -> Vec<Found> {
    let link = &context.link;
    let here = LocalHost::ask(link);
    let of_host =
        |findings: Vec<Finding>| findings.into_iter().map(|finding| Found::new(finding, Vec::new())).collect();
    let checks: [&(dyn Fn() -> Vec<Found> + Sync); 6] = [
        &|| {
            report_hardware(link, others);
            Vec::new()
        },
        &|| of_host(migration::findings(here.uuid.as_deref(), others)),
        &|| of_host(hook::findings()),
        &|| of_host(Vec::from_iter(libvirt_guests::finding())),
        &|| guests::findings(&here.cpus, others),
        &|| witness.map(|device| witness::findings(context, device)).unwrap_or_default(),
    ];
    in_parallel(&checks, |check| check())
}

/// Reads the parts of the hardware that are too costly for each list. An update may have changed the CPU, and the check
/// of a rolling update must not end before the cluster knows that.
fn report_hardware(link: &ConnectionManager, others: &[OtherHost]) {
    link.hardware.read_huge_pages();
    let cpu = link.connection(CPU_WITHIN).map(|connection| link.hardware.read_cpu(connection.shared()));
    // Each lookup of a name can take seconds, and the other hosts are usually all in one network.
    link.hardware.note_link(others.first().and_then(migration_link));
    let _ = cpu.map(|cpu| cpu.recv_timeout(CPU_WITHIN));
}

fn migration_link(other: &OtherHost) -> Option<MigrationLink> {
    let address = other.migration.first().map(|target| target.address.as_deref().unwrap_or(host_in(&target.uri)));
    Uplink::to(address?).beside(&Uplink::to(&other.address))
}

//! The defaults that depend on the rest of the file, or on the protocol.
//!
//! They are the same however a cluster was made, so no command needs to write them. An upgraded cluster gets them with
//! the protocol, on all members at once.

use super::findings::Findings;
use super::values::Values;
use super::xml::Xml;
use crate::model::{Cluster, GuestShutdown, LibvirtEdits, Policy};
use belay_proto::{FeatureGate, Span};

/// A cable is plugged in again within this time.
const SILENT_GRACE: Span = Span::seconds(10);

/// The share of each host's memory that is kept for the host itself and for QEMU's overhead.
const RESERVE_PERCENT: u32 = 5;

/// Fills in the settings of the whole cluster that the file leaves out.
pub(super) fn complete(cluster: &mut Cluster, rm: &[Xml<'_>], findings: &mut Findings<'_>) {
    if !findings.in_force.has(FeatureGate::DefaultsAreSafe) {
        return;
    }
    for element in rm {
        let mut values = Values::of(*element, findings);
        if let Some(ask) = values.text("libvirt_edits").filter(|it| it.value.trim().eq_ignore_ascii_case("ask")) {
            values
                .warning(ask.at.clone(), format!("{ask} has no effect: an edit in libvirt always takes effect"))
                .help("remove the attribute. To undo an edit, run: belay vm revert NAME");
        }
    }
    cluster.libvirt_edits = LibvirtEdits::Adopt;
    cluster.reserve_percent.get_or_insert(RESERVE_PERCENT);
    let ride_out = cluster.default_ride_out(cluster.tie_breaker().is_some());
    let fencing = &mut cluster.fence_daemon;
    fencing.silent_grace.get_or_insert(SILENT_GRACE);
    fencing.release_nfs_locks.get_or_insert(true);
    fencing.ride_out = fencing.ride_out.or(ride_out);
}

/// The policy of a VM or service without any attribute.
pub(super) fn policy(values: &Values<'_, '_, '_>) -> Policy {
    let stays_off = values.kind() == "vm" && values.findings.in_force.has(FeatureGate::DefaultsAreSafe);
    Policy { guest_shutdown: if stays_off { GuestShutdown::Stop } else { GuestShutdown::Recover }, ..Policy::default() }
}

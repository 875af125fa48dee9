//! Handles the call `put_back`, which redefines in libvirt the metadata of the snapshots and checkpoints that a domain
//! had on its last host. Also deletes snapshot metadata before a migration.
//!
//! libvirt refuses to migrate a domain that has snapshots. So their metadata is deleted before a migration, and
//! restored from the cluster's copy wherever the domain runs afterwards, even if the migration has failed.
//! Checkpoints do not block a migration, and libvirt itself deletes their metadata when the domain has left.

use super::context::{Context, Session};
use super::faults::failed;
use crate::dispatcher::OpenCall;
use crate::local_state::metadata::{Differences, Metadata};
use crate::native;
use belay_config::definition::without_implicit_watchdog;
use belay_proto::agent::{Answer, Fault};
use belay_proto::local_state::{LocalStateItem, Part};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use virt::domain::Domain;
use virt::error::Error;

/// The cluster hears of a snapshot within this time. If it lacks an older one, waiting does not help.
const REPORTED_WITHIN: Duration = Duration::from_secs(60);

/// The cluster's copy of a domain's local state.
type ClusterCopy = BTreeMap<Part, LocalStateItem>;

pub(super) fn restore(
    context: &Context,
    open_call: &Arc<OpenCall>,
    name: &str,
    cluster_copy: &ClusterCopy,
) -> Result<Answer, Fault> {
    let session = context.session(open_call)?;
    let active = session.require_running(name)?;
    // A remote or test hypervisor keeps no files on this machine, so the agent has no metadata to compare.
    let Some(local_state) = &context.domains.local_state else { return Ok(Answer::PutBack) };
    let started = context.domains.emulators.started(name).unwrap_or_else(SystemTime::now);
    let differences = local_state.differences(name, cluster_copy, started).map_err(failed)?;
    let done = open_call.in_libvirt("defining its snapshots", || apply_differences(&active.domain, &differences))?;
    // Send the new metadata before the answer. Otherwise the daemon would report the old lists to the cluster.
    local_state.report_snapshots_and_checkpoints(name);
    done.map(|()| Answer::PutBack).map_err(|error| session.fault(&error))
}

fn apply_differences(domain: &Domain, differences: &Differences) -> Result<(), Error> {
    for (part, name) in &differences.stale {
        if *part == Part::Checkpoints {
            native::forget_checkpoint(domain, name)?;
        } else {
            Domain::lookup_snapshot_by_name(domain, name, 0)?
                .delete(virt_sys::VIR_DOMAIN_SNAPSHOT_DELETE_METADATA_ONLY)?;
        }
    }
    differences.missing.iter().try_for_each(|metadata| redefine(domain, metadata))
}

/// The metadata contains the domain's definition, which may come from a newer libvirt.
fn redefine(domain: &Domain, metadata: &Metadata) -> Result<(), Error> {
    redefine_as(domain, metadata, &metadata.xml).or_else(|error| match without_implicit_watchdog(&metadata.xml) {
        Some(xml) => redefine_as(domain, metadata, &xml),
        None => Err(error),
    })
}

fn redefine_as(domain: &Domain, metadata: &Metadata, xml: &str) -> Result<(), Error> {
    if metadata.part == Part::Checkpoints {
        return native::redefine_checkpoint(domain, xml);
    }
    let current = if metadata.current { virt_sys::VIR_DOMAIN_SNAPSHOT_CREATE_CURRENT } else { 0 };
    domain.create_snapshot_xml(xml, virt_sys::VIR_DOMAIN_SNAPSHOT_CREATE_REDEFINE | current).map(drop)
}

/// Whether a migration has to wait until the cluster has heard of a snapshot that was just made.
pub(super) fn awaits_report(context: &Context, name: &str, cluster_copy: Option<&LocalStateItem>) -> bool {
    let files = context.domains.local_state.as_ref();
    files.is_some_and(|files| files.has_new_snapshot(name, cluster_copy, SystemTime::now() - REPORTED_WITHIN))
}

/// Deletes the metadata of a domain's snapshots before a migration. Fails unless the cluster's copy is up to
/// date, because the metadata would be lost otherwise.
pub(super) fn forget_snapshots(
    session: &Session<'_>,
    name: &str,
    domain: &Domain,
    cluster_copy: &LocalStateItem,
) -> Result<(), Fault> {
    let forgotten = session.ask("forgetting its snapshots", |_| {
        let snapshots = domain.list_all_snapshots(0)?;
        let copy_is_current = || {
            session.context.domains.local_state.as_ref().is_some_and(|files| files.snapshots_match(name, cluster_copy))
        };
        if !snapshots.is_empty() && !copy_is_current() {
            return Ok(false);
        }
        let flags = virt_sys::VIR_DOMAIN_SNAPSHOT_DELETE_METADATA_ONLY;
        snapshots.iter().try_for_each(|snapshot| snapshot.delete(flags)).map(|()| true)
    })?;
    let unknown = || failed(format!("{name} has a new snapshot, which the cluster does not know yet; try again"));
    forgotten.then_some(()).ok_or_else(unknown)
}

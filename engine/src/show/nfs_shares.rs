//! Says for each NFS 4 share with disks of VMs whether a failover would wait for the dead host's lease.

use crate::state::State;
use crate::state::fencing::nfs_locks::LeaseWait;
use belay_proto::control::ShareReport;
use belay_proto::text::clean;
use belay_proto::{NodeId, ServiceName};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// One report for each share and verdict, with all hosts for which that verdict holds.
pub(super) fn reports(state: &State) -> Vec<ShareReport> {
    let overview = state.overview();
    if overview.membership.iter().all(|(_, host)| host.nfs.shares.is_empty()) {
        return Vec::new();
    }
    let folders = vms_by_folder(state);
    let mut verdicts: BTreeMap<_, (BTreeSet<NodeId>, BTreeSet<&str>)> = BTreeMap::new();
    for (id, host) in overview.membership.iter() {
        for (folder, its_vms) in &folders {
            let above = host.nfs.shares.iter().filter(|share| Path::new(folder).starts_with(&share.point));
            let Some(share) = above.max_by_key(|share| share.point.len()) else { continue };
            let (hosts, vms) = verdicts.entry((&share.source, overview.nfs_identity(host, share).err())).or_default();
            hosts.insert(id);
            vms.extend(its_vms);
        }
    }
    let reports = verdicts.into_iter().map(|((source, wait), (hosts, vms))| ShareReport {
        share: clean(source),
        hosts: hosts.into_iter().collect(),
        vms: vms.into_iter().map(str::to_owned).collect(),
        waits: wait.map(|wait| clean(&describe(wait))),
    });
    reports.collect()
}

/// The directories with images, according to the claims, which a VM has once it has run.
fn vms_by_folder(state: &State) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut folders: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (name, record) in state.overview().services.iter().filter(|(name, _)| name.kind() == ServiceName::VM) {
        for folder in record.claims.iter().filter(|claim| claim.writes).filter_map(|claim| claim.folder()) {
            folders.entry(folder).or_default().insert(name.name());
        }
    }
    folders
}

/// The cause and the next step, worded to follow "because".
fn describe(wait: LeaseWait<'_>) -> String {
    match wait {
        LeaseWait::Excluded(option) => format!(
            "it is mounted with {option}. Mount it with NFS 4.1 or later and sec=sys, over TCP without TLS or a tunnel, \
             or use nfs-expire"
        ),
        LeaseWait::TurnedOff => "release_nfs_locks is off. Turn it on in <fence_daemon> with: belay config edit".to_owned(),
        LeaseWait::Nameless(name) => {
            format!("the hostname '{name}' is not unique. Give the host a name of its own, and reboot it")
        }
        LeaseWait::Twin(name) => format!(
            "several hosts have the hostname '{name}', which can also make them lose each other's locks. Give each a \
             name of its own, and reboot it"
        ),
        LeaseWait::Untested => "the server has not been tested yet".to_owned(),
        LeaseWait::TestFailed(reason) => format!("the server has failed Belay's test: {reason}"),
        LeaseWait::NoWitness => {
            "the cluster has no witness, which must confirm that a fenced host has stopped writing. See: belay witness status"
                .to_owned()
        }
    }
}

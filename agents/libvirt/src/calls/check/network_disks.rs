//! Checks that this host can read the network disks of a domain, and could take them over from a dead host.

use crate::calls::context::Context;
use crate::network_disks::ceph::{Report, Task};
use crate::network_disks::failure::Failure;
use crate::network_disks::probe::Probe;
use crate::threads::in_batches;
use belay_config::definition::{NetworkDisk, Server};
use belay_proto::check::{Finding, FindingKind};
use belay_proto::text::command;
use belay_system::address::addresses_in_time;
use belay_system::lock;
use std::time::{Duration, Instant};

const ANSWERS_WITHIN: Duration = Duration::from_secs(8);
/// After a timeout, the same storage is not probed again for this long. Otherwise a round of checks over hundreds of
/// VMs would wait for the timeout once per VM.
const SILENT_FOR: Duration = Duration::from_secs(5);

/// Each probe comes with whether its disk is writable.
pub(super) fn findings(context: &Context, probes: &[(Probe, bool)]) -> Vec<Finding> {
    let of_disk = |(probe, writable): &(Probe, bool)| {
        let disk = &probe.disk;
        match read(context, probe) {
            Ok(report) => [
                (*writable && report.cannot_break_locks).then(|| weak_key(disk)),
                (*writable && report.is_full).then(|| unusable(disk, &Failure::Full)),
                single_monitor(disk, report.monitors),
                report.unfinished.map(|failure| not_checked(disk, &failure)),
            ]
            .into_iter()
            .flatten()
            .collect(),
            Err(failure) => vec![unusable(disk, &failure)],
        }
    };
    in_batches(probes, of_disk).concat()
}

fn read(context: &Context, probe: &Probe) -> Result<Report, Failure> {
    let storage = probe.disk.storage();
    lock(&context.silent_storage).retain(|_, since| since.elapsed() < SILENT_FOR);
    if lock(&context.silent_storage).contains_key(&storage) {
        return Err(Failure::Silent);
    }
    let result = probe.read(Task::Inspect, ANSWERS_WITHIN);
    if let Err(Failure::Silent) = result {
        lock(&context.silent_storage).insert(storage, Instant::now());
    }
    result
}

fn unusable(disk: &NetworkDisk, failure: &Failure) -> Finding {
    let text = match failure {
        Failure::NotChecked(_) => return not_checked(disk, failure),
        Failure::Silent => format!("the storage {} does not answer", disk.storage()),
        Failure::Broken(error) => format!("the storage {} does not answer: {error}", disk.storage()),
        Failure::Full => format!("the storage {} is full or has reached its quota; see ceph df detail", disk.storage()),
        Failure::Refused(error) => format!("the disk {disk} is not accessible: {error}"),
    };
    Finding::new(FindingKind::Storage, text)
}

fn not_checked(disk: &NetworkDisk, failure: &Failure) -> Finding {
    Finding::new(FindingKind::NotChecked, format!("the storage {} was not checked: {failure}", disk.storage()))
}

/// The finding for a Ceph key that may not blocklist clients. Migrations and clean stops hand the lock over, so such a
/// key seems to work until the first real failure.
fn weak_key(disk: &NetworkDisk) -> Finding {
    let client = format!("client.{}", disk.login.as_ref().map_or("admin", |(user, _)| user));
    let pool = match disk.name.split('/').collect::<Vec<_>>()[..] {
        [pool, namespace, _] => format!("profile rbd pool={pool} namespace={namespace}"),
        [pool, _, ..] => format!("profile rbd pool={pool}"),
        _ => "profile rbd pool=rbd".to_owned(),
    };
    let text = format!(
        "Ceph's key {client} is not allowed to blocklist a dead client, so the guest would be unable to write after a \
         failover or a crash. As Ceph's administrator, give the key mon 'profile rbd'; ceph auth caps replaces all \
         capabilities, so first add any other pool that ceph auth get shows"
    );
    Finding::new(FindingKind::StorageLock, text).fixed_by(command(&[
        "ceph",
        "auth",
        "caps",
        &client,
        "mon",
        "profile rbd",
        "osd",
        &pool,
    ]))
}

fn single_monitor(disk: &NetworkDisk, monitors: usize) -> Option<Finding> {
    let [Server::Tcp(name, _)] = &disk.servers[..] else { return None };
    let text = format!(
        "its definition names only one of Ceph's {monitors} monitors, so it cannot start while {name} is down: add a <host> for each"
    );
    (monitors > 1 && addresses_in_time(name).len() == 1).then(|| Finding::new(FindingKind::StorageSetting, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_monitor_in_a_definition_is_a_risk_only_if_ceph_has_more() {
        let disk = |count| NetworkDisk {
            servers: vec![Server::Tcp("192.0.2.1".into(), None); count],
            ..NetworkDisk::default()
        };
        assert_eq!(
            [(1, 3), (1, 1), (2, 3), (0, 3)].map(|(named, all)| single_monitor(&disk(named), all).is_some()),
            [true, false, false, false]
        );
    }
}

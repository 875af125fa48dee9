//! Checks the multipath maps and iSCSI sessions below a block device, which it finds by following partitions and
//! device-mapper layers in sysfs.

use super::view::{POOLS, Storage, not_checked, text_of};
use belay_proto::Span;
use belay_proto::check::{Finding, FindingKind};
use belay_proto::text::command;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Lists each map's kernel name, queueing mode, number of working paths, and features.
pub(super) const MAPS: [&str; 6] = ["multipathd", "show", "maps", "raw", "format", "%d|%Q|%N|%f"];
/// The allowance for detecting that storage hangs, because `storage_timeout` runs only from then.
const NOTICED_WITHIN_S: u64 = 30;

/// Checks `top`, a device's directory in sysfs, and all devices below it.
pub(super) fn findings(storage: &mut Storage, top: &Path, timeout: Span) -> Vec<Finding> {
    let (mut found, mut seen, mut to_visit) = (Vec::new(), BTreeSet::new(), vec![(top.to_owned(), false)]);
    while let Some((device, is_below_map)) = to_visit.pop() {
        let Ok(mut device) = device.canonicalize() else { continue };
        if device.join("partition").exists() {
            device.pop();
        }
        if !seen.insert(device.clone()) {
            continue;
        }
        let map = wwid(&device);
        if let Some(wwid) = &map {
            let unknown = |reason: String| Some(not_checked("multipath", &reason));
            found.extend(check_queueing(storage, &device, wwid, timeout).unwrap_or_else(unknown));
        }
        if !is_below_map && let Some(wwid) = entries(&device.join("holders")).find_map(|holder| wwid(&holder)) {
            let text = format!(
                "a disk uses only one path of a multipath device, and fails with that path: use \
                 /dev/disk/by-id/dm-uuid-mpath-{wwid} instead"
            );
            found.push(Finding::new(FindingKind::StorageSetting, text));
        }
        found.extend(check_iscsi_login(storage, &device));
        to_visit.extend(entries(&device.join("slaves")).map(|lower| (lower, map.is_some())));
    }
    found
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The WWID of a multipath map, or `None` for any other device.
fn wwid(device: &Path) -> Option<String> {
    text_of(&device.join("dm/uuid")).strip_prefix("mpath-").map(str::to_owned)
}

/// Reports a map that fails I/O after losing all paths, before Belay could recover its VMs on another host.
///
/// This asks multipathd, because the effective setting depends on its built-in table of arrays as well as on
/// `multipath.conf`.
fn check_queueing(storage: &mut Storage, device: &Path, wwid: &str, timeout: Span) -> Result<Option<Finding>, String> {
    let maps = storage.output(&MAPS)?;
    let mut rows = maps.lines().filter_map(|line| <[&str; 4]>::try_from(Vec::from_iter(line.split('|'))).ok());
    let [_, queueing, paths, features] =
        rows.find(|[name, ..]| device.ends_with(name)).ok_or_else(|| format!("multipathd does not know {wwid}"))?;
    let when = match queueing.strip_suffix(" chk").and_then(|checks| checks.parse::<u64>().ok()) {
        Some(checks) => {
            let config = storage.output(&["multipathd", "show", "config"])?;
            let interval = config.lines().find_map(|line| line.trim().strip_prefix("polling_interval ")?.parse().ok());
            let seconds = checks.saturating_mul(interval.ok_or("multipathd shows no polling_interval")?);
            if timeout.is_zero() || seconds >= timeout.0 / 1000 + NOTICED_WITHIN_S {
                return Ok(None);
            }
            format!("after {seconds} s, before Belay restarts them on another host (storage_timeout is {timeout})")
        }
        // The map queues indefinitely, or its setting is unknown: while it has no path, multipathd shows the remaining
        // time in place of the setting.
        None if paths == "0" || features.contains("queue_if_no_path") => return Ok(None),
        None => "at once".to_owned(),
    };
    let text = format!(
        "if the multipath device {wwid} loses all paths, guests get I/O errors {when}: set 'no_path_retry queue' in the \
         section 'overrides' of /etc/multipath.conf, and run: multipathd reconfigure"
    );
    Ok(Some(Finding::new(FindingKind::StorageSetting, text)))
}

/// Reports a device whose iSCSI session would not be restored at the next boot.
fn check_iscsi_login(storage: &mut Storage, device: &Path) -> Option<Finding> {
    let session = device.iter().find_map(|part| part.to_str()?.strip_prefix("session"))?;
    let record = match storage.output(&["iscsiadm", "--mode", "session", "--sid", session, "--op", "show"]) {
        Ok(record) => record,
        Err(reason) => return Some(not_checked("iSCSI", &reason)),
    };
    let value = |key: &str| record.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(" = "));
    let starts = |key| matches!(value(key), Some("automatic" | "onboot"));
    let (target, address) = (value("node.name")?, value("node.conn[0].address")?);
    // libvirt logs in to the targets of its pools by itself.
    let has_pool = || entries(&storage.file(POOLS)).any(|pool| text_of(&pool).contains(&format!("path='{target}'")));
    if starts("node.startup") || starts("node.conn[0].startup") || has_pool() {
        return None;
    }
    let port = value("node.conn[0].port")?;
    let portal = format!("{}:{port}", belay_proto::value::bracketed(address));
    let text = format!("the next boot does not log in to the iSCSI target {target} at {portal}");
    let node = command(&["iscsiadm", "--mode", "node", "--targetname", target, "--portal", &portal]);
    Some(
        Finding::new(FindingKind::AfterBoot, text)
            .fixed_by(node + " --op update --name node.startup --value automatic"),
    )
}

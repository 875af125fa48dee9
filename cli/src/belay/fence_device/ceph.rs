//! Sets up Ceph's blocklist as the last fence method of all hosts. This is fabric fencing: it cuts a host off from its
//! storage, and leaves it running.

use crate::shared::config::edits::set;
use crate::shared::config::fence_agents;
use crate::shared::console::Failure;
use belay_config::Cluster;
use belay_config::edit::{Attributes, Edit, Subject};
use belay_config::model::{BLOCKLIST_AGENT, BmcOnly, Device, FenceDevice, Method, Node, WatchdogUse};
use belay_system::address::addresses_in_time;
use belay_system::program::Program;
use serde_json::Value;
use std::net::SocketAddr;
use std::time::Duration;

const DEVICE: &str = "ceph-blocklist";
const LOGIN: &str = "belay-fence";
/// The capabilities of the fencing key, which can read no data. The VMs' own key cannot be used, because `profile rbd`
/// may not remove a blocklist entry.
const CAPABILITIES: &str = r#"allow r, allow command "osd blocklist""#;
/// The timeout for `ceph`, which waits for minutes if no monitor is reachable.
const ANSWERS_WITHIN: Duration = Duration::from_secs(60);

pub(super) const EXPLANATION: &str = "\
The blocklist is a proof only for a host whose VMs all write to this Ceph alone;
belay doctor names the others. From now on, a host takes VMs after a boot only when
it has reached Ceph's monitors, for which it needs the package python3-rados.

";

pub(super) const KEY_EXISTS: &str = "\
The Ceph user client.belay-fence exists now, and its key was tested. If you decide
against the blocklist, remove it with: ceph auth rm client.belay-fence

";

/// Creates the Ceph key unless this is a dry run, and returns the edits that the configuration still needs.
pub(super) fn set_up(cluster: &Cluster, aliases: &[String], dry_run: bool) -> Result<Vec<Edit>, Failure> {
    if cluster.nodes.len() < 3 {
        return Err(Failure::of(
            "the blocklist needs three hosts, because each of two could blocklist the other: add a PDU instead",
        ));
    }
    let relies_on_watchdog =
        |node: &&Node| node.methods.is_empty() && cluster.fence_daemon.watchdog == WatchdogUse::Auto;
    if let Some(node) = cluster.nodes.values().find(relies_on_watchdog) {
        return Err(Failure::of(format!(
            "{} has no fence device, and adding the first one would disable its watchdog. To keep the watchdog, run: \
             belay fence-device fallback watchdog. Or write watchdog=\"never\" in <fence_daemon>",
            node.name
        )));
    }
    let map: Value = serde_json::from_str(&ceph(&["mon", "dump", "--format=json"])?).unwrap_or_default();
    let monitors = monitors(&map);
    let (Some(fsid), false) = (map["fsid"].as_str(), monitors.is_empty()) else {
        return Err(Failure::of("Ceph names no monitors; see: ceph mon dump"));
    };
    let has_fsid = |device: &FenceDevice| device.arguments.iter().any(|(name, value)| name == "fsid" && value == fsid);
    if cluster.fence_devices.get(DEVICE).is_some_and(|device| !device.is_blocklist() || !has_fsid(device)) {
        return Err(Failure::of(format!(
            "the fence device {DEVICE} is not for this Ceph cluster. First run: belay fence-device remove {DEVICE}"
        )));
    }
    for alias in aliases {
        let resolved = addresses_in_time(alias);
        if !monitors.iter().any(|(_, monitor)| resolved.contains(&monitor.ip())) {
            return Err(Failure::of(format!("{alias} does not resolve to a monitor of this Ceph; see: ceph mon dump")));
        }
    }
    let user = format!("client.{LOGIN}");
    let key = if dry_run {
        ceph(&["auth", "get-key", &user]).unwrap_or_else(|_| "not created yet".to_owned())
    } else {
        ceph(&["auth", "get-or-create-key", &user, "mon", CAPABILITIES])?
    };
    let monitors = Vec::from_iter(monitors.iter().map(|(version, address)| format!("{version}:{address}"))).join(",");
    let aliases = aliases.join(",");
    let settings =
        [("monitors", &*monitors), ("aliases", &aliases), ("fsid", fsid), ("login", LOGIN), ("passwd", &key)];
    let settings: Attributes = settings
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|&(name, value)| (name.into(), value.into()))
        .collect();
    if !dry_run {
        fence_agents::power_by(BLOCKLIST_AGENT, &settings, "")
            .map_err(|reason| Failure::of(format!("Ceph's blocklist cannot be used: {reason}")))?;
    }
    Ok(edits(cluster, settings))
}

fn edits(cluster: &Cluster, arguments: Attributes) -> Vec<Edit> {
    let mut edits = if cluster.fence_devices.contains_key(DEVICE) {
        set(&Subject::FenceDevice(DEVICE.into()), arguments)
    } else {
        vec![Edit::AddFenceDevice(FenceDevice { name: DEVICE.into(), agent: BLOCKLIST_AGENT.into(), arguments })]
    };
    let used = |action: &str| Device { fence_device: DEVICE.into(), arguments: vec![("action".into(), action.into())] };
    for node in cluster.nodes.values() {
        if node.fence_devices().all(|name| name != DEVICE) {
            edits.push(Edit::AddMethod(node.name.clone(), Method { name: DEVICE.into(), devices: vec![used("off")] }));
        }
        if !node.opens_with(DEVICE) {
            edits.push(Edit::AddUnfence(node.name.clone(), used("on")));
        }
    }
    // Remove an earlier `bmc_only` acceptance, because it would suppress the warnings about hosts that the blocklist
    // does not cover.
    if cluster.fence_daemon.bmc_only != BmcOnly::Warn {
        edits.extend(set(&Subject::FenceDaemon, vec![("bmc_only".into(), String::new())]));
    }
    edits
}

/// Each address of each monitor, with the version of the protocol that it speaks.
fn monitors(map: &Value) -> Vec<(&str, SocketAddr)> {
    let lists = map["mons"].as_array().into_iter().flatten().filter_map(|it| it["public_addrs"]["addrvec"].as_array());
    lists.flatten().filter_map(|it| Some((it["type"].as_str()?, it["addr"].as_str()?.parse().ok()?))).collect()
}

fn ceph(arguments: &[&str]) -> Result<String, Failure> {
    let failed = |reason: &str| {
        Failure::of(format!(
            "{reason}. This command needs the program ceph, with ceph.conf and the key of client.admin"
        ))
    };
    let ended =
        Program::new("ceph", ANSWERS_WITHIN).args(arguments).run().map_err(|error| failed(&error.to_string()))?;
    if !ended.status.success() {
        return Err(failed(ended.stderr.trim().lines().last().unwrap_or("ceph has failed")));
    }
    Ok(ended.stdout.trim().to_owned())
}

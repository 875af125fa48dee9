//! Finds tap devices that have dropped out of their bridge, and reattaches them.
//!
//! That happens when a bridge is recreated, as by `ifdown` and `ifup`, and leaves a running guest without its network.
//!
//! The repair needs `CAP_NET_ADMIN`, which the daemon and its fence agents should not have. So systemd runs
//! `put-tap-back` in a transient unit that has only this capability.

use super::libvirt::{GuestInterface, Port};
use super::links::{Link, Links};
use crate::health::sensor::spawn;
use belay_proto::entry::{DomainName, EntryPayload};
use belay_proto::health::Tap;
use belay_system::program::Program;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak, mpsc};
use std::time::{Duration, Instant};
use tokio::sync::mpsc::UnboundedSender;

/// The delay before a repair, because libvirt itself detaches a device for a moment when it changes or removes an
/// interface.
const REPAIR_AFTER: Duration = Duration::from_secs(1);
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// The initial and the maximum backoff between repairs of one device, which another program may keep detaching.
const BACKOFF_RANGE: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(300)];
const LIMIT: Duration = Duration::from_secs(15);

/// A device, and the settings for `put-tap-back`.
pub(super) type Repair = (Tap, Vec<String>);

/// The queue of the repair thread. It holds weak references, so a repair is cancelled by dropping it.
pub(crate) struct Repairs(pub(super) mpsc::Sender<Weak<Repair>>);

impl Repairs {
    pub(crate) fn start(program: PathBuf, events: UnboundedSender<EntryPayload>) -> Self {
        let (queue, repairs) = mpsc::channel::<Weak<Repair>>();
        spawn("tap devices", move || {
            for repair in repairs.iter().filter_map(|repair| repair.upgrade()) {
                let tap = &repair.0;
                match put_back(&program, &repair) {
                    Ok(()) => drop(events.send(EntryPayload::TapPutBack(tap.clone()))),
                    Err(error) => warn(tap, &error.to_string()),
                }
            }
        });
        Self(queue)
    }
}

fn put_back(program: &Path, (tap, settings): &Repair) -> anyhow::Result<()> {
    let properties = [
        "CapabilityBoundingSet=CAP_NET_ADMIN",
        "NoNewPrivileges=yes",
        "ProtectSystem=strict",
        "ProtectHome=yes",
        "TimeoutStartSec=10",
    ];
    let said = Program::of_words(["systemd-run", "--quiet", "--collect", "--service-type=oneshot"], LIMIT)
        .args(properties.map(|property| format!("--property={property}")))
        .arg(program)
        // Escape `$`, which systemd would expand as a variable.
        .args([&tap.device, &tap.bridge].map(|name| name.replace('$', "$$")))
        .args(settings)
        .run()?;
    anyhow::ensure!(said.status.success(), "see journalctl -t put-tap-back. {}", said.stderr.trim());
    Ok(())
}

fn warn(Tap { domain, device, bridge }: &Tap, reason: &str) {
    tracing::warn!("cannot put {device} of {} back into {bridge}: {reason}", belay_proto::text::clean(domain));
}

/// The settings that were observed while a device was in its bridge. A libvirt hook may have set more than the
/// definition says.
#[derive(Clone, Copy, Default)]
struct Seen {
    is_isolated: bool,
    has_vlans: bool,
}

#[derive(Default)]
struct Device {
    seen: Seen,
    /// A repair was begun and has not been seen to succeed, so it may be what left the device down.
    is_in_repair: bool,
    /// When the last repair was begun, and the backoff after it.
    repaired: Option<(Instant, Duration)>,
}

struct DetachedTap {
    tap: Tap,
    since: Instant,
    settings: Result<Vec<String>, &'static str>,
    queued: Option<Arc<Repair>>,
}

/// The tap devices by interface index, because libvirt reuses their names.
pub(super) struct Taps {
    devices: BTreeMap<i32, Device>,
    detached: BTreeMap<i32, DetachedTap>,
    repairs: Repairs,
}

impl Taps {
    pub(super) fn new(repairs: Repairs) -> Self {
        Self { devices: BTreeMap::new(), detached: BTreeMap::new(), repairs }
    }

    /// Finds the detached devices, and records the settings of the attached ones. `may_touch` selects the domains whose
    /// devices may be repaired.
    pub(super) fn review<'a>(
        &mut self,
        interfaces: impl Iterator<Item = (&'a DomainName, &'a GuestInterface)>,
        may_touch: impl Fn(&str) -> bool,
        links: &Links,
        now: Instant,
    ) {
        let (mut devices, mut detached) = (std::mem::take(&mut self.devices), std::mem::take(&mut self.detached));
        for (domain, interface) in interfaces {
            let Some(port) = &interface.port else { continue };
            // Make sure that the device with this name belongs to this guest. libvirt gives a tap device the MAC
            // address of the guest's interface, with another first byte.
            let is_its_own = |link: &&Link| link.mac().is_some_and(|mac| mac[1..] == interface.mac[1..]);
            let Some(link) = links.get(&port.tap).filter(is_its_own) else { continue };
            let (index, bridge) = (link.ifindex, links.get(&port.bridge));
            let device = self.devices.entry(index).or_insert(devices.remove(&index).unwrap_or_default());
            // Accept any bridge: if it is not the configured one, an administrator has moved the device.
            if link.master.is_some() {
                // A repair keeps the device down until all its settings are applied, so record them only when it is up.
                if link.has("UP") {
                    device.is_in_repair = false;
                    device.seen =
                        Seen { is_isolated: link.is_isolated(), has_vlans: bridge.is_some_and(Link::filters_vlans) };
                }
            } else if may_touch(domain) {
                let tap = Tap { domain: domain.clone(), device: port.tap.clone(), bridge: port.bridge.clone() };
                let settings = if link.has("UP") || device.is_in_repair {
                    settings(port, bridge, device.seen)
                } else {
                    Err("the device was set down, perhaps on purpose; to bring it up, run: ip link set DEVICE up")
                };
                let unchanged =
                    detached.remove(&index).filter(|before| before.tap == tap && before.settings == settings);
                if let (None, Err(reason)) = (&unchanged, &settings) {
                    warn(&tap, reason);
                }
                self.detached
                    .insert(index, unchanged.unwrap_or(DetachedTap { tap, since: now, settings, queued: None }));
            }
        }
    }

    /// Queues the repairs that are due, and returns the devices that have been detached for long enough to be reported.
    pub(super) fn repair(&mut self, now: Instant) -> Vec<Tap> {
        for (index, detached) in &mut self.detached {
            let (Ok(settings), Some(device)) = (&detached.settings, self.devices.get_mut(index)) else { continue };
            let last = device.repaired.filter(|(at, _)| now - *at < 2 * BACKOFF_RANGE[1]);
            // Another reference exists while the last repair is still queued or running.
            let is_pending = detached.queued.as_ref().is_some_and(|it| Arc::weak_count(it) + Arc::strong_count(it) > 1);
            if is_pending || now < detached.since + REPAIR_AFTER || last.is_some_and(|(at, pause)| now < at + pause) {
                continue;
            }
            device.is_in_repair = true;
            device.repaired = Some((now, last.map_or(BACKOFF_RANGE[0], |(_, pause)| BACKOFF_RANGE[1].min(2 * pause))));
            let repair = detached.queued.insert(Arc::new((detached.tap.clone(), settings.clone())));
            let _ = self.repairs.0.send(Arc::downgrade(repair));
        }
        self.detached
            .values()
            .filter(|detached| now >= detached.since + REPORT_AFTER)
            .map(|detached| detached.tap.clone())
            .collect()
    }

    /// When the next first attempt at a repair is due. Retries can wait for the next round.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        self.detached.values().map(|detached| detached.since + REPAIR_AFTER).filter(|due| *due > now).min()
    }
}

/// The settings with which to reattach a device, or the reason to leave it detached.
///
/// It refuses whenever the right settings are uncertain, because a guest without a network is better than one in the
/// wrong VLAN.
fn settings(port: &Port, bridge: Option<&Link>, seen: Seen) -> Result<Vec<String>, &'static str> {
    let bridge = bridge.ok_or("the bridge does not exist")?;
    if port.needs_libvirt_to_restore || bridge.kind() != "bridge" {
        Err("only libvirt knows the settings of its port; migrate the VM")
    } else if port.vlans.is_empty() && (seen.has_vlans || bridge.filters_vlans()) {
        Err("the bridge has VLANs, and the definition names none; migrate the VM")
    } else if !port.vlans.is_empty() && !bridge.filters_vlans() {
        Err("the definition names a VLAN, and the bridge lacks vlan_filtering")
    } else {
        let isolated = (port.is_isolated || seen.is_isolated).then(|| "isolated".to_owned());
        Ok(isolated.into_iter().chain(port.vlans.clone()).collect())
    }
}

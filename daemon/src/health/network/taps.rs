//! Finds the tap devices that have dropped out of their bridges, and puts them back.
//!
//! That needs `CAP_NET_ADMIN`, which the daemon and its fence agents shall not have. So systemd runs `put-tap-back` in a unit
//! that has only this capability.

use super::libvirt::{Card, Port};
use super::links::{Link, Links};
use crate::health::spawn;
use belay_proto::entry::{DomainName, What};
use belay_proto::health::Tap;
use belay_system::program::Program;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak, mpsc};
use std::time::{Duration, Instant};
use tokio::sync::mpsc::UnboundedSender;

/// libvirt itself takes a device out for a moment when it changes or removes a card.
const REPAIR_AFTER: Duration = Duration::from_secs(1);
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// The pause between two repairs of a device doubles, because another program may take it out again and again.
const PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(300)];
const LIMIT: Duration = Duration::from_secs(15);

/// A device, and the settings for `put-tap-back`.
pub(super) type Repair = (Tap, Vec<String>);

/// The queue of the thread that repairs. It skips a repair that is no longer wanted.
pub(crate) struct Repairs(pub(super) mpsc::Sender<Weak<Repair>>);

impl Repairs {
    pub(crate) fn start(program: PathBuf, events: UnboundedSender<What>) -> Self {
        let (queue, repairs) = mpsc::channel::<Weak<Repair>>();
        spawn("tap devices", move || {
            for repair in repairs.iter().filter_map(|repair| repair.upgrade()) {
                let tap = &repair.0;
                match put_back(&program, &repair) {
                    Ok(()) => drop(events.send(What::TapPutBack(tap.clone()))),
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
        // systemd would take them for variables.
        .args([&tap.device, &tap.bridge].map(|name| name.replace('$', "$$")))
        .args(settings)
        .run()?;
    anyhow::ensure!(said.status.success(), "see journalctl -t put-tap-back. {}", said.stderr.trim());
    Ok(())
}

fn warn(Tap { domain, device, bridge }: &Tap, reason: &str) {
    tracing::warn!("cannot put {device} of {} back into {bridge}: {reason}", belay_proto::text::clean(domain));
}

/// What was seen of a device in its bridge. A hook may have set more than the definition says.
#[derive(Clone, Copy, Default)]
struct Seen {
    is_isolated: bool,
    has_vlans: bool,
}

#[derive(Default)]
struct Device {
    seen: Seen,
    /// A repair that has failed may have left it down.
    is_in_repair: bool,
    /// The last repair, and the pause after it.
    repaired: Option<(Instant, Duration)>,
}

struct Loose {
    tap: Tap,
    since: Instant,
    settings: Result<Vec<String>, &'static str>,
    queued: Option<Arc<Repair>>,
}

/// The keys are the devices' indexes, because libvirt uses names again.
pub(super) struct Taps {
    devices: BTreeMap<i32, Device>,
    loose: BTreeMap<i32, Loose>,
    repairs: Repairs,
}

impl Taps {
    pub(super) fn new(repairs: Repairs) -> Self {
        Self { devices: BTreeMap::new(), loose: BTreeMap::new(), repairs }
    }

    /// Looks at all cards, so that it knows their settings. `may_touch` says whose devices are put back.
    pub(super) fn review<'a>(
        &mut self,
        cards: impl Iterator<Item = (&'a DomainName, &'a Card)>,
        may_touch: impl Fn(&str) -> bool,
        links: &Links,
        now: Instant,
    ) {
        let (mut devices, mut loose) = (std::mem::take(&mut self.devices), std::mem::take(&mut self.loose));
        for (domain, card) in cards {
            let Some(port) = &card.port else { continue };
            // libvirt gives a tap device the address of its card, with another first byte.
            let is_its_own = |link: &&Link| link.mac().is_some_and(|mac| mac[1..] == card.mac[1..]);
            let Some(link) = links.get(&port.tap).filter(is_its_own) else { continue };
            let (index, bridge) = (link.ifindex, links.get(&port.bridge));
            let device = self.devices.entry(index).or_insert(devices.remove(&index).unwrap_or_default());
            // Only an administrator puts it into another bridge.
            if link.master.is_some() {
                // A repair sets it down until it has its settings.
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
                    Err("it was set down, perhaps on purpose; set it up with ip link")
                };
                let same = loose.remove(&index).filter(|before| before.tap == tap && before.settings == settings);
                if let (None, Err(reason)) = (&same, &settings) {
                    warn(&tap, reason);
                }
                self.loose.insert(index, same.unwrap_or(Loose { tap, since: now, settings, queued: None }));
            }
        }
    }

    /// Begins the repairs that are due, and returns the devices that stay loose.
    pub(super) fn repair(&mut self, now: Instant) -> Vec<Tap> {
        for (index, loose) in &mut self.loose {
            let (Ok(settings), Some(device)) = (&loose.settings, self.devices.get_mut(index)) else { continue };
            let last = device.repaired.filter(|(at, _)| now - *at < 2 * PAUSES[1]);
            let waits = loose.queued.as_ref().is_some_and(|it| Arc::weak_count(it) + Arc::strong_count(it) > 1);
            if waits || now < loose.since + REPAIR_AFTER || last.is_some_and(|(at, pause)| now < at + pause) {
                continue;
            }
            device.is_in_repair = true;
            device.repaired = Some((now, last.map_or(PAUSES[0], |(_, pause)| PAUSES[1].min(2 * pause))));
            let repair = loose.queued.insert(Arc::new((loose.tap.clone(), settings.clone())));
            let _ = self.repairs.0.send(Arc::downgrade(repair));
        }
        self.loose.values().filter(|loose| now >= loose.since + REPORT_AFTER).map(|loose| loose.tap.clone()).collect()
    }

    /// The next first repair. All else can wait for a round.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        self.loose.values().map(|loose| loose.since + REPAIR_AFTER).filter(|due| *due > now).min()
    }
}

/// A guest without a network is better than one in the wrong VLAN.
fn settings(port: &Port, bridge: Option<&Link>, seen: Seen) -> Result<Vec<String>, &'static str> {
    let bridge = bridge.ok_or("the bridge does not exist")?;
    if port.is_special || bridge.kind() != "bridge" {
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

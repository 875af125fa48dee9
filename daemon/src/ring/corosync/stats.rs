//! What corosync counts: its tokens, which links to another host work, and the vote of the quorum device.

use super::connection::{open_map, read_millis};
use super::pongs;
use belay_proto::NodeId;
use rust_corosync::cmap;
use rust_corosync::votequorum::{self, NodeInfoFlags};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Measures how late the token comes. Without it, corosync counts the host that holds it up as lost.
#[derive(Default)]
pub struct TokenMeter {
    open: Option<Open>,
}

struct Open {
    stats: cmap::Handle,
    settings: cmap::Handle,
    /// The tokens that this host has received.
    tokens: u64,
    /// When their number was last seen to change.
    changed: Instant,
    /// For how long it has certainly not changed since.
    quiet: Duration,
    times: TokenTimes,
    times_read: Instant,
}

/// How often the meter reads the times while no token is late.
const TIMES_EVERY: Duration = Duration::from_secs(2);

/// A reload of corosync changes them.
#[derive(Clone, Copy, PartialEq)]
struct TokenTimes {
    /// How long the host may keep the token if there are no messages.
    hold: Duration,
    /// After this time the token is lost. Then a host is gone, which says nothing about delays.
    lost: Duration,
}

impl TokenMeter {
    /// How much later than usual the last token came. The caller asks several times a second. Never longer than the true
    /// delay, and zero while corosync does not answer.
    pub fn late(&mut self) -> Duration {
        let now = Instant::now();
        if self.open.is_none() {
            self.open = Open::new(now).ok();
        }
        let Some(open) = &mut self.open else { return Duration::ZERO };
        match cmap::get(&open.stats, "stats.srp.orf_token_rx") {
            Ok(cmap::Data::UInt64(tokens)) if tokens == open.tokens => {
                open.quiet = now.duration_since(open.changed);
                if open.quiet > open.times.hold + open.times.lost / 4 {
                    pongs::note(&open.stats, &open.settings, nodes(&open.settings));
                }
                Duration::ZERO
            }
            Ok(cmap::Data::UInt64(tokens)) => {
                (open.tokens, open.changed) = (tokens, now);
                open.token_came(now)
            }
            _ => {
                self.open = None;
                Duration::ZERO
            }
        }
    }
}

impl Open {
    fn new(now: Instant) -> Result<Self, String> {
        let stats = open_map(|| cmap::Map::Stats)?;
        let settings = open_map(|| cmap::Map::Icmap)?;
        let times = TokenTimes::read(&settings)?;
        Ok(Self { stats, settings, tokens: 0, changed: now, quiet: Duration::ZERO, times, times_read: now })
    }

    /// How late the token is. Zero after a reload, when it is unknown which times were in force.
    fn token_came(&mut self, now: Instant) -> Duration {
        let (quiet, before) = (std::mem::take(&mut self.quiet), self.times);
        if quiet > before.hold || now.duration_since(self.times_read) >= TIMES_EVERY {
            (self.times, self.times_read) = (TokenTimes::read(&self.settings).unwrap_or(before), now);
        }
        if self.times == before && quiet < before.lost { quiet.saturating_sub(before.hold) } else { Duration::ZERO }
    }
}

impl TokenTimes {
    fn read(settings: &cmap::Handle) -> Result<Self, String> {
        let read = |key| read_millis(settings, key);
        Ok(Self { hold: read("runtime.config.totem.hold")?, lost: read("runtime.config.totem.token")? })
    }
}

/// The links to a host, by number, and whether corosync there answers on them.
pub type Links = Vec<(u8, bool)>;

/// The links to a host. Empty if corosync does not say.
#[must_use]
pub fn links(node: NodeId) -> Links {
    let Ok(stats) = open_map(|| cmap::Map::Stats) else { return Vec::new() };
    let answers = |(number, connected)| (number, connected && !pongs::have_ended(&stats, node, number));
    links_among(&stats, node, &[0, 1]).into_iter().map(answers).collect()
}

fn nodes(settings: &cmap::Handle) -> impl Iterator<Item = NodeId> {
    (0u32..).map_while(|position| match cmap::get(settings, &format!("nodelist.node.{position}.nodeid")) {
        Ok(cmap::Data::UInt32(id)) => Some(NodeId(id)),
        _ => None,
    })
}

fn links_among(stats: &cmap::Handle, node: NodeId, numbers: &[u8]) -> Links {
    let link = |number: &u8| match cmap::get(stats, &format!("stats.knet.node{node}.link{number}.connected")) {
        Ok(cmap::Data::UInt8(connected)) => Some((*number, connected != 0)),
        _ => None,
    };
    numbers.iter().filter_map(link).collect()
}

/// The most links that corosync has to a host.
const LINKS_MAX: u8 = 8;

/// Links without which a host is still reached, and the vote of the quorum device.
pub type Broken = BTreeSet<String>;

/// What does not work although the cluster runs on. None while corosync does not answer.
#[must_use]
pub fn broken_redundancy() -> Option<Broken> {
    let (stats, settings) = (open_map(|| cmap::Map::Stats).ok()?, open_map(|| cmap::Map::Icmap).ok()?);
    // Each key costs a call to corosync, and with 32 hosts the map has more than a thousand about links. All hosts have the
    // same links, and a single one is no reserve.
    let has_link = |number: &u8| cmap::get(&settings, &format!("nodelist.node.0.ring{number}_addr")).is_ok();
    let numbers: Vec<u8> = (0..LINKS_MAX).filter(has_link).collect();

    let mut broken = Broken::new();
    for node in nodes(&settings).take_while(|_| numbers.len() > 1) {
        let links = links_among(&stats, node, &numbers);
        if links.iter().any(|(_, works)| *works) {
            broken.extend(links.iter().filter(|(_, works)| !works).map(|(number, _)| format!("{node} {number}")));
        }
    }
    if cmap::get(&settings, "quorum.device.model").is_ok() && !quorum_device_votes(&settings)? {
        broken.insert("quorum device".to_owned());
    }
    Some(broken)
}

/// Whether this host has the vote of its quorum device.
fn quorum_device_votes(settings: &cmap::Handle) -> Option<bool> {
    let Ok(cmap::Data::UInt32(own)) = cmap::get(settings, "runtime.votequorum.this_node_id") else { return None };
    let no_callbacks = votequorum::Callbacks {
        quorum_notification_fn: None,
        nodelist_notification_fn: None,
        expectedvotes_notification_fn: None,
    };
    let service = votequorum::initialize(&no_callbacks).ok()?;
    let votes = NodeInfoFlags::VOTEQUORUM_INFO_QDEVICE_ALIVE | NodeInfoFlags::VOTEQUORUM_INFO_QDEVICE_CAST_VOTE;
    votequorum::get_info(&service, own.into()).ok().map(|info| info.flags.contains(votes))
}

//! Reads corosync's statistics: how late the token is, which links to other hosts work, and whether the quorum device
//! votes.

use super::connection::{open_map, read_millis};
use super::paths::{PathLog, Sight, Watch};
use super::pongs::{self, Sample};
use belay_config::corosync::DEVICE_MODEL;
use belay_proto::NodeId;
use belay_system::lock;
use rust_corosync::cmap;
use rust_corosync::votequorum::{self, NodeInfoFlags};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Measures how late corosync's token arrives. If it is delayed beyond the token timeout, corosync declares the host
/// that holds it up lost.
#[derive(Default)]
pub struct TokenMeter {
    session: Option<Session>,
    watch: Watch,
}

struct Session {
    stats: cmap::Handle,
    settings: cmap::Handle,
    /// How many tokens this host has received.
    tokens: u64,
    /// When the counter was last seen to change.
    changed: Instant,
    /// How long the counter is known to have stayed the same since then.
    quiet: Duration,
    timeouts: TokenTimeouts,
    timeouts_read_at: Instant,
    paths: PathLog,
}

/// How often the meter rereads the timeouts while no token is late.
const REREAD_TIMEOUTS_EVERY: Duration = Duration::from_secs(2);

/// Corosync's token timeouts, which a reload can change.
#[derive(Clone, Copy, PartialEq)]
struct TokenTimeouts {
    /// How long an idle ring may hold the token back, which is no delay.
    hold: Duration,
    /// The token timeout. A longer gap means that a host was lost, and is not reported as a delay.
    lost: Duration,
}

impl TokenMeter {
    /// How much later than usual the last token arrived. Call this several times a second.
    ///
    /// The result is a lower bound, because the counter is only sampled, and is zero while corosync does not answer.
    pub fn late(&mut self) -> Duration {
        lock(&self.watch).asked = Some(Instant::now());
        let late = self.read_token();
        let wants_paths = lock(&self.watch).wants_paths;
        let sight = self.session.as_mut().map(|session| session.sight(wants_paths));
        let mut watched = lock(&self.watch);
        (watched.sight, watched.asked) = (sight, None);
        late
    }

    /// Where each call of [`Self::late`] leaves what it has seen.
    pub(crate) fn watch(&self) -> Watch {
        Watch::clone(&self.watch)
    }

    fn read_token(&mut self) -> Duration {
        let now = Instant::now();
        if self.session.is_none() {
            self.session = Session::new(now).ok();
        }
        let Some(session) = &mut self.session else { return Duration::ZERO };
        match cmap::get(&session.stats, "stats.srp.orf_token_rx") {
            Ok(cmap::Data::UInt64(tokens)) if tokens == session.tokens => {
                session.quiet = now.duration_since(session.changed);
                // A host may be about to be lost. Sample the links now, so that fencing has a baseline (see `pongs`).
                if session.quiet > session.timeouts.hold + session.timeouts.lost / 4 && pongs::are_due() {
                    pongs::take_samples(
                        &session.stats,
                        &session.settings,
                        nodes(&session.settings),
                        &link_numbers(&session.settings),
                    );
                }
                Duration::ZERO
            }
            Ok(cmap::Data::UInt64(tokens)) => {
                (session.tokens, session.changed) = (tokens, now);
                session.on_token(now)
            }
            _ => {
                self.session = None;
                Duration::ZERO
            }
        }
    }
}

impl Session {
    fn new(now: Instant) -> Result<Self, String> {
        let stats = open_map(|| cmap::Map::Stats)?;
        let settings = open_map(|| cmap::Map::Icmap)?;
        let timeouts = TokenTimeouts::read(&settings)?;
        let (quiet, paths) = (Duration::ZERO, PathLog::default());
        Ok(Self { stats, settings, tokens: 0, changed: now, quiet, timeouts, timeouts_read_at: now, paths })
    }

    fn sight(&mut self, wants_paths: bool) -> Sight {
        if !wants_paths {
            self.paths = PathLog::default();
        } else if self.paths.is_due(Instant::now(), self.timeouts.lost) {
            let (me, links) = (own_node(&self.settings), link_numbers(&self.settings));
            for node in nodes(&self.settings).filter(|node| Some(*node) != me) {
                let samples = links.iter().filter_map(|link| Some((*link, Sample::read(&self.stats, node, *link)?)));
                samples.for_each(|(link, sample)| self.paths.add(node, link, sample));
            }
        }
        Sight { token_seen: self.changed, token: self.timeouts.lost, paths: self.paths.paths() }
    }

    /// Returns how late the token that has just arrived was. Returns zero after a reload, when it is unknown which
    /// timeouts applied.
    fn on_token(&mut self, now: Instant) -> Duration {
        let (quiet, before) = (std::mem::take(&mut self.quiet), self.timeouts);
        if quiet > before.hold || now.duration_since(self.timeouts_read_at) >= REREAD_TIMEOUTS_EVERY {
            (self.timeouts, self.timeouts_read_at) = (TokenTimeouts::read(&self.settings).unwrap_or(before), now);
        }
        if self.timeouts == before && quiet < before.lost { quiet.saturating_sub(before.hold) } else { Duration::ZERO }
    }
}

impl TokenTimeouts {
    fn read(settings: &cmap::Handle) -> Result<Self, String> {
        let read = |key| read_millis(settings, key);
        Ok(Self { hold: read("runtime.config.totem.hold")?, lost: read("runtime.config.totem.token")? })
    }
}

/// The links to a host: the number of each, and whether that host's corosync answers on it.
pub type Links = Vec<(u8, bool)>;

/// The state of all links to a host. Empty if corosync cannot be queried.
#[must_use]
pub fn links(node: NodeId) -> Links {
    let Ok(stats) = open_map(|| cmap::Map::Stats) else { return Vec::new() };
    let answers = |(number, connected)| (number, connected && !pongs::link_is_silent(&stats, node, number));
    links_among(&stats, node, &Vec::from_iter(0..LINKS_MAX)).into_iter().map(answers).collect()
}

/// The numbers of the configured links, which are the same for all hosts.
///
/// Callers that read about every host use this to save calls to corosync: with 32 hosts, there are more than a thousand
/// possible keys about links.
fn link_numbers(settings: &cmap::Handle) -> Vec<u8> {
    (0..LINKS_MAX).filter(|number| cmap::get(settings, &format!("nodelist.node.0.ring{number}_addr")).is_ok()).collect()
}

fn nodes(settings: &cmap::Handle) -> impl Iterator<Item = NodeId> {
    (0u32..).map_while(|position| match cmap::get(settings, &format!("nodelist.node.{position}.nodeid")) {
        Ok(cmap::Data::UInt32(id)) => Some(NodeId(id)),
        _ => None,
    })
}

fn own_node(settings: &cmap::Handle) -> Option<NodeId> {
    let Ok(cmap::Data::UInt32(own)) = cmap::get(settings, "runtime.votequorum.this_node_id") else { return None };
    Some(NodeId(own))
}

fn links_among(stats: &cmap::Handle, node: NodeId, numbers: &[u8]) -> Links {
    let link = |number: &u8| match cmap::get(stats, &format!("stats.knet.node{node}.link{number}.connected")) {
        Ok(cmap::Data::UInt8(connected)) => Some((*number, connected != 0)),
        _ => None,
    };
    numbers.iter().filter_map(link).collect()
}

/// The maximum number of links that corosync supports.
const LINKS_MAX: u8 = 8;

/// The lost redundancy: each broken link to a host that another link still reaches, and the quorum device if it does
/// not vote.
pub type Broken = BTreeSet<String>;

/// Returns the redundancy that is currently lost, or `None` while corosync does not answer.
#[must_use]
pub fn broken_redundancy() -> Option<Broken> {
    let (stats, settings) = (open_map(|| cmap::Map::Stats).ok()?, open_map(|| cmap::Map::Icmap).ok()?);
    let numbers = link_numbers(&settings);

    let mut broken = Broken::new();
    // A single link has no redundancy to lose.
    for node in nodes(&settings).take_while(|_| numbers.len() > 1) {
        let links = links_among(&stats, node, &numbers);
        if links.iter().any(|(_, works)| *works) {
            broken.extend(links.iter().filter(|(_, works)| !works).map(|(number, _)| format!("{node} {number}")));
        }
    }
    // The witness votes only in a tie, and has an alarm of its own.
    let is_other = |model| !matches!(model, cmap::Data::String(name) if name.trim_end_matches('\0') == DEVICE_MODEL);
    if cmap::get(&settings, "quorum.device.model").is_ok_and(is_other) && !quorum_device_votes(&settings)? {
        broken.insert("quorum device".to_owned());
    }
    Some(broken)
}

/// Whether this host has the vote of its quorum device.
fn quorum_device_votes(settings: &cmap::Handle) -> Option<bool> {
    let NodeId(own) = own_node(settings)?;
    let service = super::device::connect().ok()?;
    let votes = NodeInfoFlags::VOTEQUORUM_INFO_QDEVICE_ALIVE | NodeInfoFlags::VOTEQUORUM_INFO_QDEVICE_CAST_VOTE;
    votequorum::get_info(&service, own.into()).ok().map(|info| info.flags.contains(votes))
}

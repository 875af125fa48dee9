//! Monitors whether the systemd units that VMs and services require are active.
//!
//! A D-Bus signal only triggers a new query. The state itself comes from `systemctl`, which also works without D-Bus,
//! so the module can fall back to polling.

use super::sensor::{SharedReport, spawn};
use belay_system::bus;
use belay_system::program::Program;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// The polling interval, in case a signal is lost.
const POLL_EVERY: Duration = Duration::from_secs(120);
/// The delay that coalesces the several signals of one start or stop.
const GATHER_FOR: Duration = Duration::from_millis(200);

enum Message {
    Watch(BTreeSet<String>),
    /// The unit with this path on D-Bus has changed.
    Changed(String),
    /// Any unit may have changed.
    Missed,
}

pub(super) struct Units {
    shared_report: SharedReport,
    /// `None` until a unit is required. Most clusters require none, and so need no threads.
    messages: Option<Sender<Message>>,
}

impl Units {
    pub(super) fn new(shared_report: SharedReport) -> Self {
        Self { shared_report, messages: None }
    }

    pub(super) fn watch(&mut self, names: &BTreeSet<String>) {
        if names.is_empty() && self.messages.is_none() || !sd_notify::booted().unwrap_or(false) {
            self.shared_report
                .set(|report| &mut report.units, names.iter().map(|name| (name.clone(), false)).collect());
            return;
        }
        let messages = self.messages.get_or_insert_with(|| {
            let (messages, received) = mpsc::channel();
            let (signals, shared_report) = (messages.clone(), self.shared_report.clone());
            spawn("units", move || follow(&received, &shared_report));
            spawn("systemd", move || listen(&signals));
            messages
        });
        let _ = messages.send(Message::Watch(names.clone()));
    }
}

struct Unit {
    path: String,
    is_active: Option<bool>,
    due: Instant,
}

fn follow(messages: &Receiver<Message>, shared_report: &SharedReport) {
    let mut units = BTreeMap::<String, Unit>::new();
    loop {
        let due = units.values().map(|unit| unit.due.saturating_duration_since(Instant::now())).min();
        let first = match messages.recv_timeout(due.unwrap_or(POLL_EVERY)) {
            Err(RecvTimeoutError::Disconnected) => return,
            first => first.ok(),
        };
        let now = Instant::now();
        let soon = |unit: &mut Unit| unit.due = unit.due.min(now + GATHER_FOR);
        for message in first.into_iter().chain(messages.try_iter()) {
            match message {
                Message::Watch(names) => {
                    units.retain(|name, _| names.contains(name));
                    for name in names {
                        units.entry(name).or_insert(Unit { path: String::new(), is_active: None, due: now });
                    }
                }
                Message::Changed(path) => units.values_mut().filter(|unit| unit.path == path).for_each(soon),
                Message::Missed => units.values_mut().for_each(soon),
            }
        }
        for (name, unit) in units.iter_mut().filter(|(_, unit)| unit.due <= now) {
            match query_unit(name) {
                Some(found) => *unit = found,
                // systemd does not answer while it re-executes itself, but its units keep running. Keep the last known
                // state, and retry.
                None => unit.due = Instant::now() + RETRY_AFTER,
            }
        }
        let known = units.iter().filter_map(|(name, unit)| Some((name.clone(), unit.is_active?)));
        shared_report.set(|report| &mut report.units, known.collect());
    }
}

fn query_unit(name: &str) -> Option<Unit> {
    let said = Program::of_words(["systemctl", "show", "--property=Id,ActiveState", "--", name], LIMIT).run().ok()?;
    let property = |prefix| said.stdout.lines().find_map(|line| line.strip_prefix(prefix));
    let is_active = matches!(property("ActiveState=")?, "active" | "reloading" | "refreshing");
    // The configured name may be an alias, while signals use the path of the unit's id.
    Some(Unit { path: bus::unit_path(property("Id=")?), is_active: Some(is_active), due: Instant::now() + POLL_EVERY })
}

fn listen(messages: &Sender<Message>) {
    let Err(error) = receive_signals(messages);
    tracing::warn!(
        "D-Bus does not report changes of units ({error}); polling every {} s instead",
        RETRY_AFTER.as_secs()
    );
    while messages.send(Message::Missed).is_ok() {
        std::thread::sleep(RETRY_AFTER);
        let _ = receive_signals(messages);
    }
}

fn receive_signals(messages: &Sender<Message>) -> systemd::Result<Infallible> {
    bus::follow_units(|path| {
        drop(messages.send(path.map_or(Message::Missed, |path| Message::Changed(path.to_owned()))))
    })
}

//! The queue of answers and events for the daemon, and the thread that writes them to stdout.
//!
//! Adding a line never blocks, because a full pipe must not delay the detection of crashes. The queue is bounded
//! nevertheless, in three ways:
//!
//! 1. When too many answers are queued, the agent stops reading calls (backpressure).
//! 2. When many events are queued, a new event replaces an earlier one on the same topic (coalescing).
//! 3. If there are still too many, the agent drops the events and simulates a reconnect, which makes the daemon list
//!    all domains.

use crate::log::log;
use crate::threads::spawn;
use belay_proto::HostFacts;
use belay_proto::agent::{AgentEvent, AgentLine, Answer, Fault};
use belay_system::lock;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

/// With this many events in the queue, a repeated event replaces the earlier one.
const FOLD_FROM: usize = 256;
/// The most events in the queue.
const EVENTS_MAX: usize = 4096;
/// With this many answers in the queue, the agent reads no more calls.
const ANSWERS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Output {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    lines: VecDeque<AgentLine>,
    events: usize,
    connected: bool,
    /// The latest capacity of the host, which is sent again after events were dropped.
    host: Option<HostFacts>,
    /// The latest `StorageHangs` event, likewise.
    storage: Option<AgentEvent>,
    writing: bool,
    broken: bool,
}

impl Output {
    /// Starts the thread that writes to `sink`. When `sink` is closed, the thread calls `on_close` and exits.
    pub(crate) fn start(sink: impl Write + Send + 'static, on_close: impl FnOnce() + Send + 'static) -> Arc<Self> {
        let this = Arc::new(Self::default());
        let writer = Arc::clone(&this);
        spawn("output", move || {
            if let Err(error) = writer.write_all(sink) {
                log!("error: cannot write to the daemon: {error}");
                lock(&writer.queue).broken = true;
                writer.changed.notify_all();
                on_close();
            }
        });
        this
    }

    pub(crate) fn hello(&self, uri: &str) {
        self.push(AgentLine::Hello { version: belay_proto::agent::AGENT_VERSION, uri: uri.to_owned() });
    }

    pub(crate) fn answer(&self, id: u64, result: Result<Answer, Fault>) {
        self.push(AgentLine::Answer { id, result });
    }

    pub(crate) fn event(&self, event: AgentEvent) {
        let mut queue = lock(&self.queue);
        match &event {
            AgentEvent::Connected => queue.connected = true,
            AgentEvent::Host(facts) => queue.host = Some(facts.clone()),
            AgentEvent::Disconnected { .. } => queue.connected = false,
            AgentEvent::StorageHangs { .. } => queue.storage = Some(event.clone()),
            _ => {}
        }
        if queue.events >= FOLD_FROM {
            queue.fold(&event);
        }
        if queue.events >= EVENTS_MAX {
            queue.drop_events();
        }
        queue.events += 1;
        queue.lines.push_back(AgentLine::Event(event));
        self.changed.notify_all();
    }

    /// Blocks while too many answers are queued, so that the agent accepts no more calls from a daemon that does not
    /// read the answers.
    pub(crate) fn wait_for_room(&self) {
        let is_full = |queue: &mut Queue| queue.lines.len() - queue.events >= ANSWERS_MAX && !queue.broken;
        drop(self.changed.wait_while(lock(&self.queue), is_full));
    }

    /// Waits until all lines are written.
    pub(crate) fn flush(&self, at_most: Duration) {
        let is_busy = |queue: &mut Queue| !queue.broken && (queue.writing || !queue.lines.is_empty());
        drop(self.changed.wait_timeout_while(lock(&self.queue), at_most, is_busy));
    }

    fn push(&self, line: AgentLine) {
        lock(&self.queue).lines.push_back(line);
        self.changed.notify_all();
    }

    fn next(&self) -> AgentLine {
        let mut queue = lock(&self.queue);
        queue.writing = false;
        self.changed.notify_all();
        loop {
            if let Some(line) = queue.lines.pop_front() {
                queue.writing = true;
                queue.events -= usize::from(matches!(line, AgentLine::Event(_)));
                return line;
            }
            queue = self.changed.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn write_all(&self, mut sink: impl Write) -> io::Result<()> {
        loop {
            let mut line = serde_json::to_vec(&self.next())?;
            line.push(b'\n');
            sink.write_all(&line)?;
            sink.flush()?;
        }
    }
}

impl Queue {
    /// Removes the latest queued event that `event` supersedes, so that a guest in a reboot loop cannot fill the queue.
    /// `Started` and `Gone` are never removed here.
    fn fold(&mut self, event: &AgentEvent) {
        let Some(new) = topic(event) else { return };
        let old = |line: &AgentLine| matches!(line, AgentLine::Event(e) if topic(e) == Some(new));
        if let Some(position) = self.lines.iter().rposition(old) {
            self.lines.remove(position);
            self.events -= 1;
        }
    }

    /// Replaces the queued events by `Disconnected` and `Connected`, after which the daemon lists all domains.
    fn drop_events(&mut self) {
        log!(
            "warning: belayd is not reading events: dropped {} of them, so belayd will list all domains again",
            self.events
        );
        // Keep `Carried` events: a list does not contain local state, and an unchanged part is not reported again.
        // Coalescing bounds their number.
        self.lines.retain(|line| match line {
            AgentLine::Event(event) => matches!(event, AgentEvent::Carried { .. }),
            _ => true,
        });
        let reason = "the agent dropped events because the daemon did not read them".to_owned();
        self.lines.push_back(AgentLine::Event(AgentEvent::Disconnected { reason }));
        if let Some(facts) = self.host.clone() {
            self.lines.push_back(AgentLine::Event(AgentEvent::Host(facts)));
        }
        self.lines.extend(self.storage.clone().map(AgentLine::Event));
        if self.connected {
            self.lines.push_back(AgentLine::Event(AgentEvent::Connected));
        }
        self.events = self.lines.iter().filter(|line| matches!(line, AgentLine::Event(_))).count();
    }
}

/// The key for coalescing: an event supersedes an earlier one with the same key.
fn topic(event: &AgentEvent) -> Option<(u8, &str)> {
    match event {
        AgentEvent::Paused { name, .. } | AgentEvent::Resumed { name } => Some((0, name)),
        AgentEvent::Rebooted { name } => Some((1, name)),
        AgentEvent::IoError { name, .. } => Some((2, name)),
        AgentEvent::Redefined { name } => Some((3, name)),
        AgentEvent::Panicked { name } => Some((4, name)),
        AgentEvent::Carried { name, part, .. } => Some((5 + *part as u8, name)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines in the queue. No thread writes them in these tests.
    fn waiting(output: &Output) -> Vec<AgentLine> {
        lock(&output.queue).lines.iter().cloned().collect()
    }

    #[test]
    fn repeated_reboots_of_a_guest_do_not_displace_other_events() {
        let output = Output::default();
        output.event(AgentEvent::Started { name: "b".into(), pid: None });
        for _ in 0..100_000 {
            output.event(AgentEvent::Rebooted { name: "a".into() });
        }
        let lines = waiting(&output);
        assert!(lines.len() <= FOLD_FROM + 1, "{}", lines.len());
        assert_eq!(lines[0], AgentLine::Event(AgentEvent::Started { name: "b".into(), pid: None }));
    }

    #[test]
    fn a_daemon_that_does_not_read_must_list_all_domains_again() {
        let output = Output::default();
        let host = HostFacts::new(4096, 4);
        output.event(AgentEvent::Host(host.clone()));
        output.event(AgentEvent::Connected);
        output.answer(7, Ok(Answer::Migrated));
        for n in 0..=EVENTS_MAX {
            output.event(AgentEvent::Started { name: format!("vm{n}"), pid: None });
        }
        let lines = waiting(&output);
        assert!(lines.len() <= EVENTS_MAX + 1);
        assert_eq!(lines[0], AgentLine::Answer { id: 7, result: Ok(Answer::Migrated) });
        assert!(matches!(lines[1], AgentLine::Event(AgentEvent::Disconnected { .. })), "{:?}", lines[1]);
        assert_eq!(lines[2..4], [AgentLine::Event(AgentEvent::Host(host)), AgentLine::Event(AgentEvent::Connected)]);
    }
}

//! The worker thread of each service, which carries out its orders one at a time and owns its record and its monitors.

pub(crate) mod locks;
mod monitor;
mod orders;
pub(crate) mod queue;
pub(crate) mod record;
mod state;
mod steps;

use crate::agent::Agent;
use crate::reply::Reply;
use crate::{log, unmanaged};
use belay_proto::resources::{Answer, Call, RECORDS};
use belay_system::{Waker, lock};
use monitor::Monitor;
use nix::time::{ClockId, clock_gettime};
use queue::Queue;
use record::Record;
use state::Service;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{fs, io};

/// The interval at which the *remains* of a service are probed: the resources that a failed or interrupted order has
/// left.
const PROBE_REMAINS_EVERY: Duration = Duration::from_secs(3);

/// Whether the deadline for beginning a call has passed. The daemon checked quorum when it sent the call, and that
/// check may be stale by now.
pub(crate) fn is_late(begin_by_ms: Option<u64>) -> bool {
    let now_ms = clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(u128::MAX, |now| Duration::from(now).as_millis());
    begin_by_ms.is_some_and(|limit| now_ms > u128::from(limit))
}

/// Recovers the services from the records of the previous agent.
pub(crate) fn resume(agent: &Arc<Agent>) -> io::Result<()> {
    let mut records = Vec::new();
    for entry in fs::read_dir(agent.folder.join(RECORDS))? {
        let entry = entry?;
        let (name, record) = (entry.file_name().to_string_lossy().into_owned(), Record::read(&entry.path()));
        agent.status.set_record(&name, Some(&record));
        records.push((name, record));
    }
    // Start the threads only when all records are in the status table, because each thread looks there for other
    // services that share its parts.
    for (name, record) in records {
        let queue = spawn(agent, &name, Some(record))?;
        lock(&agent.services.0).insert(name, queue);
    }
    Ok(())
}

pub(crate) fn enqueue(agent: &Arc<Agent>, name: &str, call: Call, reply: Reply) {
    if matches!(name, "" | "." | "..") || name.contains(['/', '\0']) || name.len() > 255 {
        return reply.send(Answer::Failed(format!("{name:?} cannot be the name of a file; rename the service")));
    }
    let mut queues = lock(&agent.services.0);
    let queue = match queues.entry(name.to_owned()) {
        Entry::Occupied(entry) => entry.into_mut(),
        Entry::Vacant(entry) => match spawn(agent, name, None) {
            Ok(queue) => entry.insert(queue),
            Err(error) => {
                return reply
                    .send(Answer::Failed(format!("the resource agent cannot start work on this service: {error}")));
            }
        },
    };
    let _ = queue.calls.send((call, reply));
    queue.has_calls.wake();
}

fn spawn(agent: &Arc<Agent>, name: &str, record: Option<Record>) -> io::Result<Queue> {
    let (calls, received) = mpsc::channel();
    let queue = Queue { calls, has_calls: Arc::new(Waker::new()?) };
    let service = Service {
        agent: agent.clone(),
        name: name.to_owned(),
        is_recorded: record.is_some(),
        record: record.unwrap_or_default(),
        monitors: BTreeMap::new(),
        unclean_stops: None,
    };
    let has_calls = queue.has_calls.clone();
    std::thread::Builder::new().spawn(move || service.work(&received, &has_calls))?;
    Ok(queue)
}

impl Service {
    fn work(mut self, calls: &mpsc::Receiver<(Call, Reply)>, has_calls: &Waker) {
        self.monitor_all();
        loop {
            has_calls.clear();
            let pause = if self.has_remains() { PROBE_REMAINS_EVERY } else { Duration::MAX };
            let Ok((call, reply)) = calls.recv_timeout(pause) else {
                self.probe_remains(Some(has_calls));
                continue;
            };
            if is_late(call.begin_by_ms) {
                reply.send(Answer::Late);
                continue;
            }
            let outcome = self.execute(call.what);
            self.monitor_all();
            unmanaged::scan(&self.agent, Some(&self.name));
            if let Err(error) = &outcome {
                log::warn(format_args!("service:{}: {error}", self.name));
            }
            reply.send(outcome.map_or_else(Answer::Failed, |()| Answer::Done));
        }
    }

    /// Starts and stops monitors, so that exactly the resources that should be running have one.
    fn monitor_all(&mut self) {
        let record = &self.record;
        let wanted = record.positions(|at| self.is_running() && !record.is_off(at));
        let wanted: Vec<_> = wanted.iter().filter_map(|at| record.tree.resources.get(*at)).collect();
        self.monitors.retain(|_, monitor| wanted.iter().any(|resource| monitor.is_for(resource)));
        for resource in wanted {
            if let (Entry::Vacant(entry), Some(held)) =
                (self.monitors.entry(resource.id.clone()), record.held.get(&resource.id))
            {
                match Monitor::start(&self.agent, &self.name, resource, held) {
                    Ok(monitor) => drop(entry.insert(monitor)),
                    Err(error) => {
                        log::warn(format_args!("service:{}: cannot check {}: {error}", self.name, resource.id))
                    }
                }
            }
        }
    }
}

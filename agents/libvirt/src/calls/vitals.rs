//! `vitals`: collects the signs of life of many guests for hang detection: counters from the kernel and, where the call
//! asks for it, statistics from QEMU.
//!
//! A query to a hung QEMU never returns. So a worker thread makes the queries one after the other, and when it gets
//! stuck, it is abandoned and a new one continues with the remaining domains. Later calls see that libvirt is still
//! waiting for that QEMU, and do not query it again, so each hung QEMU blocks only one thread.

use super::context::Context;
use super::hung_image;
use crate::dispatcher::OpenCall;
use crate::native;
use crate::threads::spawn;
use belay_config::definition::SignsOfLife;
use belay_proto::agent::{Answer, DomainState};
use belay_proto::guest::{Depth, DiskRequests, Heartbeat, Monitor, Vitals};
use belay_system::activity::{self, Packets};
use belay_system::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use virt::domain::Domain;
use virt::error::Error;

/// A worker whose query takes this long is abandoned.
const STUCK_AFTER: Duration = Duration::from_secs(2);
/// Each stuck query occupies one of the 20 worker threads of libvirt's daemon. Beyond this limit, further threads only
/// ask libvirt whether it is waiting for QEMU, which does not block.
const STUCK_MAX: usize = 8;
const THREADS_MAX: usize = STUCK_MAX + 2;

struct Question {
    name: String,
    depth: Depth,
    devices: Arc<SignsOfLife>,
}

/// Collects the signs of life of `guests`: first the host's counters for each QEMU process (wakeups, storage I/O and
/// packets sent), and then the state of QEMU's monitor, unless the guest's depth is `Counters`. A guest is left out if
/// its process or its devices are unknown.
pub(super) fn read(context: &Context, open_call: &Arc<OpenCall>, guests: &BTreeMap<String, Depth>) -> Answer {
    let (mut all, mut questions) = (BTreeMap::new(), Vec::new());
    let processes: BTreeMap<u32, String> =
        context.domains.processes().into_iter().map(|(name, pid)| (pid, name)).collect();
    let mut known = lock(&context.vitals.devices);
    known.retain(|pid, _| processes.contains_key(pid));
    let interfaces = activity::packets();
    let count = |names: &[String], side: fn(&Packets) -> u64| {
        names.iter().filter_map(|name| interfaces.get(name)).map(side).fold(0, u64::wrapping_add)
    };
    for (pid, name) in processes {
        let Some(&depth) = guests.get(&name) else { continue };
        // Reread the devices at each full check, because one may have been hot-plugged.
        if !known.contains_key(&pid) || matches!(depth, Depth::All { .. }) {
            known.extend(context.domains.signs_of_life(&name).map(|devices| (pid, Arc::new(devices))));
        }
        let Some(devices) = known.get(&pid) else { continue };
        // Count what the guest sends. The host sees that as received on a tap device, but as sent on a macvtap device.
        let packets = count(&devices.taps, |it| it.received).wrapping_add(count(&devices.macvtaps, |it| it.sent));
        let (wakeups, bytes) = (activity::wakeups(pid), activity::storage_bytes(pid).unwrap_or(0));
        if depth != Depth::Counters {
            questions.push(Question { name: name.clone(), depth, devices: Arc::clone(devices) });
        }
        all.insert(name, Vitals { pid, wakeups, bytes, packets, monitor: None });
    }
    drop(known);
    for (name, monitor) in ask_all(context, open_call, questions) {
        all.entry(name).and_modify(|vitals| vitals.monitor = monitor);
    }
    Answer::Vitals(all)
}

/// Queries the QEMU of each domain in turn on a worker thread. If no answer arrives for `STUCK_AFTER`, a new thread
/// takes over the rest of the queue, so that one hung QEMU does not block the others. Domains that remain when the call
/// runs out of time or threads have no entry in the result.
fn ask_all(context: &Context, open_call: &Arc<OpenCall>, questions: Vec<Question>) -> Vec<(String, Option<Monitor>)> {
    let (queue, mut answers) = (Arc::new(Mutex::new(questions)), Vec::new());
    let has_time = || open_call.left() > STUCK_AFTER * 3 / 2;
    while !lock(&queue).is_empty() && has_time() {
        let threads = Arc::strong_count(&context.vitals.threads);
        if threads > THREADS_MAX {
            break;
        }
        let (counted, (sender, answered)) = (Arc::clone(&context.vitals.threads), mpsc::channel());
        let (link, open_call, queue) = (Arc::clone(&context.link), Arc::clone(open_call), Arc::clone(&queue));
        let (domains, paths) = (Arc::clone(&context.domains), context.paths.clone());
        let begun = spawn("vitals", move || {
            let _counted = counted;
            let Ok(connection) = link.connection_for(&open_call) else { return lock(&queue).clear() };
            for question in std::iter::from_fn(|| lock(&queue).pop()) {
                let domain = connection.connect().lookup_domain_by_name(&question.name);
                let would_freeze =
                    || hung_image::find(connection.connect(), &domains, &paths, &question.name).is_some();
                let monitor = domain.and_then(|domain| match native::monitor_in_use(&domain)? {
                    None if threads <= STUCK_MAX => ask(&domain, &question, would_freeze).map(Some),
                    // A long monitor command may be making progress on a network disk, which the kernel's I/O counters
                    // do not show. Omit the duration, as during a job, so that only the wakeups are judged.
                    Some(_) if question.devices.has_network_disk => Ok(Some(Monitor::Waits { for_ms: None })),
                    in_use => Ok(in_use),
                });
                // Ignore errors: the domain has stopped or libvirt is failing, and lists report both.
                if sender.send((question.name, monitor.ok().flatten())).is_err() {
                    return;
                }
            }
        });
        if !begun {
            break;
        }
        answers.extend(std::iter::from_fn(|| has_time().then(|| answered.recv_timeout(STUCK_AFTER).ok())?));
    }
    answers
}

/// `would_freeze` says whether a query for the disk requests would stop the guest.
fn ask(
    domain: &Domain,
    Question { depth, devices, .. }: &Question,
    would_freeze: impl Fn() -> bool,
) -> Result<Monitor, Error> {
    let at = if devices.balloon_period.is_some() { native::last_heartbeat(domain)? } else { None };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let heartbeat = at.map(|at| Heartbeat { at, age: now.saturating_sub(at) });
    let counts_requests = devices.balloon_period.is_none() || matches!(depth, Depth::All { .. });
    if counts_requests && would_freeze() {
        return Ok(Monitor::Busy);
    }
    // The empty name stands for all disks.
    let requests = || domain.block_stats("").map(|all| all.rd_req.wrapping_add(all.wr_req).cast_unsigned());
    let Depth::All { period } = *depth else {
        if devices.balloon_period.is_none() {
            // Without a balloon device, nothing above has queried QEMU. Do so now, to prove that it responds.
            requests()?;
        }
        return Ok(Monitor::Answers { heartbeat, disks: None });
    };
    let disks = DiskRequests { finished: requests()?, on_network: devices.has_network_disk };
    if native::current_state(domain)? != Some((DomainState::Running, None))
        || domain.job_info()?.r#type != native::job_none()
    {
        return Ok(Monitor::Busy);
    }
    if devices.balloon_period.is_some_and(|present| present == 0 || present > period) {
        domain.set_memory_stats_period(period.try_into().unwrap_or(i32::MAX), virt_sys::VIR_DOMAIN_AFFECT_LIVE)?;
    }
    Ok(Monitor::Answers { heartbeat, disks: Some(disks) })
}

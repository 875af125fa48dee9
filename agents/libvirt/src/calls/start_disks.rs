//! What a start does about the locks on its disks, and about network disks that do not answer.

use super::context::Session;
use super::faults::{failed, is};
use crate::lookup;
use crate::network_disks::ceph::Task;
use crate::network_disks::failure::Failure;
use crate::network_disks::probe::Probe;
use crate::threads::{in_parallel, lock, spawn};
use belay_config::definition::{Drive, Location};
use belay_proto::agent::{AgentEvent, Fault};
use belay_proto::disk_lock::{HeldLock, LockNews};
use belay_proto::local_state::LocalState;
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use virt::error::{Error, ErrorNumber};

/// If a disk does not answer for this long, the start fails, so that a host that can read the disk gets its turn.
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);
/// A start that ends sooner needs no probe.
const SLOW_START: Duration = Duration::from_secs(3);

/// The disks of a domain that is being started.
pub(super) struct StartDisks<'a> {
    session: &'a Session<'a>,
    name: &'a str,
    /// The files and devices that it writes to.
    images: Vec<String>,
    /// Its network disks, each with whether the domain is the only writer.
    probes: Arc<Vec<(Probe, bool)>>,
}

impl<'a> StartDisks<'a> {
    pub(super) fn new(session: &'a Session<'a>, name: &'a str, xml: &str) -> Result<Self, Fault> {
        session.context.image_locks.forget(name);
        session.ask("looking its disks up", |connect| {
            let (mut images, mut probes) = (Vec::new(), Vec::new());
            for drive in lookup::resolved(connect, Drive::all(xml)) {
                let is_exclusive = drive.writable && !drive.shareable;
                probes.extend(drive.network_disk().map(|disk| (Probe::new(connect, disk), is_exclusive)));
                if let (Location::Path(path), true) = (drive.location, is_exclusive) {
                    images.push(path);
                }
            }
            Ok(Self { session, name, images, probes: Arc::new(probes) })
        })
    }

    /// Removes the locks that an earlier copy has left on images of Ceph. If that fails, the domain starts all the same, and librbd
    /// breaks them later. Only an image that does not answer at all fails the start, because QEMU would hang on it.
    pub(super) fn remove_stale_locks(&self, had: &LocalState) -> Result<(), Fault> {
        let ceph = self.probes.iter().filter(|(probe, is_exclusive)| *is_exclusive && probe.disk.is_ceph());
        let ceph: Vec<&Probe> = ceph.map(|(probe, _)| probe).collect();
        let mut former = had.former_hosts.as_deref().cloned().unwrap_or_default();
        if had.ran_here && !ceph.is_empty() {
            former.last.extend(belay_system::address::of_this_host());
        }
        // After the deadline, another host may be starting the domain.
        self.session.open_call.check()?;
        let limit = ANSWERS_WITHIN.min(self.session.open_call.left());
        let mut result = Ok(());
        for (probe, read) in
            ceph.iter().zip(in_parallel(&ceph, |probe| probe.read(Task::Unlock(former.clone()), limit)))
        {
            let not_removed =
                |why: Failure| LockNews::NotRemoved { image: probe.disk.name.clone(), reason: why.to_string() };
            let news = match read {
                Ok(report) => report.lock.or(report.unfinished.map(not_removed)),
                Err(failure @ Failure::NotChecked(_)) if !former.fenced.is_empty() => Some(not_removed(failure)),
                Err(Failure::Silent) => {
                    result = Err(unreadable(probe, &Failure::Silent));
                    None
                }
                // QEMU reports what is wrong.
                Err(_) => None,
            };
            if let Some(news) = news {
                self.session.context.domains.send(AgentEvent::DiskLock { name: self.name.to_owned(), news });
            }
        }
        result
    }

    /// Runs `boot`. QEMU waits without a limit for a network disk that it opens, so it is killed if one of them does not answer.
    pub(super) fn while_they_answer<T>(&self, boot: impl FnOnce() -> T) -> Result<T, Fault> {
        if self.probes.is_empty() {
            return Ok(boot());
        }
        let ((booting, ended), killed_for) = (mpsc::channel::<()>(), Arc::new(Mutex::new(None)));
        let (probes, domains) = (Arc::clone(&self.probes), Arc::clone(&self.session.context.domains));
        let (name, verdict) = (self.name.to_owned(), Arc::clone(&killed_for));
        spawn("start-disks", move || {
            while ended.recv_timeout(SLOW_START) == Err(RecvTimeoutError::Timeout) {
                let faults = in_parallel(&probes, |(probe, _)| Some(unreadable(probe, &probe.outage(ANSWERS_WITHIN)?)));
                let Some(fault) = faults.into_iter().flatten().next() else { continue };
                // Under this lock the start cannot be answered, so a domain that was reported as started is never killed.
                let mut verdict = lock(&verdict);
                if ended.try_recv() == Err(TryRecvError::Empty)
                    && domains.living(&name).is_some_and(|qemu| qemu.kill().is_ok())
                {
                    *verdict = Some(fault);
                }
            }
        });
        let result = boot();
        drop(booting);
        lock(&killed_for).take().map_or(Ok(result), Err)
    }

    /// The lock, if one is why the start has failed. The agent watches it from now on.
    pub(super) fn held_lock(&self, error: &Error) -> Option<HeldLock> {
        // The first is from QEMU, and the second from virtlockd or sanlock.
        let is_lock = error.message().contains("Is another process using the image")
            || is(error, ErrorNumber::ResourceBusy) && error.message().to_lowercase().contains("lock");
        let context = self.session.context;
        is_lock.then(|| HeldLock {
            image: context.image_locks.watch(&context.domains, &context.claim_paths, self.name, self.images.clone()),
            error: error.message().to_owned(),
        })
    }
}

fn unreadable(probe: &Probe, failure: &Failure) -> Fault {
    failed(format!("its disk {} could not be read for {} s: {failure}", probe.disk, ANSWERS_WITHIN.as_secs()))
}

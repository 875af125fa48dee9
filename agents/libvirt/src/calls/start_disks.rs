//! The parts of a start that deal with disk locks and with unresponsive network disks.

use super::context::Session;
use super::faults::{failed, is};
use crate::image_locks::Held;
use crate::lookup;
use crate::network_disks::ceph::Task;
use crate::network_disks::failure::Failure;
use crate::network_disks::probe::Probe;
use crate::threads::{in_batches, spawn};
use belay_config::definition::{Drive, Location};
use belay_proto::agent::{AgentEvent, Fault};
use belay_proto::disk_lock::{FormerHosts, HeldLock, LockNews};
use belay_proto::local_state::LocalState;
use belay_system::lock;
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use virt::error::{Error, ErrorNumber};

/// If a disk does not respond for this long, the start fails, so that the cluster can try a host that can read it.
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);
/// The timeout for Ceph after a host was fenced, which may have run OSDs. Requests then block on all hosts until Ceph
/// has marked those down, which takes 20 s (`osd_heartbeat_grace`) plus the time for peering.
const CEPH_RECOVERS_WITHIN: Duration = Duration::from_secs(45);
/// Network disks are probed only if the start takes longer than this.
const SLOW_START: Duration = Duration::from_secs(3);

/// The disks of a domain that is being started.
pub(super) struct StartDisks<'a> {
    session: &'a Session<'a>,
    name: &'a str,
    former: FormerHosts,
    /// All its images, with volumes resolved.
    pub(super) drives: Vec<Drive>,
    /// The files and devices of which it is the only writer.
    images: Vec<String>,
    /// Its network disks, each with whether the domain is the only writer.
    probes: Arc<Vec<(Probe, bool)>>,
}

impl<'a> StartDisks<'a> {
    pub(super) fn new(
        session: &'a Session<'a>,
        name: &'a str,
        xml: &str,
        cluster_copy: &LocalState,
    ) -> Result<Self, Fault> {
        session.context.image_locks.forget(name);
        session.ask("looking its disks up", |connect| {
            let (mut images, mut probes) = (Vec::new(), Vec::new());
            let drives = lookup::resolved(connect, Drive::all(xml));
            for drive in &drives {
                let is_exclusive = drive.writable && !drive.shareable;
                probes.extend(drive.network_disk().map(|disk| (Probe::new(connect, disk), is_exclusive)));
                if let (Location::Path(path), true) = (&drive.location, is_exclusive) {
                    images.push(path.clone());
                }
            }
            let mut former = cluster_copy.former_hosts.as_deref().cloned().unwrap_or_default();
            if cluster_copy.ran_here && !probes.is_empty() {
                former.last.extend(belay_system::address::of_this_host());
            }
            Ok(Self { session, name, former, drives, images, probes: Arc::new(probes) })
        })
    }

    /// Removes the locks that a dead instance of the VM has left on Ceph images.
    ///
    /// If that fails, the domain starts anyway, and librbd breaks the locks later. The start fails only if an image
    /// does not respond at all, because QEMU would hang on it.
    pub(super) fn remove_stale_locks(&self) -> Result<(), Fault> {
        let ceph = self.probes.iter().filter(|(probe, is_exclusive)| *is_exclusive && probe.disk.is_ceph());
        let ceph: Vec<&Probe> = ceph.map(|(probe, _)| probe).collect();
        // Never remove a lock after the deadline: another host may be starting the domain by then.
        self.session.open_call.ensure_may_continue()?;
        let (former, left) = (&self.former, self.session.open_call.left());
        let unlock = |probe: &&Probe| probe.read(Task::Unlock(former.clone()), timeout_for(probe, former).min(left));
        let mut result = Ok(());
        for (probe, read) in ceph.iter().zip(in_batches(&ceph, unlock)) {
            let not_removed =
                |why: Failure| LockNews::NotRemoved { image: probe.disk.name.clone(), reason: why.to_string() };
            let news = match read {
                Ok(report) => report.lock.or(report.unfinished.map(not_removed)),
                Err(failure @ Failure::NotChecked(_)) if !former.fenced.is_empty() => Some(not_removed(failure)),
                Err(Failure::Silent) => {
                    result = Err(unreadable(probe, former, &Failure::Silent));
                    None
                }
                // Leave it to QEMU to report other errors.
                Err(_) => None,
            };
            if let Some(news) = news {
                self.session.context.domains.send(AgentEvent::DiskLock { name: self.name.to_owned(), news });
            }
        }
        result
    }

    /// Runs `boot` while another thread probes the network disks. QEMU has no timeout for opening such a disk, so that
    /// thread kills it if a disk stays unresponsive.
    pub(super) fn boot_with_disk_watchdog<T>(&self, boot: impl FnOnce() -> T) -> Result<T, Fault> {
        if self.probes.is_empty() {
            return Ok(boot());
        }
        let ((booting, ended), killed_for) = (mpsc::channel::<()>(), Arc::new(Mutex::new(None)));
        let (probes, domains) = (Arc::clone(&self.probes), Arc::clone(&self.session.context.domains));
        let (name, former, verdict) = (self.name.to_owned(), self.former.clone(), Arc::clone(&killed_for));
        spawn("start-disks", move || {
            while ended.recv_timeout(SLOW_START) == Err(RecvTimeoutError::Timeout) {
                let faults = in_batches(&probes, |(probe, _)| outage(probe, &former));
                let Some(fault) = faults.into_iter().flatten().next() else { continue };
                // The starting thread takes this lock before it answers. So either it sees the verdict, or this thread
                // sees that the boot has finished: a domain that was reported as started is never killed.
                let mut verdict = lock(&verdict);
                if ended.try_recv() == Err(TryRecvError::Empty)
                    && domains.live_process(&name).is_some_and(|qemu| qemu.kill().is_ok())
                {
                    *verdict = Some(fault);
                }
            }
        });
        let result = boot();
        drop(booting);
        lock(&killed_for).take().map_or(Ok(result), Err)
    }

    /// If the start has failed because of a lock, returns that lock and begins to watch it.
    pub(super) fn held_lock(&self, error: &Error) -> Option<HeldLock> {
        // The first is from QEMU, and the second from virtlockd or sanlock.
        let is_lock = error.message().contains("Is another process using the image")
            || is(error, ErrorNumber::ResourceBusy) && error.message().to_lowercase().contains("lock");
        is_lock.then(|| HeldLock { image: self.watch(Held::ByLock), error: error.message().to_owned() })
    }

    /// Finds an image for which the VM's last host still holds an NFS delegation, and begins to watch it. QEMU would
    /// hang when opening that image.
    pub(super) fn delegated_image(&self) -> Option<HeldLock> {
        let image = self.watch(Held::ByDelegation)?;
        Some(HeldLock { error: format!("the NFS server has delegated {image} to another client"), image: Some(image) })
    }

    fn watch(&self, held: Held) -> Option<String> {
        let context = self.session.context;
        let image = self.images.iter().find(|image| context.image_locks.test(image) == Some(held))?;
        context.image_locks.watch(&context.domains, self.name, image).then(|| image.clone())
    }
}

fn timeout_for(probe: &Probe, former: &FormerHosts) -> Duration {
    if probe.disk.is_ceph() && !former.fenced.is_empty() { CEPH_RECOVERS_WITHIN } else { ANSWERS_WITHIN }
}

fn outage(probe: &Probe, former: &FormerHosts) -> Option<Fault> {
    match probe.outage(&Task::Nothing, timeout_for(probe, former))? {
        // By default `qemu-nbd` serves one client and lets the next one wait, so the probe may be blocked by the very
        // QEMU that is starting.
        Failure::Silent if probe.disk.protocol == "nbd" => None,
        failure => Some(unreadable(probe, former, &failure)),
    }
}

fn unreadable(probe: &Probe, former: &FormerHosts, failure: &Failure) -> Fault {
    failed(format!(
        "its disk {} could not be read for {} s: {failure}",
        probe.disk,
        timeout_for(probe, former).as_secs()
    ))
}

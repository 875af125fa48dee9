//! The threads that write and read a witness, each with one call in flight.

use super::threads::{Service, Wanted, log, spawn};
use crate::file::{WitnessFile, fault_of};
use crate::layout::{self, Slot};
use crate::storage::check_mount;
use belay_proto::witness::hand_over::Message;
use belay_proto::witness::service::{Beat, News, Pace, Scan, Setup, Written};
use belay_proto::witness::{Fault, SLOTS, Witness};
use belay_proto::{Span, hash};
use belay_system::boot_time_ms;
use belay_system::lock;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How often the marker of `belay vm permit` is looked for. It is also the longest pause of a thread that has nothing to do.
const TICK: Duration = Duration::from_millis(500);
/// How often a thread checks that the file which it has open is still the witness.
const VERIFY_EVERY: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Writer,
    Reader,
}

/// Starts the threads for each witness. They exit by themselves when it is no longer used.
pub(super) fn supervise(service: &Arc<Service>) {
    let mut threads: Vec<(Witness, Role, JoinHandle<()>)> = Vec::new();
    let mut wanted = Wanted::default();
    loop {
        if !wanted.writes {
            service.change(|wanted| wanted.writes |= service.marker.exists());
        }
        wanted = service.wait(&wanted, TICK);
        threads.retain(|(.., thread)| !thread.is_finished());
        for witness in wanted.setup.iter().flat_map(|setup| &setup.witnesses) {
            for role in [Role::Writer, Role::Reader] {
                if threads.iter().all(|(known, its_role, _)| (known, *its_role) != (witness, role)) {
                    let worker = Worker { witness: witness.clone(), role, file: None, fault: None };
                    match spawn("witness", service, move |service| worker.run(service)) {
                        Ok(thread) => threads.push((witness.clone(), role, thread)),
                        Err(error) => log(&format!("cannot start a thread: {error}")),
                    }
                }
            }
        }
    }
}

struct Worker {
    witness: Witness,
    role: Role,
    /// The open witness, and when it was last verified. It stays open, because on NFS an open can wait for a dead host.
    file: Option<(WitnessFile, Instant)>,
    /// The fault that was last written to the journal.
    fault: Option<Fault>,
}

impl Worker {
    fn run(mut self, service: &Service) {
        let mut wanted = lock(&service.wanted).clone();
        while let Some(setup) = wanted.setup.clone().filter(|setup| setup.witnesses.contains(&self.witness)) {
            let interval = match self.role {
                Role::Writer => wanted.writes.then_some(Span(setup.token.0 / 4)),
                Role::Reader => wanted.pace.interval(setup.token),
            };
            let began = Instant::now();
            match interval {
                Some(_) => self.access(service, &setup),
                None => self.file = None,
            }
            wanted = service.wait(&wanted, interval.map_or(TICK, Duration::from).saturating_sub(began.elapsed()));
        }
    }

    fn access(&mut self, service: &Service, setup: &Setup) {
        let result = self.open().and_then(|(file, verified)| {
            let done = match self.role {
                Role::Writer => self.write(&file, service, setup),
                Role::Reader => self.read(&file, setup).map(|scan| service.tell(News::Scan(scan))),
            };
            let done = done.map_err(|error| fault_of(&error));
            // Verify after the access, so that it does not delay a read that a failover waits for.
            if matches!(done, Err(Fault::Missing | Fault::Damaged)) {
                drop(file);
            } else if verified.elapsed() < VERIFY_EVERY {
                self.file = Some((file, verified));
            } else if file.is_current(&self.witness) {
                self.file = Some((file, Instant::now()));
            }
            done
        });
        let fault = result.err();
        if let Some(fault) = fault.clone() {
            let news = if self.role == Role::Writer { News::WriteFailed } else { News::ReadFailed };
            service.tell(news(self.witness.id, fault));
        }
        if fault != self.fault {
            let (verb, path) = (if self.role == Role::Writer { "write to" } else { "read" }, &self.witness.path);
            log(&match &fault {
                Some(fault) => format!("cannot {verb} the witness {path}: {fault}"),
                None => format!("can {verb} the witness {path} again"),
            });
            self.fault = fault;
        }
    }

    fn open(&mut self) -> Result<(WitnessFile, Instant), Fault> {
        if let Some(open) = self.file.take() {
            return Ok(open);
        }
        check_mount(&self.witness.path, false)?;
        let file = WitnessFile::open(&self.witness, self.role == Role::Writer).map_err(|error| fault_of(&error))?;
        Ok((file, Instant::now()))
    }

    fn write(&self, file: &WitnessFile, service: &Service, setup: &Setup) -> io::Result<()> {
        let slot = setup.slots.get(&setup.me).filter(|slot| **slot < SLOTS);
        let slot = *slot.ok_or_else(|| io::Error::other("the witness has no slot for this host"))?;
        let (witness, began_ms) = (self.witness.id, boot_time_ms());
        // The time since the boot keeps growing when this service is restarted.
        let beat = Beat { boot: hash::of(service.boot.as_bytes()), counter: began_ms };
        let Wanted { message, revoked, pace, .. } = lock(&service.wanted).clone();
        let message = Message { last_request: setup.last_request, revoked: revoked.slots, ..message };
        file.write(slot, &layout::heartbeat(&setup.key, witness, slot, setup.me, beat, &message))?;
        if pace == Pace::Urgent && !message.revoked.is_empty() {
            service.tell(News::Wrote(Written { witness, order: revoked.order, began_ms, ended_ms: boot_time_ms() }));
        }
        Ok(())
    }

    fn read(&self, file: &WitnessFile, setup: &Setup) -> io::Result<Scan> {
        let (id, began_ms) = (self.witness.id, boot_time_ms());
        let bytes = file.read(setup.slots.values().max().map_or(0, |last| last.saturating_add(1).min(SLOTS)))?;
        let ended_ms = boot_time_ms();
        let (beats, messages, invalid) = Default::default();
        let mut scan = Scan { witness: id, began_ms, ended_ms, beats, messages, invalid, is_direct: file.is_direct() };
        for (&host, &slot) in &setup.slots {
            match layout::read_heartbeat(&setup.key, id, slot, &bytes) {
                Slot::Beat(writer, beat, message) if writer == host => {
                    scan.beats.insert(host, Some(beat));
                    scan.messages.extend((message != Message::default()).then_some((host, message)));
                }
                Slot::Empty => drop(scan.beats.insert(host, None)),
                Slot::Beat(..) | Slot::Invalid => {
                    scan.invalid.extend(layout::record_of(&bytes, slot).map(|record| (host, hash::of(record))));
                }
            }
        }
        Ok(scan)
    }
}

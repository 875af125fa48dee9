//! Tells corosync that this host's half of the cluster has won the witness's vote, by acting as its quorum device.
//!
//! While a device is registered, corosync holds up every change of membership until the device has polled again. So it
//! is registered only after a win, and is unregistered as soon as corosync refuses a poll because the ring has changed.
//! If this process dies, the vote expires after `quorum.device.timeout`.
//!
//! The device has its own thread, because corosync serves only votequorum while it waits for the poll. The ring's thread
//! can block meanwhile, for example in a read of cmap, so polling from there would deadlock until `sync_timeout`.

use belay_config::corosync::DEVICE_MODEL;
use belay_proto::ring::RingId;
use rust_corosync::{CsError, cfg, votequorum};
use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{Builder, Scope};
use std::time::Duration;

/// This limits how long the device delays a change of membership.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The handle of the device's thread. When it is dropped, the thread withdraws the vote and exits.
pub(super) struct Device {
    wanted: Option<RingId>,
    changes: Sender<Option<RingId>>,
}

impl Device {
    pub(super) fn start<'scope>(scope: &'scope Scope<'scope, '_>) -> io::Result<Self> {
        let (changes, receiver) = mpsc::channel();
        Builder::new()
            .name("quorum-device".to_owned())
            .spawn_scoped(scope, move || Poller::default().run(&receiver))?;
        Ok(Self { wanted: None, changes })
    }

    /// Casts the vote for as long as this ring lasts, or withdraws it. Does not block.
    pub(super) fn vote_in(&mut self, ring: Option<RingId>) {
        if std::mem::replace(&mut self.wanted, ring) != ring {
            // The thread keeps its receiver for as long as this sender exists.
            let _ = self.changes.send(ring);
        }
    }
}

#[derive(Default)]
struct Poller {
    registration: Option<Registration>,
    /// A ring that corosync has left.
    over: Option<RingId>,
    has_warned: bool,
}

struct Registration(votequorum::Handle);

impl Drop for Registration {
    fn drop(&mut self) {
        // This fails only if the device is not registered any more.
        let _ = votequorum::qdevice_unregister(&self.0, DEVICE_MODEL);
    }
}

pub(super) fn connect() -> Result<votequorum::Handle, CsError> {
    votequorum::initialize(&votequorum::Callbacks {
        quorum_notification_fn: None,
        nodelist_notification_fn: None,
        expectedvotes_notification_fn: None,
    })
}

/// Fails with `CsErrTryAgain` while corosync synchronises a new membership.
///
/// A registration at that time reaches a peer before this host has introduced itself. If the peer's corosync has just
/// started, it then fails an assertion (`sender_node != NULL` in `votequorum.c`).
fn ensure_synchronised() -> Result<(), CsError> {
    // This call does nothing on a new handle, but unlike those of cmap and votequorum it is subject to flow control.
    cfg::track_stop(&cfg::initialize(&cfg::Callbacks { corosync_cfg_shutdown_callback_fn: None })?)
}

impl Poller {
    fn run(mut self, changes: &Receiver<Option<RingId>>) {
        // A daemon that was killed has left its registration behind, which would shut out any other device. Corosync
        // unregisters a device only under its own name, so this cannot affect `corosync-qdevice`.
        drop(connect().map(Registration));
        let mut wanted = None;
        loop {
            match changes.recv_timeout(if wanted.is_some() { POLL_EVERY } else { Duration::MAX }) {
                Ok(ring) => wanted = changes.try_iter().last().unwrap_or(ring),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.maintain(wanted);
        }
    }

    /// Casts the vote in this ring, or withdraws it.
    fn maintain(&mut self, wanted: Option<RingId>) {
        let Some(ring) = wanted.filter(|ring| self.over != Some(*ring)) else { return self.registration = None };
        match self.poll(ring) {
            Ok(()) | Err(CsError::CsErrTryAgain) => {}
            Err(CsError::CsErrMessageError) => (self.registration, self.over) = (None, Some(ring)),
            Err(error) => {
                self.registration = None;
                if !std::mem::replace(&mut self.has_warned, true) {
                    tracing::error!("corosync does not accept the witness's vote ({error}); see: belay doctor");
                }
            }
        }
    }

    fn poll(&mut self, ring: RingId) -> Result<(), CsError> {
        let registration = match self.registration.take() {
            Some(registration) => registration,
            None => {
                let handle = connect()?;
                ensure_synchronised()?;
                votequorum::qdevice_register(&handle, DEVICE_MODEL)?;
                Registration(handle)
            }
        };
        let ring = votequorum::RingId { nodeid: ring.representative.0.into(), seq: ring.sequence };
        votequorum::qdevice_poll(&self.registration.insert(registration).0, DEVICE_MODEL, true, &ring)
    }
}

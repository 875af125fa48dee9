//! Tells corosync that this host's half of the cluster has won the witness's vote, by acting as its quorum device.
//!
//! While a device is registered, corosync holds up every change of membership until the device has polled again. So it
//! is registered only after a win, and is unregistered as soon as corosync refuses a poll because the ring has changed.
//! If this process dies, the vote expires after `quorum.device.timeout`.

use belay_config::corosync::DEVICE_MODEL;
use belay_proto::ring::RingId;
use rust_corosync::{CsError, votequorum};
use std::time::{Duration, Instant};

/// Together with the ring thread's wait for messages, this limits how long the device delays a change of membership.
const POLL_EVERY: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Device {
    registration: Option<Registration>,
    /// The ring for which the device was last polled, and when.
    polled: Option<(RingId, Instant)>,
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

impl Device {
    /// A daemon that was killed has left its registration behind, which would shut out any other device. Corosync
    /// unregisters a device only under its own name, so this cannot affect `corosync-qdevice`.
    pub(super) fn unregistered() -> Self {
        drop(connect().map(Registration));
        Self::default()
    }

    /// Casts the vote in this ring, or withdraws it. Must be called several times a second.
    pub(super) fn maintain(&mut self, wanted: Option<RingId>) {
        let Some(ring) = wanted.filter(|ring| self.over != Some(*ring)) else { return self.registration = None };
        if self.polled.is_some_and(|(polled, at)| polled == ring && at.elapsed() < POLL_EVERY) {
            return;
        }
        self.polled = Some((ring, Instant::now()));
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
                votequorum::qdevice_register(&handle, DEVICE_MODEL)?;
                Registration(handle)
            }
        };
        let ring = votequorum::RingId { nodeid: ring.representative.0.into(), seq: ring.sequence };
        votequorum::qdevice_poll(&self.registration.insert(registration).0, DEVICE_MODEL, true, &ring)
    }
}

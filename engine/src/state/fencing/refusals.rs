//! Keeps a fencing from locking the account of a device whose password is wrong.
//!
//! BMCs lock an account after a few failed logins, and then refuse the right password too. So after each refusal, no member
//! uses that device for a while. Its other methods and its watchdog still fence the host. A change of the device, and
//! `belay fence`, end the pause.

use super::Victim;
use belay_proto::fence_fault::{DeviceFault, MethodFault};
use belay_proto::{Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The pauses after the first refusals. A device that is starting or busy can seem to refuse, and is soon tried again.
const FIRST_PAUSES: [Span; 2] = [Span::seconds(10), Span::seconds(90)];
/// The pause after each further one. `pam_faillock` counts failed logins for this long.
const LONG_PAUSE: Span = Span::seconds(900);

/// The refusals of one device since its host was lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusals {
    count: u32,
    rests_until: Timestamp,
}

impl Victim {
    pub(super) fn note_refusal(&mut self, device: &str, now: Timestamp) {
        let refusals = self.refusals.entry(device.to_owned()).or_default();
        refusals.rests_until = now + FIRST_PAUSES.get(refusals.count as usize).copied().unwrap_or(LONG_PAUSE);
        refusals.count = refusals.count.saturating_add(1);
    }

    /// The devices that no member may use now.
    pub(super) fn resting_devices(&self, now: Timestamp) -> BTreeSet<String> {
        self.refusals.iter().filter(|(_, it)| it.rests_until > now).map(|(device, _)| device.clone()).collect()
    }

    /// When the next pause ends.
    pub(super) fn rest_ends(&self, now: Timestamp) -> Option<Timestamp> {
        self.refusals.values().map(|it| it.rests_until).filter(|until| *until > now).min()
    }

    /// Until when another attempt is pointless, because each method has failed at a device that rests.
    pub(super) fn is_blocked_until(&self, faults: &[MethodFault], now: Timestamp) -> Option<Timestamp> {
        let is_refusal = |fault: &MethodFault| matches!(fault, MethodFault::Device { fault: DeviceFault::Refused, .. });
        if !faults.is_empty() && faults.iter().all(is_refusal) { self.rest_ends(now) } else { None }
    }

    /// Lets a new attempt use all devices at once, because the password may have been corrected.
    pub(super) fn forget_refusals(&mut self, now: Timestamp) {
        if self.refusals.values().any(|it| it.rests_until == self.not_before) {
            self.not_before = now;
        }
        self.refusals.clear();
    }
}

belay_proto::since! {
    struct Refusals { V0_6: count, rests_until; }
}

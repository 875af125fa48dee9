//! The three legacy plans with which earlier releases decide to fence a live member.
//!
//! They run only while a member with such a release is in the cluster, and when a store that such a release wrote is
//! replayed. All members must reach the same result, so their decisions must never change. Delete them together with
//! the replay rule [`belay_proto::ReplayRule::FencingIsWeighed`].

mod failed_stops;
mod libvirt;
mod storage;

use crate::plan::{Plan, unresponsive_libvirt};
pub(super) use storage::needed_again;

pub(super) const PLANS: &[Plan] = &[storage::PLAN, failed_stops::PLAN, unresponsive_libvirt::PLAN, libvirt::PLAN];

//! The three plans with which earlier releases decide to fence a member. They run only while such a release is in the cluster, and
//! when its store is replayed, so their decisions must never change. They end together with [`belay_proto::Rule::FencingIsWeighed`].

mod failed_stops;
mod libvirt;
mod storage;

use crate::plan::{Plan, silent_libvirt};
pub(super) use storage::needed_again;

pub(super) const PLANS: &[Plan] = &[storage::PLAN, failed_stops::PLAN, silent_libvirt::PLAN, libvirt::PLAN];

//! Asks libvirt for the complete list of features that a host can offer, or that a guest has.
//!
//! The host's list is that of `host-model`, and not of `/proc/cpuinfo`. It depends on KVM and QEMU as well, and is what
//! a guest with `host-passthrough` gets.

use crate::native::expanded_cpu;
use belay_config::definition::{GuestCpu, cpu_with_features, host_model};
use belay_proto::cpu::Cpu;
use belay_system::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use virt::connect::Connect;

/// The cache is emptied when it has so many models. A cluster usually has a few.
const MODELS_MAX: usize = 256;

/// The CPU that guests can get with KVM or, on a host without it, with QEMU's emulation.
pub(super) fn of_host(connect: &Connect) -> Option<Cpu> {
    let (hypervisor, capabilities) = ["kvm", "qemu"]
        .into_iter()
        .find_map(|kind| Some((kind, connect.domain_capabilities(None, None, None, Some(kind), 0).ok()?)))?;
    cpu_with_features(&expanded_cpu(connect, hypervisor, &host_model(&capabilities)?)?)
}

/// A cache of the CPU models of guests.
#[derive(Default)]
pub(crate) struct GuestModels(Mutex<BTreeMap<GuestCpu, Arc<Cpu>>>);

impl GuestModels {
    /// The model of a domain with this live XML. `None` if the guest has the CPU of its host, or libvirt cannot tell.
    pub(crate) fn of(&self, connect: &Connect, live: &str) -> Option<Arc<Cpu>> {
        let guest = GuestCpu::read(live)?;
        if let Some(known) = lock(&self.0).get(&guest) {
            return Some(Arc::clone(known));
        }
        let model = Arc::new(cpu_with_features(&expanded_cpu(connect, &guest.hypervisor, &guest.xml)?)?);
        let mut known = lock(&self.0);
        if known.len() >= MODELS_MAX {
            known.clear();
        }
        known.insert(guest, Arc::clone(&model));
        Some(model)
    }
}

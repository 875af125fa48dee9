//! Hosts with an older CPU than the others. Only scenarios have them.
//!
//! A guest has the CPU of the host on which it booted, as with `host-passthrough`, unless its VM has a named model that
//! all hosts can provide.

use crate::sim::Sim;
use belay_proto::NodeId;
use belay_proto::cpu::Cpu;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The guests that have booted on a newer CPU.
#[derive(Debug, Default)]
pub(crate) struct GuestCpus(BTreeSet<String>);

fn cpu(is_old: bool, has_new_qemu: bool) -> Arc<Cpu> {
    let features = [Some("sse2"), (!is_old).then_some("avx2"), (!has_new_qemu).then_some("arch-capabilities")];
    Arc::new(Cpu::new("sim", Some("AMD"), features.into_iter().flatten()))
}

impl Sim {
    /// What the agent reports as the CPU of its host.
    pub(crate) fn cpu_of_host(&self, host: NodeId) -> Option<Arc<Cpu>> {
        let (old_cpus, new_qemus) = (&self.shape.old_cpus, &self.shape.new_qemus);
        let hosts_differ = !old_cpus.is_empty() || !new_qemus.is_empty();
        hosts_differ.then(|| cpu(old_cpus.contains(&host.0), new_qemus.contains(&host.0)))
    }

    /// What the agent reports as the CPU model of a guest.
    pub(crate) fn cpu_model_of(&self, name: &str) -> Option<Arc<Cpu>> {
        self.shape.cpu_models.iter().any(|vm| vm == name).then(|| cpu(true, true))
    }

    pub(crate) fn guest_probes_cpu(&mut self, host: NodeId, name: &str) {
        if self.shape.old_cpus.contains(&host.0) || self.cpu_model_of(name).is_some() {
            self.guest_cpus.0.remove(name);
        } else if !self.shape.old_cpus.is_empty() {
            self.guest_cpus.0.insert(name.to_owned());
        }
    }

    pub(crate) fn check_cpu(&mut self, name: &str, to: NodeId) {
        if self.guest_cpus.0.contains(name) && self.shape.old_cpus.contains(&to.0) {
            self.report_violation("S13", format!("{name} migrates to node{to}, which lacks CPU features of its guest"));
        }
    }
}

//! Tracks the CPU with which a guest has started, so that it migrates only to hosts that have all of it.
//!
//! A guest probes its CPU when it boots, and crashes if a feature disappears later. libvirt compares a named CPU model
//! before each migration, but not `host-passthrough`.
//!
//! A guest has at most the CPU of the host on which it booted. So a record without a [`GuestCpu`] stands for the CPU of
//! the VM's present host, and a cluster of equal hosts stores nothing. The record gets one in two cases:
//!
//! * That assumption is about to become wrong, because the VM migrates to a different CPU or its host reports another.
//! * The host reports that the guest has a named model, which usually fits more hosts.

use super::Services;
use super::managed::ManagedService;
use crate::life::Phase;
use belay_proto::NodeId;
use belay_proto::cpu::Cpu;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The CPU of a running guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuestCpu {
    /// That of the host on which it booted.
    OfHost(Arc<Cpu>),
    /// A named model, which stays the same until QEMU exits.
    Model(Arc<Cpu>),
}

impl GuestCpu {
    pub(crate) fn cpu(&self) -> &Cpu {
        match self {
            Self::OfHost(cpu) | Self::Model(cpu) => cpu,
        }
    }

    pub(crate) fn is_model(&self) -> bool {
        matches!(self, Self::Model(_))
    }
}

impl ManagedService<'_> {
    /// The guest is about to migrate.
    pub(super) fn remember_cpu(&mut self, from: NodeId, to: NodeId) {
        let cpu_of = |host| self.membership.get(host)?.cpu();
        if let Some(own) = cpu_of(from).filter(|own| cpu_of(to).is_none_or(|other| !own.is_like(other))) {
            self.record.guest_cpu.get_or_insert_with(|| GuestCpu::OfHost(own.clone()));
        }
    }

    /// The owner reports the guest's model.
    pub(super) fn note_cpu_model(&mut self, owner: NodeId, model: &Arc<Cpu>) {
        // libvirt lists the features of a model and those of a host in different ways. Without this limit, a guest might
        // seem to need a feature that not even the host on which it is running has.
        let own = self.membership.get(owner).and_then(|node| node.cpu());
        let model = own.map_or_else(|| model.clone(), |own| Arc::new(model.limited_to(own)));
        self.record.guest_cpu = Some(GuestCpu::Model(model));
    }

    /// The guest has rebooted inside its QEMU. With `host-passthrough`, it has found the CPU of its present host.
    pub(super) fn forget_cpu_of_boot(&mut self) {
        self.record.guest_cpu.take_if(|guest| !guest.is_model());
        if let Phase::Migrating { from, to, .. } = self.record.phase {
            self.remember_cpu(from, to);
        }
    }
}

impl Services {
    /// A host reports a different CPU than before, for example after an update of QEMU. Its guests keep the former one.
    pub(in crate::state) fn remember_cpus_on(&mut self, host: NodeId, former: &Arc<Cpu>) {
        let running = self.on(host).filter(|(name, record)| {
            !name.is_resource_group() && record.phase.owner() == Some(host) && record.phase.counts_as_started()
        });
        for name in running.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.change(&name, |record| {
                record.guest_cpu.get_or_insert_with(|| GuestCpu::OfHost(former.clone()));
            });
        }
    }
}

belay_proto::since! {
    enum GuestCpu { V0_4: OfHost(cpu), Model(cpu); }
}

//! VMs and services. The status has both in one list, and texts name only the kinds that they are about.

use belay_proto::ServiceName;
use belay_proto::control::Status;

/// How many there are of each kind. Without any, the words are those for VMs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Kinds {
    vms: usize,
    trees: usize,
}

impl Kinds {
    pub(crate) fn of<'a>(names: impl IntoIterator<Item = &'a ServiceName>) -> Self {
        let mut kinds = Self::default();
        for name in names {
            *if name.is_tree() { &mut kinds.trees } else { &mut kinds.vms } += 1;
        }
        kinds
    }

    pub(crate) fn in_cluster(status: &Status) -> Self {
        Self::of(status.services.iter().map(|service| &service.name))
    }

    pub(crate) fn total(self) -> usize {
        self.vms + self.trees
    }

    /// `VMs`, `services`, or `VMs and services`. For exactly one, `VM` or `service`.
    pub(crate) fn word(self) -> &'static str {
        match (self.vms, self.trees) {
            (1, 0) => "VM",
            (0, 1) => "service",
            _ => self.plural(),
        }
    }

    /// `VMs`, `services`, or `VMs and services`.
    pub(crate) fn plural(self) -> &'static str {
        match (self.vms, self.trees) {
            (_, 0) => "VMs",
            (0, _) => "services",
            _ => "VMs and services",
        }
    }

    /// The same at the beginning of a sentence.
    pub(crate) fn capital(self) -> &'static str {
        if self.vms == 0 && self.trees > 0 { "Services" } else { self.plural() }
    }

    /// `3 VMs and 1 service`.
    pub(crate) fn counted(self) -> String {
        let part = |kinds: Self| format!("{} {}", kinds.total(), kinds.word());
        if self.vms == 0 || self.trees == 0 {
            return part(self);
        }
        format!("{} and {}", part(Self { trees: 0, ..self }), part(Self { vms: 0, ..self }))
    }
}

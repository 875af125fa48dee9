//! VMs and services. The status has both in one list, and texts name only the kinds that they are about.

use crate::ServiceName;
use crate::control::Status;

/// How many there are of each kind. Without any, the words are those for VMs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Kinds {
    vms: usize,
    trees: usize,
}

impl Kinds {
    /// Counts these.
    pub fn of<'a>(names: impl IntoIterator<Item = &'a ServiceName>) -> Self {
        let mut kinds = Self::default();
        names.into_iter().for_each(|name| kinds.add(name));
        kinds
    }

    /// Counts one more.
    pub fn add(&mut self, name: &ServiceName) {
        *if name.is_tree() { &mut self.trees } else { &mut self.vms } += 1;
    }

    /// Counts all that the cluster has.
    #[must_use]
    pub fn in_cluster(status: &Status) -> Self {
        Self::of(status.services.iter().map(|service| &service.name))
    }

    /// Both kinds together.
    #[must_use]
    pub fn total(self) -> usize {
        self.vms + self.trees
    }

    /// `VMs`, `services`, or `VMs and services`. For exactly one, `VM` or `service`.
    #[must_use]
    pub fn word(self) -> &'static str {
        match (self.vms, self.trees) {
            (1, 0) => "VM",
            (0, 1) => "service",
            _ => self.plural(),
        }
    }

    /// `VMs`, `services`, or `VMs and services`.
    #[must_use]
    pub fn plural(self) -> &'static str {
        match (self.vms, self.trees) {
            (_, 0) => "VMs",
            (0, _) => "services",
            _ => "VMs and services",
        }
    }

    /// The same at the beginning of a sentence.
    #[must_use]
    pub fn capital(self) -> &'static str {
        if self.vms == 0 && self.trees > 0 { "Services" } else { self.plural() }
    }

    /// `3 VMs and 1 service`.
    #[must_use]
    pub fn counted(self) -> String {
        let part = |kinds: Self| format!("{} {}", kinds.total(), kinds.word());
        if self.vms == 0 || self.trees == 0 {
            return part(self);
        }
        format!("{} and {}", part(Self { trees: 0, ..self }), part(Self { vms: 0, ..self }))
    }
}

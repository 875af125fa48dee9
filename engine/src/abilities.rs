//! What each kind of service can do and needs. Decisions ask for these abilities, and never for the kind.

use belay_proto::ServiceName;

/// The abilities of a kind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Abilities {
    /// It can move to another host while it runs. So its return to a host is no second outage.
    pub(crate) migrates: bool,
    /// The cluster can adopt one that it did not start.
    pub(crate) adoptable: bool,
    /// A hypervisor runs it and keeps its local state, and an administrator can start it there without Belay.
    pub(crate) needs_hypervisor: bool,
    /// It starts only when its host has a free turn. A kind that may serve the disks of other services cannot wait: the starts
    /// that have the turns may hang until it runs.
    pub(crate) waits_for_turn: bool,
    /// Some of its parts can be stopped while the others run, also after a failed start or stop.
    pub(crate) stops_in_part: bool,
    /// Other services may keep their disks on it. So they stop before it, and do not start while its host is lost.
    pub(crate) serves_storage: bool,
}

const VM: Abilities = Abilities {
    migrates: true,
    adoptable: true,
    needs_hypervisor: true,
    waits_for_turn: true,
    stops_in_part: false,
    serves_storage: false,
};

const TREE: Abilities = Abilities {
    migrates: false,
    adoptable: false,
    needs_hypervisor: false,
    waits_for_turn: false,
    stops_in_part: true,
    serves_storage: true,
};

impl Abilities {
    /// They follow from the name, so a service keeps them when it is removed from the configuration.
    pub(crate) fn of(name: &ServiceName) -> Self {
        match name.kind() {
            ServiceName::TREE => TREE,
            _ => VM,
        }
    }
}

//! An administrator disables a VM, renames it and enables it again, while its last host may lose power. The VM must
//! stay off in between (S7), and must keep its TPM state (S15).

use crate::rng::Rng;
use crate::seed::CONVERGES_WITHIN_MS;
use crate::shape::service_of;
use crate::sim::{Sim, SimEvent, WorldEvent};
use crate::world::definitions::definition;
use belay_proto::entry::{Request, ServiceRequest};
use belay_proto::{ClusterRequest, DefinitionText, NodeId};

const NEW_NAME: &str = "renamed";
const UUID: &str = "be1a0000-0000-4000-8000-ffffffffffff";

impl Sim {
    /// Returns false if an invariant is violated.
    pub(crate) fn rename_a_vm(&mut self, rng: &mut Rng) -> bool {
        if self.shape.keeps_definitions {
            self.try_to_rename(rng);
        }
        self.violation().is_none()
    }

    /// Returns `None` if the chosen VM is not running, or an invariant is violated.
    fn try_to_rename(&mut self, rng: &mut Rng) -> Option<()> {
        let old = rng.pick(&Vec::from_iter(self.shape.vms.iter().map(|vm| vm.name.clone())))?;
        let (vm, new, tpm) = (service_of(&old).ok()?, service_of(NEW_NAME).ok()?, self.running_tpm(&old)?);
        let (_, state) = self.member()?;
        let host = state.service(&vm).filter(|record| !record.frozen)?.phase.owner()?;
        let replaces = state.definition(&vm)?.version;
        self.definitions.uuids.extend([&old, NEW_NAME].map(|name| (name.to_owned(), UUID.to_owned())));
        self.ask_and_settle(host, &ServiceRequest::Disable { service: vm.clone() }.into())?;
        self.ask_and_settle(host, &ClusterRequest::Define { vm, text: with_uuid(&old), replaces }.into())?;

        let replaces = self.conf_version;
        self.rename_in_config(&old);
        if rng.chance(50) {
            self.after(rng.range(200, 500), SimEvent::World(WorldEvent::PowerOff(host, "loses power during a rename")));
        }
        let definitions = [(new.clone(), with_uuid(NEW_NAME))].into();
        self.ask_and_settle(
            host,
            &ClusterRequest::Configure { text: self.conf.clone(), replaces, definitions }.into(),
        )?;
        if self.start_count(NEW_NAME) > 0 {
            self.report_violation("S7", format!("{old} was disabled, and has started under its new name"));
        }
        self.ask_and_settle(host, &ServiceRequest::Enable { service: new, target: None, by_domain: false }.into())?;
        if self.running_tpm(NEW_NAME).is_some_and(|now| now != tpm) {
            self.report_violation("S15", format!("{old} has lost its TPM in the rename"));
        }
        Some(())
    }

    /// Renames the VM in the configuration, including its rules and dependencies, as `belay vm rename` does.
    fn rename_in_config(&mut self, old: &str) {
        let shape = &mut self.shape;
        for vm in shape.vms.iter_mut().chain(shape.services.iter_mut().map(|service| &mut service.policy)) {
            vm.attributes = vm.attributes.replace(&format!("vm:{old}\""), &format!("vm:{NEW_NAME}\""));
            if vm.name == old {
                NEW_NAME.clone_into(&mut vm.name);
            }
        }
        shape.placement = shape.placement.replace(old, NEW_NAME);
        shape.version = self.conf_version + 1;
        (self.conf, self.conf_version) = (shape.conf(), shape.version);
    }

    /// Sends a request and waits for the cluster to converge. Returns `None` if an invariant is violated.
    pub(super) fn ask_and_settle(&mut self, host: NodeId, request: &Request) -> Option<()> {
        self.ask_with_new_id(host, request);
        self.settle(CONVERGES_WITHIN_MS).then_some(())
    }
}

fn with_uuid(name: &str) -> DefinitionText {
    definition(name, 1).replace("</name>", &format!("</name><uuid>{UUID}</uuid>")).into()
}

//! Configurations with resource groups, and what hosts say about those.

use super::super::written::{Dice, file};
use super::EntryGenerator;
use belay_engine::state::State;
use belay_engine::state::membership::record::ReadyFor;
use belay_proto::entry::{EntryPayload, GoneReason, Observation};
use belay_proto::{NodeId, ServiceName};

/// Two services may get the same address, and the last one is no resource. Both give a service a flaw.
const RESOURCES: [&str; 7] = [
    "<ip address=\"10.1.0.1\"/>",
    "<ip address=\"10.1.0.2\" __independent_subtree=\"2\"/>",
    "<fs name=\"f\" device=\"/dev/f\" mountpoint=\"/f\" self_fence=\"1\"/>",
    "<script name=\"s\" file=\"/opt/s\"/>",
    "<script name=\"s\" file=\"/opt/s\" __independent_subtree=\"2\"/>",
    "",
    "<ip address=\"none\"/>",
];

const POLICIES: [&str; 6] =
    ["", "", "recovery=\"relocate\"", "recovery=\"disable\"", "max_restarts=\"1\"", "exclusive=\"1\""];

/// A file of this version. Two of three have services, and a VM that depends on one.
pub(super) fn file_with_resource_groups(dice: &mut Dice<'_>, version: u64) -> String {
    let text = file(dice, version);
    if dice.once_in(3) {
        return text;
    }
    let mut service = |name: &str, more: &str| {
        format!("<service name=\"{name}\" {} {more}>{}</service>", dice.pick(&POLICIES), dice.pick(&RESOURCES))
    };
    let services = service("a", "") + &service("b", "depend=\"service:a\"");
    text.replace("</rm>", &format!("{services}<vm name=\"i\" path=\"/vms\" depend=\"service:a\"/></rm>"))
}

/// With services, a member takes none before it has sent an inventory of each kind.
fn missing_inventory(state: &State) -> Option<(NodeId, EntryPayload)> {
    state.config()?.trees().next()?;
    state.view()?.members.iter().find_map(|member| {
        let record = state.node(member.node).filter(|record| record.in_view())?;
        let kinds = [(ServiceName::RESOURCE_GROUP, ReadyFor::ResourceGroups), (ServiceName::VM, ReadyFor::All)];
        let (kind, _) = kinds.into_iter().find(|(_, services)| !record.readiness(*services).has_reported())?;
        let here = state.services().filter(|(name, it)| name.kind() == kind && it.phase.owner() == Some(member.node));
        let running = here.map(|(name, _)| name.name().to_owned()).collect();
        Some((member.node, EntryPayload::Inventory { kind: kind.to_owned(), boot: member.boot.clone(), running }))
    })
}

impl EntryGenerator<'_, '_> {
    /// A host answers a question about addresses and devices, or says something about a service's resources.
    pub(super) fn about_a_resource_group(&mut self, state: &State) -> (NodeId, EntryPayload) {
        if let Some(inventory) = missing_inventory(state) {
            return inventory;
        }
        let version = match state.config() {
            Some(config) if !self.dice.once_in(8) => config.version,
            _ => 0,
        };
        let asked =
            state.services().find_map(|(name, record)| Some((name.clone(), *record.resource_group.unchecked.first()?)));
        if let Some((service, from)) = asked
            && !self.dice.once_in(8)
        {
            let (epoch, seen) = (self.epoch(state, &service), Observation::Unmanaged { version, found: None });
            return (from, EntryPayload::Observation { service, epoch, seen });
        }
        let running =
            state.services().find(|(name, record)| name.is_resource_group() && record.phase.hosts()[0].is_some());
        let any: ServiceName = self.dice.pick(&["service:a", "service:b", "vm:a"]).parse().unwrap();
        let service = match running {
            Some((name, _)) if !self.dice.once_in(4) => name.clone(),
            _ => any,
        };
        let there = state.service(&service).and_then(|record| record.phase.hosts()[0]);
        let from = match there {
            Some(host) if !self.dice.once_in(8) => host,
            _ => self.node(),
        };
        let seen = match self.dice.below(9) {
            0 | 1 => Observation::ResourceFailed { reason: self.text() },
            2 => Observation::ResourcesTouched { what: self.text(), failed: self.dice.once_in(2) },
            3 | 4 => Observation::ResourcesStopped { ids: (0..self.dice.below(3)).map(|_| self.text()).collect() },
            5 => Observation::Unmanaged { version, found: self.dice.once_in(2).then(|| self.text()) },
            6 => {
                let found = self.dice.once_in(2).then(|| self.text());
                let holds_starts = found.is_some() && state.protocol() >= belay_proto::Protocol::V0_4;
                Observation::UnmanagedProgram { found, holds_starts }
            }
            7 => Observation::LinkIsBack,
            _ => Observation::Gone { why: GoneReason::Died },
        };
        (from, EntryPayload::Observation { epoch: self.epoch(state, &service), service, seen })
    }
}

//! The domain definitions in each host's libvirt, and administrators who change them without telling Belay.
//!
//! Each version of a definition has a number. It is stored as the VM's memory size, so that the driver sees a real
//! difference.

use super::hypervisor::Caller;
use crate::rng::Rng;
use crate::shape::service_of;
use crate::sim::Sim;
use crate::world::vm_executor::done;
use belay_config::definition::VmDefinition;
use belay_engine::life::Phase;
use belay_engine::state::State;
use belay_proto::agent::{AgentEvent, Answer, CallKind, DomainDefinition};
use belay_proto::entry::ClusterRequest;
use belay_proto::{DefinitionText, NodeId, ServiceName};
use std::collections::BTreeMap;

type ByDomain = BTreeMap<(NodeId, String), DefinitionText>;

#[derive(Debug, Default)]
pub(crate) struct Definitions {
    /// The persistent definitions.
    defined: ByDomain,
    /// The live definitions of domains that are running, or have run.
    running: ByDomain,
    /// By the name of the domain. Only VMs that were renamed have one.
    pub(crate) uuids: BTreeMap<String, String>,
    last: u64,
    next_change_ms: u64,
}

/// The definition with this number.
pub(crate) fn definition(name: &str, number: u64) -> DefinitionText {
    format!("<domain><name>{name}</name><memory unit='MiB'>{number}</memory></domain>").into()
}

fn number(text: &str) -> u64 {
    VmDefinition::read(text).ok().and_then(|read| read.size).map_or(0, |size| size.memory_mib)
}

impl Sim {
    pub(crate) fn starts_with(&mut self, host: NodeId, name: &str, text: &DefinitionText) {
        // An administrator may have started it by hand.
        self.definitions.running.entry((host, name.to_owned())).or_insert_with(|| definition(name, 1));
        // libvirt ignores the text if the domain runs already.
        if self.hosts.get(&host).is_some_and(|h| !h.hypervisor.domains.contains_key(name)) {
            self.guest_probes_cpu(host, name);
            self.definitions.running.insert((host, name.to_owned()), text.clone());
            let before = self.definitions.defined.insert((host, name.to_owned()), text.clone());
            let before = before.unwrap_or_else(|| text.clone());
            self.send_agent_event(host, AgentEvent::Replaced { name: name.to_owned(), before, now: text.clone() });
            self.send_agent_event(host, AgentEvent::Redefined { name: name.to_owned() });
        }
    }

    /// An administrator starts a VM under another domain name, on a host without Belay's libvirt hook.
    pub(crate) fn virsh_start_renamed(&mut self, host: NodeId, vm: &str, domain: &str) {
        let uuids = &mut self.definitions.uuids;
        let next = format!("be1a0000-0000-4000-8000-{:012x}", uuids.len());
        let uuid = uuids.entry(vm.to_owned()).or_insert(next).clone();
        uuids.insert(domain.to_owned(), uuid);
        self.virsh_start(host, domain);
    }

    /// Moves a domain's definitions and local state to the target of its migration.
    pub(crate) fn definition_moves(&mut self, from: NodeId, name: &str, to: NodeId) {
        self.local_state_move(from, name, to);
        for kept in [&mut self.definitions.running, &mut self.definitions.defined] {
            if let Some(text) = kept.get(&(from, name.to_owned())).cloned() {
                kept.insert((to, name.to_owned()), text);
            }
        }
        self.definitions.defined.remove(&(from, name.to_owned()));
        for host in [from, to] {
            self.send_agent_event(host, AgentEvent::Redefined { name: name.to_owned() });
        }
    }

    pub(crate) fn call_about_definition(&mut self, host: NodeId, what: &CallKind, caller: &Caller) {
        let answer = match what {
            CallKind::Define { name, replaces: Some(expected), .. }
                if self.definitions.defined.get(&(host, name.clone())).is_some_and(|now| now != expected) =>
            {
                Answer::Definition(self.definition_on(host, name))
            }
            CallKind::Define { name, xml, .. } => {
                self.definitions.defined.insert((host, name.clone()), xml.clone());
                let (before, now) = (xml.clone(), xml.clone());
                self.send_agent_event(host, AgentEvent::Replaced { name: name.clone(), before, now });
                self.send_agent_event(host, AgentEvent::Redefined { name: name.clone() });
                Answer::Defined
            }
            CallKind::Undefine { name, lists } => {
                if *lists {
                    self.forget_snapshots(host, name);
                }
                self.definitions.defined.remove(&(host, name.clone()));
                self.send_agent_event(host, AgentEvent::Redefined { name: name.clone() });
                Answer::Undefined
            }
            CallKind::Rename { name, former, .. } => {
                if let Some(text) = self.definitions.defined.remove(&(host, former.clone())) {
                    self.definitions.defined.insert((host, name.clone()), text.replace(former, name).into());
                    self.local_state_rename(host, former, name);
                    self.send_agent_event(host, AgentEvent::Redefined { name: name.clone() });
                }
                Answer::Renamed
            }
            CallKind::Definition { name } => Answer::Definition(self.definition_on(host, name)),
            _ => return,
        };
        self.reply(host, 5, caller, done(answer));
    }

    fn definition_on(&self, host: NodeId, name: &str) -> DomainDefinition {
        let key = (host, name.to_owned());
        let runs = self.hosts.get(&host).is_some_and(|h| h.hypervisor.domains.contains_key(name));
        let running = if runs { self.definitions.running.get(&key).cloned() } else { None };
        DomainDefinition {
            persistent: self.definitions.defined.get(&key).cloned(),
            running,
            cpu: self.cpu_model_of(name),
            snapshots: u32::from(self.has_snapshots(host, name)),
            ..DomainDefinition::default()
        }
    }

    /// After connecting to libvirt, the agent reports all defined domains.
    pub(crate) fn name_defined_domains(&mut self, host: NodeId) {
        let here = self.definitions.defined.keys().filter(|(on, _)| *on == host);
        for name in here.map(|(_, name)| name.clone()).collect::<Vec<_>>() {
            self.send_agent_event(host, AgentEvent::Redefined { name });
        }
    }

    /// At random intervals, an administrator gives the cluster a new definition, edits one directly in libvirt, or
    /// adopts or reverts such edits.
    pub(crate) fn change_definitions(&mut self, rng: &mut Rng) {
        if self.now < self.definitions.next_change_ms {
            return;
        }
        self.definitions.next_change_ms = self.now + rng.range(500, 20_000);
        let ids = self.ids();
        let names: Vec<String> = self.shape.vms.iter().map(|vm| vm.name.clone()).collect();
        let (Some(name), Some(host)) = (rng.pick(&names), rng.pick(&ids)) else { return };
        self.definitions.last += 1;
        let text = definition(&name, 10 + self.definitions.last);
        let key = (host, name.clone());
        match rng.range(0, 9) {
            0..=3 => return self.define_through(host, &name, text),
            4 | 5 => drop(self.definitions.defined.insert(key, text)),
            6 | 7 if self.definitions.running.contains_key(&key) => drop(self.definitions.running.insert(key, text)),
            _ => return self.decide_about_definitions(host, rng.chance(50)),
        }
        self.trace.fault(self.now, &format!("{name} is changed in libvirt on node{host}"));
        self.send_agent_event(host, AgentEvent::Redefined { name });
    }

    fn define_through(&mut self, host: NodeId, name: &str, text: DefinitionText) {
        let (Some(state), Ok(vm)) = (self.state_on(host), service_of(name)) else { return };
        let replaces = state.definition(&vm).map_or(0, |definition| definition.version);
        self.ask_with_new_id(host, &ClusterRequest::Define { vm, text, replaces }.into());
    }

    fn state_on(&self, host: NodeId) -> Option<&State> {
        self.daemon(host).map(|daemon| &daemon.node).filter(|node| node.quorate()).map(|node| node.state())
    }

    /// Adopts or reverts all edits that were made in libvirt, and gives the cluster the definitions that it lacks.
    pub(crate) fn decide_about_definitions(&mut self, through: NodeId, adopt: bool) {
        let names: Vec<String> = self.shape.vms.iter().map(|vm| vm.name.clone()).collect();
        for name in names {
            let (Some(state), Ok(vm)) = (self.state_on(through), service_of(&name)) else { return };
            let known = state.definition(&vm).cloned().unwrap_or_default();
            let found = known.undecided().next().map(|(_, found)| found.text.clone());
            match (known.text, found) {
                (None, found) => self.define_through(through, &name, found.unwrap_or_else(|| definition(&name, 1))),
                (Some(_), Some(found)) if adopt => self.define_through(through, &name, found),
                (Some(_), Some(_)) => {
                    self.ask_with_new_id(through, &ClusterRequest::RevertDefinition { vm }.into());
                }
                (Some(_), None) => {}
            }
        }
    }

    /// After the faults, reverts the remaining edits, whenever no other request is pending.
    pub(crate) fn settle_definitions(&mut self) {
        let open = self.facts.requests.values().any(|asked| asked.answer.is_none());
        let host = self.ids().into_iter().find(|host| self.state_on(*host).is_some());
        if self.shape.keeps_definitions
            && !open
            && let Some(host) = host
        {
            self.decide_about_definitions(host, false);
        }
    }

    /// What keeps the definitions from having converged.
    pub(crate) fn definitions_not_converged(&self, state: &State) -> Option<String> {
        self.shape.vms.iter().find_map(|vm| {
            let service = service_of(&vm.name).ok()?;
            let Some(own) = state.definition(&service).filter(|own| own.text.is_some()) else {
                return Some(format!("the cluster has no definition of {service}"));
            };
            if let Some((host, _)) = own.undecided().next() {
                return Some(format!("nobody has decided about {service} on node{host}"));
            }
            let record = state.service(&service)?;
            let defined = |host: &NodeId| {
                let defines = self.definitions.defined.contains_key(&(*host, vm.name.clone()));
                // A leftover definition may stay if it has snapshots, of which this host may have the only list.
                let lists = self.has_snapshots(*host, &vm.name)
                    && record.host_history.snapshots_on.is_none_or(|newest| newest == *host);
                let has_it = record.host_history.ran_on == Some(*host) || record.phase.may_run_on(*host);
                // No program can undefine a running domain safely, because libvirt then deletes its TPM when it ends.
                let runs = self.hosts.get(host).is_some_and(|it| it.hypervisor.domains.contains_key(vm.name.as_str()));
                defines && !lists && !has_it && !runs && !self.broken.contains_key(host)
            };
            if let Some(host) = self.hosts.keys().find(|host| defined(host)) {
                return Some(format!("libvirt on node{host} still defines {service}"));
            }
            self.runs_with_another(state, &service, &vm.name)
        })
    }

    /// Describes a running VM whose definition the state does not know: it is neither the active one, nor the one that
    /// the VM started with, nor an edit that was found on its host.
    fn runs_with_another(&self, state: &State, service: &ServiceName, name: &str) -> Option<String> {
        let (own, record) = (state.definition(service)?, state.service(service)?);
        let here = |owner: &NodeId| self.places(name) == [owner.0] && !self.broken.contains_key(owner);
        let owner = record.phase.owner().filter(here)?;
        // A host does not compare definitions while the VM is migrating, which lasts as long as the other host is
        // broken.
        if record.phase != (Phase::Started { owner }) {
            return None;
        }
        let running = self.definitions.running.get(&(owner, name.to_owned()))?;
        let known = [own.text.as_ref(), record.started_with.as_ref(), own.found.get(&owner).map(|found| &found.text)];
        let same = |text: &&DefinitionText| number(text) == number(running);
        (!known.iter().flatten().any(same))
            .then(|| format!("{service} runs with definition {}, and the state knows {known:?}", number(running)))
    }
}

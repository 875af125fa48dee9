//! The top level of the resource driver: sends the configuration to the agent, routes its answers, and reviews every
//! resource group after each event.

use super::link::AgentConnection;
use super::service::{Facts, Output, Purpose, Service, Topic};
use super::work::Task;
use super::{ResourceAction, ResourceEvent};
use crate::Moment;
use crate::vm::shorten;
use belay_engine::work::Assignments;
use belay_proto::entry::{EntryPayload, Observation};
use belay_proto::resources::{Answer, Message, Order, Presence};
use belay_proto::tree::ResourceGroup;
use belay_proto::{BootId, ServiceName, ServiceState};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The delay before retrying a call that was not carried out, usually for lack of quorum.
const AGAIN_AFTER: Duration = Duration::from_millis(200);

/// Carries out one host's work on resource groups.
#[derive(Debug)]
pub struct ResourceDriver {
    boot: BootId,
    assignments: Assignments,
    tasks: BTreeMap<ServiceName, Task>,
    /// The resource groups that were last sent to the agent.
    watched: BTreeMap<String, ResourceGroup>,
    link: AgentConnection,
    /// The services with a running order that predates `watched`. Such an order may still add an address that the new
    /// configuration gives to another service.
    stale_orders: BTreeSet<String>,
    /// Whether `stale_orders` still lacks the orders that only the agent knows about. They are added when it answers
    /// `Watch`.
    awaits_stale_orders: bool,
    services: BTreeMap<ServiceName, Service>,
    /// The value of `inventory_wanted` that was answered last.
    answered_inventory: Option<u64>,
    /// The last report of whether the agent is dead, kept until the cluster state shows it.
    told_dead: Option<bool>,
    out: Output,
}

impl ResourceDriver {
    /// Creates a driver. It needs no agent until the configuration has a resource group.
    #[must_use]
    pub fn new(boot: BootId) -> Self {
        let (assignments, tasks, watched, link, stale_orders, services, out) = Default::default();
        Self {
            boot,
            assignments,
            tasks,
            watched,
            link,
            stale_orders,
            awaits_stale_orders: false,
            services,
            answered_inventory: None,
            told_dead: None,
            out,
        }
    }

    /// Handles an event. Returns the actions in order.
    pub fn step(&mut self, now: Moment, event: ResourceEvent) -> Vec<ResourceAction> {
        match event {
            ResourceEvent::Assigned(assignments) => self.assign(now, assignments),
            ResourceEvent::Said(Message::Hello { .. }) => {
                // Send a new inventory after a long outage. It makes the cluster retry the stops that failed for lack
                // of an agent.
                if matches!(self.link, AgentConnection::Down { records: Some(_), .. }) {
                    self.answered_inventory = None;
                }
                self.drop_calls();
                self.link = AgentConnection::Up { conditions: BTreeMap::new(), watch: None };
                self.mark_orders_stale_and_watch();
            }
            ResourceEvent::Said(Message::Condition { name, condition }) => {
                if let AgentConnection::Up { conditions, .. } = &mut self.link {
                    conditions.insert(name, condition);
                }
            }
            ResourceEvent::Said(Message::Answer { id, answer }) => self.answered(now, id, answer),
            ResourceEvent::NotQuorate(id) => self.answered(now, id, Answer::Late),
            ResourceEvent::Down { reason, records } => {
                self.drop_calls();
                self.link.lost(now, reason, records);
            }
            ResourceEvent::Woken => {}
        }
        self.track_stale_orders();
        self.review_agent(now);
        self.review(now);
        self.report_inventory();
        std::mem::take(&mut self.out.actions)
    }

    /// When to send the next [`ResourceEvent::Woken`].
    #[must_use]
    pub fn wake_at(&self) -> Option<Moment> {
        self.services.values().flat_map(|service| [service.not_before, service.change_pause]).flatten().min()
    }

    fn assign(&mut self, now: Moment, assignments: Assignments) {
        let before = std::mem::replace(&mut self.assignments, assignments);
        let Assignments { work, hands_over, .. } = &self.assignments;
        let tasks: BTreeMap<_, _> = work.iter().filter_map(|work| Task::of(work, *hands_over)).collect();
        for (name, service) in &mut self.services {
            // New work is not delayed by the backoff of an earlier call or recovery.
            if tasks.get(name).map(Task::job) != self.tasks.get(name).map(Task::job) {
                service.not_before = None;
            }
        }
        self.tasks = tasks;
        if self.assignments.inventory_wanted != before.inventory_wanted {
            // A new quorate term has begun. Reports that were made without quorum were dropped, so send everything
            // again.
            (self.answered_inventory, self.told_dead) = (None, None);
            self.services.values_mut().for_each(|service| service.reported.clear());
        }
        if self.assignments.resource_groups == before.resource_groups {
            return;
        }
        let configured = self.assignments.resource_groups.iter().flat_map(|groups| groups.config.trees());
        let groups: BTreeMap<_, _> = configured.map(|(name, tree)| (name.name().to_owned(), tree.clone())).collect();
        self.services.retain(|name, _| groups.contains_key(name.name()));
        if matches!(self.link, AgentConnection::Unused) {
            self.link.lost(now, "it has not answered yet".to_owned(), None);
            self.out.actions.push(ResourceAction::Connect);
        }
        if groups != self.watched {
            self.watched = groups;
            self.mark_orders_stale_and_watch();
        }
    }

    fn mark_orders_stale_and_watch(&mut self) {
        let asking = self.services.iter().filter(|(_, service)| service.call.is_some());
        self.stale_orders.extend(asking.map(|(name, _)| name.name().to_owned()));
        self.awaits_stale_orders = true;
        self.send_watch();
    }

    /// Tracks the orders in `stale_orders`. When the last one has finished, the agent is told to scan addresses and
    /// mounts again, to find any that those orders have added.
    fn track_stale_orders(&mut self) {
        if !matches!(self.link, AgentConnection::Up { watch: None, .. }) {
            return;
        }
        if std::mem::take(&mut self.awaits_stale_orders) {
            self.stale_orders.extend(self.link.busy().cloned());
        }
        if self.stale_orders.is_empty() {
            return;
        }
        let asking = self.services.iter().filter(|(_, service)| service.call.is_some()).map(|(name, _)| name.name());
        let under_way: BTreeSet<&str> = asking.chain(self.link.busy().map(String::as_str)).collect();
        self.stale_orders.retain(|name| under_way.contains(name.as_str()));
        if self.stale_orders.is_empty() {
            self.send_watch();
        }
    }

    fn send_watch(&mut self) {
        if let AgentConnection::Up { watch, .. } = &mut self.link {
            *watch = Some(self.out.call(Order::Watch { trees: self.watched.clone() }));
        }
    }

    /// Forgets the pending calls when a connection ends. The agent keeps carrying out their orders, and the results
    /// show in the conditions that it sends after reconnecting.
    fn drop_calls(&mut self) {
        for service in self.services.values_mut() {
            service.interruptions += u32::from(matches!(service.call.take(), Some((_, Purpose::Work(_)))));
        }
    }

    fn answered(&mut self, now: Moment, id: u64, answer: Answer) {
        if let AgentConnection::Up { watch, .. } = &mut self.link {
            watch.take_if(|call| *call == id);
        }
        let is_asking = |service: &Service| service.call.as_ref().is_some_and(|(call, _)| *call == id);
        let Some((name, service)) = self.services.iter_mut().find(|(_, service)| is_asking(service)) else { return };
        let Some(((_, purpose), presence)) = service.call.take().zip(self.link.presence(name.name())) else { return };
        match (purpose, answer) {
            (_, Answer::Late) => service.not_before = Some(now + AGAIN_AFTER),
            (Purpose::Work(job), answer) => {
                if let (Answer::Failed(reason), Presence::Absent) = (&answer, presence)
                    && let Some(assigned) = self.assignments.services.get(name)
                    && assigned.state == ServiceState::Stopping
                    && assigned.tree.as_ref().is_some_and(|tree| tree.is_tested)
                {
                    self.out.observe(assigned, Observation::UncleanStop { reason: shorten(reason.clone()) });
                }
                service.work_answered(now, (name, job), (answer, presence), &mut self.out);
            }
            (purpose, answer) => {
                if matches!(answer, Answer::Failed(_)) {
                    service.not_before = Some(now + AGAIN_AFTER);
                }
                let seen = service.supervision_answered(now, self.watched.get(name.name()), purpose, answer);
                if let Some((assigned, seen)) = self.assignments.services.get(name).zip(seen) {
                    self.out.observe(assigned, seen);
                }
            }
        }
    }

    /// Reports whether the agent is dead. This must precede the inventory, which would otherwise make the host look
    /// ready for resource groups for a moment.
    fn review_agent(&mut self, now: Moment) {
        let shown = self.assignments.resource_groups.as_ref().map(|groups| groups.agent_is_dead);
        let Some((shown, is_dead)) = shown.zip(self.link.is_dead(now)) else { return };
        if is_dead == shown && self.told_dead.is_none_or(|told| told == is_dead) {
            self.told_dead = None;
        } else if self.told_dead.replace(is_dead) != Some(is_dead) {
            self.out.report(EntryPayload::ResourceAgent { is_dead });
        }
    }

    fn review(&mut self, now: Moment) {
        for service in self.services.values_mut() {
            service.not_before.take_if(|at| *at <= now);
            service.change_pause.take_if(|at| *at <= now);
        }
        let Some(groups) = &self.assignments.resource_groups else { return };
        let (version, settled, out) = (groups.config.version, groups.settled, &mut self.out);
        for (name, tree) in groups.config.trees() {
            let Some((assigned, view)) = self.assignments.services.get(name).zip(self.link.view(name.name())) else {
                continue;
            };
            let Some(state) = &assigned.tree else { continue };
            let facts = Facts { now, assigned, state, tree, version, settled, view };
            let (service, task) = (self.services.entry(name.clone()).or_default(), self.tasks.get(name));
            // Report a stray copy first, because the next report may allow the service to start elsewhere.
            if task.is_none() && service.call.is_none() {
                service.review_copy(facts, out);
            }
            let has_withdrawn_order = task.is_none() && service.call.is_some() && !assigned.mine;
            service.review_unmanaged(facts, has_withdrawn_order || !self.stale_orders.is_empty(), out);
            service.review_host(facts, out);
            match task {
                _ if service.call.is_some() || service.not_before.is_some() => {}
                Some(task) => service.work(facts, task, out),
                None => service.supervise(facts, out),
            }
        }
    }

    fn report_inventory(&mut self) {
        let wanted = self.assignments.inventory_wanted;
        if wanted.is_none() || wanted == self.answered_inventory || self.assignments.resource_groups.is_none() {
            return;
        }
        if let Some(running) = self.link.inventory() {
            self.answered_inventory = wanted;
            self.out.report(EntryPayload::Inventory {
                kind: ServiceName::RESOURCE_GROUP.to_owned(),
                boot: self.boot.clone(),
                running,
            });
            // An inventory clears the alarm about a missing agent or about checks that cannot be launched, so repeat
            // those observations if they still hold.
            for (name, service) in &self.services {
                let told = service.reported.get(&Topic::Agent).or_else(|| service.reported.get(&Topic::Unchecked));
                if let Some((epoch, seen)) = told.cloned() {
                    self.out.report(EntryPayload::Observation { service: name.clone(), epoch, seen });
                }
            }
        }
    }
}

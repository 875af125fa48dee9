//! Stands in for `daemon/src/executor/fence` and the fence agents. Agents take time, fail or hang, and may power a host
//! off long after they have reported a failure.

use crate::chaos::lasting::LastingFault;
use crate::scenario::rules::Outcome;
use crate::sim::{DaemonEvent, Sim, SimEvent, WorldEvent};
use crate::world::storage::is_about_storage;
use belay_driver::Moment;
use belay_driver::fence::{FenceAction, FenceDriver, FenceEvent, Purpose, Run, RunEnd, RunId, Settings, wanted};
use belay_engine::work::Assignments;
use belay_proto::NodeId;
use belay_proto::fence_fault::DeviceFault;
use std::collections::BTreeSet;
use std::time::Duration;

/// The agents' answer to `-o metadata`.
const METADATA: &str = r#"<resource-agent name="fence_sim"><parameters><parameter name="action">
<content type="string" default="reboot"/></parameter></parameters></resource-agent>"#;

#[derive(Debug)]
pub(crate) struct FenceExecutor {
    driver: FenceDriver,
    wakes_at: Option<u64>,
    runs: BTreeSet<RunId>,
}

impl Default for FenceExecutor {
    fn default() -> Self {
        // The real limit is longer, since power switches may be slow.
        let settings = Settings { time_limit: Duration::from_secs(10), ..Settings::default() };
        Self { driver: FenceDriver::new(settings), wakes_at: None, runs: BTreeSet::new() }
    }
}

#[derive(Debug)]
pub(crate) enum FenceExecutorEvent {
    /// The driver's timer has expired.
    Woken {
        at: u64,
    },
    /// An agent exits. Later events of this kind for the same run are ignored.
    Ends {
        run: RunId,
        how: RunEnd,
    },
    /// An agent switches its victim off, unless the driver stopped it before.
    PowersOff {
        run: RunId,
        victim: NodeId,
    },
    /// An agent closes the port to its victim's storage.
    CutsOff {
        run: RunId,
        victim: NodeId,
    },
    /// An agent opens that port again.
    OpensStorage {
        run: RunId,
        host: NodeId,
    },
    /// An agent reads whether its victim is off.
    ReadsStatus {
        run: RunId,
        victim: NodeId,
        of_storage: bool,
    },
    SwitchesOn {
        run: RunId,
        victim: NodeId,
    },
}

impl Sim {
    pub(crate) fn assign_fencing(&mut self, host: NodeId, assignments: &Assignments) {
        self.drive_fencing(host, FenceEvent::Wanted(wanted(assignments)));
        self.drive_fencing(host, FenceEvent::Devices(assignments.devices.clone()));
    }

    /// The host that the fence device of this one really switches.
    pub(crate) fn wired_to(&self, host: NodeId) -> NodeId {
        self.wrong_cables.get(&host).copied().unwrap_or(host)
    }

    pub(crate) fn swap_devices(&mut self, one: NodeId, other: NodeId) {
        self.wrong_cables.extend([(one, self.wired_to(other)), (other, self.wired_to(one))]);
    }

    fn fence_after(&mut self, host: NodeId, delay: u64, event: FenceExecutorEvent) {
        self.daemon_after(host, delay, DaemonEvent::Fence(Box::new(event)));
    }

    pub(crate) fn fence_event(&mut self, host: NodeId, event: FenceExecutorEvent) {
        let Some(fence_executor) = self.daemon_mut(host).map(|daemon| &mut daemon.fence_executor) else { return };
        match event {
            FenceExecutorEvent::Woken { at } if fence_executor.wakes_at == Some(at) => {
                fence_executor.wakes_at = None;
                self.drive_fencing(host, FenceEvent::Woken);
            }
            FenceExecutorEvent::Ends { run, how } if fence_executor.runs.remove(&run) => {
                self.drive_fencing(host, FenceEvent::Ended { run, how });
            }
            FenceExecutorEvent::PowersOff { run, victim } if fence_executor.runs.contains(&run) => {
                self.off_is_carried_out(victim);
                let victim = self.wired_to(victim);
                // The standard agents say when they had nothing to switch, and so do those of scenarios. The agents of
                // random seeds stand for the others, which only report success.
                let says_so = self.shape.conf_text.is_some() && self.hosts.get(&victim).is_some_and(|h| !h.powered);
                self.power_off(victim, "is fenced");
                self.facts.fenced_at.insert(victim, self.now);
                self.facts.proven_off(victim);
                let how = if says_so { RunEnd::FoundOff } else { succeeded("") };
                self.fence_after(host, 0, FenceExecutorEvent::Ends { run, how });
            }
            FenceExecutorEvent::CutsOff { run, victim } if fence_executor.runs.contains(&run) => {
                self.cut_off(victim);
                self.fence_after(host, 0, FenceExecutorEvent::Ends { run, how: succeeded("") });
            }
            FenceExecutorEvent::OpensStorage { run, host: opened } if fence_executor.runs.contains(&run) => {
                self.open_storage(opened);
                self.fence_after(host, 0, FenceExecutorEvent::Ends { run, how: succeeded("") });
            }
            FenceExecutorEvent::ReadsStatus { run, victim, of_storage } if fence_executor.runs.contains(&run) => {
                let victim = self.wired_to(victim);
                let off =
                    self.hosts.get(&victim).is_some_and(|h| if of_storage { h.is_fabric_fenced } else { !h.powered });
                if off {
                    self.facts.proven_off(victim);
                }
                let how = if off { RunEnd::FoundOff } else { succeeded("") };
                self.fence_after(host, 0, FenceExecutorEvent::Ends { run, how });
            }
            FenceExecutorEvent::SwitchesOn { run, victim } if fence_executor.runs.contains(&run) => {
                let boots = self.rng.range(5000, 30_000);
                self.after(boots, SimEvent::World(WorldEvent::PowerOn(self.wired_to(victim))));
                self.fence_after(host, 0, FenceExecutorEvent::Ends { run, how: succeeded("") });
            }
            _ => {}
        }
    }

    /// Passes an event to the driver and carries out its actions.
    fn drive_fencing(&mut self, host: NodeId, event: FenceEvent) {
        let now = self.now;
        let Some(daemon) = self.daemon_mut(host) else { return };
        let run_id = daemon.run_id;
        let actions = daemon.fence_executor.driver.step(Moment(now), event);
        for action in actions {
            if self.daemon(host).is_none_or(|daemon| daemon.run_id != run_id) {
                return;
            }
            match action {
                FenceAction::Run(run) => self.run_fence_agent(host, run),
                FenceAction::Stop(run) => {
                    let delay = self.rng.range(5, 1000);
                    self.fence_after(host, delay, FenceExecutorEvent::Ends { run, how: RunEnd::Cancelled });
                }
                FenceAction::Report(what) => self.report(host, what),
                FenceAction::Log { text, .. } => self.trace.note(self.now, host, || text),
            }
        }
        let Some(fence_executor) = self.daemon_mut(host).map(|daemon| &mut daemon.fence_executor) else { return };
        let Some(at) = fence_executor.driver.wake_at().map(|at| at.0.max(now)) else { return };
        if fence_executor.wakes_at.is_none_or(|earlier| at < earlier) {
            fence_executor.wakes_at = Some(at);
            self.fence_after(host, at - now, FenceExecutorEvent::Woken { at });
        }
    }

    fn run_fence_agent(&mut self, host: NodeId, run: Run) {
        let may_act = self.may_act(host);
        let Some(fence_executor) = self.daemon_mut(host).map(|daemon| &mut daemon.fence_executor) else { return };
        fence_executor.runs.insert(run.id);
        let id = run.id;
        if run.needs_quorum && !may_act {
            return self.fence_after(host, 0, FenceExecutorEvent::Ends { run: id, how: RunEnd::NotQuorate });
        }
        if let Purpose::Status { device } | Purpose::Fence { device, .. } | Purpose::SwitchOn { device } = &run.purpose
            && device.starts_with("bmc")
            && self.bmcs.dead.contains(&self.wired_to(run.victim))
        {
            // A dead BMC does not refuse the connection, so the agent runs into its timeout.
            return self.times_out(host, &run);
        }
        let now = self.now;
        if run.purpose != Purpose::Metadata && self.bmcs.accounts.get_mut(&run.victim).is_some_and(|it| !it.log_in(now))
        {
            self.trace.note(now, host, || format!("fails to log in to the BMC of node{}", run.victim));
            let how = RunEnd::Failed { why: "the login has failed".to_owned(), fault: Some(DeviceFault::Refused) };
            let takes = self.rng.range(300, 3000);
            return self.fence_after(host, takes, FenceExecutorEvent::Ends { run: id, how });
        }
        match run.purpose {
            Purpose::Metadata => {
                let delay = self.rng.range(5, 40);
                let fails = self.rng.chance(self.failure_rates.fence_fails / 4);
                let how = if fails { failed("it ended with exit status 1") } else { succeeded(METADATA) };
                self.fence_after(host, delay, FenceExecutorEvent::Ends { run: id, how });
            }
            Purpose::Status { .. } => self.asks_for_status(host, &run),
            Purpose::Fence { .. } => self.fences(host, &run),
            Purpose::SwitchOn { .. } => self.switches_on(host, &run),
            Purpose::Unfence { .. } => self.unfences(host, &run),
        }
    }

    /// What a scenario or a lasting fault prescribes.
    fn outcome_of_fencing(&self, victim: NodeId, by: NodeId) -> Option<Outcome> {
        let is_dead = self.broken.get(&victim) == Some(&LastingFault::PowerAndDevice);
        is_dead.then_some(Outcome::Fails).or_else(|| self.rules.of_fencing(victim, by))
    }

    fn times_out(&mut self, host: NodeId, run: &Run) {
        let within = u64::try_from(run.within.as_millis()).unwrap_or(u64::MAX);
        let how = failed("it had not ended in time");
        self.fence_after(host, within, FenceExecutorEvent::Ends { run: run.id, how });
    }

    fn asks_for_status(&mut self, host: NodeId, run: &Run) {
        let query = self.rules.of_query(run.victim, host);
        let slow = match query {
            Some(Outcome::Takes(ms)) if Duration::from_millis(ms) < run.within => ms,
            Some(Outcome::Takes(_) | Outcome::Hangs) => return self.times_out(host, run),
            _ => 0,
        };
        let broken = match query.or_else(|| self.outcome_of_fencing(run.victim, host)) {
            Some(outcome) => matches!(outcome, Outcome::Fails | Outcome::Hangs),
            None => self.rng.chance(self.failure_rates.fence_fails),
        };
        let event = if broken {
            FenceExecutorEvent::Ends { run: run.id, how: failed("the BMC does not answer") }
        } else {
            FenceExecutorEvent::ReadsStatus { run: run.id, victim: run.victim, of_storage: is_about_storage(run) }
        };
        let takes = self.rng.range(20, 300) + slow;
        self.fence_after(host, takes, event);
    }

    fn switches_on(&mut self, host: NodeId, run: &Run) {
        let (id, victim) = (run.id, run.victim);
        self.check_switching_on(host, victim);
        let mut takes = self.rng.range(300, 2000);
        let fails = match self.rules.of_switching_on(victim, host) {
            // In a scenario a host boots only when the file says so.
            None if self.shape.conf_text.is_some() => {
                return self.fence_after(host, takes, FenceExecutorEvent::Ends { run: id, how: succeeded("") });
            }
            None => self.rng.chance(self.failure_rates.stays_off),
            Some(Outcome::Takes(ms)) => {
                takes = ms;
                false
            }
            Some(Outcome::Hangs) => {
                return self.times_out(host, run);
            }
            Some(outcome) => outcome == Outcome::Fails,
        };
        let event = if fails {
            FenceExecutorEvent::Ends { run: id, how: failed("the BMC does not answer") }
        } else {
            FenceExecutorEvent::SwitchesOn { run: id, victim }
        };
        self.fence_after(host, takes, event);
    }

    fn fences(&mut self, host: NodeId, run: &Run) {
        let (id, victim) = (run.id, run.victim);
        self.check_fencing(host, victim);
        let slow = if self.rng.chance(self.failure_rates.fence_slow) { self.rng.range(3000, 25_000) } else { 0 };
        let mut takes = self.rng.range(150, 2500) + slow;
        let outcome = self.outcome_of_fencing(victim, host);
        if let Some(Outcome::Takes(ms) | Outcome::SwitchesLate(ms)) = outcome {
            takes = ms;
        }
        // An agent reads the status before it switches anything.
        if let Some(Outcome::Takes(ms)) = self.rules.of_query(victim, host) {
            takes += ms;
        }
        // If the driver could not read the agent's metadata, it passes no `action=off`, and the agent reboots the host.
        let cycles = !run.arguments.iter().any(|(key, value)| key == "action" && value == "off");
        if cycles && !self.rng.chance(self.failure_rates.stays_off) {
            let boots = self.rng.range(5000, 30_000);
            self.after(takes + boots, SimEvent::World(WorldEvent::PowerOn(victim)));
        }
        if outcome == Some(Outcome::Fails) || outcome.is_none() && self.rng.chance(self.failure_rates.fence_fails) {
            return self.fence_after(
                host,
                takes,
                FenceExecutorEvent::Ends { run: id, how: failed("the BMC does not answer") },
            );
        }
        let may_be_late = outcome.is_none() && !is_about_storage(run);
        if outcome == Some(Outcome::Hangs) || outcome.is_none() && self.rng.chance(self.failure_rates.fence_hangs) {
            if may_be_late && self.rng.chance(40) {
                let late = self.rng.range(1000, 8000);
                self.after(late, SimEvent::World(WorldEvent::PowerOff(victim, "is fenced by an agent that hung")));
            }
            return self.times_out(host, run);
        }
        if may_be_late && self.rng.chance(self.failure_rates.fence_late) {
            let late = takes + self.rng.range(500, 40_000);
            self.after(late, SimEvent::World(WorldEvent::PowerOff(victim, "is fenced by an agent that had given up")));
            return self.fence_after(
                host,
                takes,
                FenceExecutorEvent::Ends { run: id, how: failed("the BMC does not answer") },
            );
        }
        let event = if outcome == Some(Outcome::ReportsSuccess) {
            FenceExecutorEvent::Ends { run: id, how: succeeded("") }
        } else if is_about_storage(run) {
            FenceExecutorEvent::CutsOff { run: id, victim }
        } else {
            // Half of the slow devices are slow to switch, and the others are slow to take the command.
            if slow % 2 == 1 || matches!(outcome, Some(Outcome::SwitchesLate(_))) {
                self.accept_off(victim, takes);
            }
            FenceExecutorEvent::PowersOff { run: id, victim }
        };
        self.fence_after(host, takes, event);
    }

    fn unfences(&mut self, host: NodeId, run: &Run) {
        if run.victim != host {
            self.report_violation("unfencing", format!("node{host} opens the storage of node{}", run.victim));
        }
        let (takes, event) = match self.rules.of_switching_on(host, host) {
            Some(Outcome::Fails) => (500, FenceExecutorEvent::Ends { run: run.id, how: failed("the switch is busy") }),
            Some(Outcome::Takes(ms)) => (ms, FenceExecutorEvent::OpensStorage { run: run.id, host }),
            _ => (500, FenceExecutorEvent::OpensStorage { run: run.id, host }),
        };
        self.fence_after(host, takes, event);
    }
}

fn succeeded(output: &str) -> RunEnd {
    RunEnd::Succeeded { output: output.to_owned() }
}

fn failed(why: &str) -> RunEnd {
    RunEnd::Failed { why: why.to_owned(), fault: Some(DeviceFault::Silent) }
}

//! A replacement for the libvirt agent (`agents/PROTOCOL.md`) that answers at once. Its domains are lines in the
//! ledger, so they outlive it as real ones do.

use super::ledger::{Ledger, Line, own_host};
use super::workload;
use anyhow::Result;
use belay_demo::layout::Run;
use belay_proto::agent::{
    AGENT_VERSION, AgentEvent, AgentLine, Answer, Call, CallKind, Domain, DomainDefinition, DomainState, Fault,
    FaultKind, Objections, Witness,
};
use belay_proto::entry::GoneReason;
use belay_proto::facts::Size;
use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;

struct Agent {
    run: Run,
    host: u32,
    ledger: Ledger,
    domains: BTreeMap<String, Size>,
}

pub(super) fn run() -> Result<ExitCode> {
    let (run, host) = own_host()?;
    let mut ledger = Ledger::open(&run)?;
    ledger.follow()?;
    let domains = ledger.on(host.id).map(|(name, size)| (name.clone(), size)).collect();
    let uri = std::env::args().skip_while(|word| word != "--uri").nth(1).unwrap_or_default();
    say(&AgentLine::Hello { version: AGENT_VERSION, uri })?;
    let facts = workload::host_facts(&run)?;
    for event in [
        AgentEvent::Host(facts),
        AgentEvent::Connected,
        AgentEvent::StorageHangs { domains: BTreeMap::new(), other_files: BTreeMap::new() },
    ] {
        say(&AgentLine::Event(event))?;
    }
    let mut agent = Agent { run, host: host.id, ledger, domains };
    for line in std::io::stdin().lines() {
        let call: Call = serde_json::from_str(&line?)?;
        let result = agent.answer(call.what)?;
        say(&AgentLine::Answer { id: call.id, result })?;
    }
    Ok(ExitCode::SUCCESS)
}

fn say(line: &AgentLine) -> Result<()> {
    Ok(std::io::stdout().write_all((serde_json::to_string(line)? + "\n").as_bytes())?)
}

fn fault(kind: FaultKind, message: &str) -> Result<Answer, Fault> {
    Err(Fault { kind, message: message.to_owned() })
}

impl Agent {
    fn answer(&mut self, what: CallKind) -> Result<Result<Answer, Fault>> {
        Ok(Ok(match what {
            CallKind::List => Answer::Domains(self.domains.iter().map(|(name, size)| domain(name, *size)).collect()),
            CallKind::Start { name, xml, .. } => return self.start(name, &xml),
            CallKind::Stop { name, .. } => self.stop(name)?,
            CallKind::Migrate { .. } | CallKind::SteerMigration { .. } => {
                return Ok(fault(FaultKind::Unsupported, "the benchmark migrates no VM"));
            }
            CallKind::Resume { .. } => Answer::Resumed,
            CallKind::Vitals { .. } => Answer::Vitals(BTreeMap::new()),
            CallKind::AskGuestAgent { .. } | CallKind::Screenshot { .. } | CallKind::StatusProgram { .. } => {
                return Ok(fault(FaultKind::Unsupported, "the benchmark has no guests"));
            }
            CallKind::CancelMigration { .. } | CallKind::AbortJob { .. } => Answer::Cancelled,
            CallKind::PutBack { .. } => Answer::PutBack,
            CallKind::Definition { name } => Answer::Definition(self.definition(&name)?),
            CallKind::DisksInUse { .. } => Answer::DisksInUse(BTreeMap::new()),
            CallKind::Define { .. } => Answer::Defined,
            CallKind::Rename { .. } => Answer::Renamed,
            CallKind::Undefine { .. } => Answer::Undefined,
            CallKind::Check { .. } => Answer::Checked(Vec::new()),
            CallKind::Validate { .. } => Answer::Validated(Objections::default()),
            CallKind::CheckHost { .. } => Answer::HostChecked(Vec::new()),
        }))
    }

    fn start(&mut self, name: String, xml: &str) -> Result<Result<Answer, Fault>> {
        let Some(size) = workload::size_in(xml) else {
            return Ok(fault(FaultKind::BadDefinition, "the definition has no size"));
        };
        if std::fs::remove_file(workload::failure(&self.run, &name)).is_ok() {
            return Ok(fault(FaultKind::Failed, "the benchmark lets the first start of this VM fail"));
        }
        let already = self.domains.insert(name.clone(), size).is_some();
        if !already {
            self.ledger.append(&Line::Started { host: self.host, vm: name.clone(), size })?;
            say(&AgentLine::Event(AgentEvent::Started { name, pid: None }))?;
        }
        Ok(Ok(Answer::Started { pid: None, already }))
    }

    fn stop(&mut self, name: String) -> Result<Answer> {
        if self.domains.remove(&name).is_none() {
            return Ok(Answer::NothingToStop);
        }
        self.ledger.append(&Line::Stopped { host: self.host, vm: name.clone() })?;
        let gone = AgentEvent::Gone { name, why: GoneReason::GuestShutdown, pid: None, witness: Witness::Libvirt };
        say(&AgentLine::Event(gone))?;
        Ok(Answer::Stopped { destroyed: false })
    }

    fn definition(&self, name: &str) -> Result<DomainDefinition> {
        if !self.domains.contains_key(name) {
            return Ok(DomainDefinition::default());
        }
        let text = std::fs::read_to_string(workload::definition_file(&self.run, name))?;
        Ok(DomainDefinition { persistent: Some(text.clone().into()), running: Some(text.into()), ..Default::default() })
    }
}

fn domain(name: &str, size: Size) -> Domain {
    let uuid = workload::uuid(name);
    Domain { name: name.to_owned(), uuid, state: DomainState::Running, paused: None, pid: None, size: Some(size) }
}

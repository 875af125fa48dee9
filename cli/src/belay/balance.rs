//! `belay balance`: shows the migrations that would even out the load, and then runs them one at a time.
//!
//! The plan comes from a what-if simulation. The cluster may change while the plan runs, so each next migration is
//! computed again from the current state. Only VMs from the approved plan are moved, and each is tried once.

use crate::shared::config::change::Approval;
use crate::shared::console::{Console, Failure, declines};
use crate::shared::daemon::{connect, connect_and_warn};
use crate::shared::names::{member_name, service};
use crate::shared::request::{ASK_EVERY, submit_and_report, wait_until};
use crate::shared::simulation;
use crate::shared::submit::Timeouts;
use belay_engine::placement::Threshold;
use belay_engine::state::State;
use belay_engine::what_if::WhatIf;
use belay_proto::control::Status;
use belay_proto::migration::BalanceMove;
use belay_proto::{Code, ServiceName, ServiceRequest};
use clap::Args;
use serde::Serialize;
use std::fmt::Write;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long to wait before each migration for other cluster activity, which has priority, to finish.
const SETTLES_WITHIN: Duration = Duration::from_secs(30);

/// Balance the load of the hosts by live-migrating VMs
#[derive(Debug, Args)]
#[command(after_help = "\
The command shows the migrations that it plans, asks for confirmation, and
migrates one VM at a time. The VMs keep running. After Ctrl-C, no further
migration begins.

A host's load is the percentage of its memory or CPU capacity that is allocated
to VMs, whichever is higher. Balancing never violates a placement rule, and does
not use up capacity that a failover would need.

Examples:
  belay balance
  belay balance --yes                for a nightly timer
  belay vm set db balance=0          exclude this VM from balancing

Exit status: 0 nothing is left to migrate; 237 a migration failed; 250 the
cluster is busy, for example with a failover or maintenance.")]
pub(super) struct Balance {
    #[command(flatten)]
    approval: Approval,
}

/// The planned migrations, or the completed ones. Loads are in thousandths.
#[derive(Serialize)]
struct Balanced {
    moves: Vec<BalanceMove>,
    hosts: Vec<HostLoad>,
}

#[derive(Serialize)]
struct HostLoad {
    name: String,
    before: u64,
    after: u64,
}

pub(super) fn run(socket: &Path, options: &Balance, console: &mut Console) -> Result<u8, Failure> {
    let (_, status) = connect_and_warn(socket, console)?;
    if !status.quorate {
        return Err(Failure::with_status(Code::Quorum.exit_status(), "no VM moves without quorum; see: belay status"));
    }
    let before = simulation::copy(socket)?;
    before.keeps_from_balance().map_or(Ok(()), |why| Err(not_now(&why)))?;
    let mut what_if = WhatIf::of(before.clone()).map_err(Failure::of)?;
    let plan = Balanced::new(what_if.balance(), &before, what_if.state());
    if plan.moves.is_empty() || options.approval.dry_run {
        return console.print_result(&plan, |plan, _| plan.screen(&status)).map(|()| 0);
    }
    console.print_now(&plan.screen(&status))?;
    if declines(options.approval.yes, "Migrate them, one at a time?", console)? {
        return Ok(1);
    }
    let (mut approved, mut moves, mut exit_status) = (plan.moves, Vec::new(), 0);
    let after = loop {
        let state = wait_until_settled(socket, &before)?;
        let position_in_plan = |vm: &ServiceName| approved.iter().position(|it| it.vm == *vm || it.with.contains(vm));
        let next = state.next_balance_move(Threshold::ON_REQUEST, &|vm| position_in_plan(vm).is_none());
        let Some((at, next)) = next.and_then(|next| Some((position_in_plan(&next.vm)?, next))) else { break state };
        approved.remove(at);
        match migrate(socket, &next, console) {
            Ok(()) => moves.push(next),
            Err(failure @ Failure::Message { .. }) => {
                console.print_error(&failure.to_string());
                exit_status = Code::Warning.exit_status();
            }
            Err(other) => return Err(other),
        }
    };
    console.print_result(&Balanced::new(moves, &before, &after), |done, _| done.loads())?;
    Ok(exit_status)
}

fn not_now(why: &str) -> Failure {
    Failure::with_status(Code::Again.exit_status(), format!("cannot balance the load now: {why}; try again later"))
}

/// Waits until no other activity blocks balancing, and returns the state. Fails if a host has joined or left, because
/// the approved plan then no longer fits.
fn wait_until_settled(socket: &Path, first: &State) -> Result<State, Failure> {
    let began = Instant::now();
    loop {
        let state = simulation::copy(socket)?;
        match state.keeps_from_balance() {
            _ if !state.online().eq(first.online()) => return Err(not_now("a host has joined or left")),
            None => return Ok(state),
            Some(why) if began.elapsed() > SETTLES_WITHIN => return Err(not_now(&why)),
            Some(_) => std::thread::sleep(ASK_EVERY),
        }
    }
}

fn migrate(socket: &Path, next: &BalanceMove, console: &mut Console) -> Result<(), Failure> {
    let (client, status) = connect(socket)?;
    let request = ServiceRequest::Migrate { service: next.vm.clone(), target: next.to }.into();
    console.quietly(|console| {
        submit_and_report(client, socket, request, Timeouts::from_environment(), &status, console)
    })?;
    let follower = |now: &Status| {
        let migrates = |vm: &&ServiceName| service(now, vm).is_some_and(|it| it.migration.is_some());
        next.with.iter().find(migrates).map(|vm| format!("{vm} is still migrating"))
    };
    wait_until(socket, Duration::from_secs(24 * 3600), follower, console)?;
    console.print_now(&format!("{} runs on {}\n", next.vm, member_name(&status, next.to)))
}

impl Balanced {
    fn new(moves: Vec<BalanceMove>, before: &State, after: &State) -> Self {
        let loads = after.loads();
        let host = |(id, load)| Some(HostLoad { name: before.node_name(id), before: load, after: *loads.get(&id)? });
        Self { moves, hosts: before.loads().into_iter().filter_map(host).collect() }
    }

    fn screen(&self, status: &Status) -> String {
        let nothing = "Nothing to do: no allowed migration would improve the balance enough.\n";
        let mut out = if self.moves.is_empty() { nothing } else { "Migrations\n" }.to_owned();
        let width = self.moves.iter().map(|it| it.vm.as_str().chars().count()).max().unwrap_or(0);
        for BalanceMove { vm, with, from, to, gain, .. } in &self.moves {
            let (from, to) = (member_name(status, *from), member_name(status, *to));
            let with: String = with.iter().map(|other| format!(", with {other}")).collect();
            let _ = writeln!(
                out,
                "  {:width$}  {from} -> {to}  gains {}.{} points{with}",
                vm.as_str(),
                gain / 10,
                gain % 10
            );
        }
        crate::shared::console::plain(&out) + &self.loads()
    }

    fn loads(&self) -> String {
        let width = self.hosts.iter().map(|host| host.name.len()).max().unwrap_or(0);
        let mut out = "Load\n".to_owned();
        for HostLoad { name, before, after } in &self.hosts {
            let change = if before == after { String::new() } else { format!(" -> {:3} %", after / 10) };
            let _ = writeln!(out, "  {name:width$}  {:3} %{change}", before / 10);
        }
        out
    }
}

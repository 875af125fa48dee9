//! `belay vm list`: the VMs with their states, hosts and the settings that place them.

use crate::shared::config::settings::{self, Settings};
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::connect_and_warn;
use crate::shared::{simulation, tables};
use belay_engine::state::State;
use belay_proto::ServiceName;
use belay_proto::control::{ServiceStatus, Status};
use belay_proto::migration::amount;
use belay_proto::text::clean;
use serde::Serialize;
use std::path::Path;

const HEADINGS: [&str; 4] = ["MEMORY", "CPUS", "PRIORITY", "DOMAIN"];

#[derive(Serialize)]
struct Vm<'a> {
    #[serde(flatten)]
    status: &'a ServiceStatus,
    memory_mib: Option<u64>,
    vcpus: Option<u32>,
    restart_pending: bool,
    settings: Option<Settings>,
}

impl<'a> Vm<'a> {
    fn new(status: &'a ServiceStatus, state: Option<&State>) -> Self {
        let (memory_mib, vcpus) = state.map(|state| state.size(&status.name)).unwrap_or_default();
        let restart_pending = state.is_some_and(|state| state.runs_with_older_definition(&status.name));
        Self {
            status,
            memory_mib,
            vcpus,
            restart_pending,
            settings: state.and_then(|state| settings::of(state, &status.name)),
        }
    }
}

pub(super) fn run(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let (_, now) = connect_and_warn(socket, console)?;
    let vms: Vec<&ServiceStatus> = now.services.iter().filter(|it| it.name.kind() == ServiceName::VM).collect();
    // A user with read-only rights may not fetch the state, and gets the list without the settings.
    let state = simulation::copy(socket).ok();
    let listed: Vec<_> = vms.iter().map(|vm| Vm::new(vm, state.as_ref())).collect();
    console.print_result(&listed, |_, console| {
        table(state.as_ref(), &vms, &now, console) + &tables::unmanaged_vms(&now, false)
    })?;
    Ok(0)
}

#[derive(Serialize)]
struct UnmanagedVm<'a> {
    name: &'a str,
    host: &'a str,
    online: bool,
    memory_mib: Option<u64>,
    vcpus: Option<u32>,
}

pub(super) fn unmanaged(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let (_, now) = connect_and_warn(socket, console)?;
    let mut listed = Vec::new();
    for host in &now.members {
        for vm in &host.unmanaged_vms {
            let (memory_mib, vcpus) = vm.size.map(|size| (size.memory_mib, size.vcpus)).unzip();
            listed.push(UnmanagedVm { name: &vm.name, host: &host.name, online: host.online, memory_mib, vcpus });
        }
    }
    console.print_result(&listed, |_, _| match tables::unmanaged_vms(&now, false).trim_start() {
        "" => "No host reports a running VM that Belay does not manage.\n".to_owned(),
        table => table.to_owned(),
    })?;
    Ok(0)
}

fn table(state: Option<&State>, vms: &[&ServiceStatus], status: &Status, console: &Console) -> String {
    if vms.is_empty() {
        return "No VM is protected. Protect one with: belay vm add NAME\n".to_owned();
    }
    let domains = state.and_then(State::config).into_iter().flat_map(|config| config.failover_domains.values());
    let width = tables::widest(domains.map(|domain| domain.name.as_str()).chain(["DOMAIN"]));
    let columns = |vm: Option<&ServiceName>| {
        let Some(state) = state else { return String::new() };
        let [memory, cpus, priority, domain] = vm.map_or_else(|| HEADINGS.map(str::to_owned), |vm| cells(state, vm));
        format!("{memory:>9}  {cpus:>4}  {priority:>8}  {domain:width$}  ")
    };
    let is_edited = |vm: &&&ServiceStatus| state.is_some_and(|state| state.runs_with_older_definition(&vm.name));
    let edited = Vec::from_iter(vms.iter().filter(is_edited).map(|vm| clean(vm.name.name())));
    let mut table = tables::services_with(vms, status, false, Some(&columns), console);
    if !edited.is_empty() {
        table += &format!("\nEdited since their start, so changes may wait for belay restart: {}\n", edited.join(", "));
    }
    table
}

fn cells(state: &State, vm: &ServiceName) -> [String; 4] {
    let ((memory_mib, vcpus), policy) = (state.size(vm), state.config().and_then(|config| config.policy(vm)));
    let domain = || state.config()?.failover_domains.get(policy?.domain.as_ref()?);
    let cells = [
        memory_mib.map(|mib| amount(mib.saturating_mul(1 << 20))),
        vcpus.map(|it| it.to_string()),
        policy.map(|it| it.priority.to_string()),
        domain().map(|it| clean(&it.name)),
    ];
    cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
}

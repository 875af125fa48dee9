//! `belay vm baseline`: gives a VM the best CPU model that all hosts have, so that it can migrate between them. Also the
//! warning of `belay vm add` that recommends it.

use super::definition::Vm;
use super::other_host::virsh_here;
use super::validation;
use crate::shared::client::status_at;
use crate::shared::config::change;
use crate::shared::console::{Console, Failure};
use crate::shared::simulation;
use belay_config::definition::{cpu_element, cpu_with_features, cpu_xml, has_cpu_of_host, with_cpu_model};
use belay_engine::state::State;
use belay_proto::ServiceName;
use belay_proto::cpu::Cpu;
use belay_proto::text::{several, word};
use std::collections::BTreeSet;
use std::path::Path;

/// Prints the `<cpu>` element of the baseline.
pub(super) fn print(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    console.print(&baseline(socket, None)?).map(|()| 0)
}

/// Writes the baseline into the definition of a VM.
pub(super) fn apply(own: &Vm<'_>, console: &mut Console) -> Result<u8, Failure> {
    let (version, text) = own.text(None)?;
    let changed = with_cpu_model(&text, &baseline(own.socket, Some(&own.vm))?).ok_or_else(no_cpu_element)?;
    if changed == *text {
        change::nothing_changes(version, console);
        return console.print(&format!("{} has this CPU already\n", own.vm)).map(|()| 0);
    }
    validation::check(own.socket, own.vm.name(), &changed, console)?;
    own.define(changed.into(), version, console)
}

/// Has libvirt on this host compute the baseline of the hosts on which the VM may run.
fn baseline(socket: &Path, vm: Option<&ServiceName>) -> Result<String, Failure> {
    let (state, me) = (simulation::copy(socket)?, status_at(socket)?.node);
    let cpus = state.cpus_for(vm);
    let Some((_, local)) = cpus.iter().find(|(id, _)| *id == me) else {
        let hosts: Vec<String> = cpus.iter().map(|(id, _)| state.node_name(*id)).collect();
        return Err(Failure::of(if hosts.is_empty() {
            "no host has reported its CPU, which needs Belay 0.4 on all hosts, and x86-64".to_owned()
        } else {
            format!("run this command on one of the hosts that the baseline is for: {}", several(&hosts))
        }));
    };
    if cpus.iter().any(|(_, cpu)| cpu.vendor != local.vendor) {
        return Err(Failure::of(
            "the hosts have CPUs from different vendors, which have no baseline. Keep each VM on the hosts of one vendor \
             with a restricted failover domain (belay domain add --help), and then repeat this command for it",
        ));
    }
    // This libvirt may not know the model of a host with a newer one. The features decide, so its own model will do.
    compute(&Vec::from_iter(cpus.iter().map(|(_, cpu)| (*cpu, &*cpu.model))), local)
        .or_else(|_| compute(&Vec::from_iter(cpus.iter().map(|(_, cpu)| (*cpu, &*local.model))), local))
}

/// The baseline of these CPUs, each described as a model with differences.
///
/// The models can include a feature that none of the hosts has, as Ice Lake includes `mpx` in libvirt 9.0. A first run
/// reveals the names of such features, so that the second one can disable them.
fn compute(cpus: &[(&Cpu, &str)], local: &Cpu) -> Result<String, Failure> {
    let run = |known: &BTreeSet<&str>, options: &[&str]| {
        let all = cpus.iter().map(|(cpu, model)| cpu_xml(cpu, model, known)).collect();
        virsh_here(&[&["hypervisor-cpu-baseline", "/dev/stdin", "--migratable"], options].concat(), all)
    };
    let first = cpu_with_features(&run(&local.features().collect(), &["--features"])?).unwrap_or_default();
    let second = run(&local.features().chain(first.features()).collect(), &[])?;
    cpu_element(&second).ok_or_else(no_cpu_element)
}

fn no_cpu_element() -> Failure {
    Failure::of("libvirt has not answered with a <cpu> element; see: virsh domcapabilities")
}

/// Warns of each new VM whose guest takes the CPU of its host, if that differs from host to host.
pub(super) fn warn(socket: &Path, added: &[(ServiceName, String)], are_files: bool, console: &mut Console) {
    let affected: Vec<_> = added.iter().filter(|(_, definition)| has_cpu_of_host(definition)).collect();
    // The VMs have been added, so a failure to get the state must not fail the command.
    let Some(state) = (!affected.is_empty()).then(|| simulation::copy(socket).ok()).flatten() else { return };
    for (vm, _) in affected {
        let Some(difference) = difference(&state, vm) else { continue };
        let name = word(vm.name());
        let advice = if are_files {
            "To get a <cpu> that all hosts have, for its definition file, run: belay vm baseline".to_owned()
        } else {
            format!(
                "To give it the best CPU that all hosts have, from its next start on, run: belay vm baseline {name}"
            )
        };
        console.print_error(&format!(
            "warning: {name} gets the CPU of the host on which it starts, and the hosts differ: {difference}. Once it \
             has started with the better CPU, it cannot migrate to the other host.\n{advice}"
        ));
    }
}

/// The first difference between the CPUs of two hosts of a VM.
fn difference(state: &State, vm: &ServiceName) -> Option<String> {
    let cpus = state.cpus_for(Some(vm));
    let mut pairs = cpus.iter().flat_map(|better| cpus.iter().map(move |other| (better, other)));
    pairs.find_map(|((better, guest), (other, host))| {
        let mismatch = guest.hardware_mismatch_on(host)?;
        Some(format!("unlike that of {}, the CPU of {} {mismatch}", state.node_name(*better), state.node_name(*other)))
    })
}

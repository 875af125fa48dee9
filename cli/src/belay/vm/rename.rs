//! `belay vm rename`: replaces a VM, in a single configuration change, by one with the new name and the same UUID.
//!
//! The cluster recognises by the UUID that it is the same VM, and each host renames its libvirt domain.

use super::definition::Vm;
use crate::shared::config::change::{self, ActiveConfig, Approval, Change, Definitions};
use crate::shared::config::difference::{Named, print_difference};
use crate::shared::console::{Console, Failure, declines};
use crate::shared::daemon::connect_and_warn;
use crate::shared::service_check;
use crate::shared::simulation::Effects;
use belay_config::definition::{VmDefinition, with_name};
use belay_config::edit::Edit;
use belay_config::model::Definition;
use belay_proto::text::word;
use belay_proto::{ServiceName, ServiceState};

pub(super) fn run(old: &Vm<'_>, new: &ServiceName, approval: Approval, console: &mut Console) -> Result<u8, Failure> {
    let in_force = ActiveConfig::ask(old.socket)?;
    let edits = [Edit::RenameVm(old.vm.clone(), new.clone())];
    let change = in_force.edited(&edits)?;
    ensure_renamable(old, console)?;
    let has_uuid = |text: &String| VmDefinition::read(text).is_ok_and(|definition| definition.uuid.is_some());
    let text = with_name(&old.text(None)?.1, new.name()).filter(has_uuid).ok_or_else(|| {
        Failure::of(format!("its definition has no <uuid>. Add it with: belay vm edit {}", word(old.vm.name())))
    })?;
    print_difference(Named("active", &in_force.text), Named("renamed", &change.text), console)?;
    change::changes_to(in_force.version.saturating_add(1), &Effects::default(), console);
    if approval.dry_run {
        return Ok(0);
    }
    if declines(approval.yes, &format!("\nRename {} to {new} on all hosts?", old.vm), console)? {
        change::nothing_changes(in_force.version, console);
        return Ok(1);
    }
    // Check again, because another administrator may have enabled the VM while the question was open.
    ensure_renamable(old, console)?;
    let definitions = Definitions::from([(new.clone(), change::Definition { text: text.into(), runs_on: None })]);
    let renamed = |active: &ActiveConfig| Ok(Change { definitions: definitions.clone(), ..active.edited(&edits)? });
    change::apply_anew_quietly(old.socket, renamed, console)?;
    console.print(&format!("{} is {new} now. To start it: belay enable {}\n", old.vm, word(new.as_str())))?;
    service_check::tell_after_add(old.socket, std::slice::from_ref(new), console);
    Ok(0)
}

fn ensure_renamable(old: &Vm<'_>, console: &mut Console) -> Result<(), Failure> {
    let (name, present, (_, status)) = (word(old.vm.name()), old.present()?, connect_and_warn(old.socket, console)?);
    let why = if old.place()? != Definition::InCluster {
        format!(
            "Belay does not write the file of {name}. First store the definition in the cluster: belay vm define \
             {name} FILE"
        )
    } else if status.services.iter().any(|vm| vm.name == old.vm && vm.state != ServiceState::Disabled) {
        format!("libvirt renames only a VM that is shut off. First run: belay disable {}", word(old.vm.as_str()))
    } else if present.found.iter().any(|found| !found.reverted) {
        format!("{name} was changed in libvirt. First run belay vm adopt {name} or belay vm revert {name}")
    } else {
        return Ok(());
    };
    Err(Failure::of(why))
}

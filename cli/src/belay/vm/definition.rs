//! `belay vm show`, `diff`, `adopt`, `revert`, `edit` and `history`: commands for the VM definitions that the cluster
//! stores.

use super::validation;
use crate::shared::config::change::{self, ActiveConfig, Approval, Change, Definitions, Outcome};
use crate::shared::config::difference::{Named, print_difference};
use crate::shared::config::edits::set;
use crate::shared::config::history;
use crate::shared::config::versions::Versions;
use crate::shared::config::{editor, findings};
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::{call, connect_and_warn, named_member};
use crate::shared::names::member_name;
use crate::shared::request::run_for_cluster;
use crate::shared::simulation::Effects;
use crate::shared::submit::new_id;
use belay_config::definition::{Layer, VmDefinition, replaced_image};
use belay_config::edit::Subject;
use belay_config::model::Definition;
use belay_proto::control::{DefinitionParameters, DefinitionReply, FoundDefinition};
use belay_proto::entry::ClusterRequest;
use belay_proto::text::word;
use belay_proto::{DefinitionText, ServiceName, ServiceState};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// A VM whose definition the cluster keeps.
pub(super) struct Vm<'a> {
    pub(super) vm: ServiceName,
    pub(super) socket: &'a Path,
}

impl Vm<'_> {
    pub(super) fn present(&self) -> Result<DefinitionReply, Failure> {
        call(self.socket, &DefinitionParameters { vm: self.vm.clone() })
    }

    /// Where `cluster.conf` says that its definition is.
    pub(super) fn place(&self) -> Result<Definition, Failure> {
        let cluster = ActiveConfig::ask(self.socket)?.cluster;
        let vm = cluster.services.get(&self.vm).and_then(|service| service.kind.vm());
        Ok(vm.map_or(Definition::InCluster, |vm| vm.definition.clone()))
    }

    /// Stores this definition in the cluster, and removes the VM's `path` and `xmlfile` in the same change.
    pub(super) fn define_instead_of_file(
        &self,
        text: DefinitionText,
        approval: Approval,
        console: &mut Console,
    ) -> Result<u8, Failure> {
        let none = |setting: &str| (setting.to_owned(), String::new());
        let edits = set(&Subject::Vm(self.vm.name().to_owned()), vec![none("path"), none("xmlfile")]);
        let definitions = Definitions::from([(self.vm.clone(), change::Definition { text, runs_on: None })]);
        let complete = |change| Change { definitions: definitions.clone(), ..change };
        change::apply_edits(self.socket, &edits, complete, approval, console).map(Outcome::status)
    }

    /// The number and the text of the given version, or of the active one if `version` is `None`.
    pub(super) fn text(&self, version: Option<u64>) -> Result<(u64, DefinitionText), Failure> {
        let present = self.present();
        if let Ok(DefinitionReply { version: number, text: Some(text), .. }) = &present
            && version.is_none_or(|version| version == *number)
        {
            return Ok((*number, text.clone()));
        }
        let name = word(self.vm.name());
        let Some(version) = version else {
            present?;
            let files = self.place()?.files(self.vm.name());
            if let Some(file) = files.iter().find(|file| file.is_file()) {
                let file = file.display().to_string();
                let file = word(&file);
                return Err(Failure::of(format!(
                    "the definition of {name} is not in the cluster, but in the file {file}. Read or edit that file, or \
                     move it into the cluster with: belay vm define {name} {file}"
                )));
            }
            let text = format!(
                "the cluster has no definition of {name}. Take one from libvirt with belay vm adopt {name}, or from a \
                 file with belay vm define {name} FILE"
            );
            return Err(Failure::of(text));
        };
        let text = Versions::of_vm(self.vm.name(), self.socket).text(version);
        Ok((version, text?.into()))
    }

    pub(super) fn diff(&self, version: Option<u64>, with: Option<u64>, console: &mut Console) -> Result<u8, Failure> {
        if version.is_some() {
            let ((old, before), (new, after)) = (self.text(version)?, self.text(with)?);
            let (old, new) = (format!("version {old}"), format!("version {new}"));
            return print_difference(Named(&old, &before), Named(&new, &after), console);
        }
        let (_, status) = connect_and_warn(self.socket, console)?;
        let present = self.present()?;
        let in_file = || {
            let files = self.place().ok()?.files(self.vm.name());
            files.iter().find_map(|file| Some((file.display().to_string(), findings::read(file).ok()?.into())))
        };
        let in_file = if present.text.is_none() && !present.found.is_empty() { in_file() } else { None };
        let (in_force, own): (String, DefinitionText) = in_file
            .unwrap_or_else(|| (format!("version {}", present.version), present.text.clone().unwrap_or_default()));
        for found in &present.found {
            let place = format!("libvirt on {}", member_name(&status, found.node));
            let words = match (VmDefinition::read(&own), VmDefinition::read(&found.text)) {
                (Ok(own), Ok(other)) => own.differences(&other),
                _ => Vec::new(),
            };
            for words in words {
                console.print(&format!("{}: {words}\n", member_name(&status, found.node)))?;
            }
            print_difference(Named(&in_force, &own), Named(&place, &found.text), console)?;
        }
        Ok(u8::from(!present.found.is_empty()))
    }

    pub(super) fn adopt(
        &self,
        from: Option<&str>,
        yes: bool,
        force: bool,
        console: &mut Console,
    ) -> Result<u8, Failure> {
        let (_, status) = connect_and_warn(self.socket, console)?;
        let from = from.map(|name| named_member(&status, name)).transpose()?;
        let present = self.present()?;
        let mut found: Vec<&FoundDefinition> = present.found.iter().collect();
        if let Some(from) = from {
            found.retain(|found| found.node == from.id);
        }
        // Take the newest change from each host, which the daemon lists first. Changes that were reverted are
        // considered only if there are no others.
        let (mut hosts, reverted) = (BTreeSet::new(), found.iter().all(|found| found.reverted));
        found.retain(|found| found.reverted == reverted && hosts.insert(found.node));
        let name = word(self.vm.name());
        if let Some(text) = &present.text
            && present.edited
            && found.iter().all(|found| found.temporary || found.reverted)
        {
            // The edit is active already. Confirm it, so that a later revert does not take it back.
            if found.iter().any(|found| found.temporary) {
                console.print(&format!(
                    "The running {name} also has changes that end when it stops. See them with: belay vm diff {name}\n"
                ))?;
            }
            change::changes_to(present.version, &Effects::default(), console);
            let request = ClusterRequest::Define { vm: self.vm.clone(), text: text.clone(), replaces: present.version };
            return run_for_cluster(self.socket, request.into(), console);
        }
        let Some(first) = found.first() else {
            change::nothing_changes(present.version, console);
            console.print(&format!("libvirt has no definition of {name} that differs from the cluster's\n"))?;
            return Ok(0);
        };
        if found.iter().any(|other| other.text != first.text) {
            let hosts: Vec<String> = found.iter().map(|found| member_name(&status, found.node)).collect();
            let text = format!(
                "libvirt has different definitions of {name} on {}: see them with belay vm diff {name}, and choose one \
                 with --from",
                hosts.join(", ")
            );
            return Err(Failure::of(text));
        }
        if !force && let Some(loss) = found.iter().find_map(|found| found.loses.as_ref()) {
            return Err(Failure::of(format!(
                "the change to {name} was not adopted, because {loss}. See it with belay vm diff {name}. Then discard \
                 it with belay vm revert {name}, or adopt it anyway with: belay vm adopt {name} --force"
            )));
        }
        validation::check_disks(self.socket, self.vm.name(), &first.text)?;
        if status.services.iter().any(|service| service.name == self.vm && service.state == ServiceState::Started)
            && let Some(replaced) = replaced_image(present.text.as_deref(), &[], &first.text)
        {
            let layers = Layer::of_exclusive_disks(present.text.as_deref().unwrap_or_default());
            if !force && layers.iter().any(|layer| !layer.writes && layer.source.name == replaced.new) {
                return Err(Failure::of(format!(
                    "the change to {name} was not adopted, because it {replaced}, which lacks the writes since the snapshot. \
                     Discard it with belay vm revert {name}, or adopt it anyway with: belay vm adopt {name} --force"
                )));
            }
            // Another image is no reason to refuse, because the administrator may be about to stop the VM and copy it.
            console.print_error(&format!(
                "Warning: the change {replaced}, but {name} is still writing to {}. Its next start, even in a failover, \
                 loses those writes, unless you disable it and copy the image first.",
                replaced.old
            ));
        }
        if present.text.is_none() && self.place()? != Definition::InCluster {
            console.print(&format!(
                "Belay does not write the file of {name}, so the cluster will store its definition.\n"
            ))?;
            return self.define_instead_of_file(first.text.clone(), Approval { yes, dry_run: false }, console);
        }
        self.define(first.text.clone(), present.version, console)
    }

    pub(super) fn define(&self, text: DefinitionText, replaces: u64, console: &mut Console) -> Result<u8, Failure> {
        change::changes_to(replaces.saturating_add(1), &Effects::default(), console);
        run_for_cluster(self.socket, ClusterRequest::Define { vm: self.vm.clone(), text, replaces }.into(), console)
    }

    pub(super) fn revert(&self, console: &mut Console) -> Result<u8, Failure> {
        let request = ClusterRequest::RevertDefinition { vm: self.vm.clone() };
        run_for_cluster(self.socket, request.into(), console)
    }

    pub(super) fn edit(&self, console: &mut Console) -> Result<u8, Failure> {
        let (version, old) = self.text(None)?;
        let folder = std::env::temp_dir().join(format!("belay-{}", new_id()?));
        let file = editor::copy(&folder, &format!("{}.xml", self.vm.name()), &old)?;
        let result = editor::open(&file).and_then(|()| {
            let text = findings::read(&file)?;
            if text == *old {
                change::nothing_changes(version, console);
                console.print("Nothing was edited.\n")?;
                return Ok(0);
            }
            VmDefinition::read_of(self.vm.name(), &text).map_err(Failure::of)?;
            validation::check(self.socket, self.vm.name(), &text, console)?;
            self.define(text.into(), version, console)
        });
        if result.is_ok() {
            let _ = fs::remove_dir_all(&folder);
        } else {
            let (name, file) = (word(self.vm.name()), word(&file.display().to_string()));
            console.print_error(&format!(
                "Your text is kept in {file}\nCorrect that file, and then run: belay vm define {name} {file}"
            ));
        }
        result
    }

    pub(super) fn history(&self, console: &mut Console) -> Result<u8, Failure> {
        // Without a daemon the active version is unknown, but the history is still useful, so ignore that error.
        let in_force = self.present().ok().filter(|present| present.text.is_some()).map(|present| present.version);
        let read = |version| Ok(VmDefinition::read(&self.text(Some(version))?.1).ok());
        let changes = |before: &VmDefinition, after: &VmDefinition| before.differences(after).join(", ");
        history::print(&Versions::of_vm(self.vm.name(), self.socket), in_force, read, changes, console)
    }
}

/// After a VM has been removed from the cluster, prints where its definition can still be found.
pub(super) fn tell_where_it_is_kept(name: &str, socket: &Path, console: &mut Console) -> Result<(), Failure> {
    let Some(file) = Versions::of_vm(name, socket).newest_file() else { return Ok(()) };
    console.print(&format!(
        "libvirt keeps {name} on the host where it ran last. To define it on another one, run there: virsh define {}\n",
        word(&file)
    ))
}

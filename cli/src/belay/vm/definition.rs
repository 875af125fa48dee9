//! `belay vm show`, `diff`, `adopt`, `revert`, `edit` and `history`: the definition that the cluster keeps of a VM.

use super::objections;
use crate::shared::client::{Client, describe};
use crate::shared::config::difference::{Named, difference, printable};
use crate::shared::config::history::{self, PastVersion};
use crate::shared::config::versions::Versions;
use crate::shared::config::{editor, findings};
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::{ask, no_member, refused};
use crate::shared::names::find_member;
use crate::shared::request::run_for_cluster;
use crate::shared::submit::new_id;
use belay_config::definition::VmDefinition;
use belay_config::mask;
use belay_proto::control::{DefinitionParameters, DefinitionReply, FoundDefinition, Status};
use belay_proto::entry::ClusterRequest;
use belay_proto::text::word;
use belay_proto::{DefinitionText, ServiceName};
use std::fs;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;

/// A VM whose definition the cluster keeps.
pub(super) struct Vm {
    vm: ServiceName,
    socket: PathBuf,
}

impl Vm {
    pub(super) fn new(vm: ServiceName, socket: PathBuf) -> Self {
        Self { vm, socket }
    }

    fn present(&self) -> Result<DefinitionReply, Failure> {
        let parameters = DefinitionParameters { vm: self.vm.clone() };
        Client::connect(&self.socket)?.call_verbatim("Definition", &parameters).map_err(refused)
    }

    /// A version, or the one in force, with its number.
    fn text(&self, version: Option<u64>) -> Result<(u64, DefinitionText), Failure> {
        let present = self.present();
        if let Ok(DefinitionReply { version: number, text: Some(text), .. }) = &present
            && version.is_none_or(|version| version == *number)
        {
            return Ok((*number, text.clone()));
        }
        let name = word(self.vm.name());
        let Some(version) = version else {
            present?;
            let text = format!(
                "belay: the cluster has no definition of {name}. Take one from libvirt with belay vm adopt {name}, or from a \
                 file with belay vm define {name} FILE"
            );
            return Err(Failure::new(1, text));
        };
        let text = Versions::of_vm(self.vm.name(), self.socket.clone()).text(version);
        Ok((version, text?.into()))
    }

    pub(super) fn show(
        &self,
        version: Option<u64>,
        with_passwords: bool,
        console: &mut Console,
    ) -> Result<u8, Failure> {
        let (_, text) = self.text(version)?;
        if with_passwords {
            console.print(&text)?;
            return Ok(0);
        }
        for line in mask(&text).lines() {
            console.print(&format!("{}\n", printable(line)))?;
        }
        Ok(0)
    }

    pub(super) fn diff(&self, version: Option<u64>, with: Option<u64>, console: &mut Console) -> Result<u8, Failure> {
        if version.is_some() {
            let ((old, before), (new, after)) = (self.text(version)?, self.text(with)?);
            let (old, new) = (format!("version {old}"), format!("version {new}"));
            let shown = difference(Named(&old, &before), Named(&new, &after), console.colour);
            console.print(&shown)?;
            return Ok(u8::from(!shown.is_empty()));
        }
        let (_, status) = ask(&self.socket, console)?;
        let present = self.present()?;
        let own = present.text.clone().unwrap_or_default();
        let in_force = format!("version {}", present.version);
        for found in &present.found {
            let place = format!("libvirt on {}", host(&status, found));
            let words = match (VmDefinition::read(&own), VmDefinition::read(&found.text)) {
                (Ok(own), Ok(other)) => own.differences(&other),
                _ => Vec::new(),
            };
            for words in words {
                console.print(&format!("{}: {words}\n", host(&status, found)))?;
            }
            console.print(&difference(Named(&in_force, &own), Named(&place, &found.text), console.colour))?;
        }
        Ok(u8::from(!present.found.is_empty()))
    }

    pub(super) fn adopt(&self, from: Option<&str>, console: &mut Console) -> Result<u8, Failure> {
        let (_, status) = ask(&self.socket, console)?;
        let from = from.map(|name| find_member(&status, name)).transpose().map_err(|text| no_member(&text))?;
        let present = self.present()?;
        let mut found: Vec<&FoundDefinition> = present.found.iter().collect();
        if let Some(from) = from {
            found.retain(|found| found.node == from.id);
        }
        let name = word(self.vm.name());
        let Some(first) = found.first() else {
            console.print(&format!("libvirt has no other definition of {name} than the cluster\n"))?;
            return Ok(0);
        };
        if found.iter().any(|other| other.text != first.text) {
            let hosts: Vec<String> = found.iter().map(|found| host(&status, found)).collect();
            let text = format!(
                "belay: libvirt has different definitions of {name} on {}: see them with belay vm diff {name}, and choose one \
                 with --from",
                hosts.join(", ")
            );
            return Err(Failure::new(1, text));
        }
        self.define(first.text.clone(), present.version, console)
    }

    fn define(&self, text: DefinitionText, replaces: u64, console: &mut Console) -> Result<u8, Failure> {
        run_for_cluster(&self.socket, ClusterRequest::Define { vm: self.vm.clone(), text, replaces }.into(), console)
    }

    pub(super) fn revert(&self, console: &mut Console) -> Result<u8, Failure> {
        let request = ClusterRequest::RevertDefinition { vm: self.vm.clone() };
        run_for_cluster(&self.socket, request.into(), console)
    }

    pub(super) fn edit(&self, console: &mut Console) -> Result<u8, Failure> {
        let (version, old) = self.text(None)?;
        let failed =
            |error: std::io::Error| Failure::new(1, format!("belay: cannot write a copy: {}", describe(&error)));
        // The editor's own copies have passwords too, so the folder is private.
        let folder = std::env::temp_dir().join(format!("belay-{}", new_id()?));
        fs::DirBuilder::new().mode(0o700).create(&folder).map_err(failed)?;
        let file = folder.join(format!("{}.xml", self.vm.name()));
        let mut copy = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&file).map_err(failed)?;
        std::io::Write::write_all(&mut copy, old.as_bytes()).map_err(failed)?;
        let result = editor::open(&file).and_then(|()| {
            let text = findings::read(&file)?;
            if text == *old {
                console.print("Nothing was edited.\n")?;
                return Ok(0);
            }
            VmDefinition::read_of(self.vm.name(), &text).map_err(|error| Failure::new(1, format!("belay: {error}")))?;
            objections::check(&self.socket, self.vm.name(), &text, console)?;
            self.define(text.into(), version, console)
        });
        if result.is_ok() {
            let _ = fs::remove_dir_all(&folder);
        } else {
            let (name, file) = (word(self.vm.name()), word(&file.display().to_string()));
            console.print_error(&format!(
                "Your text is kept in {file}\nCorrect it there, and put it into force with: belay vm define {name} {file}"
            ));
        }
        result
    }

    pub(super) fn history(&self, console: &mut Console) -> Result<u8, Failure> {
        // Without a daemon, the history is still worth reading.
        let in_force = self.present().ok().filter(|present| present.text.is_some()).map(|present| present.version);
        let mut before: Option<VmDefinition> = None;
        let mut history = Vec::new();
        for (version, time) in Versions::of_vm(self.vm.name(), self.socket.clone()).all()? {
            let definition = VmDefinition::read(&self.text(Some(version))?.1).ok();
            let changed = match (&before, &definition) {
                (Some(before), Some(definition)) => before.differences(definition).join(", "),
                _ => String::new(),
            };
            history.push(PastVersion { version, time, in_force: in_force == Some(version), changed });
            before = definition;
        }
        history::print(&history, console)
    }
}

fn host(status: &Status, found: &FoundDefinition) -> String {
    let member = status.members.iter().find(|member| member.id == found.node);
    member.map_or_else(|| format!("node {}", found.node), |member| member.name.clone())
}

/// Says how to keep a VM that was removed from the cluster.
pub(super) fn tell_where_it_is_kept(name: &str, socket: PathBuf, console: &mut Console) -> Result<(), Failure> {
    let Some(file) = Versions::of_vm(name, socket).newest_file() else { return Ok(()) };
    console.print(&format!(
        "libvirt keeps {name} on the host where it ran last. To define it on another one, run there: virsh define {}\n",
        word(&file)
    ))?;
    Ok(())
}

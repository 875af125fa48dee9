//! Hides secrets in what an agent says. libvirt and QEMU repeat parts of a definition in their errors, and all users can read these
//! in the history.

use belay_proto::DefinitionText;
use belay_proto::agent::{AgentEvent, AgentLine, Answer, CallKind, Fault};
use belay_proto::disk_lock::HeldLock;
use belay_system::secrets::Secrets;

/// Hides the secrets in the URIs of each sentence. Names and definitions stay as they are.
pub(super) fn hide_in_uris(line: &mut AgentLine) {
    let sentences: Vec<&mut String> = match line {
        AgentLine::Answer { result: Err(fault), .. } => vec![&mut fault.message],
        AgentLine::Answer { result: Ok(answer), .. } => match answer {
            Answer::Checked(findings) => findings.iter_mut().map(|finding| &mut finding.text).collect(),
            Answer::HostChecked(found) => found.iter_mut().map(|found| &mut found.finding.text).collect(),
            Answer::Validated(objections) => objections.refused.iter_mut().chain(&mut objections.notes).collect(),
            Answer::StorageFull { file } => vec![file],
            _ => Vec::new(),
        },
        AgentLine::Event(AgentEvent::Disconnected { reason: text } | AgentEvent::IoError { detail: text, .. }) => {
            vec![text]
        }
        AgentLine::Event(AgentEvent::StorageHangs { domains, other_files }) => {
            domains.values_mut().chain(other_files.values_mut()).collect()
        }
        AgentLine::Event(_) | AgentLine::Hello { .. } => Vec::new(),
    };
    for sentence in sentences {
        *sentence = Secrets::default().hide(sentence);
    }
}

/// The definition that a call passes to libvirt.
pub(super) fn definition_of(call: &CallKind) -> Option<DefinitionText> {
    match call {
        CallKind::Start { xml, .. } | CallKind::Define { xml, .. } => Some(xml.clone()),
        _ => None,
    }
}

/// The result of a call, without the secrets of its definition in libvirt's error.
pub(super) fn hide_definition(mut result: Result<Answer, Fault>, definition: Option<&str>) -> Result<Answer, Fault> {
    if let Err(Fault { message: error, .. }) | Ok(Answer::DiskLocked(HeldLock { error, .. })) = &mut result {
        *error = Secrets::of_values(definition.into_iter().flat_map(belay_config::secrets)).hide(error);
    }
    result
}

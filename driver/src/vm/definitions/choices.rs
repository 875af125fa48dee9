//! Pins the values that libvirt chooses where a definition leaves them open, such as MAC addresses and the machine
//! type.
//!
//! The choices of the first start are reported to the cluster, and are filled into every definition that libvirt gets
//! later. So the guest sees the same hardware on every host.

use super::{Definitions, is_running_here};
use belay_config::definition::{choices, settled, with_choices};
use belay_engine::work::{Assigned, AssignedDefinition};
use belay_proto::ServiceName;
use belay_proto::agent::{CallKind, DomainDefinition};
use belay_proto::definition::Choices;

impl Definitions {
    /// Fills the recorded choices into the definition in a call. That includes checks, so that they find a host that
    /// lacks the chosen machine type or firmware.
    pub(in crate::vm) fn add_choices(&self, what: &mut CallKind) {
        let filled = |name: &str, xml: &str| {
            let assigned = self.assignments.services.get(&ServiceName::of_kind(&self.kind, name).ok()?)?;
            let known = &assigned.definition.as_ref()?.choices;
            with_choices(xml, &settled(xml, known, &self.assignments.cluster))
        };
        match what {
            CallKind::Start { name, xml, .. } | CallKind::Define { name, xml, .. } => {
                if let Some(filled) = filled(name, xml) {
                    *xml = filled.into();
                }
            }
            CallKind::Check { name, xml, .. } => {
                if let Some(filled) = filled(name, xml) {
                    *xml = filled;
                }
            }
            _ => {}
        }
    }

    /// What libvirt chose for a VM that runs here, unless the cluster knows it already.
    pub(super) fn new_choices(
        &mut self,
        assigned: &Assigned,
        stored: &AssignedDefinition,
        domain: &DomainDefinition,
    ) -> Option<Choices> {
        let (name, before, running) = (&assigned.service, &stored.choices, domain.running.as_ref()?);
        let text =
            if stored.in_file { self.files.get(name) } else { stored.started_with.as_ref().or(stored.text.as_ref()) }?;
        if !is_running_here(assigned) || self.learned.insert(name.clone(), text.clone()).as_ref() == Some(text) {
            return None;
        }
        let chosen = choices(text, before, running).filter(|chosen| chosen != before)?;
        // A `Define` that was already pending when the start began may have reached libvirt after it. libvirt has then
        // chosen again, and the persistent definition must be corrected.
        let for_next_start = domain.persistent.as_ref().and_then(|persistent| choices(text, before, persistent));
        if for_next_start
            .is_some_and(|next| next.iter().any(|(key, it)| chosen.get(key).is_some_and(|value| value != it)))
        {
            self.chosen_twice.insert(name.clone());
        }
        // This report cuts the comparison short, so queue the VM again.
        self.due.insert(name.clone());
        Some(chosen)
    }
}

//! Collects what the new file lacks, sorted by how much it matters.

use super::cib::Element;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Losses<'a> {
    /// Differences with which a VM or service can run.
    pub(super) notes: Vec<String>,
    /// Resources that are not in the new file.
    pub(super) resources: Vec<String>,
    /// What the administrator must do before Belay takes over.
    pub(super) steps: Vec<String>,
    /// What each primitive has lost that was mandatory. Its VM or service gets `autostart="0"`.
    pub(super) held: BTreeMap<Element<'a>, Vec<String>>,
}

impl<'a> Losses<'a> {
    pub(super) fn note(&mut self, text: String) {
        self.notes.push(text);
    }

    pub(super) fn hold(&mut self, resource: Element<'a>, why: String) {
        self.held.entry(resource).or_default().push(why);
    }
}

//! The disks of the running domains, to notice changes. libvirt has no event for a snapshot, but it writes the domain's new
//! state into a file at once.

use super::folders::definition_in;
use belay_config::definition::{Disk, ReadyJobs, VmDefinition, ready_block_jobs};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct SeenDisks(BTreeMap<String, (Vec<Disk>, ReadyJobs)>);

impl SeenDisks {
    /// Whether a domain has other disks than before, or another block job. `status` is none if it does not run any more.
    pub(super) fn changed(&mut self, name: &str, status: Option<&str>) -> bool {
        let disks = status.and_then(definition_in).and_then(|text| {
            let disks = VmDefinition::read(text).ok()?.disks;
            Some((disks, ready_block_jobs(text)))
        });
        let Some(disks) = disks else {
            self.0.remove(name);
            return false;
        };
        let changed = self.0.get(name) != Some(&disks);
        self.0.insert(name.to_owned(), disks);
        changed
    }
}

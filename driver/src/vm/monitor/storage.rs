//! Reports the domains whose storage hangs on this host.

use belay_proto::entry::{DomainName, What};
use std::collections::BTreeMap;

/// Domains, each with the mount point or the device that hangs.
type Places = BTreeMap<DomainName, String>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Report {
    domains: Places,
    other_files: Places,
    /// The cluster sorts a report by this when it arrives, so it needs the report again when a VM is added or removed.
    managed: Vec<DomainName>,
}

/// What the agents see, and what the cluster knows of it.
#[derive(Debug, Default)]
pub(super) struct StorageReports {
    /// The disks and the other files, by hypervisor. An agent that dies leaves its last report, until the next agent has looked.
    hanging: BTreeMap<String, (Places, Places)>,
    /// The last report of this run of the daemon. Without any, the cluster takes the storage as working.
    told: Option<Report>,
    /// The cluster may not have it.
    is_lost: bool,
}

impl StorageReports {
    pub(super) fn hangs(&mut self, uri: &str, domains: Places, other_files: Places) {
        self.hanging.insert(uri.to_owned(), (domains, other_files));
    }

    /// The cluster may have lost the last report.
    pub(super) fn forget_reports(&mut self) {
        self.is_lost = self.told.is_some();
    }

    /// The present report, if the cluster does not know it.
    pub(super) fn next_report(&mut self, kind: &str, managed: impl Fn(&str) -> bool) -> Option<What> {
        let domains: Places = self.hanging.values().flat_map(|(disks, _)| disks.clone()).collect();
        let other_files: Places = self.hanging.values().flat_map(|(_, others)| others.clone()).collect();
        let managed = domains.keys().chain(other_files.keys()).filter(|name| managed(name)).cloned().collect();
        let report = Report { domains, other_files, managed };
        if !std::mem::take(&mut self.is_lost) && *self.told.as_ref().unwrap_or(&Report::default()) == report {
            return None;
        }
        let Report { domains, other_files, .. } = self.told.insert(report).clone();
        Some(What::StorageHangs { kind: kind.to_owned(), domains, other_files })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(what: Option<What>) -> Option<usize> {
        what.map(|what| if let What::StorageHangs { domains, .. } = what { domains.len() } else { usize::MAX })
    }

    #[test]
    fn each_change_is_reported_once_and_again_when_the_cluster_may_have_lost_it() {
        let mut reports = StorageReports::default();
        let on = |names: &[&str]| names.iter().map(|name| ((*name).to_owned(), "/vms".to_owned())).collect();
        let all = |_: &str| true;
        reports.hangs("qemu:///system", on(&[]), on(&[]));
        reports.forget_reports();
        assert_eq!(said(reports.next_report("vm", all)), None);
        reports.hangs("qemu:///system", on(&["a", "b"]), on(&[]));
        assert_eq!(said(reports.next_report("vm", |name| name == "a")), Some(2));
        assert_eq!(said(reports.next_report("vm", |name| name == "a")), None);
        assert_eq!(said(reports.next_report("vm", all)), Some(2), "b is managed now");
        reports.hangs("qemu:///system", on(&[]), on(&[]));
        assert_eq!(said(reports.next_report("vm", all)), Some(0));
        reports.forget_reports();
        assert_eq!(said(reports.next_report("vm", all)), Some(0), "the cluster may still have the one before");
    }
}

//! Reports the domains whose storage hangs on this host.

use belay_proto::entry::{DomainName, What};
use std::collections::BTreeMap;

/// What the agents see, and what the cluster knows of it.
#[derive(Debug, Default)]
pub(super) struct StorageReports {
    /// By hypervisor. An agent that dies leaves its last report, until the next agent has looked.
    hanging: BTreeMap<String, BTreeMap<DomainName, String>>,
    /// The last report of this run of the daemon. Without any, the cluster takes the storage as working.
    told: Option<BTreeMap<DomainName, String>>,
    /// The cluster may not have it.
    is_lost: bool,
}

impl StorageReports {
    pub(super) fn hangs(&mut self, uri: &str, domains: BTreeMap<DomainName, String>) {
        self.hanging.insert(uri.to_owned(), domains);
    }

    /// The cluster may have lost the last report.
    pub(super) fn forget_reports(&mut self) {
        self.is_lost = self.told.is_some();
    }

    /// The present report, if the cluster does not know it.
    pub(super) fn next_report(&mut self, kind: &str, managed: impl Fn(&str) -> bool) -> Option<What> {
        let hanging = self.hanging.values().flatten().filter(|(name, _)| managed(name));
        let domains: BTreeMap<DomainName, String> =
            hanging.map(|(name, place)| (name.clone(), place.clone())).collect();
        let known = self.told.as_ref().map_or(domains.is_empty(), |told| *told == domains);
        if !std::mem::take(&mut self.is_lost) && known {
            return None;
        }
        self.told = Some(domains.clone());
        Some(What::StorageHangs { kind: kind.to_owned(), domains })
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
        reports.hangs("qemu:///system", on(&[]));
        reports.forget_reports();
        assert_eq!(said(reports.next_report("vm", all)), None);
        reports.hangs("qemu:///system", on(&["a", "b"]));
        assert_eq!(said(reports.next_report("vm", |name| name == "a")), Some(1), "b is not managed");
        assert_eq!(said(reports.next_report("vm", |name| name == "a")), None);
        reports.forget_reports();
        assert_eq!(said(reports.next_report("vm", all)), Some(2));
        reports.hangs("qemu:///system", on(&[]));
        assert_eq!(said(reports.next_report("vm", all)), Some(0));
        reports.forget_reports();
        assert_eq!(said(reports.next_report("vm", all)), Some(0), "the cluster may still have the one before");
    }
}

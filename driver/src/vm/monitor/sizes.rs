//! Reports the memory and CPU counts of this host and its domains, which placement needs.
//!
//! They are reported only when they become known or change, because repeating them with every list would load the ring.

use belay_proto::entry::{DomainName, EntryPayload};
use belay_proto::{HostFacts, Size};
use std::collections::BTreeMap;

/// The known sizes, and the reported ones.
#[derive(Debug, Default)]
pub(super) struct SizeReports {
    host: Option<HostFacts>,
    told_host: Option<HostFacts>,
    sizes: BTreeMap<DomainName, Size>,
    /// The sizes that have not been reported yet.
    untold: BTreeMap<DomainName, Size>,
}

impl SizeReports {
    /// Sets the host's size.
    pub(super) fn set_host(&mut self, host: HostFacts) {
        self.host = Some(host);
    }

    /// Sets the size of a managed domain.
    pub(super) fn set_domain(&mut self, name: &str, size: Size) {
        if self.sizes.get(name) != Some(&size) {
            self.sizes.insert(name.to_owned(), size);
            self.untold.insert(name.to_owned(), size);
        }
    }

    /// Leaves a domain's present size out of the next report.
    pub(super) fn skip_report(&mut self, name: &str) {
        self.untold.remove(name);
    }

    /// Forgets domains that are not managed any more. If they are managed again, their size is reported again.
    pub(super) fn keep_managed(&mut self, managed: impl Fn(&str) -> bool) {
        self.sizes.retain(|name, _| managed(name));
        self.untold.retain(|name, _| managed(name));
    }

    /// Makes the next report include all sizes. The cluster has lost the earlier reports, because the other side's
    /// history was kept after a network partition.
    pub(super) fn forget_reports(&mut self) {
        self.told_host = None;
        self.untold.clone_from(&self.sizes);
    }

    /// The sizes that are new since the last report.
    pub(super) fn next_report(&mut self, kind: &str) -> Option<EntryPayload> {
        let host = self.host.as_ref()?;
        let domains = std::mem::take(&mut self.untold);
        if self.told_host.as_ref() == Some(host) && domains.is_empty() {
            return None;
        }
        self.told_host = Some(host.clone());
        Some(EntryPayload::Facts { kind: kind.to_owned(), host: host.clone(), domains })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: HostFacts = HostFacts::new(64_000, 16);

    fn size(memory_mib: u64) -> Size {
        Size::new(memory_mib, 2)
    }

    fn said(what: Option<EntryPayload>) -> Vec<(String, u64)> {
        match what {
            Some(EntryPayload::Facts { domains, .. }) => domains.into_iter().map(|(n, s)| (n, s.memory_mib)).collect(),
            None => vec![("nothing".into(), 0)],
            Some(other) => panic!("{other:?}"),
        }
    }

    fn pairs(of: &[(&str, u64)]) -> Vec<(String, u64)> {
        of.iter().map(|(name, mib)| ((*name).to_owned(), *mib)).collect()
    }

    #[test]
    fn only_new_sizes_are_reported() {
        let mut facts = SizeReports::default();
        facts.set_domain("a", size(10));
        assert_eq!(
            said(facts.next_report("vm")),
            pairs(&[("nothing", 0)]),
            "nothing before it is known how big the host is"
        );
        facts.set_host(HOST);
        assert_eq!(said(facts.next_report("vm")), pairs(&[("a", 10)]));
        facts.set_host(HOST);
        facts.set_domain("a", size(10));
        assert_eq!(said(facts.next_report("vm")), pairs(&[("nothing", 0)]));
        facts.set_domain("b", size(20));
        assert_eq!(said(facts.next_report("vm")), pairs(&[("b", 20)]));
        facts.set_domain("a", size(11));
        assert_eq!(said(facts.next_report("vm")), pairs(&[("a", 11)]));
        facts.set_host(HostFacts::new(32_000, 16));
        assert_eq!(said(facts.next_report("vm")), pairs(&[]));
    }

    #[test]
    fn sizes_that_the_cluster_lost_or_dropped_are_reported_again() {
        let mut facts = SizeReports::default();
        facts.set_host(HOST);
        facts.set_domain("a", size(10));
        facts.next_report("vm");
        facts.forget_reports();
        assert_eq!(said(facts.next_report("vm")), pairs(&[("a", 10)]));
        facts.keep_managed(|_| false);
        facts.set_domain("a", size(10));
        assert_eq!(said(facts.next_report("vm")), pairs(&[("a", 10)]));
    }
}

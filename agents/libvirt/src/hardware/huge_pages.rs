//! Reads the kernel's pools of huge pages, and checks that they are large enough for a domain.

use belay_proto::check::{Finding, FindingKind};
use belay_proto::huge_pages::{HugeMemory, PageSize, Pool, Pools};
use belay_system::mounts::Mounts;
use std::fs;
use std::path::Path;

const POOLS: &str = "/sys/kernel/mm/hugepages";

/// This host's pools. `None` if its default page size is not one that Belay knows.
pub(crate) fn pools() -> Option<Pools> {
    read(Path::new(POOLS), &fs::read_to_string("/proc/meminfo").ok()?)
}

fn read(directory: &Path, meminfo: &str) -> Option<Pools> {
    let default_kib = meminfo.lines().find_map(|line| line.strip_prefix("Hugepagesize:")?.strip_suffix("kB"));
    let default_size = PageSize::of_kib(default_kib?.trim().parse().ok()?)?;
    let pool = |size: PageSize| {
        let mib = |file: &str| {
            let pages = fs::read_to_string(directory.join(name_of(size)).join(file)).unwrap_or_default();
            pages.trim().parse().map_or(0, |pages: u64| pages.saturating_mul(size.mib()))
        };
        // In this directory, `nr_hugepages` includes the surplus pages that are in use at the moment.
        let reserved_mib = mib("nr_hugepages").saturating_sub(mib("surplus_hugepages"));
        Pool { reserved_mib, surplus_mib: mib("nr_overcommit_hugepages") }
    };
    Some(Pools { default_size, two_mib: pool(PageSize::TwoMib), one_gib: pool(PageSize::OneGib) })
}

fn name_of(size: PageSize) -> String {
    format!("hugepages-{}kB", size.mib() * 1024)
}

/// A finding for each pool that would be too small for a domain even if nothing else used it.
pub(crate) fn findings(pools: &Pools, needed: HugeMemory) -> Vec<Finding> {
    let too_small = |size: PageSize| {
        let (needs, has) = (pools.demand(needed, size), pools.of(size).limit_mib());
        (needs > has).then(|| {
            let text = format!(
                "the VM needs {needs} MiB in huge pages of {size}, but the host has {has} MiB: reserve more with \
                 default_hugepagesz= and hugepages= on the kernel's command line, or remove <hugepages> from the VM"
            );
            Finding::new(FindingKind::HugePages, text)
        })
    };
    PageSize::ALL.into_iter().filter_map(too_small).collect()
}

/// A finding for each page size without a hugetlbfs mount. libvirt backs the memory with a file there, unless the domain
/// uses memfd. systemd mounts only the default size.
pub(crate) fn missing_mounts(mounts: &Mounts, needed: HugeMemory) -> Vec<Finding> {
    let all = || mounts.0.iter().filter(|mount| mount.kind == "hugetlbfs");
    let option = |size: PageSize| format!("pagesize={}M", size.mib());
    let named = [(PageSize::TwoMib, needed.two_mib), (PageSize::OneGib, needed.one_gib)].into_iter();
    let missing = named.filter(|(size, mib)| *mib > 0 && !all().any(|mount| mount.options.contains(&option(*size))));
    // For pages without a size, libvirt takes any mount.
    let any = (needed.default_size > 0 && all().next().is_none()).then(String::new);
    let finding = |with: String| {
        let text =
            format!("the VM needs huge pages, but no hugetlbfs{with} is mounted: mount one, and restart libvirt");
        Finding::new(FindingKind::HugePages, text)
    };
    missing.map(|(size, _)| format!(" with {}", option(size))).chain(any).map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_need_a_mount_of_their_size() {
        let usual = Mounts::parse("1 0 0:40 / /dev/hugepages rw - hugetlbfs hugetlbfs rw,pagesize=2M");
        let small = HugeMemory { default_size: 2, two_mib: 2, one_gib: 0 };
        assert_eq!(missing_mounts(&usual, small), []);
        assert_eq!(missing_mounts(&Mounts::default(), small).len(), 2);
        let found = missing_mounts(&usual, HugeMemory { one_gib: 1024, ..small });
        assert!(found.len() == 1 && found[0].text.contains("no hugetlbfs with pagesize=1024M"), "{found:?}");
    }

    #[test]
    fn a_domain_needs_reserved_or_surplus_pages_of_its_size() {
        let directory = tempfile::tempdir().unwrap();
        let small = directory.path().join(name_of(PageSize::TwoMib));
        fs::create_dir(&small).unwrap();
        for (file, pages) in
            [("nr_hugepages", "520\n"), ("surplus_hugepages", "8\n"), ("nr_overcommit_hugepages", "64\n")]
        {
            fs::write(small.join(file), pages).unwrap();
        }
        let pools = read(directory.path(), "MemTotal: 1 kB\nHugepagesize:       2048 kB\n").unwrap();
        assert_eq!((pools.two_mib, pools.one_gib), (Pool { reserved_mib: 1024, surplus_mib: 128 }, Pool::default()));
        assert_eq!(findings(&pools, HugeMemory { default_size: 1152, ..HugeMemory::default() }), []);
        let found = findings(&pools, HugeMemory { default_size: 1000, two_mib: 200, one_gib: 1024 });
        assert!(found[0].text.starts_with("the VM needs 1200 MiB in huge pages of 2 MiB, but the host has 1152 MiB"));
        assert!(found[1].text.starts_with("the VM needs 1024 MiB in huge pages of 1 GiB, but the host has 0 MiB"));
        assert_eq!(read(directory.path(), "Hugepagesize:     524288 kB\n"), None);
    }
}

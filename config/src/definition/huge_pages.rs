//! Works out how much of a domain's memory must be in huge pages, by the rules of libvirt's QEMU driver.
//!
//! `<hugepages/>` alone means the host's default page size for all memory. A `<page>` with a `nodeset` applies to those
//! NUMA nodes of the guest, and one without applies to the rest.

use super::{attribute_of, bytes_of, child, children, mib};
use crate::limits::parse_xml;
use belay_proto::huge_pages::{HugeMemory, PageSize};
use roxmltree::Node;

/// QEMU gives a guest at most this many NUMA nodes. The limit also bounds the time that a huge definition can cost.
const MOST_CELLS: u32 = 128;

pub(super) fn needed(domain: Node<'_, '_>, memory_mib: u64) -> HugeMemory {
    let Some(backing) = child(domain, "memoryBacking").and_then(|it| child(it, "hugepages")) else {
        return HugeMemory::default();
    };
    let pages = || children(backing, "page");
    if pages().next().is_none() {
        return HugeMemory { default_size: memory_mib, ..HugeMemory::default() };
    }
    let numa = child(domain, "cpu").and_then(|cpu| child(cpu, "numa"));
    let (mut needed, mut rest_mib) = (HugeMemory::default(), memory_mib);
    for (position, cell) in (0..MOST_CELLS).zip(numa.into_iter().flat_map(|numa| children(numa, "cell"))) {
        let id = cell.attribute("id").and_then(|id| id.trim().parse().ok()).unwrap_or(position);
        if let Some(page) = pages().find(|page| page.attribute("nodeset").is_some_and(|set| contains(set, id))) {
            let cell_mib = cell.attribute("memory").and_then(|it| bytes_of(cell, it)).map_or(0, mib).min(rest_mib);
            (needed, rest_mib) = (needed.plus(in_pages(page, cell_mib)), rest_mib - cell_mib);
        }
    }
    // A guest without NUMA nodes may still name node 0.
    let of_rest = pages().find(|page| numa.is_none() || !page.has_attribute("nodeset"));
    of_rest.map_or(needed, |page| needed.plus(in_pages(page, rest_mib)))
}

/// Whether the domain's memory is anonymous, so that its huge pages need no mount of hugetlbfs.
#[must_use]
pub fn uses_memfd(xml: &str) -> bool {
    let Ok(document) = parse_xml(xml) else { return false };
    child(document.root_element(), "memoryBacking").and_then(|it| attribute_of(it, "source", "type")) == Some("memfd")
}

/// So much memory in the pages of a `<page>`. libvirt also accepts the size of ordinary pages there.
fn in_pages(page: Node<'_, '_>, mib: u64) -> HugeMemory {
    let bytes = page.attribute("size").and_then(|size| bytes_of(page, size));
    match bytes.and_then(|bytes| PageSize::of_kib(bytes.div_ceil(1024))) {
        Some(PageSize::TwoMib) => HugeMemory { two_mib: mib, ..HugeMemory::default() },
        Some(PageSize::OneGib) => HugeMemory { one_gib: mib, ..HugeMemory::default() },
        None => HugeMemory::default(),
    }
}

/// Whether a set such as `0-3,^2,8` contains a number.
fn contains(set: &str, id: u32) -> bool {
    set.split(',').map(str::trim).fold(false, |is_in, part| match part.strip_prefix('^') {
        Some(without) => is_in && without.parse() != Ok(id),
        None => {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            is_in || first.parse().ok().zip(last.parse().ok()).is_some_and(|(first, last)| (first..=last).contains(&id))
        }
    })
}

#[cfg(test)]
mod tests {
    use crate::definition::VmDefinition;

    /// The needs of a domain with 8 GiB: in pages of the default size, of 2 MiB and of 1 GiB.
    fn needs(pages: Option<&str>, cpu: &str) -> [u64; 3] {
        let backing = pages.map(|pages| format!("<memoryBacking><hugepages>{pages}</hugepages></memoryBacking>"));
        let xml =
            format!("<domain><name>a</name><memory unit='GiB'>8</memory>{}{cpu}</domain>", backing.unwrap_or_default());
        let huge = VmDefinition::read(&xml).unwrap().size.unwrap().huge_pages_mib;
        [huge.default_size, huge.two_mib, huge.one_gib]
    }

    #[test]
    fn all_memory_is_in_the_pages_that_the_definition_names() {
        assert_eq!(needs(None, ""), [0, 0, 0]);
        assert_eq!(needs(Some(""), ""), [8192, 0, 0]);
        assert_eq!(needs(Some("<page size='2048'/>"), ""), [0, 8192, 0]);
        assert_eq!(needs(Some("<page size='1' unit='G' nodeset='0'/>"), ""), [0, 0, 8192]);
        assert_eq!(needs(Some("<page size='4'/>"), ""), [0, 0, 0]);
    }

    #[test]
    fn each_numa_node_of_the_guest_can_have_its_own_page_size() {
        let cell = |id| format!("<cell id='{id}' memory='2' unit='GiB'/>");
        let cpu = format!("<cpu><numa>{}</numa></cpu>", [0, 1, 2, 3].map(cell).concat());
        assert_eq!(needs(Some("<page size='1' unit='G' nodeset='0-2,^1'/>"), &cpu), [0, 0, 4096]);
        assert_eq!(needs(Some("<page size='2048'/><page size='1' unit='G' nodeset='3'/>"), &cpu), [0, 6144, 2048]);
    }
}

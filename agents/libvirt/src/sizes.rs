//! The memory and CPU counts of the domains, which the cluster needs for placement.
//!
//! Reading them takes separate libvirt calls for each domain. So they are cached, refreshed after each start of a
//! domain and every `FRESH_FOR`, and each list spends only a limited time on them.

use crate::hardware::huge_pages;
use crate::native::Row;
use belay_config::definition::VmDefinition;
use belay_proto::Size;
use belay_proto::agent::DomainState;
use belay_proto::huge_pages::PageSize;
use belay_system::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use virt::connect::Connect;

/// The time that one list may spend on reading sizes. Later lists read the rest.
const PER_LIST: Duration = Duration::from_millis(200);
/// How long a cached size is used. It can change, because memory and CPUs can be hot-plugged.
const FRESH_FOR: Duration = Duration::from_secs(600);

/// The sizes of one hypervisor's domains, by UUID.
#[derive(Debug, Default)]
pub(crate) struct Sizes {
    known: Mutex<BTreeMap<String, Known>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Known {
    /// libvirt's id of the domain, which changes with each start.
    domain_id: Option<u32>,
    size: Size,
    asked: Instant,
}

impl Sizes {
    /// Adds the known sizes to the rows of a list.
    pub(crate) fn fill(&self, connect: &Connect, rows: &mut [Row]) {
        let begun = Instant::now();
        // Only the XML says whether a domain has huge pages, so that call is saved on a host without any.
        let pools =
            huge_pages::pools().filter(|pools| PageSize::ALL.iter().any(|size| pools.of(*size).limit_mib() > 0));
        self.fill_by(
            rows,
            begun,
            |row| if begun.elapsed() < PER_LIST { ask(connect, row, pools.is_some()) } else { None },
        );
    }

    fn fill_by(&self, rows: &mut [Row], now: Instant, mut ask: impl FnMut(&Row) -> Option<Size>) {
        let mut known = lock(&self.known);
        for row in rows.iter_mut() {
            let before = known.get(&row.uuid).filter(|before| before.domain_id == row.domain_id);
            let fresh = before.filter(|before| now.saturating_duration_since(before.asked) < FRESH_FOR);
            if fresh.is_none()
                && let Some(size) = ask(row)
            {
                known.insert(row.uuid.clone(), Known { domain_id: row.domain_id, size, asked: now });
            }
            row.size = known.get(&row.uuid).filter(|known| known.domain_id == row.domain_id).map(|known| known.size);
        }
        let listed: BTreeSet<&str> = rows.iter().map(|row| row.uuid.as_str()).collect();
        known.retain(|uuid, _| listed.contains(uuid.as_str()));
    }
}

fn ask(connect: &Connect, row: &Row, may_have_huge_pages: bool) -> Option<Size> {
    // The domain may have stopped meanwhile. Ignore errors, because a list is valid without sizes.
    let domain = connect.lookup_domain_by_uuid_string(&row.uuid).ok()?;
    let info = domain.info().ok()?;
    let most = domain.max_vcpus().ok().and_then(|most| u32::try_from(most).ok());
    let mut size = Size::new(info.max_mem.div_ceil(1024), most.unwrap_or(info.nr_virt_cpu));
    if may_have_huge_pages {
        // During an incoming migration, some versions of libvirt block this query until it has finished.
        let xml = if row.state == DomainState::Incoming { None } else { domain.xml_desc(0).ok() }?;
        size.huge_pages_mib = VmDefinition::read(&xml).ok()?.size?.huge_pages_mib;
    }
    Some(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(uuid: &str, life: u32) -> Row {
        Row {
            name: uuid.into(),
            uuid: uuid.into(),
            state: DomainState::Running,
            paused: None,
            domain_id: Some(life),
            size: None,
        }
    }

    fn size(memory_mib: u64) -> Size {
        Size::new(memory_mib, 1)
    }

    #[test]
    fn the_size_of_a_domain_is_read_once_after_each_start_and_again_after_a_while() {
        let (sizes, begun) = (Sizes::default(), Instant::now());
        let mut asked = Vec::new();
        for (life, seconds, grown) in [(1, 0, 10), (1, 30, 20), (2, 60, 30), (2, 700, 40)] {
            let mut rows = [row("a", life)];
            let now = begun + Duration::from_secs(seconds);
            sizes.fill_by(&mut rows, now, |_| {
                asked.push(seconds);
                Some(size(grown))
            });
            let expected = if seconds == 30 { 10 } else { grown };
            assert_eq!(rows[0].size, Some(size(expected)), "after {seconds} s");
        }
        assert_eq!(asked, [0, 60, 700]);
    }

    #[test]
    fn without_an_answer_a_domain_keeps_its_size_until_its_next_start() {
        let (sizes, begun) = (Sizes::default(), Instant::now());
        sizes.fill_by(&mut [row("a", 1)], begun, |_| Some(size(10)));
        let later = begun + FRESH_FOR * 2;
        let mut rows = [row("a", 1), row("b", 2)];
        sizes.fill_by(&mut rows, later, |_| None);
        assert_eq!((rows[0].size, rows[1].size), (Some(size(10)), None));
        let mut rows = [row("a", 3)];
        sizes.fill_by(&mut rows, later, |_| None);
        assert_eq!(rows[0].size, None);
    }
}

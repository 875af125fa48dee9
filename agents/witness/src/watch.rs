//! Watches witnesses for hosts that are running, for commands that cannot ask the cluster.

use crate::file::{FOLDER, WitnessFile, fault_of, with_access_to};
use crate::layout::{Slot, read_heartbeat, record_of};
use belay_proto::hash;
use belay_proto::witness::{Fault, Key, SLOTS, Witness};
use belay_system::{each_in_time, in_time};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

const READ_EVERY: Duration = Duration::from_millis(150);
/// Storage that has not answered this long after the watch should have ended is treated as hanging.
const OVERDUE: Duration = Duration::from_secs(10);
/// How many witnesses a search returns. Anybody with access to the storage can create any number of files there.
const FOUND_MAX: usize = 32;

/// The slots whose heartbeats have changed on a witness.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The records were signed with the given key.
    pub signed: BTreeSet<u16>,
    /// They were not, so they are those of another cluster, or forged.
    pub other: BTreeSet<u16>,
}

/// How long to watch hosts with this token timeout.
pub fn duration(token_ms: u32) -> Duration {
    Duration::from_millis(2 * u64::from(token_ms)).max(Duration::from_secs(3))
}

/// Watches all witnesses at once.
pub fn changes(witnesses: &[Witness], key: Option<&Key>, duration: Duration) -> Vec<Result<Changes, Fault>> {
    let items = witnesses.iter().map(|witness| (witness.clone(), key.cloned()));
    let results =
        each_in_time(items, duration + OVERDUE, move |(witness, key)| watch(&witness, key.as_ref(), duration));
    results.into_iter().map(|result| result.ok_or(Fault::Hangs)?.map_err(|error| fault_of(&error))).collect()
}

/// Reads many times, because the hosts of two clusters may overwrite each other in one slot.
fn watch(witness: &Witness, key: Option<&Key>, duration: Duration) -> io::Result<Changes> {
    let file = WitnessFile::open(witness, false)?;
    // The hashes of the records that were seen, by slot and by whether they were signed.
    let mut seen = BTreeMap::<(u16, bool), BTreeSet<u64>>::new();
    let mut first_read = None;
    loop {
        let is_last = first_read.is_some_and(|at: Instant| at.elapsed() >= duration);
        let bytes = file.read(SLOTS)?;
        first_read.get_or_insert_with(Instant::now);
        for (slot, record) in (0..SLOTS).filter_map(|slot| Some((slot, record_of(&bytes, slot)?))) {
            let is_signed =
                key.is_some_and(|key| matches!(read_heartbeat(key, witness.id, slot, &bytes), Slot::Beat(..)));
            seen.entry((slot, is_signed)).or_default().insert(hash::of(record));
        }
        if is_last {
            break;
        }
        thread::sleep(READ_EVERY);
    }
    let changed = |signed| {
        seen.iter()
            .filter(|((_, it), records)| *it == signed && records.len() > 1)
            .map(|((slot, _), _)| *slot)
            .collect()
    };
    Ok(Changes { signed: changed(true), other: changed(false) })
}

/// Why a search for witnesses is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum Incomplete {
    /// The search has timed out.
    #[error("the storage does not respond")]
    Hangs,
    /// It has stopped at its limit.
    #[error("there are more than {FOUND_MAX} files in directories named {FOLDER}")]
    TooMany,
}

/// The witnesses of any cluster in the directories of these files, and in the directories above them.
pub fn beside(files: BTreeSet<String>) -> Result<Vec<Witness>, Incomplete> {
    let list = |directory: &Path| {
        let read = || Ok(Vec::from_iter(fs::read_dir(directory.join(FOLDER))?.flatten().take(FOUND_MAX + 1)));
        let entries = with_access_to(directory, read).into_iter().flatten();
        Vec::from_iter(entries.map(|entry| (directory.display().to_string(), entry.file_name())))
    };
    let search = move |files: BTreeSet<String>| {
        let real = Vec::from_iter(files.iter().filter_map(|file| Path::new(file).canonicalize().ok()));
        let directories: BTreeSet<&Path> = real.iter().flat_map(|file| file.ancestors().skip(1)).collect();
        Vec::from_iter(directories.into_iter().flat_map(list).take(FOUND_MAX + 1))
    };
    let found = in_time(OVERDUE, move || search(files)).ok_or(Incomplete::Hangs)?;
    if found.len() > FOUND_MAX {
        return Err(Incomplete::TooMany);
    }
    Ok(found
        .into_iter()
        .filter_map(|(path, name)| Some(Witness { id: name.to_str()?.parse().ok()?, path, mount: None }))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{create, layout};
    use belay_proto::NodeId;
    use belay_proto::witness::service::Beat;

    #[test]
    fn heartbeats_are_told_apart_by_their_key() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().canonicalize().unwrap();
        let witness =
            Witness { id: create::in_directory(&path).unwrap(), path: path.display().to_string(), mount: None };
        let (ours, theirs, file) = (Key([1; 32]), Key([2; 32]), WitnessFile::open(&witness, true).unwrap());
        let write = |key, slot, counter| {
            file.write(
                slot,
                &layout::heartbeat(key, witness.id, slot, NodeId(1), Beat { boot: 1, counter }, &Default::default()),
            )
            .unwrap();
        };
        write(&ours, 0, 1);
        let expected = Changes { signed: [1].into(), other: [2].into() };
        let is_done = std::sync::atomic::AtomicBool::new(false);
        let found = thread::scope(|scope| {
            scope.spawn(|| {
                for counter in (0..).take_while(|_| !is_done.load(std::sync::atomic::Ordering::Relaxed)) {
                    write(&ours, 1, counter);
                    write(&theirs, 2, counter);
                    thread::sleep(Duration::from_millis(10));
                }
            });
            // A busy machine may keep the writer waiting throughout one watch.
            let found = (0..100).any(|_| watch(&witness, Some(&ours), READ_EVERY).is_ok_and(|found| found == expected));
            is_done.store(true, std::sync::atomic::Ordering::Relaxed);
            found
        });
        assert!(found);

        fs::create_dir(path.join("web1")).and_then(|()| fs::write(path.join("web1/disk"), "")).unwrap();
        let disks = || BTreeSet::from([path.join("web1/disk").display().to_string()]);
        assert_eq!(beside(disks()).unwrap(), [witness]);
        (0..FOUND_MAX).for_each(|number| fs::write(path.join(FOLDER).join(number.to_string()), "").unwrap());
        assert!(matches!(beside(disks()), Err(Incomplete::TooMany)));
    }
}

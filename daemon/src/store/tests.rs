use super::*;
use belay_proto::entry::{Entry, EntryPayload};
use belay_proto::history::{EventId, EventKind, Severity};
use belay_proto::{NodeId, ServiceName, Timestamp};
use proptest::prelude::*;
use rusqlite::Connection;
use std::fs;
use tempfile::TempDir;

fn tick(index: u64) -> Record {
    let entry = Entry::new(NodeId(1), Timestamp(1000 * index), EntryPayload::Tick);
    Record { index: Index(index), term: Term(1), hash: u64::MAX - index, entry, events: Vec::new() }
}

fn ticks(range: impl Iterator<Item = u64>) -> Vec<Record> {
    range.map(tick).collect()
}

fn event(index: u64, part: u32, service: &str, cause: Option<(u64, u32)>) -> HistoryEvent {
    let id = |(index, part)| EventId { index: Index(index), part };
    HistoryEvent {
        id: id((index, part)),
        time: Timestamp(1000 * index),
        kind: EventKind::Service,
        name: None,
        severity: Severity::Notice,
        node: Some(NodeId(2)),
        service: Some(service.parse().unwrap()),
        state: None,
        text: format!("{service} did something at {index}"),
        cause: cause.map(id),
    }
}

fn with_events(index: u64, events: Vec<HistoryEvent>) -> Record {
    Record { events, ..tick(index) }
}

fn open(dir: &TempDir) -> (Store, Loaded) {
    Store::open(dir.path()).unwrap()
}

fn refusal(dir: &TempDir) -> StoreError {
    Store::open(dir.path()).unwrap_err()
}

fn all(last: u32) -> EventsParameters {
    EventsParameters { last: Some(last), ..EventsParameters::default() }
}

/// The bytes of the database and its log, which a refusal must not change. (An empty log may appear.)
pub(super) fn bytes(dir: &TempDir) -> Vec<Vec<u8>> {
    ["belay.db", "belay.db-wal"].map(|name| fs::read(dir.path().join(name)).unwrap_or_default()).into()
}

/// Changes a closed store with SQL.
pub(super) fn tamper(dir: &TempDir, sql: &str) {
    Connection::open(dir.path().join(FILE_NAME)).unwrap().execute_batch(sql).unwrap();
}

fn filled() -> TempDir {
    let dir = TempDir::new().unwrap();
    open(&dir).0.append(&ticks(1..=20)).unwrap();
    dir
}

#[test]
fn a_promise_survives_a_peers_snapshot_and_a_restart() {
    let dir = TempDir::new().unwrap();
    {
        let (mut store, loaded) = Store::open(dir.path()).unwrap();
        assert_eq!(loaded.promised, Term(0));
        store.promise(Term(7)).unwrap();
        store.put_snapshot(Index(3), Term(2), "{}", SnapshotSource::Peer).unwrap();
    }
    let (_, loaded) = Store::open(dir.path()).unwrap();
    assert_eq!(loaded.promised, Term(7));
}

#[test]
fn a_new_store_is_empty_and_only_root_can_read_it() {
    use std::os::unix::fs::PermissionsExt;
    let top = TempDir::new().unwrap();
    let dir = top.path().join("var/lib/belay");
    let (mut store, loaded) = Store::open(&dir).unwrap();
    store.append(&ticks(1..=1)).unwrap();
    assert_eq!((loaded.last(), loaded.snapshot, loaded.entries.len()), (Index(0), None, 0));
    for name in ["", "belay.db", "belay.db-wal"] {
        assert_eq!(fs::metadata(dir.join(name)).unwrap().permissions().mode() & 0o077, 0, "{name}");
    }
}

#[test]
fn appended_entries_are_there_after_a_restart() {
    let dir = TempDir::new().unwrap();
    let records = ticks(1..=3);
    assert_eq!(open(&dir).0.append(&records), Ok(Index(3)));
    let (_, loaded) = open(&dir);
    let expected: Vec<_> = records.into_iter().map(|record| Record { events: Vec::new(), ..record }).collect();
    assert_eq!(loaded.entries, expected);
}

#[test]
fn a_batch_with_a_gap_or_a_repeated_entry_is_refused_as_a_whole() {
    let dir = TempDir::new().unwrap();
    let (mut store, _) = open(&dir);
    store.append(&ticks(1..=2)).unwrap();
    for wrong in [vec![tick(2)], vec![tick(4)], vec![tick(3), tick(5)]] {
        assert!(matches!(store.append(&wrong), Err(StoreError::Order { .. })));
    }
    drop(store);
    assert_eq!(open(&dir).1.last(), Index(2));
}

#[test]
fn an_own_snapshot_keeps_the_entries_after_it() {
    let dir = TempDir::new().unwrap();
    let (mut store, _) = open(&dir);
    store.append(&ticks(1..=5)).unwrap();
    store.put_snapshot(Index(3), Term(1), "{}", SnapshotSource::Own).unwrap();
    store.append(&[tick(6)]).unwrap();
    drop(store);
    let (_, loaded) = open(&dir);
    assert_eq!(loaded.snapshot, Some(SnapshotRow { index: Index(3), term: Term(1), json: "{}".to_owned() }));
    assert_eq!(loaded.entries.iter().map(|e| e.index.0).collect::<Vec<_>>(), [4, 5, 6]);
}

#[test]
fn a_peers_snapshot_replaces_all_entries_even_if_it_is_older() {
    let dir = TempDir::new().unwrap();
    let (mut store, _) = open(&dir);
    store.append(&ticks(1..=5)).unwrap();
    store.put_snapshot(Index(2), Term(7), "{\"a\":1}", SnapshotSource::Peer).unwrap();
    assert_eq!(store.append(&[tick(3)]), Ok(Index(3)));
    drop(store);
    let (_, loaded) = open(&dir);
    assert_eq!(loaded.snapshot.as_ref().map(|s| s.term), Some(Term(7)));
    assert_eq!(loaded.entries.iter().map(|e| e.index.0).collect::<Vec<_>>(), [3]);
}

#[test]
fn an_own_snapshot_newer_than_the_last_entry_is_refused() {
    let dir = TempDir::new().unwrap();
    let (mut store, _) = open(&dir);
    let refused = store.put_snapshot(Index(1), Term(1), "{}", SnapshotSource::Own);
    assert!(matches!(refused, Err(StoreError::Order { .. })));
}

#[test]
fn each_start_has_a_higher_incarnation_even_if_the_clock_went_back() {
    let dir = TempDir::new().unwrap();
    let first = open(&dir).1.incarnation;
    assert!(open(&dir).1.incarnation > first);
    tamper(&dir, "UPDATE meta SET value = '9000000000000000000' WHERE key = 'incarnation'");
    assert_eq!(open(&dir).1.incarnation.0, 9_000_000_000_000_000_001);
}

#[test]
fn a_second_daemon_on_the_same_directory_is_refused_until_the_first_has_ended() {
    let dir = TempDir::new().unwrap();
    let first = open(&dir);
    let refused = refusal(&dir);
    assert!(refused.to_string().contains("in use by another belayd"), "{refused}");
    drop(first);
    open(&dir);
}

#[test]
fn a_store_of_another_member_or_cluster_is_refused() {
    let dir = TempDir::new().unwrap();
    let (mut store, loaded) = open(&dir);
    let mine = Identity { cluster: "alpha".to_owned(), node: NodeId(1) };
    assert_eq!(loaded.identity, None);
    store.claim(&mine).unwrap();
    store.claim(&mine).unwrap();
    let other = Identity { node: NodeId(2), ..mine.clone() };
    let refused = store.claim(&other).unwrap_err().to_string();
    assert!(refused.contains("member 1 of cluster 'alpha', but this is member 2"), "{refused}");
    drop(store);
    assert_eq!(open(&dir).1.identity, Some(mine));
}

#[test]
fn the_history_is_filtered_by_service_and_shows_the_newest_oldest_first() {
    let dir = TempDir::new().unwrap();
    let (mut store, _) = open(&dir);
    let records: Vec<_> =
        (1..=6).map(|i| with_events(i, vec![event(i, 0, "vm:a", None), event(i, 1, "vm:b", Some((i, 0)))])).collect();
    store.append(&records).unwrap();
    let service: ServiceName = "vm:b".parse().unwrap();
    let found = store.history(&EventsParameters { service: Some(service), ..all(2) }).unwrap();
    assert_eq!(found, [event(5, 1, "vm:b", Some((5, 0))), event(6, 1, "vm:b", Some((6, 0)))]);
    assert_eq!(store.history(&all(100)).unwrap().len(), 12);
}

#[test]
fn the_history_is_filtered_by_member_and_by_time() {
    let dir = TempDir::new().unwrap();
    let (mut store, _) = open(&dir);
    let of = |index, node| HistoryEvent { node: Some(NodeId(node)), ..event(index, 0, "vm:a", None) };
    store.append(&(1..=6).map(|i| with_events(i, vec![of(i, 1 + i as u32 % 2)])).collect::<Vec<_>>()).unwrap();
    let filter = EventsParameters { node: Some(NodeId(1)), since: Some(Timestamp(4000)), ..all(9) };
    assert_eq!(store.history(&filter).unwrap(), [of(4, 1), of(6, 1)]);
}

#[test]
fn events_from_a_peer_replace_events_with_the_same_ids() {
    let dir = TempDir::new().unwrap();
    let (mut store, _) = open(&dir);
    store.append(&[with_events(1, vec![event(1, 0, "vm:a", None)])]).unwrap();
    store.append(&[with_events(2, vec![event(2, 0, "vm:given-up", None)])]).unwrap();
    store.put_snapshot(Index(3), Term(2), "{}", SnapshotSource::Peer).unwrap();
    let missed = [event(2, 0, "vm:b", None), event(3, 0, "vm:c", Some((2, 0)))];
    store.learn(&missed).unwrap();
    drop(store);
    let [second, third] = missed;
    assert_eq!(open(&dir).0.history(&all(10)).unwrap(), [event(1, 0, "vm:a", None), second, third]);
}

#[test]
fn a_stored_event_keeps_its_wording_when_a_snapshot_brings_it_again() {
    let dir = TempDir::new().unwrap();
    let (mut store, stored) = (open(&dir).0, [event(1, 0, "vm:a", None), event(1, 1, "vm:a", None)]);
    store.append(&[with_events(1, stored.to_vec())]).unwrap();
    let reworded = HistoryEvent { text: "in other words".to_owned(), ..stored[0].clone() };
    let of_other_history = event(1, 1, "vm:b", None);
    store.learn(&[reworded, of_other_history.clone()]).unwrap();
    assert_eq!(store.history(&all(10)).unwrap(), [stored[0].clone(), of_other_history]);
}

#[test]
fn snapshots_keep_the_history_and_only_the_oldest_events_are_deleted() {
    let dir = TempDir::new().unwrap();
    let (mut store, _) = open(&dir);
    store.history_limit = 10;
    for i in 1..=30 {
        store.append(&[with_events(i, vec![event(i, 0, "vm:a", None)])]).unwrap();
    }
    store.put_snapshot(Index(30), Term(1), "{}", SnapshotSource::Own).unwrap();
    let left: Vec<_> = store.history(&all(100)).unwrap().iter().map(|e| e.id.index.0).collect();
    assert_eq!(left, (21..=30).collect::<Vec<_>>());
}

#[test]
fn names_are_stored_and_the_last_release_can_still_write_events() {
    let dir = TempDir::new().unwrap();
    let named = HistoryEvent { name: Some(belay_proto::history::EventName::Migrated), ..event(1, 0, "vm:a", None) };
    open(&dir).0.learn(std::slice::from_ref(&named)).unwrap();
    tamper(
        &dir,
        "INSERT INTO events (idx, part, time_ms, kind, severity, text) VALUES (2, 0, 1, 'quorum', 'notice', ''); \
         INSERT INTO events (idx, part, time_ms, kind, severity, text, name) VALUES (3, 0, 1, 'quorum', 'notice', '', 'newer')",
    );
    let names: Vec<_> = open(&dir).0.history(&all(10)).unwrap().iter().map(|event| event.name).collect();
    assert_eq!(names, [named.name, None, None]);
}

#[test]
fn a_new_event_replaces_one_of_a_history_that_was_given_up() {
    let dir = TempDir::new().unwrap();
    let (mut store, _) = open(&dir);
    store.append(&[with_events(1, vec![event(1, 0, "vm:old", None)])]).unwrap();
    store.put_snapshot(Index(0), Term(2), "{}", SnapshotSource::Peer).unwrap();
    store.append(&[with_events(1, vec![event(1, 0, "vm:new", None)])]).unwrap();
    assert_eq!(store.history(&all(10)).unwrap(), [event(1, 0, "vm:new", None)]);
}

#[test]
#[ignore = "needs sqlite3"]
fn an_administrator_can_read_the_store_with_sqlite3_while_a_daemon_uses_it() {
    let dir = TempDir::new().unwrap();
    let (mut store, _) = open(&dir);
    store.append(&[with_events(1, vec![event(1, 0, "vm:a", None)])]).unwrap();
    let sql = "SELECT time_utc, kind, service FROM history; SELECT idx, time_utc, kind, node FROM stream;";
    let shown = std::process::Command::new("sqlite3").arg(dir.path().join(FILE_NAME)).arg(sql).output().unwrap();
    let expected = "1970-01-01 00:00:01.000|service|vm:a\n1|1970-01-01 00:00:01.000|tick|1\n";
    assert_eq!(String::from_utf8_lossy(&shown.stdout), expected, "{}", String::from_utf8_lossy(&shown.stderr));
}

#[test]
fn the_kind_of_an_entry_is_its_first_word() {
    for (what, word) in
        [(EntryPayload::RingRuns, "ring_runs"), (EntryPayload::Config { text: "\"what\":\"x\"".into() }, "config")]
    {
        let text = serde_json::to_string(&Entry::new(NodeId(1), Timestamp(1), what)).unwrap();
        assert_eq!(row::kind(&text), word);
    }
}

#[test]
fn an_open_transaction_of_an_administrator_stops_writes_only_until_its_end() {
    let dir = TempDir::new().unwrap();
    let (mut store, _) = open(&dir);
    let administrator = Connection::open(dir.path().join(FILE_NAME)).unwrap();
    administrator.execute_batch("BEGIN IMMEDIATE").unwrap();
    let busy = store.append(&[tick(1)]).unwrap_err();
    assert!(matches!(busy, StoreError::Busy { .. }) && busy.is_transient(), "{busy}");
    administrator.execute_batch("ROLLBACK").unwrap();
    store.append(&[tick(1)]).unwrap();
}

#[test]
fn a_file_that_is_no_database_is_refused_and_not_changed() {
    for content in ["<?xml version=\"1.0\"?>", "SQLite", "\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0"] {
        let dir = TempDir::new().unwrap();
        fs::write(dir.path().join(FILE_NAME), content).unwrap();
        let before = bytes(&dir);
        let refused = refusal(&dir);
        assert!(matches!(refused, StoreError::Foreign { .. }), "{refused}");
        assert!(refused.to_string().contains("belay.db is not a Belay store"), "{refused}");
        assert!(bytes(&dir) == before);
    }
}

#[test]
fn the_database_of_another_program_is_refused_and_not_changed() {
    let dir = TempDir::new().unwrap();
    tamper(&dir, "CREATE TABLE songs (title TEXT); INSERT INTO songs VALUES ('x')");
    let before = bytes(&dir);
    assert!(matches!(refusal(&dir), StoreError::Foreign { .. }));
    assert!(bytes(&dir) == before);
}

#[test]
fn a_store_of_the_first_layout_is_upgraded() {
    let dir = filled();
    open(&dir).0.learn(&[event(1, 0, "vm:a", None)]).unwrap();
    tamper(&dir, "ALTER TABLE events DROP COLUMN state; PRAGMA user_version = 1");
    let (store, loaded) = open(&dir);
    assert_eq!(loaded.entries.len(), 20);
    assert_eq!(store.history(&all(10)).unwrap(), [event(1, 0, "vm:a", None)]);
}

#[test]
fn a_newer_layout_is_refused_and_not_changed() {
    let dir = filled();
    tamper(&dir, "PRAGMA user_version = 3");
    let before = bytes(&dir);
    let refused = refusal(&dir).to_string();
    assert!(refused.contains("written by a newer Belay (layout 3, this one knows 2)"), "{refused}");
    assert!(bytes(&dir) == before);
}

#[test]
fn a_damaged_store_is_refused_with_the_damage_and_not_changed() {
    for (sql, says) in [
        ("DELETE FROM entries WHERE idx = 7", "entry 7 is missing, the next one is 8"),
        ("DELETE FROM entries WHERE idx = 1", "entry 1 is missing"),
        (
            "UPDATE entries SET entry = replace(entry, '\"from\":1', '\"from\":3') WHERE idx = 4",
            "entry 4: its checksum",
        ),
        ("UPDATE entries SET hash = '12' WHERE idx = 20", "entry 20"),
        ("INSERT INTO snapshot VALUES (1, 0, 1, '{}', '00')", "snapshot at entry 0"),
        ("DROP TABLE events; DROP VIEW stream; DROP TABLE entries", "no such table: entries"),
        ("UPDATE meta SET value = 'soon' WHERE key = 'incarnation'", "incarnation is 'soon'"),
    ] {
        let dir = filled();
        tamper(&dir, sql);
        let before = bytes(&dir);
        let refused = refusal(&dir);
        assert!(matches!(refused, StoreError::Damaged { .. }), "{sql}: {refused}");
        assert!(refused.to_string().contains(says), "{sql}: {refused}");
        assert!(bytes(&dir) == before, "{sql}");
    }
}

#[test]
fn a_truncated_file_is_refused_and_not_changed() {
    let dir = filled();
    let file = dir.path().join(FILE_NAME);
    let whole = fs::read(&file).unwrap();
    for length in [50, 100, 4096, whole.len() / 2, whole.len() - 4096] {
        fs::write(&file, &whole[..length]).unwrap();
        match Store::open(dir.path()) {
            Err(StoreError::Damaged { .. }) => {}
            other => panic!("{length} of {}: {:?}", whole.len(), other.map(|(_, loaded)| loaded.last())),
        }
        assert!(fs::read(&file).unwrap() == whole[..length], "{length}");
    }
}

#[test]
fn every_damaged_byte_in_the_entries_and_the_snapshot_is_detected() {
    let dir = TempDir::new().unwrap();
    let expected = {
        let (mut store, _) = open(&dir);
        store.put_snapshot(Index(0), Term(1), &"{\"state\":\"text\"}".repeat(20), SnapshotSource::Peer).unwrap();
        store.append(&ticks(1..=20)).unwrap();
        drop(store);
        open(&dir).1
    };
    let file = dir.path().join(FILE_NAME);
    let whole = fs::read(&file).unwrap();
    for at in (0..whole.len()).step_by(97) {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x15;
        fs::write(&file, &damaged).unwrap();
        // Damage in unused bytes may be harmless. Then the store must return exactly the written data.
        if let Ok((_, loaded)) = Store::open(dir.path()) {
            assert_eq!(loaded.snapshot, expected.snapshot, "byte {at}");
            assert_eq!(loaded.entries, expected.entries, "byte {at}");
        }
        fs::remove_file(dir.path().join("belay.db-wal")).ok();
    }
}

#[test]
fn after_a_kill_during_creation_the_store_starts_empty() {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join(FILE_NAME), "").unwrap();
    assert_eq!(open(&dir).1.last(), Index(0));
}

mod through_the_handle {
    use super::*;

    #[tokio::test]
    async fn queued_entries_are_written_in_order_and_answered_when_they_are_on_disk() {
        let dir = TempDir::new().unwrap();
        let handle = StoreHandle::spawn(open(&dir).0).unwrap();
        let pending: Vec<_> = (1..=700).map(|i| handle.append(vec![tick(i)])).collect();
        let mut last = Index(0);
        for (i, pending) in (1u64..).zip(pending) {
            let on_disk = pending.await.unwrap();
            assert!(on_disk >= Index(i) && on_disk >= last);
            last = on_disk;
        }
        assert_eq!(last, Index(700));
        drop(handle);
        assert_eq!(open(&dir).1.entries.len(), 700);
    }

    #[tokio::test]
    async fn snapshots_and_entries_are_written_in_the_order_of_the_queue() {
        let dir = TempDir::new().unwrap();
        let handle = StoreHandle::spawn(open(&dir).0).unwrap();
        let first = handle.append(ticks(1..=3));
        let snapshot = handle.put_snapshot(Index(90), Term(2), "{}".to_owned(), SnapshotSource::Peer);
        let after = handle.append(ticks(91..=92));
        assert_eq!((first.await, snapshot.await, after.await), (Ok(Index(3)), Ok(Index(90)), Ok(Index(92))));
        drop(handle);
        assert_eq!(open(&dir).1.entries.iter().map(|e| e.index.0).collect::<Vec<_>>(), [91, 92]);
    }

    #[tokio::test]
    async fn dropping_the_handle_writes_the_queue() {
        let dir = TempDir::new().unwrap();
        let handle = StoreHandle::spawn(open(&dir).0).unwrap();
        let pending = handle.append(ticks(1..=50));
        drop(handle);
        assert_eq!(pending.await, Ok(Index(50)));
        assert_eq!(open(&dir).1.last(), Index(50));
    }

    #[tokio::test]
    async fn after_a_gap_the_store_stays_broken_and_reports_it() {
        let dir = TempDir::new().unwrap();
        let handle = StoreHandle::spawn(open(&dir).0).unwrap();
        assert!(matches!(handle.append(vec![tick(5)]).await, Err(StoreError::Order { .. })));
        handle.append(vec![tick(1)]).await.unwrap();
        assert!(matches!(*handle.health().borrow(), Health::Broken(StoreError::Order { .. })));
    }
}

/// An operation on a store.
#[derive(Clone, Debug)]
enum Operation {
    Append(u8),
    OwnSnapshot(u8),
    PeerSnapshot(u16),
    Reopen,
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        4 => (1u8..10).prop_map(Operation::Append),
        1 => any::<u8>().prop_map(Operation::OwnSnapshot),
        1 => any::<u16>().prop_map(Operation::PeerSnapshot),
        2 => Just(Operation::Reopen),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn after_any_operations_the_store_holds_the_same_as_a_simple_model(operations in proptest::collection::vec(operation(), 1..25)) {
        let dir = TempDir::new().unwrap();
        let (mut store, _) = open(&dir);
        let mut snapshot: Option<u64> = None;
        let mut entries: Vec<u64> = Vec::new();
        for operation in operations {
            let last = entries.last().copied().or(snapshot).unwrap_or(0);
            match operation {
                Operation::Append(n) => {
                    let added: Vec<u64> = (last + 1..=last + u64::from(n)).collect();
                    store.append(&ticks(added.iter().copied())).unwrap();
                    entries.extend(added);
                }
                Operation::OwnSnapshot(back) => {
                    let at = last.saturating_sub(u64::from(back)).max(snapshot.unwrap_or(0));
                    store.put_snapshot(Index(at), Term(1), "{}", SnapshotSource::Own).unwrap();
                    snapshot = Some(at);
                    entries.retain(|index| *index > at);
                }
                Operation::PeerSnapshot(at) => {
                    store.put_snapshot(Index(at.into()), Term(2), "{}", SnapshotSource::Peer).unwrap();
                    snapshot = Some(at.into());
                    entries.clear();
                }
                Operation::Reopen => {
                    drop(store);
                    store = open(&dir).0;
                }
            }
            prop_assert_eq!(store.last().0, entries.last().copied().or(snapshot).unwrap_or(0));
        }
        drop(store);
        let loaded = open(&dir).1;
        prop_assert_eq!(loaded.snapshot.map(|s| s.index.0), snapshot);
        prop_assert_eq!(loaded.entries.iter().map(|e| e.index.0).collect::<Vec<_>>(), entries);
    }
}

/// Opens the store as the daemon does.
fn restart(dir: &TempDir) -> (Store, Loaded) {
    let (store, loaded, _) = Store::open_or_replace(dir.path(), None, |_| Ok(State::new())).unwrap();
    (store, loaded)
}

/// The names and contents of the files that were set aside.
fn set_aside(dir: &TempDir) -> Vec<(String, Vec<u8>)> {
    let entries = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = entries
        .map(|path| (path.file_name().unwrap().to_string_lossy().into_owned(), std::fs::read(path).unwrap()))
        .filter(|(name, _)| name.contains("unreadable"))
        .collect();
    files.sort();
    files
}

#[test]
fn a_store_that_cannot_be_read_is_kept_under_a_new_name_and_an_empty_one_begins() {
    let damages: [fn(&TempDir); 4] = [
        |dir| std::fs::write(dir.path().join(FILE_NAME), "").unwrap(),
        |dir| std::fs::write(dir.path().join(FILE_NAME), "no database").unwrap(),
        |dir| std::fs::OpenOptions::new().write(true).open(dir.path().join(FILE_NAME)).unwrap().set_len(9000).unwrap(),
        |dir| tamper(dir, "UPDATE entries SET entry = 'x'"),
    ];
    for (number, damage) in damages.into_iter().enumerate() {
        let dir = filled();
        damage(&dir);
        let before = std::fs::read(dir.path().join(FILE_NAME)).unwrap();
        let (store, loaded) = restart(&dir);
        assert_eq!((loaded.last(), loaded.lost), (Index(0), true), "damage {number}");
        let kept = set_aside(&dir);
        assert_eq!(kept[0], (format!("{FILE_NAME}.unreadable-1"), before), "damage {number}");
        drop(store);
        // The next damage does not overwrite the first file.
        std::fs::write(dir.path().join(FILE_NAME), "again").unwrap();
        drop(restart(&dir));
        assert_eq!(set_aside(&dir)[0], kept[0]);
        assert!(set_aside(&dir).contains(&(format!("{FILE_NAME}.unreadable-2"), b"again".to_vec())));
    }
}

#[test]
fn a_store_whose_state_cannot_be_restored_is_set_aside_too() {
    let dir = filled();
    let before = bytes(&dir);
    let read =
        |loaded: &Loaded| if loaded.last() == Index(0) { Ok(State::new()) } else { Err("no snapshot".to_owned()) };
    let (_, loaded, _) = Store::open_or_replace(dir.path(), None, read).unwrap();
    assert!(loaded.lost && set_aside(&dir)[0].1 == before[0]);
}

#[test]
fn a_host_that_lost_its_state_remembers_this_until_its_first_entry() {
    let dir = filled();
    std::fs::write(dir.path().join(FILE_NAME), "no database").unwrap();
    drop(restart(&dir));
    let (mut store, loaded) = restart(&dir);
    assert!(loaded.lost);
    // A snapshot does not clear the flag, because the state of members without quorum may be stale.
    store.put_snapshot(Index(7), Term(1), "{}", SnapshotSource::Peer).unwrap();
    drop(store);
    let (mut store, loaded) = restart(&dir);
    assert!(loaded.lost);
    store.append(&[tick(8)]).unwrap();
    drop(store);
    assert!(!restart(&dir).1.lost);
}

#[test]
fn a_host_that_died_with_a_full_disk_has_lost_its_state_until_its_next_entry() {
    let dir = filled();
    incomplete::mark(dir.path(), true).unwrap();
    assert!(restart(&dir).1.lost);
    let (mut store, loaded) = restart(&dir);
    assert!(loaded.lost);
    store.append(&[tick(store.last().next().0)]).unwrap();
    drop(store);
    assert!(!restart(&dir).1.lost);
}

#[test]
fn a_daemon_killed_while_it_set_a_store_aside_leaves_no_log_for_the_next_one() {
    let dir = filled();
    std::fs::write(dir.path().join(format!("{FILE_NAME}-wal")), "the log").unwrap();
    std::fs::rename(dir.path().join(FILE_NAME), dir.path().join(format!("{FILE_NAME}.unreadable-1"))).unwrap();
    let (_, loaded) = restart(&dir);
    assert_eq!((loaded.last(), loaded.lost), (Index(0), true));
    assert!(set_aside(&dir).contains(&(format!("{FILE_NAME}.unreadable-2-wal"), b"the log".to_vec())));
}

#[test]
fn the_log_of_an_emptied_store_is_kept_also_after_an_earlier_damage() {
    let dir = filled();
    for (suffix, text) in [("", ""), ("-wal", "the log"), (".unreadable-1", "earlier")] {
        std::fs::write(dir.path().join(format!("{FILE_NAME}{suffix}")), text).unwrap();
    }
    assert!(restart(&dir).1.lost);
    assert!(set_aside(&dir).contains(&(format!("{FILE_NAME}.unreadable-2-wal"), b"the log".to_vec())));
}

#[tokio::test]
async fn the_larger_the_snapshot_is_the_later_the_store_wants_the_next_one() {
    const MIB: usize = 1024 * 1024;
    let dir = TempDir::new().unwrap();
    let mut last = 0;
    // Appends entries with this much text, and says how often the store then wants a snapshot.
    let mut wanted = async |store: &StoreHandle, bytes: usize, entries: u64| {
        let mut times = 0;
        for _ in 0..entries {
            last += 1;
            let entry = Entry::new(NodeId(1), Timestamp(1), EntryPayload::Config { text: "x".repeat(bytes) });
            store.append(vec![Record { entry, ..tick(last) }]).await.unwrap();
            times += u32::from(store.wants_snapshot());
        }
        times
    };
    let store = StoreHandle::spawn(open(&dir).0).unwrap();
    assert_eq!(wanted(&store, MIB / 20, 2).await, 0);
    assert_eq!(wanted(&store, MIB / 20, 3).await, 1);
    store.put_snapshot(Index(5), Term(1), " ".repeat(MIB), SnapshotSource::Own).await.unwrap();
    assert_eq!(wanted(&store, MIB / 20, 3).await, 0);
    // The size of the log is remembered across a restart.
    drop(store);
    let store = StoreHandle::spawn(open(&dir).0).unwrap();
    assert_eq!(wanted(&store, MIB / 20, 1).await, 0);
    assert_eq!(wanted(&store, MIB / 20, 1).await, 1);
}

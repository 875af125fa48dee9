//! Tests with stores of other versions: real files of older releases, and files of a newer one.

use super::convert::{KEPT, UNDONE, UNFINISHED};
use super::tests::{bytes, tamper};
use super::*;
use belay_proto::entry::{Entry, EntryPayload, Member, View};
use belay_proto::{Incarnation, NodeId, Protocol, Software, Timestamp};
use rusqlite::Connection;
use rusqlite::config::DbConfig;
use rusqlite::types::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use tempfile::TempDir;

const OLD: &[u8] = include_bytes!("../../../tests/data/stores/788ae96/node1/belay.db");
const CONF: &str = include_str!("../../../tests/data/stores/788ae96/node1/cluster.conf");

fn old_store() -> TempDir {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join(FILE_NAME), OLD).unwrap();
    dir
}

fn start_with(dir: &TempDir, config: Option<&str>) -> Result<(Store, Loaded, State), StoreError> {
    Store::open_or_replace(dir.path(), config, |loaded| {
        let mut state = loaded.snapshot.as_ref().map_or_else(State::new, |row| State::restore(&row.json).unwrap());
        loaded.entries.iter().for_each(|stored| drop(state.apply(&stored.entry)));
        Ok(state)
    })
}

fn start(dir: &TempDir) -> (Store, Loaded, State) {
    start_with(dir, None).unwrap()
}

/// Leaves the change in SQLite's write-ahead log, as a killed daemon would.
fn write_to_log(dir: &TempDir, sql: &str) {
    let conn = Connection::open(dir.path().join(FILE_NAME)).unwrap();
    conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true).unwrap();
    conn.execute_batch(sql).unwrap();
    drop(conn);
    assert!(!bytes(dir)[1].is_empty());
}

/// All that a daemon can read from the file.
fn contents(dir: &TempDir, name: &str) -> Vec<Vec<Value>> {
    let conn = open::open_to_read(&dir.path().join(name)).unwrap();
    let rows = |table| {
        let mut statement = conn.prepare(&format!("SELECT * FROM {table}")).unwrap();
        let columns = statement.column_count();
        let rows = statement.query_map([], |row| (0..columns).map(|at| row.get(at)).collect()).unwrap();
        rows.map(Result::unwrap).collect::<Vec<_>>()
    };
    ["pragma_user_version", "pragma_application_id", "meta", "snapshot", "entries", "events"].map(rows).concat()
}

/// Changes the text of an entry, and updates its checksum to match.
fn rewrite(dir: &TempDir, index: i64, from: &str, to: &str) {
    let conn = Connection::open(dir.path().join(FILE_NAME)).unwrap();
    let query = "SELECT hash, replace(entry, ?, ?) FROM entries WHERE idx = ?";
    let (hash, text): (String, String) = conn.query_row(query, params![from, to, index], |row| row.try_into()).unwrap();
    let sum = checksum(&[&index.to_string(), "1", &hash, &text]);
    conn.execute("UPDATE entries SET entry = ?, sum = ? WHERE idx = ?", params![text, sum, index]).unwrap();
}

#[test]
fn a_conversion_keeps_position_promise_and_disarming_and_a_private_copy_with_the_log() {
    let dir = old_store();
    write_to_log(&dir, "UPDATE meta SET value = '7' WHERE key = 'promised'");
    let before = contents(&dir, FILE_NAME);
    fs::write(dir.path().join(UNFINISHED), "a daemon was killed here").unwrap();
    for _ in 0..2 {
        let (_store, loaded, state) = start(&dir);
        assert_eq!((state.term(), loaded.last(), loaded.promised, loaded.lost), (Term(1), Index(26), Term(7), false));
        assert_eq!(state.disarmed().unwrap().until, Timestamp(1_797_994_660_194 + 7_200_000));
        assert_eq!(contents(&dir, KEPT), before);
    }
    assert_eq!(fs::metadata(dir.path().join(KEPT)).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_store_whose_conversion_was_undone_may_have_forgotten_a_promise() {
    let dir = old_store();
    fs::write(dir.path().join(UNDONE), "").unwrap();
    let (_, loaded, state) = start(&dir);
    assert!(state.locked() && loaded.lost);
}

#[test]
fn a_store_that_the_second_release_set_aside_is_converted_when_it_has_its_name_again() {
    let dir = old_store();
    write_to_log(&dir, &format!("PRAGMA user_version = 2; {}", schema::UPGRADE));
    assert_eq!(start(&dir).2, start(&old_store()).2);
    assert_eq!(contents(&dir, KEPT)[0], [Value::Integer(1)]);
}

#[test]
fn an_old_store_whose_conclusions_are_unknown_is_set_aside_unchanged() {
    for sql in
        ["DELETE FROM events", "UPDATE events SET text = '?' WHERE idx = 20", "DELETE FROM entries WHERE idx = 9"]
    {
        let dir = old_store();
        tamper(&dir, sql);
        let before = bytes(&dir);
        assert!(start(&dir).1.lost, "{sql}");
        assert!(fs::read(dir.path().join("belay.db.unreadable-1")).unwrap() == before[0]);
    }
}

#[test]
fn an_old_store_whose_configuration_is_refused_today_waits_for_a_corrected_file() {
    let dir = old_store();
    rewrite(&dir, 2, "600", "never");
    let before = bytes(&dir);
    assert!(matches!(start_with(&dir, None), Err(StoreError::OldConfig { .. })));
    assert!(bytes(&dir) == before);
    assert_eq!(start_with(&dir, Some(CONF)).unwrap().2, start(&old_store()).2);
}

#[test]
fn an_outdated_store_is_raised_once_with_its_position_and_its_history_and_a_copy_is_kept() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/stores/885c742/node1");
    let dir = TempDir::new().unwrap();
    for name in [FILE_NAME, "belay.db-wal"] {
        fs::write(dir.path().join(name), fs::read(stored.join(name)).unwrap()).unwrap();
    }
    let all = EventsParameters { last: Some(1000), ..EventsParameters::default() };
    let (store, old) = Store::open(dir.path()).unwrap();
    let history = store.history(&all).unwrap();
    drop(store);
    let before = contents(&dir, FILE_NAME);
    let [first, second] = [(); 2].map(|()| {
        let (store, loaded, state) = start(&dir);
        assert_eq!((state.protocol(), loaded.entries.len()), (Protocol::RELEASED, 0));
        assert_eq!((loaded.last(), state.term()), (old.last(), old.entries.last().unwrap().term));
        assert_eq!((loaded.promised, loaded.lost), (old.promised, false));
        assert_eq!(store.history(&all).unwrap(), history);
        assert_eq!(contents(&dir, "belay.db.protocol-12"), before);
        state
    });
    assert!(first.locked() && first == second);
}

#[test]
fn a_newer_store_stays_unchanged_and_the_message_names_its_version() {
    fn append(dir: &TempDir, what: EntryPayload) {
        let entry = Entry::new(NodeId(1), Timestamp(1), what);
        start(dir).0.append(&[Record { index: Index(1), term: Term(1), hash: 0, entry, events: Vec::new() }]).unwrap();
    }
    let newer: [fn(&TempDir); 5] = [
        |dir| tamper(dir, "PRAGMA user_version = 99; DROP TABLE entries"),
        |dir| write_to_log(dir, "PRAGMA user_version = 99"),
        |dir| start(dir).0.put_snapshot(Index(1), Term(1), r#"{"protocol":99}"#, SnapshotSource::Peer).unwrap(),
        |dir| {
            append(dir, EntryPayload::Tick);
            rewrite(dir, 1, "tick", "unheard_of");
            rewrite(dir, 1, r#""protocol":3"#, r#""protocol":99"#);
        },
        |dir| {
            let mut member = Member::new(NodeId(1), "boot".parse().unwrap(), Incarnation(1));
            member.software.newest = Protocol(99);
            append(dir, EntryPayload::View(View { members: vec![member], ..View::default() }));
        },
    ];
    for make_newer in newer {
        let dir = TempDir::new().unwrap();
        drop(start(&dir));
        make_newer(&dir);
        write_to_log(&dir, "UPDATE meta SET value = value || '-later' WHERE key = 'version'");
        let before = bytes(&dir);
        let (mut store, loaded, _) = start(&dir);
        let message = loaded.newer.unwrap().to_string();
        let install = format!("install Belay {}-later", Software::this_build().version);
        assert!(message.contains(" 99, ") && message.contains(&install), "{message}");
        store.promise(Term(3)).unwrap();
        assert!(matches!(Store::open(dir.path()), Err(StoreError::InUse { .. })));
        drop(store);
        assert!(bytes(&dir) == before, "{message}");
    }
}

#[test]
fn the_checksum_of_a_row_is_that_of_all_releases() {
    assert_eq!(checksum(&["7", "1", r#"{"é":1}"#]), "2d85fcecfac39460");
}

use super::*;
use belay_system::program::Program;
use std::os::unix::fs::{PermissionsExt, symlink};

const PATIENCE: Duration = Duration::from_secs(120);

/// Writes a script through another process. If this one wrote it, a child of another test could inherit the open file,
/// and running it would fail with `ETXTBSY`.
fn script(folder: &Path, name: &str, text: &str) -> PathBuf {
    let path = folder.join(name);
    let write = Program::of_words(["sh", "-c", "cat >$0 && chmod 755 $0"], PATIENCE).arg(&path);
    assert!(write.input(format!("#!/bin/sh\n{text}\n")).run().unwrap().status.success());
    path
}

#[test]
fn the_exit_status_is_the_level_and_a_broken_program_is_only_an_alarm() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(run(&script(folder.path(), "a", "echo fine"), PATIENCE), None);
    for (text, level, ends) in [
        ("echo 'fan 2 is slow | rpm=3'; echo more; exit 1", Level::Avoid, "fan 2 is slow"),
        ("printf 'too\\033hot'; echo noise >&2; exit 2", Level::Leave, "too?hot"),
        ("exit 2", Level::Leave, "ended with exit status: 2"),
        ("echo no sensor; exit 3", Level::Alarm, "/a failed: no sensor"),
        ("if then", Level::Alarm, ""),
        ("kill -KILL $$", Level::Alarm, "(SIGKILL)"),
        ("yes", Level::Alarm, "printed more than 65536 bytes"),
    ] {
        let found = run(&script(folder.path(), "a", text), PATIENCE).unwrap();
        assert!(found.0 == level && found.1.ends_with(ends), "{text}: {found:?}");
    }
    let found = run(&script(folder.path(), "a", "echo no https://me:hunter22@ups/; exit 1"), PATIENCE).unwrap();
    assert!(found.1.contains("ups") && !found.1.contains("hunter22"), "{found:?}");
    let found = run(&script(folder.path(), "a", "sleep 999"), Duration::from_millis(50)).unwrap();
    assert!(found.0 == Level::Alarm && found.1.contains("did not end"), "{found:?}");
}

#[test]
fn a_program_that_other_users_can_change_is_not_run() {
    let folder = tempfile::tempdir().unwrap();
    let path = script(folder.path(), "a", "touch $0.ran");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o757)).unwrap();
    let found = run(&path, PATIENCE).unwrap();
    assert!(found.0 == Level::Alarm && found.1.contains("every user can change"), "{found:?}");
    assert!(!path.with_extension("ran").exists());
}

#[test]
fn a_file_of_the_administrator_hides_a_shipped_one_and_copies_are_ignored() {
    let [shipped, own] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [kept, ..] = ["a", "b", "c"].map(|name| script(shipped.path(), name, ""));
    let [replaced, ..] = ["b", "b~", ".b.swp", "b.rpmsave", "b.dpkg-old"].map(|name| script(own.path(), name, ""));
    symlink("/dev/null", own.path().join("c")).unwrap();
    fs::write(own.path().join("README"), "").unwrap();
    let files = list(&[shipped.path().into(), "/no/such/folder".into(), own.path().into()]);
    assert_eq!(files.into_values().map(|file| file.path).collect::<Vec<_>>(), [kept, replaced]);
}

#[test]
fn a_program_that_hangs_stops_no_other_and_a_removed_one_takes_its_symptom_along() {
    let (folder, board) = (tempfile::tempdir().unwrap(), SharedReport::default());
    let hangs = script(folder.path(), "a", "while [ -e $0 ]; do sleep 0.1; done");
    let warns = script(folder.path(), "b", "exit 1");
    let report = board.0.subscribe();
    watch(vec![folder.path().into()], board);
    let wait = |levels: &[Level]| {
        let found = || report.borrow().symptoms.iter().map(|symptom| &symptom.level).eq(levels).then_some(());
        belay_lab::until("the symptoms", PATIENCE, found).unwrap();
    };
    wait(&[Level::Avoid]);
    fs::remove_file(warns).and(fs::remove_file(hangs)).unwrap();
    wait(&[]);
}

/// What the shipped program says if `ipmitool` prints this line for one type of sensors.
fn bmc(kind: &str, line: &str) -> (i32, String) {
    let folder = tempfile::tempdir().unwrap();
    script(folder.path(), "ipmitool", &format!("case \"$*\" in *'{kind}') {line};; esac"));
    let program = Program::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/health.d/bmc"), PATIENCE);
    let program = program.env("PATH", format!("{}:/usr/bin:/bin", folder.path().display()));
    let ended = program.args(["-I", "open"]).run().unwrap();
    (ended.status.code().unwrap(), ended.stdout.trim().to_owned())
}

#[test]
fn the_program_for_the_bmc_judges_temperatures_fans_and_power_supplies() {
    for (kind, line, status) in [
        ("Temperature", "Inlet Temp       | 04h | unc |  7.1 | 43 degrees C", 0),
        ("Temperature", "Inlet Temp       | 04h | lcr |  7.1 | 2 degrees C", 0),
        ("Temperature", "Inlet Temp       | 04h | ucr |  7.1 | 48 degrees C", 2),
        ("Fan", "Fan1             | 30h | ucr |  7.1 | 25000 RPM", 0),
        ("Fan", "Fan1             | 30h | lnr |  7.1 | 0 RPM", 1),
        ("Fan", "Fan Redundancy   | 75h | ok  |  7.1 | Redundancy Lost", 1),
        ("Temperature", "CPU1 OverTemp    | 80h | ok  |  3.1 | Transition to OK", 0),
        ("Temperature", "CPU1 OverTemp    | 80h | ok  |  3.1 | Transition to Non-critical from OK", 0),
        ("Temperature", "CPU1 OverTemp    | 80h | ok  |  3.1 | Transition to Critical from less severe", 2),
        ("Temperature", "CPU1 OverTemp    | 80h | ok  |  3.1 | Transition to Non-recoverable", 2),
        ("Fan", "Fan 1            | 31h | ok  |  7.1 | Transition to Running", 0),
        ("Fan", "Fan 1            | 31h | ok  |  7.1 | Transition to Off Line", 1),
        ("Fan", "Fan 1            | 31h | ok  |  7.1 | 33.32 percent, Transition to Degraded", 1),
        ("Power Supply", "PS1 Fault        | C7h | ok  | 10.1 | Transition to Critical from less severe", 1),
        ("Power Supply", "PS1 Status       | C8h | ok  | 10.1 | Presence detected", 0),
        ("Power Supply", "PS2 Status       | C9h | ok  | 10.2 | Presence detected, Power Supply AC lost", 1),
    ] {
        let found = bmc(kind, &format!("echo '{line}'"));
        assert_eq!((found.0, found.1.contains(line[..16].trim())), (status, status != 0), "{line}: {found:?}");
    }
    let silent = ["exit 1", "exit 0", "echo 'Fan1 | 30h | ns  |  7.1 | No Reading'"];
    assert_eq!(silent.map(|line| bmc("Fan", line).0), [3; 3]);
}

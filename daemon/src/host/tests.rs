use super::*;
use belay_proto::agent::FaultKind;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::thread;

const LONG: Duration = Duration::from_secs(600);

const CLOCK: Check = ("its clock", |_| vec![Finding::new(FindingKind::Clock, "late")]);

fn with(checks: &'static [Check]) -> HostChecks {
    HostChecks { checks, ..HostChecks::new(PathBuf::new()) }
}

async fn texts(checks: &HostChecks, of_agent: Result<Answer, Fault>, within: Duration) -> Vec<String> {
    let Answer::HostChecked(found) = checks.run_with_agent(async { of_agent }, Vec::new(), false, within).await else {
        panic!("the driver needs this kind of answer")
    };
    found.into_iter().map(|found| found.finding.text).collect()
}

#[tokio::test]
async fn the_findings_of_the_agent_and_of_the_daemon_are_merged() {
    let refused = Found::new(Finding::new(FindingKind::Migration, "refused"), Vec::new());
    assert_eq!(texts(&with(&[CLOCK]), Ok(Answer::HostChecked(vec![refused])), LONG).await, ["refused", "late"]);
}

#[tokio::test]
async fn the_host_is_checked_although_the_agent_fails() {
    let fault = Fault { kind: FaultKind::Deadline, message: "it hangs".to_owned() };
    assert_eq!(texts(&with(&[CLOCK]), Err(fault), LONG).await, ["it hangs", "late"]);
}

#[tokio::test]
async fn a_program_that_hangs_is_reported_and_one_that_is_missing_is_not() {
    let checks = with(&[("its disk", |host| {
        assert_eq!(host.output_within(&["sleep", "100000"], Duration::from_millis(10)), None);
        assert_eq!(host.output_within(&["belay-no-such-program"], LONG), None);
        assert_eq!(host.output_within(&["sh", "-c", "exit 124"], LONG), None);
        Vec::new()
    })]);
    assert_eq!(texts(&checks, Ok(Answer::HostChecked(Vec::new())), LONG).await, ["sleep did not answer within 8 s"]);
}

#[tokio::test]
async fn a_check_that_panics_is_reported_and_the_others_count() {
    let checks = with(&[("its disk", |_| panic!("a defect")), CLOCK]);
    let found = texts(&checks, Ok(Answer::HostChecked(Vec::new())), LONG).await;
    assert!(found.len() == 2 && found[0] == "late" && found[1].contains("of its disk has not finished"), "{found:?}");
}

/// This test's runtime has a single thread, so the test would hang if a check blocked it.
#[tokio::test]
async fn a_check_that_hangs_ends_no_round_late_and_has_only_one_thread() {
    static HANGS: AtomicBool = AtomicBool::new(true);
    static BEGUN: AtomicU32 = AtomicU32::new(0);
    let checks = with(&[("its disk", |_| {
        BEGUN.fetch_add(1, SeqCst);
        while HANGS.load(SeqCst) {
            thread::sleep(Duration::from_millis(5));
        }
        Vec::new()
    })]);
    let round = |within| texts(&checks, Ok(Answer::HostChecked(Vec::new())), within);
    let rounds = [round(Duration::from_millis(20)).await, round(Duration::from_millis(20)).await];
    HANGS.store(false, SeqCst);
    assert!(rounds.iter().all(|found| found.len() == 1 && found[0].contains("has not finished")), "{rounds:?}");
    while !round(LONG).await.is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(BEGUN.load(SeqCst), 2, "once before it hung, and once after");
}

#[test]
fn a_program_that_is_not_executable_is_found_in_each_folder() {
    let etc = tempfile::tempdir().unwrap();
    for folder in ["cluster/patch.d", "cluster/health.d", "cluster/fenced.d", "belay/hooks.d"] {
        let path = etc.path().join(folder);
        std::fs::create_dir_all(&path).unwrap();
        std::fs::write(path.join("ready-db"), "#!/bin/sh").unwrap();
        std::fs::write(path.join("db.conf"), "port=1").unwrap();
        assert!(program_folders::below(etc.path()).iter().all(|it| !it.text.contains("db.conf")), "{folder}");
        let expected = format!("{folder}/ready-db is not run");
        assert!(program_folders::below(etc.path()).iter().any(|it| it.text.contains(&expected)), "{folder}");
    }
}

#[test]
fn a_hook_that_cannot_run_is_found_before_it_is_needed() {
    use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
    let etc = tempfile::tempdir().unwrap();
    let folder = etc.path().join("cluster/fenced.d");
    // Whatever the umask is, no other user may change the directories.
    std::fs::DirBuilder::new().recursive(true).mode(0o755).create(&folder).unwrap();
    for (name, mode, text) in [("a", 0o757, "#!/bin/sh\n"), ("b", 0o755, "#!/bin/sh\r\n"), ("c", 0o755, "#!/bin/sh\n")]
    {
        std::fs::write(folder.join(name), text).unwrap();
        std::fs::set_permissions(folder.join(name), std::fs::Permissions::from_mode(mode)).unwrap();
    }
    let found = Vec::from_iter(program_folders::below(etc.path()).into_iter().map(|it| it.text));
    assert!(found.len() == 2 && found[0].contains("a is not run: every user can change"), "{found:?}");
    assert!(found[1].contains("b is not run: it has Windows line ends"), "{found:?}");
}

//! The runner with small shell commands as its jobs. No failure may get lost on its way to the results.

#![allow(clippy::unwrap_used)]

use belay_runner::job::{Job, Kind, Lane};
use belay_runner::results::{self, Results};
use belay_runner::schedule;
use belay_runner::selection::Selection;
use std::fs;
use std::path::Path;

fn job(kind: Kind, name: &str, needs: &[&'static str], script: &str) -> Job {
    let mut job = Job::new(kind, name, Lane::Cargo, needs, "sh -c");
    job.words.push(script.to_owned());
    job
}

fn scenes(script: &str) -> Vec<Job> {
    let names = ["lab/s/1", "lab/s/2", "lab/s/3"].map(str::to_owned).to_vec();
    vec![job(Kind::Scenes(names), "lab/s", &[], script)]
}

/// The lines of the results, without their times.
fn written(folder: &Path) -> Vec<String> {
    let short = |line: &str| format!("{} {}", line[..6].trim(), line.split_once(" s  ").unwrap().1);
    fs::read_to_string(folder.join("results")).unwrap().lines().map(short).collect()
}

/// A build of tests prints the script of the one test in it.
fn run_in(folder: &Path, jobs: Vec<Job>, wanted: &[&'static str]) -> Vec<String> {
    let discover = |_: &Job, script: &str| {
        anyhow::ensure!(!script.is_empty(), "no tests");
        Ok(vec![job(Kind::Test, "a/found", &[], script)])
    };
    schedule::run(jobs, wanted, &discover, &mut Results::new(folder).unwrap()).unwrap();
    written(folder)
}

fn run(jobs: Vec<Job>, wanted: &[&'static str]) -> Vec<String> {
    run_in(tempfile::tempdir().unwrap().path(), jobs, wanted)
}

#[test]
fn only_the_builds_run_that_a_test_needs_and_before_it() {
    let jobs = vec![
        job(Kind::Test, "a/test", &["build/second"], "true"),
        job(Kind::Build, "build/needless", &[], "true"),
        job(Kind::Build, "build/second", &["build/first"], "true"),
        job(Kind::Build, "build/first", &[], "true"),
    ];
    assert_eq!(run(jobs, &[]), ["ok build/first", "ok build/second", "ok a/test"]);
}

#[test]
fn a_failed_build_fails_the_tests_that_need_it_and_no_others() {
    let jobs = vec![
        job(Kind::Build, "build/first", &[], "false"),
        job(Kind::Build, "build/second", &["build/first"], "true"),
        job(Kind::Test, "a/needs", &["build/second"], "true"),
        job(Kind::Test, "a/alone", &[], "true"),
    ];
    assert_eq!(run(jobs, &[]), ["FAILED build/first", "FAILED build/second", "FAILED a/needs", "ok a/alone"]);
}

#[test]
fn a_test_that_needs_an_unknown_build_fails() {
    assert_eq!(run(vec![job(Kind::Test, "a/test", &["build/typo"], "true")], &[]), ["FAILED a/test"]);
}

#[test]
fn a_build_of_tests_adds_them_or_fails() {
    let build = |script| vec![job(Kind::BuildOfTests, "build/tests", &[], script)];
    assert_eq!(run(build("echo false"), &["build/tests"]), ["ok build/tests", "FAILED a/found"]);
    assert_eq!(run(build("true"), &["build/tests"]), ["ok build/tests", "FAILED build/tests"]);
}

#[test]
fn each_scene_has_its_own_result() {
    let script = "echo 'test s/1 ... ok'; echo 'test s/2 ... FAILED'; echo 'test s/3   ... ok'; exit 101";
    assert_eq!(run(scenes(script), &[]), ["ok lab/s/1", "FAILED lab/s/2", "ok lab/s/3"]);
}

#[test]
fn a_line_about_another_test_is_no_result_of_a_scene() {
    let script =
        "for line in 's/1 ... ok' 'x ... ok' 's/2 ... ok' 's/3 ... FAILED'; do echo \"test $line\"; done; exit 101";
    assert_eq!(run(scenes(script), &[]), ["ok lab/s/1", "ok lab/s/2", "FAILED lab/s/3"]);
}

#[test]
fn scenes_without_a_result_fail() {
    for end in ["exit 0", "kill -KILL $$"] {
        let script = format!("echo 'test s/1 ... ok'; {end}");
        assert_eq!(run(scenes(&script), &[]), ["ok lab/s/1", "FAILED lab/s/2", "FAILED lab/s/3"], "{end}");
    }
}

#[test]
fn a_suite_that_fails_after_its_last_scene_fails_and_is_repeated_whole() {
    let folder = tempfile::tempdir().unwrap();
    let script = "for scene in 1 2 3; do echo \"test s/$scene ... ok\"; done; exit 101";
    assert_eq!(run_in(folder.path(), scenes(script), &[]).last().unwrap(), "FAILED lab/s");
    let again = Selection::failed(results::failed(folder.path()));
    assert!(again.has("lab/s/2") && !again.has("lab/t/2"));
}

#[test]
fn a_failure_is_remembered_until_the_test_passes() {
    let folder = tempfile::tempdir().unwrap();
    let after = |name, script| {
        run_in(folder.path(), vec![job(Kind::Test, name, &[], script)], &[]);
        Vec::from_iter(results::failed(folder.path()))
    };
    assert_eq!(after("a/one", "false"), ["a/one"]);
    assert_eq!(after("a/other", "true"), ["a/one"]);
    assert_eq!(after("a/one", "true"), [""; 0]);
}

#[test]
fn a_result_is_written_before_the_next_test_begins() {
    let folder = tempfile::tempdir().unwrap();
    let look = format!("cd '{}' && grep a/first results && grep a/first failed", folder.path().display());
    let jobs = vec![job(Kind::Test, "a/first", &[], "false"), job(Kind::Test, "a/second", &[], &look)];
    assert_eq!(run_in(folder.path(), jobs, &[]), ["FAILED a/first", "ok a/second"]);
}

#[test]
fn only_selects_by_the_part_and_a_text_in_the_rest() {
    let (scene, other) = ("lab/fencing/a host flaps", "engine/unit/fencing::flaps");
    for pattern in ["lab", "lab/fencing", "lab/host flaps"] {
        assert!(Selection::only(pattern).has(scene) && !Selection::only(pattern).has(other), "{pattern}");
    }
    assert!(!Selection::only("lab/services").has(scene));
}

#[test]
fn after_a_failed_build_all_tests_are_repeated() {
    assert_eq!(Selection::failed(["build/tests".to_owned()].into()), Selection::All);
}

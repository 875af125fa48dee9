//! The runner with small shell commands as its jobs. No failure may get lost on its way to the results.

#![allow(clippy::unwrap_used)]

use belay_runner::admission::Admission;
use belay_runner::job::{Job, Kind, Lane};
use belay_runner::machine::{Denied, Privilege};
use belay_runner::records::{Passed, Records};
use belay_runner::results::{self, Results};
use belay_runner::schedule;
use belay_runner::selection::Selection;
use belay_runner::{groups, plan, programs};
use std::collections::BTreeSet;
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

/// The sources are in a subfolder of the results.
fn records(folder: &Path, forget: bool) -> (Records, Passed) {
    fs::create_dir_all(folder.join("sources")).unwrap();
    Records::open(folder, &folder.join("sources"), forget).unwrap()
}

fn begin(folder: &Path) -> Results {
    Results::new(folder, records(folder, false).0).unwrap()
}

/// A build of tests prints the script of the one test in it.
fn run_in(folder: &Path, jobs: Vec<Job>, wanted: &[&'static str]) -> Vec<String> {
    let discover = |_: &Job, script: &str| {
        anyhow::ensure!(!script.is_empty(), "no tests");
        Ok(vec![job(Kind::Test, "a/found", &[], script)])
    };
    schedule::run(jobs, wanted.iter().map(ToString::to_string).collect(), &discover, &mut begin(folder)).unwrap();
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
fn only_jobs_without_daemons_run_beside_the_twins() {
    let folder = tempfile::tempdir().unwrap();
    let test =
        |name, lane, script: &str| Job { lane, folder: folder.path().to_owned(), ..job(Kind::Test, name, &[], script) };
    let jobs = vec![
        test("lab/own:twins", Lane::Lab, "until test -e computed; do sleep 0.1; done; sleep 0.2; touch ended"),
        test("lab/twins", Lane::Lab, "test -e ended"),
        test("lab/other", Lane::Lab, "test -e ended"),
        test("cli/commands", Lane::Daemons, "test -e ended"),
        test("engine/unit", Lane::Compute, "touch computed"),
    ];
    let mut results = run(jobs, &[]);
    results.sort();
    assert_eq!(results, ["ok cli/commands", "ok engine/unit", "ok lab/other", "ok lab/own:twins", "ok lab/twins"]);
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
    assert!(again.has("lab/s/2", &groups::CARGO) && !again.has("lab/st/2", &groups::CARGO));
    assert!(!records(folder.path(), false).1.has("lab/s/2", false));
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
    let has = |pattern, name| Selection::only(pattern, &["lab/fencing/".to_owned()]).has(name, &groups::CARGO);
    for pattern in ["lab", "lab/fencing", "lab/host flaps", "lab/fencing/flaps"] {
        assert!(has(pattern, scene) && !has(pattern, other), "{pattern}");
    }
    assert!(!has("lab/services", scene) && !has("lab/fencing", "lab/real_cluster/the fencing is tested"));
}

#[test]
fn each_level_plays_a_scenario_in_one_build() {
    let builds = |selection: Selection| {
        let unoptimised = selection.has("sim/scenario_files/any", &groups::CARGO);
        (unoptimised, selection.has("sim/scenario_seeds/any", &groups::SIMULATOR))
    };
    assert_eq!(builds(Selection::of_groups(groups::TEST)), (true, false));
    assert_eq!(builds(Selection::of_groups(groups::of_commit("0000000").unwrap())), (false, true));
    assert_eq!(builds(Selection::of_groups(groups::of_test_all())), (false, true));
}

#[test]
fn after_a_failed_build_its_tests_are_repeated() {
    let after = |build: &str| Selection::failed([build.to_owned()].into());
    assert!(after("build/tests").has_group(&groups::CARGO));
    assert!(after("build/faults/faults").has("faults/faults/any", &groups::SIMULATOR));
}

#[test]
fn a_pass_is_remembered_until_the_test_fails_or_its_sources_change() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let play = |script| run_in(folder, vec![job(Kind::Test, "a/one", &[], script)], &[]);
    let holds = || [false, true].map(|reads_documents| records(folder, false).1.has("a/one", reads_documents));
    play("true");
    assert_eq!(holds(), [true, true]);
    fs::write(folder.join("sources/README.md"), "new").unwrap();
    assert_eq!(holds(), [true, false]);
    fs::write(folder.join("sources/lib.rs"), "new").unwrap();
    assert_eq!(holds(), [false, false]);
    play("true");
    play("false");
    assert_eq!(holds(), [false, false]);
    play("true");
    records(folder, true);
    assert_eq!(holds(), [false, false]);
}

#[test]
fn a_pass_is_not_remembered_if_the_sources_were_edited_during_a_build() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("sources/lib.rs");
    let build = job(Kind::Build, "build/edits", &[], &format!("touch '{}'", file.display()));
    run_in(folder.path(), vec![build, job(Kind::Test, "a/one", &["build/edits"], "true")], &[]);
    fs::remove_file(file).unwrap();
    assert!(!records(folder.path(), false).1.has("a/one", false));
}

/// The closing line of a run that finds these tests, and starts none of them.
fn closing_line(admission: Admission, found: &[&str], skips_fail: bool) -> String {
    assert!(!found.iter().any(|name| admission.admit(name, false)));
    let folder = tempfile::tempdir().unwrap();
    let mut results = begin(folder.path());
    results.add_tally(admission.into_tally(), "of this test", skips_fail).unwrap();
    results.closing_line()
}

#[test]
fn a_test_that_the_machine_cannot_run_is_counted_and_fails_a_complete_run() {
    for (skips_fail, line) in [(false, "0 passed, 0 failed, 1 skipped"), (true, "0 passed, 1 failed")] {
        let denied = Denied { privilege: Privilege::TestHosts, reason: String::new() };
        let admission = Admission::new(Selection::only("demo", &[]), Some(denied), Passed::default());
        assert!(admission.admit("demo/every step", false) && admission.admit("demo/unit/any", true));
        assert_eq!(closing_line(admission, &["demo/guests/any", "lab/fencing/not selected"], skips_fail), line);
    }
}

#[test]
fn a_test_without_a_group_and_a_listed_name_without_a_test_fail() {
    let admission = |selection| Admission::new(selection, None, Passed::default());
    assert_eq!(
        closing_line(admission(Selection::only("cli", &[])), &["lab/new_suite/any"], false),
        "0 passed, 1 failed"
    );
    let simulator = admission(Selection::of_groups([&groups::SIMULATOR]));
    assert!(simulator.admit("sim/mutants/any", false));
    assert_eq!(closing_line(simulator, &[], false), "0 passed, 1 failed");
}

#[test]
fn each_test_program_and_each_script_is_in_a_group() {
    let targets = programs::targets().unwrap();
    let jobs = plan::jobs(Path::new("target"), &targets);
    let built = plan::builds_of_tests(&Selection::of_groups(groups::all()), &targets);
    for (build, prefix) in targets.iter().flat_map(plan::Target::builds) {
        assert!(built.contains(&build) && jobs.iter().any(|job| job.name == build), "{prefix} is never built");
    }
    for job in jobs.iter().filter(|job| !job.is_build()) {
        assert!(groups::listing(&job.name).is_some(), "{}", job.name);
    }
}

#[test]
fn make_test_builds_only_the_debug_programs_and_their_packages() {
    let selection = Selection::of_groups(groups::TEST);
    let mut builds = plan::builds_of_tests(&selection, &programs::targets().unwrap());
    builds
        .extend(selection.groups().flat_map(|group| group.tests).flat_map(|name| plan::needs(name)).map(str::to_owned));
    assert_eq!(Vec::from_iter(builds), ["build/faults/faults", "build/packages", "build/programs", "build/tests"]);
}

/// A missing need goes unnoticed wherever an earlier run has left the build behind.
#[test]
fn each_comparison_with_a_release_waits_for_its_build() {
    for group in groups::all().filter(|group| group.prerequisites.contains(&"releases")) {
        for prefix in group.tests {
            assert!(plan::needs(prefix).any(|build| build.starts_with("build/release")), "{prefix}");
        }
    }
}

#[test]
fn ci_reaches_each_piece_with_some_commit() {
    let of_commits = (0..100).flat_map(|number| groups::of_commit(&format!("{number:07x}")).unwrap());
    assert_eq!(
        BTreeSet::from_iter(of_commits.map(|group| group.name)),
        groups::of_test_all().map(|group| group.name).collect()
    );
    assert_eq!(groups::of_commit("no hash"), None);
}

#[test]
fn make_distributions_runs_the_pieces_that_test_all_leaves_out() {
    let names = Vec::from_iter(groups::OF_DISTRIBUTIONS.iter().map(|group| group.name));
    assert!(include_str!("../../../Makefile").contains(&format!("\ttests/run --piece {}\n", names.join(" "))));
}

//! What there is to build and to test, what each test needs, and which tests are quick.

use crate::job::{Job, Kind, Lane};
use crate::selection::{Selection, part};
use std::path::Path;

/// The program with the scenes of the lab.
pub const LAB: &str = "lab/lab";

const PROGRAMS: &str = "build/programs";
const CONSOLE: &str = "build/console";
const PACKAGES: &str = "build/packages";
const TESTS: &str = "build/tests";
const QUICK_TESTS: &str = "build/quick-tests";
const QUICK_SIMULATOR: &str = "build/quick-simulator";
/// The builds of `make check`.
pub const QUICK_BUILDS: [&str; 2] = [QUICK_TESTS, QUICK_SIMULATOR];
const SIMULATOR: &str = "build/simulator";
const NEXT: &str = "build/next-protocol";
const RELEASE_SOURCES: &str = "build/release-sources";
const RELEASE: &str = "build/release";
const RELEASED_ENGINE: &str = "build/released-engine";
const PLAIN_DEBIAN: &str = "build/plain-debian";
const LINUX_GUEST: &str = "build/linux-guest";

/// cargo chooses the features of dependencies by the packages of a call, and by whether it builds a test or an example. Another choice
/// compiles most crates again. So each call has these packages, and a test or an example. `tests/run` does the same.
const WORKSPACE: &str = "--locked --workspace --exclude belay-sim";
const FORMATTING: &str = "cargo fmt --all --check";
const WITH_MESSAGES: &str = "--message-format=json-render-diagnostics";

/// The builds that tests need besides their own, by the beginnings of their names.
const NEEDS: &[(&str, &[&str])] = &[
    ("lab/changes/belayd is upgraded", &[NEXT]),
    ("lab/linux_guests/", &[LINUX_GUEST]),
    ("lab/patch/", &[LINUX_GUEST]),
    ("lab/upgrade/", &[RELEASE, LINUX_GUEST]),
    ("lab/calls", &[RELEASE]),
    ("lab/interfaces/", &[RELEASE]),
    ("lab/console/", &[PLAIN_DEBIAN]),
    ("lab/new_user/", &[PLAIN_DEBIAN]),
    ("lab/broken_join/", &[PLAIN_DEBIAN]),
    ("lab/ansible/", &[PLAIN_DEBIAN]),
    ("lab/", &[PACKAGES]),
    ("engine/random_entries/release::", &[RELEASED_ENGINE]),
    ("sim/scenario_files/the last release", &[RELEASED_ENGINE]),
];

/// The programs and lints of `make check`. They start no daemon, and need neither root nor a package beyond those of a build.
const QUICK: &[&str] = &[
    "lints/formatting",
    "lints/clippy",
    "tidy/book",
    "tidy/imports",
    "tidy/code",
    "tidy/protocols",
    "tidy/texts",
    "proto/unit",
    "config/unit",
    "config/reader",
    "engine/unit",
    "engine/policy",
    "driver/unit",
    "upgrade/first_format",
    "system/unit",
    "daemon/unit",
    "cli/unit",
    "libvirt/unit",
    "runner/runner",
    "sim/scenario_files",
    "sim/seeds/",
];

/// The tests of these programs that are left to `make test`, by the beginnings of their names.
const NOT_QUICK: &[&str] = &[
    // It needs the last release.
    "sim/scenario_files/the last release",
    // They need root, or programs that a build does not.
    "config/unit/model::known_agents::tests::the_installed",
    "config/reader/relax_ng::",
    "config/reader/corosync::corosync_accepts",
    "system/unit/ping::",
    "daemon/unit/executor::fence::tests::",
    "daemon/unit/health::network::tests::kernel::",
    "daemon/unit/store::tests::an_administrator_can_read",
    "cli/unit/belay::renew::sealed_secrets::",
    "cli/unit/setup::certificates::",
    // Each takes many seconds.
    "config/reader/consistency::",
    "config/reader/limits::",
    "daemon/unit/control::frame::tests::at_most",
    "daemon/unit/executor::fence::mask::tests::no_part",
    "engine/unit/node::tests::large::the_largest",
    "engine/unit/state::electorate::model::",
];

/// Tests that wait for no timeout, so that they can take the CPU time that is left.
const COMPUTING: &[&str] = &["tidy/", "proto/", "config/", "engine/", "driver/", "upgrade/", "fuzz/", "sim/"];

/// The builds, and the tests that are in no test program. Within a lane, they begin in this order.
#[must_use]
pub fn jobs(target: &Path, selection: &Selection) -> Vec<Job> {
    let build = |name, lane, needs: &[_], command: &str| Job::new(Kind::Build, name, lane, needs, command);
    let tests = |name, lane, needs: &[_], options: &str| {
        Job::new(Kind::BuildOfTests, name, lane, needs, &format!("cargo {options} {WITH_MESSAGES}"))
    };
    let test = |name: &str, lane, needs: &[_], command: &str| Job::new(Kind::Test, name, lane, needs, command);
    // The path of the target folder may have blanks.
    let built = |program: &str, mut job: Job| {
        job.words.insert(0, target.join(program).to_string_lossy().into_owned());
        job
    };
    let next = format!("cargo build {WORKSPACE} --example belayd-next --features belayd/next-protocol");
    // The deliberate faults are compiled in, and off unless a test switches one on.
    let simulator = "test --no-run --locked --profile sim --package belay-sim --features mutants";
    // The feature adds the fuzzer's own program, which only `make fuzz` links: its libFuzzer is C++.
    let clippy = "cargo clippy --locked --workspace --all-targets --features belay-fuzz/libfuzzer -- --deny warnings";
    if *selection == Selection::Quick {
        let programs = |is_simulator: bool| -> String {
            let names = QUICK.iter().filter(|name| part(name) != "lints" && (part(name) == "sim") == is_simulator);
            let programs = names.filter_map(|name| name.split('/').nth(1)).filter(|program| *program != "unit");
            programs.flat_map(|program| [" --test ", program]).collect()
        };
        let simulator = "test --no-run --locked --profile sim-incremental --package belay-sim";
        return vec![
            test("lints/formatting", Lane::First, &[], FORMATTING),
            test("lints/clippy", Lane::Cargo, &[QUICK_TESTS], clippy),
            tests(QUICK_TESTS, Lane::Cargo, &[], &format!("test --no-run {WORKSPACE} --lib{}", programs(false))),
            tests(QUICK_SIMULATOR, Lane::Build, &[], &format!("{simulator}{}", programs(true))),
        ];
    }
    let mut jobs = vec![
        tests(PROGRAMS, Lane::First, &[], &format!("build {WORKSPACE} --bins --test lab")),
        build(CONSOLE, Lane::First, &[], "make --silent console"),
        build(PACKAGES, Lane::First, &[PROGRAMS, CONSOLE], "make --silent deb PROFILE=debug"),
        build(RELEASE_SOURCES, Lane::Cargo, &[PROGRAMS], "tests/release/build sources"),
        tests(TESTS, Lane::Cargo, &[PROGRAMS], &format!("test --no-run {WORKSPACE}")),
        build(NEXT, Lane::Cargo, &[PROGRAMS], &next),
        build(LINUX_GUEST, Lane::Build, &[], "tests/lab/linux/make"),
        build(PLAIN_DEBIAN, Lane::Build, &[PACKAGES], "tests/fresh/host"),
        build(RELEASE, Lane::Build, &[RELEASE_SOURCES], "tests/release/build packages"),
        build(RELEASED_ENGINE, Lane::Build, &[RELEASE_SOURCES], "tests/release/build replay"),
        // Its engine is one job of minutes. At the lowest priority it would run alone at the end.
        tests(SIMULATOR, Lane::Build, &[], simulator),
        test("lints/formatting", Lane::First, &[], FORMATTING),
        test("lints/scripts", Lane::First, &[], "make --silent shellcheck"),
        test("lints/ansible", Lane::Compute, &[], "make --silent ansible-lint"),
        test("lints/licences", Lane::First, &[], "tests/licences"),
        test("packaging/patch programs", Lane::First, &[], "tests/patch-programs"),
        test("lints/clippy", Lane::Cargo, &[TESTS], clippy),
        test("proto/examples in comments", Lane::Cargo, &[TESTS], &format!("cargo test --doc {WORKSPACE}")),
        test("console/types", Lane::Compute, &[CONSOLE], "npm --prefix console run --silent check"),
        test("console/unit", Lane::Compute, &[CONSOLE], "npm --prefix console run --silent test"),
        test("console/with 10,000 VMs", Lane::Daemons, &[CONSOLE, TESTS], "console/tests/large"),
    ];
    // With its usual token, a daemon that the other tests hold up for a second would be fenced.
    let options = "--once --token-seconds 5 --out";
    let mut demo = built("debug/belay-demo", test("demo/every step", Lane::Daemons, &[PROGRAMS], options));
    demo.words.push(target.join("demo").to_string_lossy().into_owned());
    jobs.push(demo);
    // Two hosts that are each quorate alone go wrong in ways of their own, and only one seed in six has them by itself.
    for (last, hosts) in [(1000, ""), (300, " --hosts 2")] {
        for seeds in (0..last).step_by(100).map(|first| format!("seeds {first}..{}{hosts}", first + 100)) {
            let job = test(&format!("sim/{seeds}"), Lane::Compute, &[SIMULATOR], &format!("--jobs 1 --{seeds}"));
            jobs.push(built("sim/belay-sim", job));
        }
    }
    jobs
}

/// The builds whose programs may have selected tests.
#[must_use]
pub fn builds_of_tests(selection: &Selection) -> Vec<&'static str> {
    if *selection == Selection::Quick {
        return QUICK_BUILDS.to_vec();
    }
    let has = |build: &&str| match *build {
        PROGRAMS => selection.has_part(|part| part == "lab"),
        SIMULATOR => selection.has_part(|part| part == "sim"),
        _ => selection.has_part(|part| !["sim", "lints", "console", "packaging"].contains(&part)),
    };
    [PROGRAMS, TESTS, SIMULATOR].into_iter().filter(has).collect()
}

/// Whether the tests of a program begin after this build. Several builds may name the program.
#[must_use]
pub fn follows(program: &str, build: &str) -> bool {
    match build {
        PROGRAMS => program == LAB,
        TESTS => program != LAB,
        _ => true,
    }
}

/// Programs with a lower rank begin first: the rules, which take no time, and then the long programs.
#[must_use]
pub fn rank(program: &str) -> usize {
    let early = ["tidy/", "faults/", "daemon/", "sim/mutants", "engine/"];
    early.iter().position(|first| program.starts_with(first)).unwrap_or(early.len())
}

/// The lane of a test, or of a suite of the lab.
#[must_use]
pub fn lane(name: &str) -> Lane {
    if part(name) == "lab" && !name.starts_with("lab/unit/") {
        Lane::Lab
    } else if name.starts_with("daemon/ring_contract/") && !name.contains("/local::") {
        Lane::Ring
    } else if begins_with(name, COMPUTING) {
        Lane::Compute
    } else {
        Lane::Daemons
    }
}

/// The builds that a test needs besides that of its program.
pub fn needs(name: &str) -> impl Iterator<Item = &'static str> {
    NEEDS.iter().filter(move |(first, _)| name.starts_with(first)).flat_map(|(_, builds)| builds.iter().copied())
}

/// Whether `make check` has this test.
#[must_use]
pub fn is_quick(name: &str) -> bool {
    begins_with(name, QUICK) && !begins_with(name, NOT_QUICK)
}

fn begins_with(name: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|first| name.starts_with(first))
}

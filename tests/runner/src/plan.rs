//! Lists the builds, the tests that are not Rust test functions, and the builds that each test needs.

use crate::groups;
use crate::job::{Job, Kind, Lane};
use crate::selection::{Selection, part};
use std::collections::BTreeSet;
use std::path::Path;

/// The prefix of the scenes of the lab.
pub const LAB: &str = "lab/";
/// The prefix of those whose hosts have this machine's own system instead of Debian 13.
pub const LAB_ON_OWN_SYSTEM: &str = "lab/own:";

/// The build of Belay's programs and of the lab.
pub const PROGRAMS: &str = "build/programs";
/// The build of the programs that `cargo test` runs.
pub const TESTS: &str = "build/tests";
/// The optimised build of the simulator and of its long tests.
pub const SIMULATOR: &str = "build/simulator";
const CONSOLE: &str = "build/console";
const PACKAGES: &str = "build/packages";
const CONSOLE_PACKAGE: &str = "build/console-package";
const FROM_GIT: &str = "build/from-git";
const RELEASE_SOURCES: &str = "build/release-sources";
const RELEASE: &str = "build/release";
const RELEASED_ENGINE: &str = "build/released-engine";
const PLAIN_DEBIAN: &str = "build/plain-debian";
const DEBIAN_13: &str = "build/debian-13";
const LINUX_GUEST: &str = "build/linux-guest";

/// The package selection of the cargo calls.
///
/// cargo unifies the features of dependencies over the selected packages, and includes dev-dependencies if it builds a
/// test or an example. A different selection would recompile most crates. So each call selects these packages and a
/// test or an example, and so does `tests/run`.
const WORKSPACE: &str = "--locked --workspace";
const WITH_MESSAGES: &str = "--message-format=json-render-diagnostics";

/// The builds that tests need besides their own, by the prefix of the test's name.
const NEEDS: &[(&str, &[&str])] = &[
    ("lab/linux_guests/", &[LINUX_GUEST]),
    ("lab/virt_install/", &[LINUX_GUEST]),
    ("lab/own:virt_install/", &[LINUX_GUEST]),
    ("lab/patch/", &[LINUX_GUEST]),
    ("lab/upgrade", &[RELEASE]),
    ("lab/upgrade/", &[LINUX_GUEST]),
    ("lab/calls", &[RELEASE]),
    ("lab/interfaces/", &[RELEASE]),
    ("lab/console/", &[PLAIN_DEBIAN, CONSOLE_PACKAGE]),
    ("lab/daily_work/", &[PLAIN_DEBIAN, CONSOLE_PACKAGE]),
    ("lab/from_git/", &[FROM_GIT]),
    ("lab/new_user/", &[PLAIN_DEBIAN]),
    ("lab/broken_join/", &[PLAIN_DEBIAN]),
    ("lab/ansible/", &[PLAIN_DEBIAN]),
    ("engine/random_entries/release::", &[RELEASED_ENGINE]),
    ("sim/scenario_seeds/release ", &[RELEASED_ENGINE]),
];

/// Tests that are not sensitive to timeouts, and so can run on whatever CPU time is left.
const COMPUTING: &[&str] = &["tidy/", "proto/", "config/", "engine/", "driver/", "upgrade/", "fuzz/", "sim/"];

/// A test program that a manifest declares.
#[derive(Clone, Debug)]
pub struct Target {
    /// The directory of its crate.
    pub part: String,
    /// Its name, or `unit`.
    pub program: String,
    /// Whether plain `cargo test` builds it. Otherwise it has `test = false`, or needs a feature.
    pub is_in_cargo_test: bool,
}

impl Target {
    /// The builds that make it, each with the prefix that the names of its tests have there.
    #[must_use]
    pub fn builds(&self) -> Vec<(String, String)> {
        let Self { part, program, is_in_cargo_test } = self;
        let prefix = format!("{part}/{program}/");
        match (part.as_str(), program.as_str()) {
            ("lab", "lab") => vec![(PROGRAMS.into(), LAB.into())],
            // The debug build plays each scenario with one seed, and the optimised build with several.
            ("sim", "scenario_files") => vec![(TESTS.into(), prefix), (SIMULATOR.into(), "sim/scenario_seeds/".into())],
            _ if *is_in_cargo_test => vec![(TESTS.into(), prefix)],
            ("sim", _) => vec![(SIMULATOR.into(), prefix)],
            _ => vec![(self.own_build(), prefix)],
        }
    }

    fn own_build(&self) -> String {
        format!("build/{}/{}", self.part, self.program)
    }

    fn is_made_by(&self, build: &str) -> bool {
        self.builds().iter().any(|(name, _)| name == build)
    }
}

/// The builds, and the tests that are in no test program. Within a lane, they begin in this order.
#[must_use]
pub fn jobs(folder: &Path, targets: &[Target]) -> Vec<Job> {
    let build = |name, lane, needs: &[_], command: &str| Job::new(Kind::Build, name, lane, needs, command);
    let tests = |name: &str, lane, needs: &[_], options: &str| {
        Job::new(Kind::BuildOfTests, name, lane, needs, &format!("cargo {options} {WITH_MESSAGES}"))
    };
    let test = |name: &str, lane, needs: &[_], command: &str| Job::new(Kind::Test, name, lane, needs, command);
    // The path of the target directory may have spaces.
    let built = |program: &str, mut job: Job| {
        job.words.insert(0, folder.join(program).to_string_lossy().into_owned());
        job
    };
    // The mutants are compiled in, but inactive unless a test enables one.
    let mut simulator = "test --no-run --locked --profile sim --package belay-sim --features mutants".to_owned();
    let optimised = targets.iter().filter(|target| target.is_made_by(SIMULATOR));
    simulator.extend(optimised.flat_map(|target| [" --test ", &target.program]));
    // The feature adds the fuzzer's own program, which only `make fuzz` links: its libFuzzer is C++.
    let clippy = "cargo clippy --locked --workspace --all-targets --features belay-fuzz/libfuzzer -- --deny warnings";
    let mut jobs = vec![
        tests(PROGRAMS, Lane::First, &[], &format!("build {WORKSPACE} --bins --test lab")),
        build(CONSOLE, Lane::First, &[], "make --silent console"),
        build(PACKAGES, Lane::First, &[PROGRAMS], "make --silent deb PROFILE=debug CONSOLE=0"),
        build(CONSOLE_PACKAGE, Lane::First, &[PACKAGES, CONSOLE], "make --silent deb-console PROFILE=debug"),
        build(RELEASE_SOURCES, Lane::Cargo, &[PROGRAMS], "tests/release/build sources"),
        tests(TESTS, Lane::Cargo, &[PROGRAMS], &format!("test --no-run {WORKSPACE}")),
        build(DEBIAN_13, Lane::Build, &[], "tests/lab/system trixie"),
        build(LINUX_GUEST, Lane::Build, &[], "tests/lab/linux/make"),
        build(PLAIN_DEBIAN, Lane::Build, &[PACKAGES], "tests/fresh/host trixie"),
        build(RELEASE, Lane::Build, &[RELEASE_SOURCES], "tests/release/build packages"),
        build(RELEASED_ENGINE, Lane::Build, &[RELEASE_SOURCES], "tests/release/build replay"),
        // Compiling the optimised engine is a single task of several minutes. At the lowest priority it would be left
        // running alone at the end.
        tests(SIMULATOR, Lane::Build, &[], &simulator),
        build(FROM_GIT, Lane::Build, &[], "tests/fresh/from-git"),
        test("lints/formatting", Lane::First, &[], "cargo fmt --all --check"),
        test("lints/scripts", Lane::First, &[], "make --silent shellcheck"),
        test("lints/ansible", Lane::Compute, &[], "make --silent ansible-lint"),
        test("lints/licences", Lane::First, &[], "tests/licences"),
        test("packaging/patch programs", Lane::First, &[], "tests/patch-programs"),
        test("proto/examples in comments", Lane::Cargo, &[TESTS], &format!("cargo test --doc {WORKSPACE}")),
        test("console/types", Lane::Compute, &[CONSOLE], "npm --prefix console run --silent check"),
        test("console/unit", Lane::Compute, &[CONSOLE], "npm --prefix console run --silent test"),
        test("console/with 10,000 VMs", Lane::Daemons, &[CONSOLE, TESTS], "console/tests/large"),
    ];
    for target in targets.iter().filter(|target| target.is_made_by(&target.own_build())) {
        let options = format!("test --no-run {WORKSPACE} --test {}", target.program);
        jobs.push(tests(&target.own_build(), Lane::Cargo, &[PROGRAMS], &options));
    }
    // These two hold cargo's lock for minutes, and nothing waits for them, so they come last.
    jobs.push(test("lints/clippy", Lane::Cargo, &[PROGRAMS], clippy));
    jobs.push(test("lints/comments", Lane::Cargo, &[PROGRAMS], "make --silent doc"));
    // With the default token timeout, a host would be fenced if the other tests delayed its daemon for a second.
    let options = "--once --token-seconds 5 --out";
    let mut demo = built("debug/belay-demo", test("demo/every step", Lane::Daemons, &[PROGRAMS], options));
    demo.words.push(folder.join("demo").to_string_lossy().into_owned());
    jobs.push(demo);
    // Two-node clusters have failure modes of their own, and only one seed in six draws one, so they get extra seeds.
    for (last, hosts) in [(1000, ""), (300, " --hosts 2")] {
        for seeds in (0..last).step_by(100).map(|first| format!("seeds {first}..{}{hosts}", first + 100)) {
            let job = test(&format!("sim/random/{seeds}"), Lane::Compute, &[SIMULATOR], &format!("--jobs 1 --{seeds}"));
            jobs.push(built("sim/belay-sim", job));
        }
    }
    jobs
}

/// The builds whose programs may have selected tests.
#[must_use]
pub fn builds_of_tests(selection: &Selection, targets: &[Target]) -> BTreeSet<String> {
    let is_wanted = |(build, prefix): &(String, String)| {
        selection.may_have(prefix) || (build == TESTS && selection.has_group(&groups::CARGO))
    };
    targets.iter().flat_map(Target::builds).filter(is_wanted).map(|(build, _)| build).collect()
}

/// Programs with a lower rank start first: the tidy checks, which take no time, and then the long-running programs.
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
    } else if COMPUTING.iter().any(|prefix| name.starts_with(prefix)) {
        Lane::Compute
    } else {
        Lane::Daemons
    }
}

/// The builds that a test needs besides that of its program.
pub fn needs(name: &str) -> impl Iterator<Item = &'static str> {
    let listed = NEEDS.iter().filter(move |(prefix, _)| name.starts_with(prefix)).flat_map(|(_, builds)| *builds);
    let is_scene = lane(name) == Lane::Lab;
    let system = (is_scene && !name.starts_with(LAB_ON_OWN_SYSTEM)).then_some(DEBIAN_13);
    listed.copied().chain(is_scene.then_some(PACKAGES)).chain(system)
}

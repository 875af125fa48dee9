//! Assigns each test to exactly one group, and says which groups make up `make check`, `make test` and CI.
//!
//! A test that plain `cargo test` runs is in [`CARGO`], and needs no entry here. Any other test belongs to the first
//! group that lists a prefix of its name. A run fails if it finds a test without a group, or a prefix without a test
//! (see [`crate::admission`]).

use crate::machine::Privilege;
use crate::plan::LAB_ON_OWN_SYSTEM;

/// Tests that are selected together, and that have the same prerequisites.
#[derive(Debug, PartialEq, Eq)]
pub struct Group {
    /// The name for `make test PIECE=NAME`.
    pub name: &'static str,
    /// Prefixes of the names of its tests.
    pub tests: &'static [&'static str],
    /// What the machine must allow.
    pub privilege: Privilege,
    /// The arguments for `packaging/install-prerequisites`.
    pub prerequisites: &'static [&'static str],
    /// Whether its tests read Markdown files, so that an edit of the manual outdates their results.
    pub reads_documents: bool,
}

type Names = &'static [&'static str];

const fn unprivileged(name: &'static str, prerequisites: Names, tests: Names) -> Group {
    Group { name, tests, privilege: Privilege::None, prerequisites, reads_documents: false }
}

const fn with_hosts(name: &'static str, prerequisites: Names, tests: Names) -> Group {
    Group { privilege: Privilege::TestHosts, ..unprivileged(name, prerequisites, tests) }
}

/// What `cargo test` runs.
pub const CARGO: Group = Group { reads_documents: true, ..unprivileged("cargo", &[], &["proto/examples in comments"]) };

/// The scenes that test Belay's core functions on real hosts, which have this machine's own system.
const MAIN_SCENES: Group = with_hosts(
    "main-scenes",
    &["lab"],
    &[
        "lab/own:first_vm/",
        "lab/own:real_cluster/",
        "lab/own:services/",
        // Unlike the older stores, these name fence devices with addresses, so their daemons run in a network
        // namespace.
        "faults/faults/stores::the_stores_of_the_release_0_",
    ],
);

const DEMO: Group = Group {
    privilege: Privilege::Root,
    ..unprivileged("demo", &["demo"], &["demo/every step", "faults/faults/stores::the_stores_of_"])
};

const RUST_LINTS: Group = unprivileged("rust-lints", &["check"], &["lints/formatting", "lints/clippy"]);
const OTHER_LINTS: Group = unprivileged("other-lints", &["lints"], &["lints/", "console/types"]);

/// The optimised simulator.
pub const SIMULATOR: Group = unprivileged("simulator", &[], &["sim/", "engine/"]);

/// The scenarios that `cargo test` plays with one seed. [`SIMULATOR`] plays them with the same seed and two more, as
/// `sim/scenario_seeds`.
pub const UNOPTIMISED_SCENARIOS: &str = "sim/scenario_files/";

/// The scenes that use libvirt's own tools, whose behaviour differs most between its versions. Each CI run includes
/// them.
const LIBVIRT_TOOLS: Group = with_hosts(
    "libvirt-tools",
    &["tools"],
    &[
        "lab/guide/",
        "lab/virt_install/",
        "lab/real_guests/",
        "lab/definitions/",
        "lab/migrations/",
        "lab/ordinary_days/",
    ],
);

/// The remaining tests, in pieces of similar cost. Each CI run includes one of them.
const ROTATING: &[Group] = &[
    with_hosts("daemons", &["tools"], &["daemon/", "faults/", "demo/", "fence-demo/", "system/"]),
    Group {
        reads_documents: true,
        ..with_hosts(
            "agents",
            &["tools", "pacemaker", "promtool", "servers"],
            &["libvirt/", "resources/", "cli/", "config/"],
        )
    },
    with_hosts("fencing", &["tools"], &["lab/fencing/", "lab/watchdog/", "lab/dead_bmc/", "lab/witness/"]),
    with_hosts(
        "membership",
        &["tools", "qdevice"],
        &["lab/two_hosts/", "lab/hosts/", "lab/ipv6/", "lab/real_cluster/"],
    ),
    with_hosts("planned", &["tools"], &["lab/restarts/", "lab/changes/", "lab/vanished_target/"]),
    with_hosts("tie-breaker", &["tools"], &["lab/tie_breaker", "engine/unit/node::replica::claim::"]),
    Group { reads_documents: true, ..with_hosts("outages", &["tools"], &["lab/outage_"]) },
    with_hosts("guests", &["tools"], &["lab/linux_guests/", "lab/mixed_hardware/", "lab/host_settings/"]),
    Group { reads_documents: true, ..with_hosts("twins", &["tools", "guest-tools"], &["lab/twins/"]) },
    with_hosts("libvirt-deaths", &["tools"], &["lab/libvirt_deaths/"]),
    with_hosts("endure", &["storage"], &["lab/endure_"]),
    with_hosts("storage", &["storage"], &["lab/disk_locks/", "lab/disk_stalls/", "lab/blocklist/"]),
    with_hosts("health", &["tools"], &["lab/host_health/", "lab/hangs/", "lab/standstill/", "lab/lab_network/"]),
    with_hosts("services", &["tools"], &["lab/services/", "lab/patch/", "packaging/"]),
    with_hosts(
        "release",
        &["tools", "releases"],
        &[
            "lab/upgrade",
            "lab/calls",
            "lab/interfaces/",
            "engine/random_entries/release::",
            "sim/scenario_seeds/release ",
        ],
    ),
    Group {
        reads_documents: true,
        ..with_hosts(
            "set-up",
            &["tools", "browser", "ansible", "servers"],
            &[
                "lab/first_vm/",
                "lab/new_user/",
                "lab/broken_join/",
                "lab/real_servers",
                "lab/ansible/",
                "lab/manual/",
                "lab/console/",
                "lab/daily_work/",
                "console/",
            ],
        )
    },
];

/// The pieces that repeat others on another system, or with another way to install. `make distributions` runs them.
pub const OF_DISTRIBUTIONS: &[Group] = &[
    Group { reads_documents: true, ..with_hosts("own-twins", &["tools", "guest-tools"], &["lab/own:twins/"]) },
    with_hosts("own-libvirt", &["tools"], &[LAB_ON_OWN_SYSTEM]),
    Group { reads_documents: true, ..with_hosts("from-git", &["tools"], &["lab/from_git/"]) },
];

/// `make check`.
pub const CHECK: [&Group; 2] = [&CARGO, &RUST_LINTS];

/// `make test`.
pub const TEST: [&Group; 3] = [&CARGO, &MAIN_SCENES, &DEMO];

/// Prefixes of the ignored tests that the runner leaves out too. It runs all other ignored tests, except for the scenes
/// of the lab: those have make targets of their own.
const STAY_IGNORED: &[&str] = &[
    // These are not tests, but helper processes that tests start.
    "daemon/ring_contract/process::member_process",
    "daemon/store_faults/the_writer_that_gets_killed",
    "fence-demo/agent/the_supervisor_of_a_host",
    // It reads other people's files, which are not part of the project.
    "config/reader/samples::real_files_get_the_right_findings",
    UNOPTIMISED_SCENARIOS,
];

/// All groups, in the order in which a test's name is matched against them.
pub fn all() -> impl Iterator<Item = &'static Group> {
    TEST.into_iter()
        .chain([&RUST_LINTS, &OTHER_LINTS, &LIBVIRT_TOOLS])
        .chain(ROTATING)
        .chain(OF_DISTRIBUTIONS)
        .chain([&SIMULATOR])
}

/// `make test-all`.
pub fn of_test_all() -> impl Iterator<Item = &'static Group> {
    all().filter(|group| !OF_DISTRIBUTIONS.contains(group))
}

/// The groups that CI runs for a commit, or `None` if `hash` is not a hash.
///
/// The rotating piece is derived from the hash, so that CI needs no records and a repeated run has the same tests.
#[must_use]
pub fn of_commit(hash: &str) -> Option<Vec<&'static Group>> {
    let piece = usize::from_str_radix(hash.get(..7)?, 16).ok()? % ROTATING.len();
    Some(TEST.into_iter().chain([&RUST_LINTS, &OTHER_LINTS, &LIBVIRT_TOOLS, &SIMULATOR, &ROTATING[piece]]).collect())
}

/// The group of a test that `cargo test` does not run, and the prefix by which the group lists it.
#[must_use]
pub fn listing(test: &str) -> Option<(&'static Group, &'static str)> {
    all().find_map(|group| Some((group, *group.tests.iter().find(|prefix| test.starts_with(**prefix))?)))
}

/// Whether the runner leaves out this ignored test.
#[must_use]
pub fn stays_ignored(test: &str) -> bool {
    STAY_IGNORED.iter().any(|prefix| test.starts_with(prefix))
}

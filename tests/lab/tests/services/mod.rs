//! A service with an address, ext4, PostgreSQL and nginx on three real hosts, beside two VMs. During all scenes a
//! client writes ten times a second. No acknowledged write may be lost, and no two hosts may have the address or the
//! file system.
//!
//! Each scene prints the longest time in which the client got no answer. [`belay_lab::device`] says what a power cut
//! does to the file system here.

mod commands;
mod daemons;
mod hosts;
mod outside;
mod parts;
mod patch;
mod stage;
mod starts;
mod stops;
mod units;

use belay_lab::Guest;
use belay_lab::shop::Program;
use belay_lab::suite::Suite;
use libtest_mimic::Trial;
use stage::Stage;

pub(crate) fn tests() -> Vec<Trial> {
    let all = suite("services")
        .scene("clustat, clusvcadm and belay why show and move the service", commands::show_and_move)
        .scene("nginx is killed", |stage| parts::killed(stage, Program::Nginx))
        .scene("belayd and the agent are killed, and the packages are installed again", daemons::killed_and_installed)
        .scene("PostgreSQL is killed", |stage| parts::killed(stage, Program::Postgres))
        .scene("resources are added and changed, and subtrees recover on their own", parts::subtrees)
        .scene("a unit stops with its socket, and a wrapper is refused", units::sockets_and_wrappers)
        .scene(
            "the programs of a target, a socket and su are watched and stopped",
            outside::programs_outside_of_their_unit,
        )
        .scene("a unit runs on a second host", outside::second_copy)
        .scene("a link returns", outside::link_returns)
        .scene("belay service test finds a stop that fails", outside::test_on_each_host)
        .scene("the service is frozen, and stopped", commands::freeze_and_stop)
        .scene("a start fails", starts::fails)
        .scene("the device is mounted by hand", starts::mounted_by_hand)
        .scene("the host loses power", hosts::power_cut)
        .also_on_own_system()
        .scene("the host's cable is cut", hosts::cut_cable)
        .scene("the interface goes down during the stop of an <ip>", stops::interface_down)
        .scene("the interface goes down during the stop of IPaddr2", stops::interface_down_with_ipaddr2)
        .scene("a stop hangs", stops::hangs)
        .scene("the host reboots", hosts::reboot)
        .scene("all hosts lose power", hosts::power_failure)
        .scene("after these scenes the file system is whole", Stage::ends_well);
    // It waits for a minute, so only `make slow-tests` plays it.
    let slow = suite("slow_services")
        .ignored()
        .step("a stop hangs, and a VM cannot leave", stops::hangs_beside_a_vm)
        .scene("after that the file system is whole", Stage::ends_well);
    let patch = Suite::new("patch", || Stage::beside(Guest::linux(patch::LINUX)))
        .ready(|stage| stage.rests().map(drop))
        .after_each(Stage::check)
        .scene("belay patch upgrades and reboots all hosts, while daemons are killed", patch::all_hosts);
    [all, patch, slow].into_iter().flat_map(Suite::tests).collect()
}

/// Each scene begins with three hosts, on which the service and the VMs run.
fn suite(name: &'static str) -> Suite<Stage> {
    Suite::new(name, Stage::boot).ready(|stage| stage.rests().map(drop)).after_each(Stage::check)
}

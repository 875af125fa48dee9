//! A service with an address, ext4, PostgreSQL and nginx on three real hosts, beside two VMs. During all scenes a client writes ten
//! times a second. No acknowledged write may be lost, and no two hosts may have the address or the file system.
//!
//! The test prints the longest time in each scene in which the client got no answer. [`belay_lab::device`] says what a power cut
//! does to the file system here. With SCENE=TEXT in the environment, only the scenes run whose names contain this text, or one of
//! several with commas between them.

mod commands;
mod daemons;
mod hosts;
mod parts;
mod stage;
mod starts;
mod stops;
mod units;

use belay_lab::shop::Program;
use stage::{Scene, Stage};

const SCENES: &[Scene] = &[
    ("clustat, clusvcadm and belay why show and move the service", commands::show_and_move),
    ("nginx is killed", |stage| parts::killed(stage, Program::Nginx)),
    ("belayd and the agent are killed, and the packages are installed again", daemons::killed_and_installed),
    ("PostgreSQL is killed", |stage| parts::killed(stage, Program::Postgres)),
    ("resources are added and changed, and subtrees recover on their own", parts::subtrees),
    ("a unit stops with its socket, and a wrapper is refused", units::sockets_and_wrappers),
    ("the service is frozen, and stopped", commands::freeze_and_stop),
    ("a start fails", starts::fails),
    ("the device is mounted by hand", starts::mounted_by_hand),
    ("the host loses power", hosts::power_cut),
    ("the host's cable is cut", hosts::cut_cable),
    ("the interface goes down during the stop of an <ip>", stops::interface_down),
    ("the interface goes down during the stop of IPaddr2", stops::interface_down_with_ipaddr2),
    ("a stop hangs", stops::hangs),
    ("the host reboots", hosts::reboot),
    ("all hosts lose power", hosts::power_failure),
];

#[test]
fn a_service_loses_no_write_and_is_never_on_two_hosts() {
    Stage::boot().unwrap().play(SCENES).unwrap();
}

#[test]
#[ignore = "it waits for a minute; `make slow-tests` runs it"]
fn a_stop_that_hangs_does_not_cost_a_vm_that_cannot_leave() {
    Stage::boot().unwrap().play(&[("a stop hangs, and a VM cannot leave", stops::hangs_beside_a_vm)]).unwrap();
}

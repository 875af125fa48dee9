//! All scenes of the lab, each a test of its own ([`belay_lab::suite`]). `make test ONLY=lab/fencing` builds what a
//! suite needs, and plays it.

#![allow(clippy::unwrap_used)]
// `make test` reads the results of the scenes from the standard output, so they print to the standard error.
#![deny(clippy::print_stdout)]

mod ansible;
mod blocklist;
mod console;
mod dead_bmc;
mod definitions;
mod disks;
mod endure;
mod fencing;
mod from_git;
mod hangs;
mod host_health;
mod host_settings;
mod hosts;
mod lab_network;
mod libvirt_deaths;
mod manual;
mod migrations;
mod mixed_hardware;
mod new_user;
mod ordinary_days;
mod planned;
mod real_cluster;
mod real_guests;
mod real_servers;
mod release;
mod services;
mod standstill;
mod stories;
mod twins;
mod two_hosts;
mod vanished_target;
mod virt_install;
mod watchdog;
mod witness;

use std::process::ExitCode;

fn main() -> ExitCode {
    // `make test` begins the suites in this order, so the long ones come first.
    let suites = [
        twins::tests(),
        endure::tests(),
        libvirt_deaths::tests(),
        fencing::tests(),
        planned::tests(),
        disks::tests(),
        ordinary_days::tests(),
        two_hosts::tests(),
        real_guests::tests(),
        release::tests(),
        services::tests(),
        ansible::tests(),
        host_health::tests(),
        definitions::tests(),
        virt_install::tests(),
        stories::tests(),
        console::tests(),
        real_cluster::tests(),
        new_user::tests(),
        real_servers::tests(),
        from_git::tests(),
        hangs::tests(),
        migrations::tests(),
        mixed_hardware::tests(),
        host_settings::tests(),
        vanished_target::tests(),
        manual::tests(),
        standstill::tests(),
        dead_bmc::tests(),
        witness::outages::tests(),
        witness::tests(),
        witness::tie_breaker::tests(),
        blocklist::tests(),
        watchdog::tests(),
        lab_network::tests(),
        hosts::tests(),
    ];
    belay_lab::suite::main(suites.into_iter().flatten().collect())
}

//! Tests the commands with the daemon's real control server and prepared answers: layout, texts and exit statuses, and
//! errors without a daemon.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)] // The test helpers stop a test that cannot continue.

mod absent_hosts;
mod alarms;
mod backup;
mod belay;
mod ccs;
mod clustat;
mod clusvcadm;
mod config;
mod doctor;
mod equivalents;
mod failovers;
mod fence_node;
mod forecast;
mod hosts;
mod import;
mod json;
mod leave;
mod limits;
mod metrics;
mod modes;
mod names;
mod notify;
mod old_commands;
mod other_hosts;
mod report;
mod rg_test;
mod sanbox;
mod scripts;
mod secret_files;
mod services;
mod serving;
mod setup;
mod setup_fencing;
mod shutdown;
mod simulate;
mod support;
mod timing;
mod total_loss;
mod values;
mod vm;
mod vm_check;
mod waiting;

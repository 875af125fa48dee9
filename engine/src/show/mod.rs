//! What commands show of the state. Nothing here changes it, and no decision reads it.

mod alarms;
mod checks;
mod cluster;
mod corosync;
mod daemon_grace;
mod disk_locks;
mod fencing;
mod forecast;
mod give_up;
mod guests;
mod health;
mod hosts;
mod patch;
mod serving;
mod status;
mod trees;
mod vms;

pub(crate) use forecast::forecast;

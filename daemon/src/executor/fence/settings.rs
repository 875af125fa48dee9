//! How fence agents are found and run.

use crate::ring::corosync::Links;
use belay_driver::fence;
use belay_proto::NodeId;
use std::ffi::OsString;
use std::time::Duration;

/// The executor's settings.
#[derive(Clone, Debug)]
pub struct FenceSettings {
    /// The settings of the driver.
    pub driver: fence::Settings,
    /// The time between SIGTERM and SIGKILL (1 s).
    pub kill_grace: Duration,
    /// The search path for agents, in the form of `PATH`. The default is the daemon's own `PATH`.
    pub path: Option<OsString>,
    /// The program that IPMI agents run in place of `ipmitool`, if it is installed.
    pub ipmitool_wrapper: Option<std::path::PathBuf>,
    /// A tag that is put into the environment of this daemon's agents. At startup, the executor kills the processes
    /// with this tag that an earlier daemon has left behind.
    pub mark: Option<OsString>,
    /// Queries the state of corosync's links to a host. `None` with the local ring, where all hosts share this machine
    /// and signs of life are not checked.
    pub links: Option<fn(NodeId) -> Links>,
}

impl Default for FenceSettings {
    fn default() -> Self {
        Self {
            driver: Default::default(),
            kill_grace: Duration::from_secs(1),
            path: None,
            ipmitool_wrapper: None,
            mark: None,
            links: None,
        }
    }
}

//! Reads, checks and changes `cluster.conf`, for all commands that do so.

pub(crate) mod change;
pub(crate) mod corosync;
pub(crate) mod definition_files;
pub(crate) mod difference;
pub(crate) mod editor;
pub(crate) mod edits;
pub(crate) mod exposure;
pub(crate) mod fallback;
pub(crate) mod fence_agents;
pub(crate) mod findings;
pub(crate) mod history;
pub(crate) mod host_file;
pub(crate) mod hosts;
pub(crate) mod if_needed;
pub(crate) mod lists;
mod metadata;
pub(crate) mod missing_on_hosts;
pub(crate) mod ocf_agents;
pub(crate) mod quorum;
pub(crate) mod restarts;
pub(crate) mod safeguards;
pub(crate) mod secret_files;
pub(crate) mod settings;
pub(crate) mod versions;
pub(crate) mod witness;

//! How an agent is started and restarted.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// The agent's program, timeouts and backoff.
#[derive(Clone, Debug)]
pub struct AgentSettings {
    /// The program. Its first arguments are `--uri URI`.
    pub program: PathBuf,
    /// The arguments after `--uri URI`.
    pub arguments: Vec<OsString>,
    /// How long a new agent may take to write its hello.
    pub hello_within: Duration,
    /// An agent that has not answered this long after a call's deadline is considered hung.
    pub hang_grace: Duration,
    /// The delay before the first restart. It doubles with each further one.
    pub backoff_initial: Duration,
    /// The maximum delay between restarts.
    pub backoff_max: Duration,
    /// If an agent has run for this long, the delay is reset to [`Self::backoff_initial`].
    pub healthy_after: Duration,
}

impl AgentSettings {
    /// The default settings for this program.
    #[must_use]
    pub fn new(program: impl Into<PathBuf>) -> Self {
        Self {
            program: program.into(),
            arguments: Vec::new(),
            hello_within: Duration::from_secs(10),
            hang_grace: Duration::from_secs(2),
            backoff_initial: Duration::from_millis(100),
            backoff_max: Duration::from_secs(5),
            healthy_after: Duration::from_secs(30),
        }
    }
}

//! Submits a request to the daemon and waits for its verdict, even across a restart of the daemon.
//!
//! If the connection breaks, the command reconnects with exponential backoff and sends the request again. That is safe
//! because the request keeps its id: the cluster carries out each id once, and answers a repetition with the same
//! verdict.

use super::client::{Client, ClientError, Replies};
use super::console::Console;
use belay_proto::control::{ControlError, SubmitParameters, Verdict};
use belay_proto::entry::{ClusterRequest, Request};
use belay_proto::{Code, RequestId, Span};
use std::ops::ControlFlow;
use std::path::Path;
use std::time::{Duration, Instant};

/// The default for how long the command keeps trying to reconnect.
const RECONNECT: Span = Span::seconds(60);

/// A connection that lasted this long was healthy, so its failure restarts the reconnect timeout and the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// A change of the configuration, a definition or a restore fails once it has lost this many healthy connections.
const LONG_ATTEMPTS_MAX: u32 = 2;

/// The environment variable that overrides the reconnect timeout.
const RECONNECT_VARIABLE: &str = "BELAY_RECONNECT";

/// The time limits of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// The time to reconnect.
    pub(crate) reconnect: Duration,
    /// The time to wait for the result; none means no limit.
    pub(crate) wait: Option<Duration>,
}

impl Timeouts {
    /// Reads the time limits from the environment.
    pub(crate) fn from_environment() -> Self {
        let set = std::env::var(RECONNECT_VARIABLE).ok().and_then(|text| text.parse::<Span>().ok());
        Self { reconnect: set.unwrap_or(RECONNECT).into(), wait: None }
    }
}

/// The options for these time limits.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct TimeoutOptions {
    /// Wait at most this long for the result (90, 10m) [default: no limit]
    #[arg(long, value_name = "SPAN")]
    wait: Option<Span>,
    /// Keep trying for this long to reconnect if the connection to the daemon is lost [default: 60s]
    #[arg(long, value_name = "SPAN")]
    reconnect: Option<Span>,
}

impl TimeoutOptions {
    pub(crate) fn timeouts(self) -> Timeouts {
        let reconnect = self.reconnect.map_or(Timeouts::from_environment().reconnect, Into::into);
        Timeouts { wait: self.wait.map(Into::into), reconnect }
    }
}

/// A note for the user if `BELAY_RECONNECT` is invalid and therefore ignored, or has an unusual spelling.
pub(crate) fn environment_note() -> Option<String> {
    let text = std::env::var(RECONNECT_VARIABLE).ok().filter(|text| !text.is_empty())?;
    match belay_proto::value::duration(&text) {
        Ok(read) => (!read.usual).then(|| format!("Note: {RECONNECT_VARIABLE}='{text}' is read as {}", read.value)),
        Err(cause) => Some(format!("Note: {RECONNECT_VARIABLE}='{text}' is ignored: {cause}")),
    }
}

/// The result of [`submit`].
pub(crate) enum Submitted {
    /// The cluster answered.
    Verdict(Verdict),
    /// The timeout expired, or the watcher stopped the wait. The request is not cancelled.
    TimedOut(RequestId),
}

/// Creates a unique id.
pub(crate) fn new_id() -> Result<RequestId, ClientError> {
    uuid::Uuid::new_v4()
        .to_string()
        .parse()
        .map_err(|error: belay_proto::ids::IdError| ClientError::Unexpected(error.to_string()))
}

/// How often the command calls the [`Watcher`].
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// A callback that runs periodically while a request is pending. It returns `Break` to stop waiting.
pub(crate) type Watcher<'a> = dyn FnMut(&mut Console) -> ControlFlow<()> + 'a;

/// Sends the request over `client`, and over new connections if that one breaks.
pub(crate) fn submit(
    client: Client,
    path: &Path,
    request: Request,
    timeouts: Timeouts,
    console: &mut Console,
) -> Result<Submitted, ClientError> {
    submit_and_watch(client, path, request, timeouts, &mut |_| ControlFlow::Continue(()), console)
}

/// Like [`submit`], but calls `watcher` every second until there is a result.
pub(crate) fn submit_and_watch(
    client: Client,
    path: &Path,
    request: Request,
    timeouts: Timeouts,
    watcher: &mut Watcher,
    console: &mut Console,
) -> Result<Submitted, ClientError> {
    let id = new_id()?;
    let is_change = matches!(
        request,
        Request::Cluster(
            ClusterRequest::Configure { .. } | ClusterRequest::Define { .. } | ClusterRequest::Restore { .. }
        )
    );
    let parameters = SubmitParameters { id: id.clone(), request };
    let deadline = timeouts.wait.map(|wait| Instant::now() + wait);
    let left = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
    let mut connected = Ok(client);
    let (mut backoff, mut long_attempts): (Option<ReconnectBackoff>, u32) = (None, 0);
    loop {
        let asked = Instant::now();
        let tried = connected.and_then(|client| await_verdict(client.begin(&parameters)?, deadline, watcher, console));
        let problem = match tried {
            Ok(None) => return Ok(Submitted::TimedOut(id)),
            Ok(Some(verdict)) if backoff.as_ref().is_some_and(|backoff| backoff.is_temporary_verdict(&verdict)) => {
                ClientError::Refused(ControlError::Unavailable { reason: verdict.reason })
            }
            Ok(Some(verdict)) => return Ok(Submitted::Verdict(verdict)),
            Err(problem) if is_temporary(&problem) => problem,
            Err(problem) => return Err(problem),
        };
        if asked.elapsed() > STABLE_AFTER {
            (backoff, long_attempts) = (None, long_attempts + 1);
        }
        // Other requests may wait a long time for VMs, and so outlive several daemons. A change does not wait for any
        // VM. If the daemon goes away during each attempt, the change itself may be the cause, so stop sending it.
        if is_change && long_attempts >= LONG_ATTEMPTS_MAX {
            return Err(problem);
        }
        let backoff = backoff.get_or_insert_with(|| {
            console.print_error(&format!("{problem}; trying again for up to {}", Span::from(timeouts.reconnect)));
            ReconnectBackoff::new(timeouts.reconnect)
        });
        let Some(pause) = backoff.next_pause() else { return Err(problem) };
        if deadline.is_some_and(|deadline| left(deadline) <= pause) {
            return Ok(Submitted::TimedOut(id));
        }
        std::thread::sleep(pause);
        connected = Client::connect(path);
    }
}

/// Waits for the verdict. None if the time limit passed or the watcher ended the wait.
fn await_verdict(
    mut reply: Replies<SubmitParameters>,
    deadline: Option<Instant>,
    watcher: &mut Watcher,
    console: &mut Console,
) -> Result<Option<Verdict>, ClientError> {
    loop {
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        match reply.next(Some(left.unwrap_or(PROGRESS_INTERVAL).min(PROGRESS_INTERVAL))) {
            Ok(verdict) => return Ok(Some(verdict)),
            Err(ClientError::TimedOut) if left.is_some_and(|left| left <= PROGRESS_INTERVAL) => return Ok(None),
            Err(ClientError::TimedOut) => {
                if watcher(console).is_break() {
                    return Ok(None);
                }
            }
            Err(problem) => return Err(problem),
        }
    }
}

/// Whether the command should retry after this error.
fn is_temporary(problem: &ClientError) -> bool {
    match problem {
        ClientError::Unreachable { .. } | ClientError::Broken(_) | ClientError::TimedOut => true,
        ClientError::Refused(ControlError::Unavailable { .. }) => true,
        ClientError::Refused(_) | ClientError::Unexpected(_) => false,
    }
}

/// The exponential backoff and the deadline for reconnecting to the daemon.
#[derive(Debug)]
pub(crate) struct ReconnectBackoff {
    until: Instant,
    pause: Duration,
}

impl ReconnectBackoff {
    pub(crate) fn new(limit: Duration) -> Self {
        Self { until: Instant::now() + limit, pause: Duration::from_millis(50) }
    }

    /// Whether to retry after this verdict.
    ///
    /// A daemon that has just restarted answers "no quorum" until it has rejoined. Reporting that would be wrong,
    /// because the cluster may have accepted the request before the restart.
    fn is_temporary_verdict(&self, verdict: &Verdict) -> bool {
        verdict.code == Code::Quorum && Instant::now() + self.pause <= self.until
    }

    /// The delay before the next attempt, which doubles from 50 ms up to a second. Returns `None` if it would pass the
    /// deadline.
    pub(crate) fn next_pause(&mut self) -> Option<Duration> {
        let pause = self.pause;
        self.pause = (pause * 2).min(Duration::from_secs(1));
        (Instant::now() + pause <= self.until).then_some(pause)
    }
}

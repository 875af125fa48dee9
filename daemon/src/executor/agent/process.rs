//! Runs one agent process, and matches its answers to the calls in flight.
//!
//! The process is killed if it closes its output, violates the protocol, or lets a call's deadline pass without an
//! answer. That kills no VM. All calls in flight then fail with an unknown outcome.

use super::client::{PendingCall, Status, unreachable_fault};
use super::lines::{LineError, Lines};
use super::secrets;
use super::settings::AgentSettings;
use super::state::Supervisor;
use belay_driver::vm::NoticeKind;
use belay_proto::agent::{AGENT_VERSION, AgentEvent, AgentLine, Answer, Call, Fault, FaultKind, MAX_LINE_BYTES};
use belay_system::secrets::Secrets;
use std::collections::BTreeMap;
use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

/// The longest line of an agent's stderr that is logged.
const LOG_LINE: usize = 16 * 1024;
/// How long to read the output of an agent that has exited, and how long to wait for the exit of one that closed its
/// output.
const LAST_OUTPUT: Duration = Duration::from_millis(500);
/// How long an agent may take to finish its calls after the daemon has closed its input.
const EXIT_WITHIN: Duration = Duration::from_secs(4);
/// How long to wait for a killed process. One that is stuck in the kernel must not hold up the next agent.
const REAP_WITHIN: Duration = Duration::from_secs(5);

pub(super) enum End {
    /// The daemon dropped the last handle.
    Released,
    /// The process exited, or has to be killed.
    Died {
        /// Continues a sentence that begins with "the agent".
        reason: String,
    },
}

/// A call without an answer yet.
struct InFlight {
    overdue: Instant,
    answer: oneshot::Sender<Result<Answer, Fault>>,
}

/// A running agent process.
pub(super) struct AgentProcess {
    uri: Arc<str>,
    child: Child,
    output: Lines<ChildStdout>,
    input: mpsc::UnboundedSender<Vec<u8>>,
    /// The deadline for the agent's hello, or `None` once it has arrived. No call is sent before that.
    hello_by: Option<Instant>,
    hang_grace: Duration,
    in_flight: BTreeMap<u64, InFlight>,
    next_id: u64,
}

impl AgentProcess {
    /// Starts the agent in its own process group. Otherwise Ctrl-C in a terminal would also kill the agent, which the
    /// daemon still needs for stopping VMs.
    pub(super) fn start(uri: &Arc<str>, settings: &AgentSettings) -> io::Result<Self> {
        #[expect(clippy::disallowed_methods, reason = "the agent runs as long as the daemon, which supervises it")]
        let mut child = Command::new(&settings.program)
            .arg("--uri")
            .arg(&**uri)
            // With an embedded driver, have the agent reap dead emulators at once. libvirt does not restart a VM before
            // its old process is reaped, and init may take a second to do that.
            .args(is_embedded(uri).then_some("--reap"))
            .args(&settings.arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        let missing = || io::Error::other("the process has no pipes");
        let stdin = child.stdin.take().ok_or_else(missing)?;
        let stdout = child.stdout.take().ok_or_else(missing)?;
        let stderr = child.stderr.take().ok_or_else(missing)?;
        let (input, lines) = mpsc::unbounded_channel();
        tokio::spawn(write_lines(stdin, lines));
        tokio::spawn(log_lines(Arc::clone(uri), stderr));
        Ok(Self {
            uri: Arc::clone(uri),
            child,
            output: Lines::new(stdout, MAX_LINE_BYTES),
            input,
            hello_by: Some(Instant::now() + settings.hello_within),
            hang_grace: settings.hang_grace,
            in_flight: BTreeMap::new(),
            next_id: 1,
        })
    }

    /// Serves calls until the process dies or is released, and then makes sure that it is gone.
    pub(super) async fn run(mut self, supervisor: &mut Supervisor) -> End {
        let end = self.serve(supervisor).await;
        match &end {
            End::Died { reason } => {
                for (_, call) in std::mem::take(&mut self.in_flight) {
                    let _ = call.answer.send(Err(unreachable_fault(&self.uri, reason)));
                }
            }
            End::Released => {
                // The agent exits when its input is closed.
                drop(self.input);
                let _ = timeout(EXIT_WITHIN, self.child.wait()).await;
            }
        }
        let _ = self.child.start_kill();
        if timeout(REAP_WITHIN, self.child.wait()).await.is_err() {
            tracing::error!(agent = %self.uri, pid = ?self.child.id(), "the libvirt agent did not exit after SIGKILL; \
                starting a new one anyway");
        }
        end
    }

    async fn serve(&mut self, supervisor: &mut Supervisor) -> End {
        loop {
            let overdue = self.next_deadline();
            tokio::select! {
                // Read the output first, so that an answer is used even if the agent exited or hung after writing it.
                biased;
                line = self.output.next() => {
                    if let Err(reason) = self.handle_line(line, supervisor).await {
                        return End::Died { reason };
                    }
                }
                status = self.child.wait() => {
                    let reason = status.map_or_else(|e| format!("is lost: {e}"), |s| format!("ended with {s}"));
                    let _ = timeout(LAST_OUTPUT, self.drain(supervisor)).await;
                    return End::Died { reason };
                }
                () = sleep_until(overdue.unwrap_or_else(Instant::now)), if overdue.is_some() => {
                    return End::Died { reason: self.what_is_overdue() };
                }
                call = supervisor.incoming.recv(), if self.hello_by.is_none() => match call {
                    Some(call) => self.send(call),
                    None => return End::Released,
                },
            }
        }
    }

    /// Reads the remaining output of a process that has exited.
    async fn drain(&mut self, supervisor: &mut Supervisor) {
        loop {
            let line = self.output.next().await;
            if self.handle_line(line, supervisor).await.is_err() {
                return;
            }
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.in_flight.values().map(|call| call.overdue).chain(self.hello_by).min()
    }

    fn what_is_overdue(&self) -> String {
        match self.hello_by {
            Some(_) => "did not respond in time after it was started".to_owned(),
            None => "hangs: it did not answer a call before the timeout".to_owned(),
        }
    }

    fn send(&mut self, pending: PendingCall) {
        let id = self.next_id;
        self.next_id += 1;
        let call = Call { id, deadline_ms: belay_proto::Span::from(pending.timeout).0, what: pending.what };
        let line = serde_json::to_vec(&call).unwrap_or_default();
        if line.is_empty() || line.len() >= MAX_LINE_BYTES {
            let message = format!("the call is {} bytes long, the protocol allows {MAX_LINE_BYTES}", line.len());
            let _ = pending.answer.send(Err(Fault { kind: FaultKind::BadCall, message }));
            return;
        }
        let overdue = Instant::now() + pending.timeout + self.hang_grace;
        self.in_flight.insert(id, InFlight { overdue, answer: pending.answer });
        // This fails only if the pipe is broken, and then `serve` is about to notice that the process has exited.
        let _ = self.input.send([line.as_slice(), b"\n"].concat());
    }

    /// Handles one line of output. An error is the reason to kill this agent.
    async fn handle_line(
        &mut self,
        line: Result<Option<Vec<u8>>, LineError>,
        supervisor: &mut Supervisor,
    ) -> Result<(), String> {
        let line = match line {
            Ok(Some(line)) => line,
            Ok(None) => return Err(self.why_output_closed().await),
            Err(error) => return Err(error.to_string()),
        };
        let mut line = parse(&line)?;
        secrets::hide_in_uris(&mut line);
        match (line, self.hello_by) {
            (AgentLine::Hello { version, uri }, Some(_)) => self.handle_hello(version, &uri, supervisor).await,
            (AgentLine::Hello { .. }, None) => Err("said hello twice".to_owned()),
            (_, Some(_)) => Err("did not begin with hello".to_owned()),
            (AgentLine::Answer { id, result }, None) => {
                let call =
                    self.in_flight.remove(&id).ok_or_else(|| format!("answered call {id}, which is not open"))?;
                // The caller may have stopped waiting.
                let _ = call.answer.send(result);
                Ok(())
            }
            (AgentLine::Event(event), None) => {
                match &event {
                    AgentEvent::Connected => supervisor.connected(),
                    AgentEvent::Disconnected { .. } => {
                        supervisor.status.send_replace(Status::Up { connection: None });
                    }
                    _ => {}
                }
                supervisor.tell(NoticeKind::Event(event)).await;
                Ok(())
            }
        }
    }

    async fn handle_hello(&mut self, version: u16, uri: &str, supervisor: &Supervisor) -> Result<(), String> {
        if version != AGENT_VERSION {
            return Err(format!(
                "speaks version {version} of the protocol and the daemon {AGENT_VERSION}; install both from one package"
            ));
        }
        if uri != &*self.uri {
            return Err(format!("serves {uri} instead"));
        }
        self.hello_by = None;
        supervisor.status.send_replace(Status::Up { connection: None });
        supervisor.tell(NoticeKind::Up).await;
        Ok(())
    }

    /// Describes why the output was closed. Usually the process has exited.
    async fn why_output_closed(&mut self) -> String {
        match timeout(LAST_OUTPUT, self.child.wait()).await {
            Ok(Ok(status)) => format!("ended with {status}"),
            _ => "closed its output".to_owned(),
        }
    }
}

/// Whether libvirt's driver is embedded in the agent, which is then the parent of the emulators.
fn is_embedded(uri: &str) -> bool {
    let path = uri.split(['?', '#']).next().unwrap_or(uri);
    path.ends_with("/embed")
}

/// Parses a line. The error describes the protocol violation, shortened for the log.
pub(super) fn parse(line: &[u8]) -> Result<AgentLine, String> {
    serde_json::from_slice(line).map_err(|error| {
        let text: String = String::from_utf8_lossy(&line[..line.len().min(200)]).chars().take(80).collect();
        format!("broke the protocol ({error}): {text:?}")
    })
}

/// Writes calls to the agent. This is a separate task, so that deadlines are still enforced if the agent stops reading.
async fn write_lines(mut stdin: ChildStdin, mut lines: mpsc::UnboundedReceiver<Vec<u8>>) {
    while let Some(line) = lines.recv().await {
        if stdin.write_all(&line).await.is_err() || stdin.flush().await.is_err() {
            return;
        }
    }
}

/// Copies the agent's stderr to the log, line by line.
async fn log_lines(uri: Arc<str>, stderr: ChildStderr) {
    let mut lines = Lines::new(stderr, LOG_LINE);
    loop {
        match lines.next().await {
            Ok(Some(line)) => {
                tracing::info!(agent = %uri, "{}", Secrets::default().hide(&String::from_utf8_lossy(&line)))
            }
            Ok(None) => return,
            Err(error) => {
                // Keep reading and discard the rest, or the agent would block on a full pipe.
                tracing::warn!(agent = %uri, "the agent {error} to its log; the rest of its log is dropped");
                let _ = tokio::io::copy(&mut lines.into_inner(), &mut tokio::io::sink()).await;
                return;
            }
        }
    }
}

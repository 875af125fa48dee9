//! Drives one agent process.

use belay_proto::agent::{AgentEvent, AgentLine, Answer, Call, CallKind, Domain, DomainState, Fault, Witness};
use belay_proto::entry::GoneReason;
use belay_proto::local_state::LocalState;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// Long, because the machine may be busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(180);
/// Much longer than [`PATIENCE`], so a stop fails if the agent waits for the end of this grace period.
pub(crate) const LONG_GRACE_MS: u64 = 3_600_000;

pub(crate) struct Agent {
    pub(crate) process: Child,
    stdin: Option<ChildStdin>,
    received: Arc<(Mutex<Received>, Condvar)>,
    next_id: u64,
    read: usize,
}

#[derive(Default)]
struct Received {
    lines: Vec<AgentLine>,
    ended: bool,
}

impl Agent {
    pub(crate) fn start(uri: &str, more: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_belay-agent-libvirt"));
        command.args(["--uri", uri]).args(more);
        Self::spawn(command)
    }

    /// `command` ends in the agent's own command line.
    pub(crate) fn spawn(mut command: Command) -> Self {
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the agent's binary starts");
        let stdout = BufReader::new(process.stdout.take().expect("stdout is a pipe"));
        let received = Arc::new((Mutex::new(Received::default()), Condvar::new()));
        let writer = Arc::clone(&received);
        thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                let parsed =
                    serde_json::from_str(&line).unwrap_or_else(|e| panic!("not a line of the protocol: {line}: {e}"));
                writer.0.lock().expect("no panic").lines.push(parsed);
                writer.1.notify_all();
            }
            writer.0.lock().expect("no panic").ended = true;
            writer.1.notify_all();
        });
        let stdin = process.stdin.take();
        Self { process, stdin, received, next_id: 0, read: 0 }
    }

    pub(crate) fn connected(uri: &str, more: &[&str]) -> Self {
        let mut agent = Self::start(uri, more);
        agent.expect("connected", |event| matches!(event, AgentEvent::Connected).then_some(()));
        agent
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) {
        self.stdin.as_mut().expect("stdin is open").write_all(bytes).expect("the agent reads");
    }

    pub(crate) fn send(&mut self, what: CallKind, deadline: Duration) -> u64 {
        self.next_id += 1;
        let deadline_ms = u64::try_from(deadline.as_millis()).expect("a short deadline");
        let mut line = serde_json::to_vec(&Call { id: self.next_id, deadline_ms, what }).expect("calls are JSON");
        line.push(b'\n');
        self.write(&line);
        self.next_id
    }

    /// Waits for the first line for which `pick` returns a value.
    pub(crate) fn wait<T>(&self, from: usize, what: &str, mut pick: impl FnMut(&AgentLine) -> Option<T>) -> (usize, T) {
        let until = Instant::now() + PATIENCE;
        let mut received = self.received.0.lock().expect("no panic");
        let mut seen = from;
        loop {
            while let Some(line) = received.lines.get(seen) {
                seen += 1;
                if let Some(found) = pick(line) {
                    return (seen, found);
                }
            }
            let left = until.saturating_duration_since(Instant::now());
            assert!(!left.is_zero() && !received.ended, "no {what}, but: {:#?}", &received.lines[from.min(seen)..]);
            received = self.received.1.wait_timeout(received, left).expect("no panic").0;
        }
    }

    pub(crate) fn answer(&self, id: u64) -> Result<Answer, Fault> {
        let mine = |line: &AgentLine| match line {
            AgentLine::Answer { id: answered, result } if *answered == id => Some(result.clone()),
            _ => None,
        };
        self.wait(0, "answer", mine).1
    }

    pub(crate) fn call(&mut self, what: CallKind) -> Result<Answer, Fault> {
        let id = self.send(what, PATIENCE);
        self.answer(id)
    }

    /// Waits for an event after the last expected one. Returns the value of `pick`.
    pub(crate) fn expect<T>(&mut self, what: &str, mut pick: impl FnMut(&AgentEvent) -> Option<T>) -> T {
        let (read, found) = self.wait(self.read, what, |line| match line {
            AgentLine::Event(event) => pick(event),
            _ => None,
        });
        self.read = read;
        found
    }

    /// All lines so far.
    pub(crate) fn lines(&self) -> Vec<AgentLine> {
        self.received.0.lock().expect("no panic").lines.clone()
    }

    /// All events so far.
    pub(crate) fn events(&self) -> Vec<AgentEvent> {
        let event = |line: AgentLine| if let AgentLine::Event(event) = line { Some(event) } else { None };
        self.lines().into_iter().filter_map(event).collect()
    }

    pub(crate) fn list(&mut self) -> Vec<Domain> {
        match self.call(CallKind::List) {
            Ok(Answer::Domains(domains)) => domains,
            other => panic!("a list gave {other:?}"),
        }
    }

    /// A list with libvirt's states. If libvirt is slow, the agent lists only the processes.
    pub(crate) fn complete_list(&mut self) -> Vec<Domain> {
        let mut listed = Vec::new();
        wait_until("list from libvirt", || {
            listed = self.list();
            listed.iter().all(|domain| domain.state != DomainState::Alive)
        });
        listed
    }

    /// Expects the end of a killed emulator. Returns whether the kernel reported it first, and the reason was `Died`.
    /// On a busy machine libvirt may be first, or the reason may be late.
    pub(crate) fn expect_death(&mut self, name: &str, pid: u32) -> bool {
        let end = self.expect("end", gone);
        let AgentEvent::Gone { name: its_name, why, pid: its_pid, witness } = &end else { panic!("{end:?}") };
        assert!(its_name == name && *its_pid == Some(pid) && is_death(*why), "{end:?}");
        (*why, *witness) == (GoneReason::Died, Witness::Pidfd)
    }

    /// Stops a domain that does not shut down. Returns whether the answer says that it was destroyed. If the reason for
    /// its end is late, the agent cannot rule out a migration, and answers `NothingToStop`.
    pub(crate) fn destroy(&mut self, name: &str, grace_ms: u64) -> bool {
        let before = self.lines().len();
        let answer = self.call(stop(name, grace_ms, true));
        if answer == Ok(Answer::Stopped { destroyed: true }) {
            return true;
        }
        assert_eq!(answer, Ok(Answer::NothingToStop));
        let (_, why) = self.wait(before, "end", |line| match line {
            AgentLine::Event(AgentEvent::Gone { name: ended, why, .. }) if ended == name => Some(*why),
            _ => None,
        });
        assert!(is_death(why), "{why:?}");
        false
    }

    pub(crate) fn start_domain(&mut self, name: &str, xml: &str) -> u32 {
        match self.call(CallKind::Start { name: name.into(), xml: xml.into(), local_state: LocalState::default() }) {
            Ok(Answer::Started { pid: Some(pid), already: false }) => pid,
            other => panic!("a start gave {other:?}"),
        }
    }

    /// Closes stdin, as at the end of a daemon.
    pub(crate) fn close_input(&mut self) -> ExitStatus {
        drop(self.stdin.take());
        self.process.wait().expect("it can be waited for")
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self) {
        self.process.kill().expect("it can be killed");
        self.process.wait().expect("it can be waited for");
    }

    /// Waits until all processes have closed the agent's stdout.
    pub(crate) fn wait_end(&self) {
        let until = Instant::now() + PATIENCE;
        let mut received = self.received.0.lock().expect("no panic");
        while !received.ended {
            assert!(Instant::now() < until, "a process keeps the agent's stdout open");
            received = self.received.1.wait_timeout(received, Duration::from_millis(100)).expect("no panic").0;
        }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let until = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < until, "no {what}");
        thread::sleep(Duration::from_millis(50));
    }
}

/// The agent reports a death as `Missing` if libvirt's event loop is slow.
pub(crate) fn is_death(why: GoneReason) -> bool {
    matches!(why, GoneReason::Died | GoneReason::Missing)
}

pub(crate) fn stop(name: &str, grace_ms: u64, destroy: bool) -> CallKind {
    CallKind::Stop { name: name.into(), grace_ms, extra_ms: 0, destroy }
}

pub(crate) fn gone(event: &AgentEvent) -> Option<AgentEvent> {
    matches!(event, AgentEvent::Gone { .. }).then(|| event.clone())
}

//! Controls a member's process and collects its reports.

use crate::process::{Instruction, Report, Role, VARIABLE};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long a test waits while no message arrives. Long, because the machine may be busy.
pub(crate) const WAIT_AT_MOST: Duration = Duration::from_secs(60);

/// How many reports are shown when a test waits in vain.
const LAST_TOLD: usize = 40;

/// A report and its time in nanoseconds.
pub(crate) type Timed = (u64, Report);

/// All reports of one process.
#[derive(Clone, Debug)]
pub(crate) struct MemberLog {
    pub(crate) node: u32,
    pub(crate) report: Vec<Timed>,
}

#[derive(Default)]
struct Log {
    report: Mutex<Vec<Timed>>,
    more: Condvar,
}

/// A running member.
pub(crate) struct Member {
    pub(crate) node: u32,
    child: Child,
    instructions: ChildStdin,
    log: Arc<Log>,
    /// Reads the reports until the end of the process.
    reader: Option<JoinHandle<()>>,
}

impl Member {
    /// Starts a member. `wrap` is a command that runs it, for example in a namespace.
    pub(crate) fn start(role: &Role, wrap: &[String]) -> Self {
        let program = std::env::current_exe().expect("this program");
        let mut words = wrap.iter().map(String::as_str).chain(program.to_str());
        let mut command = Command::new(words.next().expect("a program"));
        command.args(words).args(["process::member_process", "--exact", "--ignored", "--nocapture", "--quiet"]);
        command.env(VARIABLE, serde_json::to_string(role).expect("plain data"));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        let instructions = child.stdin.take().expect("piped");
        let output = BufReader::new(child.stdout.take().expect("piped"));
        let log = Arc::new(Log::default());
        let reader = Arc::clone(&log);
        let reading = std::thread::spawn(move || {
            // The test harness of the copy also prints other lines.
            for line in output.lines().map_while(Result::ok) {
                if let Ok(timed) = serde_json::from_str::<Timed>(&line) {
                    reader.report.lock().expect("no panic").push(timed);
                    reader.more.notify_all();
                }
            }
        });
        Self { node: role.node, child, instructions, log, reader: Some(reading) }
    }

    pub(crate) fn instruct(&mut self, instruction: &Instruction) {
        let line = serde_json::to_string(instruction).expect("plain data");
        writeln!(self.instructions, "{line}").expect("the member sessions");
    }

    /// Makes the member propose the messages `<prefix>.1` to `<prefix>.<count>`, a few every millisecond.
    pub(crate) fn burst(&mut self, prefix: &str, count: u64) {
        self.instruct(&Instruction::Burst { prefix: prefix.to_owned(), count, size: 100, at_once: 4, every_ms: 1 });
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(i32::try_from(self.child.id()).expect("a pid")), signal).expect("the member sessions");
    }

    /// Whether the thread with this name is asleep. One that only waits for a free core is not.
    pub(crate) fn sleeps(&self, thread: &str) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.child.id())).expect("the member runs");
        let mut states = threads.flatten().filter_map(|it| std::fs::read_to_string(it.path().join("stat")).ok());
        states.any(|state| state.contains(&format!("({thread}) S ")))
    }

    /// Kills the member and returns all its reports.
    pub(crate) fn kill(mut self) -> MemberLog {
        self.child.kill().expect("the member sessions");
        self.child.wait().expect("it ends");
        // Waits until the rest of the pipe was read.
        if let Some(reader) = self.reader.take() {
            reader.join().expect("it only reads");
        }
        self.log_of()
    }

    pub(crate) fn log_of(&self) -> MemberLog {
        MemberLog { node: self.node, report: self.reports() }
    }

    pub(crate) fn reports(&self) -> Vec<Timed> {
        self.log.report.lock().expect("no panic").clone()
    }

    /// Waits until `condition` returns a value for the reports, and returns it.
    pub(crate) fn wait<T>(&self, what: &str, condition: impl Fn(&[Timed]) -> Option<T>) -> T {
        let mut deadline = Instant::now() + WAIT_AT_MOST;
        let mut report = self.log.report.lock().expect("no panic");
        let mut seen = report.len();
        loop {
            if let Some(found) = condition(&report) {
                return found;
            }
            if report[seen..].iter().any(|(_, report)| matches!(report, Report::Message { .. })) {
                deadline = Instant::now() + WAIT_AT_MOST;
            }
            seen = report.len();
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                let tail: Vec<_> =
                    report.iter().rev().take(LAST_TOLD).rev().map(|report| format!("\n  {report:?}")).collect();
                panic!("member {} never reported: {what}; its last reports: {}", self.node, tail.concat());
            }
            report = self.log.more.wait_timeout(report, left).expect("no panic").0;
        }
    }

    /// Waits until the latest view has exactly these members and arrived after `since`. Returns its time.
    pub(crate) fn wait_view(&self, members: &[u32], since: u64) -> u64 {
        self.wait(&format!("a view of {members:?}"), |report| {
            let (at, view) =
                report.iter().rev().find(|(_, report)| matches!(report, Report::View { .. } | Report::Down { .. }))?;
            let fits = matches!(view, Report::View { members: latest, .. } if latest == members);
            (*at >= since && fits).then_some(*at)
        })
    }

    /// Waits until the member has delivered a message. Returns its time.
    pub(crate) fn wait_message(&self, wanted: &str) -> u64 {
        self.wait(&format!("message {wanted}"), |report| {
            report
                .iter()
                .rev()
                .find(|(_, t)| matches!(t, Report::Message { text, .. } if text == wanted))
                .map(|(at, _)| *at)
        })
    }

    /// Waits for this result of the quorum service for the latest view.
    pub(crate) fn wait_quorum(&self, wanted: bool) {
        self.wait(&format!("quorate {wanted}"), |report| {
            let mut latest = None;
            for (_, report) in report {
                if let Report::View { ring, .. } = report {
                    latest = Some(*ring);
                }
            }
            let said = report.iter().rev().find_map(|(_, report)| match report {
                Report::Quorum { ring, quorate } if Some(*ring) == latest => Some(*quorate),
                _ => None,
            });
            (said == Some(wanted)).then_some(())
        });
    }

    /// Waits until the member's quorum probe says yes. It says no for a moment after a stall of the ring's thread.
    pub(crate) fn wait_quorate(&mut self) {
        let began = Instant::now();
        while !self.quorate() {
            assert!(began.elapsed() < WAIT_AT_MOST, "the probe of member {} never reported quorum", self.node);
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Asks the member's quorum probe.
    pub(crate) fn quorate(&mut self) -> bool {
        self.ask(&Instruction::AskQuorate, |report| match report {
            Report::Quorate(quorate) => Some(*quorate),
            _ => None,
        })
    }

    /// The number of each link to another host, and whether that host answers on it.
    pub(crate) fn links_to(&mut self, to: u32) -> Vec<(u8, bool)> {
        self.ask(&Instruction::AskLinks { to }, |report| match report {
            Report::Links(links) => Some(links.clone()),
            _ => None,
        })
    }

    fn ask<T>(&mut self, question: &Instruction, answer: impl Fn(&Report) -> Option<T>) -> T {
        let before = crate::process::now_ns();
        self.instruct(question);
        self.wait("an answer", |reports| {
            reports.iter().rev().take_while(|(at, _)| *at >= before).find_map(|(_, report)| answer(report))
        })
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

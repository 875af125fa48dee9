//! Runs programs with a timeout, and kills their whole process group when it expires.
//!
//! Each program starts as the agent's own executable in child mode (see `child`). Even the `exec` of a program on hung
//! storage therefore blocks only the child, and never a thread of the agent.

use super::group::{KEPT, NOTES, ProcessGroup, STUCK};
use super::output::{KEPT_MAX, Output};
use super::{PATH, has_systemd, processes, scope, wait};
use crate::child::tasks;
use crate::step::StepResult;
use belay_proto::hash;
use belay_system::Waker;
use belay_system::process::Pidfd;
use belay_system::secrets::Secrets;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// Longer timeouts are clamped to this, because they could overflow an `Instant`.
const LIMIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Runs the programs of one step, which share one deadline.
#[derive(Clone)]
pub(crate) struct Runner<'a> {
    notes: PathBuf,
    owner: String,
    pub(crate) limit: Duration,
    deadline: Instant,
    cancel: Option<&'a Waker>,
    not_launched: Arc<AtomicBool>,
}

/// A program to run.
#[derive(Default)]
pub(crate) struct Program {
    /// Its name in messages.
    pub(crate) title: String,
    pub(crate) words: Vec<String>,
    pub(crate) environment: Vec<(String, String)>,
    /// The values to redact from its output in messages.
    pub(crate) secrets: Secrets,
    pub(crate) role: Role,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Role {
    /// A short helper or a check. It gets no scope, which would take time and fill the journal.
    #[default]
    Unscoped,
    /// A start. It runs in a scope, and the processes that it leaves are tracked as the part's daemons.
    Start,
    /// A stop. It runs in a scope, and any processes that it leaves are killed before the part counts as gone.
    Stop,
}

/// The result of a program that has exited before its deadline.
pub(crate) struct Ended {
    title: String,
    /// The exit status, or `None` if it was killed by a signal.
    pub(crate) code: Option<i32>,
    /// It may contain secrets.
    pub(crate) output: String,
    secrets: Secrets,
}

impl Program {
    pub(crate) fn new(words: &[&str]) -> Self {
        let title = words.first().copied().unwrap_or_default().trim_start_matches(tasks::MARK).to_owned();
        Self { title, words: words.iter().map(|word| (*word).to_owned()).collect(), ..Self::default() }
    }

    pub(crate) fn titled(self, title: impl Into<String>) -> Self {
        Self { title: title.into(), ..self }
    }
}

impl Ended {
    /// The output, if the program succeeded.
    pub(crate) fn success(self) -> StepResult<String> {
        if self.code == Some(0) { Ok(self.output) } else { Err(self.describe()) }
    }

    /// The exit status, and the line of the output that most likely has the cause.
    pub(crate) fn describe(&self) -> String {
        // Redaction removes tabs, so turn the indentation of continuation lines into a space. It is needed below to
        // skip them.
        let output = self.output.replace("\n\t", "\n ");
        let is_cut = output.len() >= KEPT_MAX;
        let output = if is_cut { self.secrets.hide_tail(output.as_bytes()) } else { self.secrets.hide_output(&output) };
        let lines = || output.lines().rev().filter(|line| !line.trim().is_empty());
        let cause = (lines().find_map(|line| line.strip_prefix("ocf-exit-reason:")))
            .or_else(|| lines().find_map(|line| Some(line.split_once("ERROR: ")?.1)))
            .or_else(|| lines().find(|line| !line.starts_with(' ') && !line.starts_with("See ")));
        let cause: String = cause.unwrap_or_default().trim().chars().take(200).collect();
        let end = self.code.map_or_else(|| "was killed".to_owned(), |code| format!("ended with status {code}"));
        format!("{} {end}{}{}", self.title, if cause.is_empty() { "" } else { ": " }, cause.trim_end_matches('.'))
    }
}

impl<'a> Runner<'a> {
    /// Creates a runner whose timeout starts now. `identity` names the owner of its processes, usually a part.
    pub(crate) fn new(folder: &Path, identity: &str, limit: Duration) -> Self {
        // This hash must never change: after an upgrade, the agent finds the notes of running daemons by it.
        let owner = format!("{:016x}.", hash::of(identity.as_bytes()));
        let limit = limit.min(LIMIT_MAX);
        let (notes, deadline) = (folder.join(NOTES), Instant::now() + limit);
        Self { notes, owner, limit, deadline, cancel: None, not_launched: Arc::default() }
    }

    /// Makes the runner kill its program when `cancel` is woken.
    pub(crate) fn cancelled_by(self, cancel: Option<&'a Waker>) -> Self {
        Self { cancel, ..self }
    }

    /// A runner for the same owner, with a new timeout that starts now.
    pub(crate) fn with_fresh_timeout(&self, limit: Duration) -> Self {
        Self { limit, deadline: Instant::now() + limit, ..self.clone() }
    }

    /// A runner for background work, whose processes belong to no part.
    pub(crate) fn in_background(&self, limit: Duration) -> Runner<'static> {
        Runner {
            notes: self.notes.clone(),
            owner: "host.".to_owned(),
            limit,
            deadline: Instant::now() + limit,
            cancel: None,
            not_launched: Arc::default(),
        }
    }

    pub(crate) fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Sleeps before a retry. Returns false if the runner was cancelled, or too little time is left for another
    /// attempt.
    pub(crate) fn pause(&self, pause: Duration) -> bool {
        let cancel: Vec<_> = self.cancel.iter().map(AsFd::as_fd).collect();
        self.left() > pause + Duration::from_millis(300) && wait(&cancel, Some(Instant::now() + pause)).is_none()
    }

    /// Builds the error of a retry loop. If the deadline cut the last attempt short, its error is only a timeout, so
    /// include the previous error, which names the real cause.
    pub(crate) fn with_cause(&self, error: String, previous_error: Option<String>) -> String {
        match previous_error.filter(|previous_error| self.left().is_zero() && *previous_error != error) {
            Some(previous_error) => format!("{previous_error}; at the last attempt, {error}"),
            None => error,
        }
    }

    /// The processes that the last start has left running.
    pub(crate) fn kept(&self) -> ProcessGroup {
        ProcessGroup(self.notes.join(format!("{}{KEPT}", self.owner)))
    }

    /// Kills the leftovers of the owner's earlier actions, except for the daemons of its start.
    pub(crate) fn kill_earlier_actions(&self) -> StepResult {
        let groups = ProcessGroup::all(&self.notes, &self.owner);
        groups.iter().filter(|group| !group.is_kept()).try_for_each(|group| group.kill(Duration::ZERO))
    }

    /// Sends SIGKILL again to the processes of earlier actions that were stuck in the kernel, and fails if one is still
    /// there.
    pub(crate) fn ensure_nothing_stuck(&self) -> StepResult {
        ProcessGroup::all(&self.notes, &format!("{}{STUCK}", self.owner))
            .iter()
            .try_for_each(|it| it.kill(Duration::ZERO))
    }

    /// Whether the last program could not even be launched. Its error then says nothing about the resource.
    pub(crate) fn could_not_launch(&self) -> bool {
        self.not_launched.load(Ordering::Relaxed)
    }

    /// Runs a brief program that must succeed.
    pub(crate) fn output(&self, words: &[&str]) -> StepResult<String> {
        self.run(Program::new(words))?.success()
    }

    /// Runs a program. After a timeout or a cancellation, kills its processes and fails.
    pub(crate) fn run(&self, program: Program) -> StepResult<Ended> {
        static ACTIONS: AtomicU64 = AtomicU64::new(0);
        // Scope names must be unique. The scopes of earlier agents still exist, and one of those agents may have had
        // the same pid, so include the start time.
        static AGENT: LazyLock<String> = LazyLock::new(|| {
            let own = processes::running(std::process::id() as i32);
            format!("{}-{}", std::process::id(), own.map_or(0, |own| own.started))
        });
        let number = format!("{}-{}", *AGENT, ACTIONS.fetch_add(1, Ordering::Relaxed));
        let group = ProcessGroup(self.notes.join(format!("{}{number}", self.owner)));
        let title = &program.title;
        self.not_launched.store(false, Ordering::Relaxed);
        let not_launched = |cause: &str| {
            group.forget();
            self.not_launched.store(true, Ordering::Relaxed);
            format!("cannot run {title}: {cause}")
        };
        let (mut child, mut output) =
            spawn(&program, &group, &number).map_err(|error| not_launched(&error.to_string()))?;
        let is_cancelled = self.wait_for(&mut child, &mut output);
        let Ok(Some(status)) = child.try_wait() else {
            // Kill the group before the child: descendants in other sessions can be found only while their parent is
            // alive. Then do it again, in case the child registered only in between.
            let _ = group.kill(Duration::ZERO);
            let _ = child.kill();
            let stuck = group.kill(Duration::ZERO).err().map(|error| format!("; {error}")).unwrap_or_default();
            group.give_role(&format!("{STUCK}{number}"));
            std::thread::spawn(move || child.wait());
            let end =
                if is_cancelled { "was cancelled".to_owned() } else { format!("did not end within {:?}", self.limit) };
            return Err(format!("{title} {end}{stuck}"));
        };
        let scope = (program.role == Role::Start && has_systemd()).then(|| format!("belay-output-{number}.scope"));
        let output = output.finish(scope.as_deref());
        // Without a note, this status comes from the child mode itself, which failed before it ran the program.
        if status.code() == Some(tasks::FAILED.into()) && !group.is_registered() {
            return Err(not_launched(output.trim()));
        }
        match program.role {
            Role::Unscoped => group.forget(),
            Role::Start => group.give_role(KEPT),
            Role::Stop => {}
        }
        Ok(Ended { title: program.title, code: status.code(), output, secrets: program.secrets })
    }

    /// Returns whether the wait was cancelled.
    fn wait_for(&self, child: &mut Child, output: &mut Output) -> bool {
        let ended = Pidfd::open(child.id()).ok();
        while matches!(child.try_wait(), Ok(None)) && !self.left().is_zero() {
            let descriptors = self.cancel.iter().map(AsFd::as_fd).chain(ended.iter().map(AsFd::as_fd));
            let descriptors: Vec<_> = descriptors.chain(output.descriptor()).collect();
            // Old kernels have no pidfd, so poll for the exit there.
            let until = if ended.is_some() { self.deadline } else { Instant::now() + Duration::from_millis(10) };
            if wait(&descriptors, Some(until)) == Some(0) && self.cancel.is_some() {
                return true;
            }
            output.read();
        }
        false
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the agent supervises its programs itself: they may hang in the kernel, or outlive it"
)]
fn spawn(program: &Program, group: &ProcessGroup, number: &str) -> io::Result<(Child, Output)> {
    let (output, writer) = Output::new()?;
    let has_scope = program.role != Role::Unscoped && has_systemd();
    let scope = if has_scope { format!("belay-resource-{number}.scope") } else { String::new() };
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("belay-agent-resources")
        .arg(tasks::FLAG)
        .arg(std::process::id().to_string())
        .arg(&group.0)
        .arg(&scope);
    if has_scope {
        command.args((program.role == Role::Start).then_some(tasks::WITH_SESSIONS));
        command.args(scope::in_scope(&scope, &program.title, program.role == Role::Start));
    }
    command.args(&program.words).env_clear().env("PATH", PATH).envs(program.environment.iter().cloned());
    command.current_dir("/").stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    Ok((command.spawn()?, output))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_have_the_names_that_earlier_versions_gave_them() {
        let note = |identity| Runner::new(Path::new("/"), identity, Duration::ZERO).kept().0;
        assert_eq!(note(""), Path::new("/processes/cbf29ce484222325.kept"));
        assert_eq!(note("foobar"), Path::new("/processes/85944171f73967e8.kept"));
    }

    #[test]
    fn an_attempt_that_the_limit_cuts_off_does_not_hide_the_cause() {
        let told = |limit| {
            Runner::new(Path::new("/"), "", limit).with_cause("it did not end".into(), Some("it is busy".into()))
        };
        assert_eq!(told(Duration::ZERO), "it is busy; at the last attempt, it did not end");
        assert_eq!(told(LIMIT_MAX), "it did not end");
    }
}

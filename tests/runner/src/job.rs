//! One process of a run: a build, a test, or the scenes of one suite of the lab.

use crate::cpu::process_cpu_time;
use anyhow::{Context, Result};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

/// The exit status with which `timeout` reports that its program has timed out.
const TIMED_OUT: i32 = 124;

/// Waits for a process to exit without reaping it, because `/proc` shows its CPU times only until it is reaped.
const UNREAPED_END: WaitPidFlag = WaitPidFlag::WEXITED.union(WaitPidFlag::WNOWAIT);

/// A class of jobs that compete for the same resource. Each lane has its own concurrency limit, priority and timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Builds that everything else waits for.
    First,
    /// Hosts in containers. They need the CPU without delay, or corosync loses its members.
    Lab,
    /// Tests with real daemons, which are sensitive to timeouts too.
    Daemons,
    /// Tests with corosync in network namespaces. With more of them at once, some processes would seem unresponsive.
    Ring,
    /// Calls of cargo that lock `target/debug`.
    Cargo,
    /// Builds in directories of their own.
    Build,
    /// Jobs that only compute. They take the CPU time that is left.
    Compute,
}

impl Lane {
    /// How many of its jobs run at once.
    #[must_use]
    pub fn width(self) -> usize {
        static CORES: LazyLock<usize> = LazyLock::new(|| available_parallelism().map_or(2, usize::from));
        let cores = *CORES;
        match self {
            Self::Ring | Self::Cargo => 1,
            // A lab takes more than half a core. Beyond that, QEMU and corosync spin while they wait, and the run gets
            // longer.
            Self::Lab | Self::Daemons => cores.clamp(2, 8),
            Self::First | Self::Build => 3,
            Self::Compute => cores,
        }
    }

    /// The timeout after which a job counts as hung. It is long for low priorities, because on a slow machine such a
    /// job gets hardly any CPU time until the lab has finished.
    fn limit(self) -> &'static str {
        match self {
            Self::First | Self::Lab | Self::Ring | Self::Daemons => "70m",
            Self::Cargo | Self::Build | Self::Compute => "3h",
        }
    }

    fn nice(self) -> &'static str {
        match self {
            Self::First | Self::Lab | Self::Ring => "0",
            Self::Daemons => "5",
            Self::Cargo | Self::Build => "15",
            Self::Compute => "19",
        }
    }

    /// A command that runs its further arguments with the time limit and the priority of this lane.
    ///
    /// With autogroups (see sched(7)), the kernel first shares the CPU between sessions, and `nice` only orders the
    /// processes within one. Each unit of a test host is a session, so a job gets a session of its own too, whose
    /// priority is set. Ctrl-C does not reach that session. Instead, the kernel signals `timeout` when the runner
    /// exits, and `timeout` signals its process group.
    fn command(self) -> Command {
        let with_priority = r#"{ echo "$0" >/proc/self/autogroup; } 2>/dev/null; exec nice -n "$0" "$@""#;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "TERM", "setsid", "timeout", "--kill-after=10s", self.limit()]);
        command.args(["sh", "-c", with_priority, self.nice()]);
        command
    }
}

/// What a job is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It builds something that other jobs need, and runs only if they do.
    Build,
    /// Like `Build`, and its standard output has cargo's messages about the test programs.
    BuildOfTests,
    /// It passes if its process exits with 0.
    Test,
    /// It plays these scenes of the lab in this order, and prints the result of each as libtest does.
    Scenes(Vec<String>),
}

/// A process to run.
#[derive(Clone, Debug)]
pub struct Job {
    /// The part of the project, a slash, and the name within it: `build/packages`, `engine/policy/…`.
    pub name: String,
    /// What it is for.
    pub kind: Kind,
    /// The lane in which it is queued.
    pub lane: Lane,
    /// The builds that must have passed before it begins.
    pub needs: Vec<&'static str>,
    /// The program and its arguments.
    pub words: Vec<String>,
    /// Where it runs.
    pub folder: PathBuf,
}

/// What became of a build, a test or a scene.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Its name.
    pub name: String,
    /// How long it took.
    pub took: Duration,
    /// If it has failed: what it printed, and how it ended.
    pub failure: Option<String>,
}

/// How the process of a job ended.
pub struct Ended {
    /// Whether all of the job has passed.
    pub passed: bool,
    /// The CPU time of the process, and of those that it has waited for.
    pub cpu: Duration,
    /// The standard output of [`Kind::BuildOfTests`].
    pub messages: String,
}

impl Job {
    /// A job with a command of words between spaces, in the current directory.
    #[must_use]
    pub fn new(kind: Kind, name: &str, lane: Lane, needs: &[&'static str], command: &str) -> Self {
        let words = command.split_whitespace().map(str::to_owned).collect();
        Self { name: name.to_owned(), kind, lane, needs: needs.to_vec(), words, folder: ".".into() }
    }

    /// Whether it runs only for other jobs.
    #[must_use]
    pub fn is_build(&self) -> bool {
        matches!(self.kind, Kind::Build | Kind::BuildOfTests)
    }

    /// Whether the two jobs must not run at the same time.
    ///
    /// The twins keep all cores busy by themselves. Beside them, the daemons of other tests starve, and so do their own:
    /// commands time out, and both jobs take longer than one after the other would.
    #[must_use]
    pub fn excludes(&self, other: &Self) -> bool {
        let takes_all_cores = |job: &Self| matches!(job.name.as_str(), "lab/twins" | "lab/own:twins");
        let has_daemons = |job: &Self| matches!(job.lane, Lane::Lab | Lane::Daemons | Lane::Ring);
        has_daemons(self) && has_daemons(other) && (takes_all_cores(self) || takes_all_cores(other))
    }

    /// The names under which it reports.
    #[must_use]
    pub fn names(&self) -> &[String] {
        if let Kind::Scenes(scenes) = &self.kind { scenes } else { std::slice::from_ref(&self.name) }
    }

    /// Runs it with its output in `log`, and reports an outcome for each of its names as soon as that is known.
    pub fn run(&self, log: &Path, report: &dyn Fn(Outcome)) -> Ended {
        let mut progress = Progress { names: self.names(), log, log_length: 0, since: Instant::now(), report };
        let mut ended = Ended { passed: true, cpu: Duration::ZERO, messages: String::new() };
        let failure = self.watch(&mut progress, &mut ended).unwrap_or_else(|error| Some(format!("{error:#}")));
        // A suite's exit status normally just repeats the results of its scenes. If all have passed and it still fails,
        // as in the final check for lost writes, report that under the suite's own name.
        let is_suite = matches!(self.kind, Kind::Scenes(_));
        if is_suite && progress.names.is_empty() && ended.passed && failure.is_some() {
            progress.names = std::slice::from_ref(&self.name);
        }
        let failure = failure.or_else(|| is_suite.then(|| "its suite has ended without it".to_owned()));
        while !progress.names.is_empty() {
            ended.passed &= failure.is_none();
            progress.next(failure.as_deref());
        }
        ended
    }

    /// Runs the process, and returns a description of its failure if it fails.
    fn watch(&self, progress: &mut Progress, ended: &mut Ended) -> Result<Option<String>> {
        // A file and no pipe, because a process that the job leaves behind would keep a pipe open.
        let output = progress.log.with_extension("out");
        let is_read = matches!(self.kind, Kind::BuildOfTests | Kind::Scenes(_));
        let mut child = self.start(progress.log, is_read.then_some(&output))?;
        if matches!(self.kind, Kind::Scenes(_)) {
            ended.passed = progress.follow_scenes(&child, &output)?;
        }
        waitid(id_of(&child), UNREAPED_END)?;
        ended.cpu = process_cpu_time(child.id()).unwrap_or_default();
        if self.kind == Kind::BuildOfTests {
            ended.messages = fs::read_to_string(&output)?;
        }
        let status = child.wait()?;
        Ok(match status.code() {
            Some(0) => None,
            Some(TIMED_OUT) => Some(format!("it still ran after {}", self.lane.limit())),
            _ => Some(status.to_string()),
        })
    }

    fn start(&self, log: &Path, output: Option<&Path>) -> Result<Child> {
        let log = File::create(log).with_context(|| format!("cannot write {}", log.display()))?;
        let mut command = self.lane.command();
        command.args(&self.words);
        // cargo would set this from `.cargo/config.toml`, but the runner starts the test programs itself.
        command.env("PROPTEST_RNG_SEED", std::env::var("PROPTEST_RNG_SEED").as_deref().unwrap_or("1"));
        // Without this, insta runs cargo in each process to find the workspace.
        command.env("INSTA_WORKSPACE_ROOT", std::env::current_dir()?);
        command.stdout(output.map_or_else(|| log.try_clone(), File::create)?).stderr(log);
        command
            .current_dir(&self.folder)
            .stdin(Stdio::null())
            .spawn()
            .context("cannot start setpriv, of the package util-linux")
    }
}

/// The name and the result in a whole line `test NAME ... RESULT`.
fn result_of_scene(line: &str) -> Option<(&str, &str)> {
    let (name, result) = line.strip_prefix("test ")?.strip_suffix('\n')?.rsplit_once(" ... ")?;
    Some((name.trim_end(), result))
}

/// The tests of a job that have no outcome yet, with the time and the log offset at which the first of them began.
struct Progress<'a> {
    names: &'a [String],
    log: &'a Path,
    log_length: usize,
    since: Instant,
    report: &'a dyn Fn(Outcome),
}

impl Progress<'_> {
    /// Reports the scenes that a suite names in its `output`, until it has ended. Returns whether all of them have
    /// passed.
    fn follow_scenes(&mut self, suite: &Child, output: &Path) -> Result<bool> {
        let (mut passed, mut results_read) = (true, 0);
        loop {
            let has_ended = waitid(id_of(suite), UNREAPED_END | WaitPidFlag::WNOHANG)? != WaitStatus::StillAlive;
            let text = String::from_utf8_lossy(&fs::read(output)?).into_owned();
            for (name, result) in text.split_inclusive('\n').filter_map(result_of_scene).skip(results_read) {
                results_read += 1;
                if self.names.first().and_then(|next| next.strip_prefix("lab/")) == Some(name) {
                    passed &= result == "ok";
                    self.next((result != "ok").then_some(result));
                }
            }
            if has_ended {
                return Ok(passed);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn next(&mut self, failure: Option<&str>) {
        let Some((name, later)) = self.names.split_first() else { return };
        let log = fs::read(self.log).unwrap_or_default();
        let printed = String::from_utf8_lossy(log.get(self.log_length..).unwrap_or_default());
        let failure = failure.map(|end| format!("{printed}\n{end}; the whole output is in {}", self.log.display()));
        (self.report)(Outcome { name: name.clone(), took: self.since.elapsed(), failure });
        (self.names, self.log_length, self.since) = (later, log.len(), Instant::now());
    }
}

fn id_of(child: &Child) -> Id<'static> {
    Id::Pid(Pid::from_raw(child.id().cast_signed()))
}

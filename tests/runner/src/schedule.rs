//! The scheduler: starts each job, in the order of the list, once its builds have passed and its lane has a free slot.

use crate::job::{Ended, Job, Kind, Outcome};
use crate::results::Results;
use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::channel;
use std::time::Duration;

/// Finds the jobs for the test programs that a build has made, from cargo's messages.
pub type Discover<'a> = dyn Fn(&Job, &str) -> Result<Vec<Job>> + Sync + 'a;

enum Message {
    Outcome(Outcome),
    Ended(Box<Job>, Ended, Result<Vec<Job>>),
}

struct Queue {
    waiting: Vec<Job>,
    /// The builds that run although no job needs them yet.
    wanted: BTreeSet<String>,
    running: Vec<Job>,
    /// Whether each build that has ended has passed.
    built: BTreeMap<String, bool>,
}

/// Runs all tests among `jobs`, the `wanted` builds, the jobs that these discover, and the builds that any of them
/// need.
///
/// # Errors
/// When the results cannot be written.
pub fn run(jobs: Vec<Job>, wanted: BTreeSet<String>, discover: &Discover, results: &mut Results) -> Result<()> {
    let mut queue = Queue { waiting: jobs, wanted, running: Vec::new(), built: BTreeMap::new() };
    let (sender, messages) = channel();
    std::thread::scope(|scope| {
        loop {
            while let Some((job, build)) = queue.take_hopeless() {
                fail(&job, &format!("{build} has failed"), results)?;
            }
            for job in queue.take_ready() {
                let (sender, log) = (sender.clone(), results.begin(&job)?);
                scope.spawn(move || {
                    let ended = job.run(&log, &|outcome| drop(sender.send(Message::Outcome(outcome))));
                    let has_tests = ended.passed && job.kind == Kind::BuildOfTests;
                    let found = if has_tests { discover(&job, &ended.messages) } else { Ok(Vec::new()) };
                    drop(sender.send(Message::Ended(Box::new(job), ended, found)));
                });
            }
            if queue.running.is_empty() {
                let mut left = queue.waiting.iter().filter(|job| queue.is_wanted(job));
                return left.try_for_each(|job| fail(job, &format!("one of {:?} is unknown", job.needs), results));
            }
            match messages.recv()? {
                Message::Outcome(outcome) => results.add(outcome)?,
                Message::Ended(job, ended, found) => {
                    results.end(&job, ended.cpu)?;
                    queue.end(&job, ended.passed);
                    match found {
                        Ok(found) => queue.waiting.extend(found),
                        Err(error) => {
                            let failure = Some(format!("its tests cannot be listed: {error:#}"));
                            results.add(Outcome { name: job.name, took: Duration::ZERO, failure })?;
                        }
                    }
                }
            }
        }
    })
}

/// Fails the tests of a job that cannot run.
fn fail(job: &Job, why: &str, results: &mut Results) -> Result<()> {
    let failure = Some(format!("it did not run, because {why}"));
    let outcome = |name: &String| Outcome { name: name.clone(), took: Duration::ZERO, failure: failure.clone() };
    job.names().iter().try_for_each(|name| results.add(outcome(name)))
}

impl Queue {
    /// Adds the builds that tests need, and the builds that these need.
    fn want_builds(&mut self) {
        loop {
            let before = self.wanted.len();
            for job in &self.waiting {
                if !job.is_build() || self.wanted.contains(job.name.as_str()) {
                    self.wanted.extend(job.needs.iter().copied().map(str::to_owned));
                }
            }
            if self.wanted.len() == before {
                return;
            }
        }
    }

    fn is_wanted(&self, job: &Job) -> bool {
        !job.is_build() || self.wanted.contains(job.name.as_str())
    }

    /// Removes and returns a job that cannot run because a build has failed, together with that build.
    fn take_hopeless(&mut self) -> Option<(Job, &'static str)> {
        self.want_builds();
        let failed = |job: &Job| job.needs.iter().copied().find(|build| self.built.get(*build) == Some(&false));
        let mut wanted = self.waiting.iter().enumerate().filter(|(_, job)| self.is_wanted(job));
        let (at, build) = wanted.find_map(|(at, job)| Some((at, failed(job)?)))?;
        let job = self.waiting.remove(at);
        self.built.insert(job.name.clone(), false);
        Some((job, build))
    }

    fn take_ready(&mut self) -> Vec<Job> {
        let mut ready = Vec::new();
        for job in std::mem::take(&mut self.waiting) {
            let has_room = self.running.iter().filter(|other| other.lane == job.lane).count() < job.lane.width()
                && !self.running.iter().any(|other| job.excludes(other));
            if has_room && self.is_wanted(&job) && job.needs.iter().all(|build| self.built.get(*build) == Some(&true)) {
                self.running.push(job.clone());
                ready.push(job);
            } else {
                self.waiting.push(job);
            }
        }
        ready
    }

    fn end(&mut self, job: &Job, passed: bool) {
        if let Some(at) = self.running.iter().position(|other| other.name == job.name) {
            self.running.swap_remove(at);
        }
        if job.is_build() {
            self.built.insert(job.name.clone(), passed);
        }
    }
}

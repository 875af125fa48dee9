//! A test harness in which several tests (*scenes*) share one cluster, because hosts are slow to boot.
//!
//! Each scene is a test named `SUITE/SCENE`, and normally continues on the cluster of the previous scene. A *step* is a
//! scene on which the later ones build. If the previous scene has failed or was not run, the next one gets a new
//! cluster, on which the earlier steps are replayed first. So each scene can run alone, and a failure blocks only the
//! scenes that build on it.
//!
//! The hosts run Debian 13. A scene that is also played on this machine's own system has a second test for that, named
//! `own:SUITE/SCENE`.

use crate::expect;
use anyhow::{Context, Result, bail};
use libtest_mimic::{Arguments, Trial};
use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

/// The prefix of the tests whose hosts have this machine's own system.
const OWN: &str = "own:";

/// Does something on a cluster, and checks what follows.
pub type Play<S> = fn(&S) -> Result<()>;

/// Checks what must hold after a scene. It gets the time at which the scene began.
pub type Check<S> = fn(&S, Instant) -> Result<()>;

/// Scenes in their order. `S` is what they share: a cluster, and what watches it.
pub struct Suite<S> {
    name: &'static str,
    boot: fn() -> Result<S>,
    ready: Play<S>,
    check: Check<S>,
    scenes: Vec<Scene<S>>,
    ignored: bool,
}

struct Scene<S> {
    name: &'static str,
    play: Play<S>,
    check: Check<S>,
    /// Later scenes build on it.
    is_step: bool,
    also_on_own_system: bool,
}

/// A cluster between two scenes.
struct Kept {
    suite: String,
    shared: Box<dyn Any>,
    /// The position after the last scene that was played on it.
    next: usize,
}

// All scenes run in the main thread, because a lab cannot move to another one.
thread_local! {
    static KEPT: RefCell<Option<Kept>> = const { RefCell::new(None) };
    static RUNNING: RefCell<String> = const { RefCell::new(String::new()) };
    /// The scenes that have begun and not passed.
    static FAILED: RefCell<BTreeSet<(String, usize)>> = const { RefCell::new(BTreeSet::new()) };
}

impl<S: 'static> Suite<S> {
    /// A suite without scenes. `boot` makes a new cluster.
    #[must_use]
    pub fn new(name: &'static str, boot: fn() -> Result<S>) -> Self {
        Self { name, boot, ready: |_| Ok(()), check: |_, _| Ok(()), scenes: Vec::new(), ignored: false }
    }

    /// Sets the function that waits until a new cluster is ready for its first scene.
    #[must_use]
    pub fn ready(self, ready: Play<S>) -> Self {
        Self { ready, ..self }
    }

    /// Sets the check of the scenes that are added after this call.
    #[must_use]
    pub fn after_each(self, check: Check<S>) -> Self {
        Self { check, ..self }
    }

    /// Its scenes run only with `--ignored`.
    #[must_use]
    pub fn ignored(self) -> Self {
        Self { ignored: true, ..self }
    }

    /// Adds a scene that no later one needs.
    #[must_use]
    pub fn scene(mut self, name: &'static str, play: Play<S>) -> Self {
        self.scenes.push(Scene { name, play, check: self.check, is_step: false, also_on_own_system: false });
        self
    }

    /// Adds a scene on which all later ones build.
    #[must_use]
    pub fn step(mut self, name: &'static str, play: Play<S>) -> Self {
        self.scenes.push(Scene { name, play, check: self.check, is_step: true, also_on_own_system: false });
        self
    }

    /// Plays the scene that was added last on this machine's own system too.
    #[must_use]
    pub fn also_on_own_system(mut self) -> Self {
        self.scenes.iter_mut().rev().take(1).for_each(|scene| scene.also_on_own_system = true);
        self
    }

    /// Plays all scenes so far on this machine's own system too.
    #[must_use]
    pub fn all_also_on_own_system(mut self) -> Self {
        self.scenes.iter_mut().for_each(|scene| scene.also_on_own_system = true);
        self
    }

    /// One test for each scene and system.
    #[must_use]
    pub fn tests(self) -> Vec<Trial> {
        let suite = Arc::new(self);
        let test = |prefix: &str, position: usize| {
            let (title, shared) = (format!("{prefix}{}", suite.name), Arc::clone(&suite));
            let name = format!("{title}/{}", suite.scenes[position].name);
            // The error ends the scene's output, because the journals that a lab prints would bury it.
            let run = move || Ok(shared.run_caught(&title, position).inspect_err(|error| eprintln!("{error:#}"))?);
            Trial::test(name, run).with_ignored_flag(suite.ignored)
        };
        let all = 0..suite.scenes.len();
        let own = all.clone().filter(|&position| suite.scenes[position].also_on_own_system);
        all.map(|position| test("", position)).chain(own.map(|position| test(OWN, position))).collect()
    }

    fn run_caught(&self, title: &str, position: usize) -> Result<()> {
        catch_unwind(AssertUnwindSafe(|| self.run(title, position))).unwrap_or_else(|panic| match panic.downcast() {
            Ok(message) => Err(anyhow::Error::msg::<String>(*message)),
            Err(other) => resume_unwind(other),
        })
    }

    /// `title` is the name of the suite, with the prefix of the system.
    fn run(&self, title: &str, position: usize) -> Result<()> {
        RUNNING.set(format!("{title}/{}", self.scenes[position].name));
        let steps = |from: usize| (from..position).filter(|&earlier| self.scenes[earlier].is_step);
        if let Some(step) = steps(0).find(|&step| FAILED.with_borrow(|failed| failed.contains(&(title.into(), step)))) {
            bail!("this scene builds on one that has failed: {}", self.scenes[step].name);
        }
        let kept = KEPT.take().filter(|kept| kept.suite == title && kept.next <= position);
        let (shared, next) = match kept.and_then(|kept| Some((kept.shared.downcast::<S>().ok()?, kept.next))) {
            Some(kept) => kept,
            None => (Box::new((self.boot)().context("the hosts do not boot")?), 0),
        };
        let prepare = || (self.ready)(&shared).and_then(|()| expect::begin()).context("before the first scene");
        let ready = if next == 0 { prepare() } else { Ok(()) };
        let play = |()| steps(next).chain([position]).try_for_each(|at| self.play(title, &shared, at));
        if let Err(error) = ready.and_then(play) {
            eprintln!("{error:#}");
            // Panic instead of returning the error, because a lab saves its journals when it is dropped during a panic.
            resume_unwind(Box::new(format!("{error:#}")));
        }
        KEPT.set(Some(Kept { suite: title.into(), shared, next: position + 1 }));
        Ok(())
    }

    fn play(&self, title: &str, shared: &S, position: usize) -> Result<()> {
        let (scene, start) = (&self.scenes[position], Instant::now());
        eprintln!("── {}", scene.name);
        FAILED.with_borrow_mut(|failed| failed.insert((title.into(), position)));
        let played = (scene.play)(shared).and_then(|()| (scene.check)(shared, start));
        played.and_then(|()| expect::check()).context(scene.name)?;
        FAILED.with_borrow_mut(|failed| failed.remove(&(title.into(), position)));
        eprintln!("   scene: {:.2} s", start.elapsed().as_secs_f64());
        Ok(())
    }
}

/// The name of the test that runs now; empty outside of a suite.
pub(crate) fn running() -> String {
    RUNNING.with_borrow(String::clone)
}

/// Whether new hosts get this machine's own system. They do outside of a suite too, as in the benchmarks.
pub(crate) fn is_on_own_system() -> bool {
    RUNNING.with_borrow(|test| test.is_empty() || test.starts_with(OWN))
}

/// Runs the tests that the command line selects, one after the other. For labs side by side, start the program several
/// times.
///
/// The options are libtest's. Whole names of tests may follow `--`, since libtest-mimic takes only one filter.
#[must_use]
pub fn main(mut tests: Vec<Trial>) -> ExitCode {
    let mut words = std::env::args();
    let arguments = Arguments::from_iter(Vec::from_iter(words.by_ref().take_while(|word| word != "--")));
    let names: Vec<String> = words.collect();
    tests.retain(|test| names.is_empty() || names.iter().any(|name| name == test.name()));
    let conclusion = libtest_mimic::run(&Arguments { test_threads: Some(1), ..arguments }, tests);
    drop(KEPT.take());
    conclusion.exit_code()
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local!(static PLAYED: RefCell<String> = const { RefCell::new(String::new()) });

    fn note(word: &str) -> Result<()> {
        PLAYED.with_borrow_mut(|played| played.push_str(word));
        if word.ends_with("! ") { bail!("{word}") } else { Ok(()) }
    }

    /// Whether each of these scenes passes, and all that was played for them.
    fn run(positions: &[usize]) -> (Vec<bool>, String) {
        let suite = Suite::new("suite", || note("boot "))
            .scene("0", |()| note("alone "))
            .step("1", |()| note("step "))
            .scene("2", |()| note("fails! "))
            .scene("3", |()| note("later "))
            .step("4", |()| note("step-fails! "))
            .scene("5", |()| note("last "));
        let passes =
            |&at: &usize| catch_unwind(AssertUnwindSafe(|| suite.run("suite", at))).is_ok_and(|result| result.is_ok());
        (positions.iter().map(passes).collect(), PLAYED.take())
    }

    #[test]
    fn a_scene_alone_gets_the_steps_before_it_and_no_other_scene() {
        assert_eq!(run(&[3]), (vec![true], "boot step later ".to_owned()));
    }

    #[test]
    fn the_scene_after_a_failure_gets_a_new_cluster() {
        let played = "boot alone step fails! boot step later ";
        assert_eq!(run(&[0, 1, 2, 3]), (vec![true, true, false, true], played.to_owned()));
    }

    #[test]
    fn a_scene_fails_at_once_if_a_step_before_it_has_failed() {
        assert_eq!(run(&[4, 5]), (vec![false, false], "boot step step-fails! ".to_owned()));
    }
}

//! Asks the `fenceable` hooks in `patch.d` whether storage that this host serves, such as Ceph or DRBD, can do without
//! it.
//!
//! The hooks run while the cluster is considering fencing this host although it is a member. An objection goes into
//! the health report. The host checks run them too, so that a hook that cannot answer is noticed before an emergency.
//!
//! The `ready` hooks cannot answer this question. They wait for entirely healthy storage, which it never is when this
//! host has lost its storage network, and that is the very case in which fencing helps.
//!
//! Only an explicit objection holds fencing back for long. A hook that hangs or crashes on a broken host keeps that
//! host's VMs down for no longer than its timeout.

use super::programs;
use super::sensor::{SharedReport, spawn};
use belay_system::program::{Finished, Hook, HookError, Naming, list_hooks};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

const ASK_EVERY: Duration = Duration::from_secs(15);
/// If the first answer takes longer than this, a provisional objection is reported until it arrives.
///
/// After a failed stop, an empty host is fenced within 5 s, and Ceph is slowest to answer exactly when it is degraded.
const SLOW: Duration = Duration::from_secs(2);
const NO_ANSWER_YET: &str = "its 'fenceable' hooks in patch.d have not answered yet";
/// The timeout of a hook, which is shorter than the default `storage_timeout`.
const LIMIT: Duration = Duration::from_secs(45);
/// An objection is kept for this many rounds without an answer. Otherwise a single election of Ceph's monitors would
/// get the host fenced.
const UNCONFIRMED_MAX: u32 = 3;

struct Objection {
    reason: String,
    /// The number of rounds since a hook last gave this reason.
    unconfirmed: u32,
}

/// Starts the thread, and returns the sender that tells it whether this host may be fenced.
pub(super) fn watch(folders: Vec<PathBuf>, shared_report: SharedReport) -> Sender<bool> {
    let (sender, orders) = mpsc::channel();
    spawn("served storage", move || {
        let report =
            |reason: Option<&str>| shared_report.set(|report| &mut report.needed_by_storage, reason.map(String::from));
        while orders.iter().any(|may_be_fenced| may_be_fenced) {
            let mut began = Instant::now();
            let mut objection = notify_if_slow(|| report(Some(NO_ANSWER_YET)), || ask(&folders, None));
            loop {
                report(objection.as_ref().map(|objection| objection.reason.as_str()));
                let has_hung = objection.is_none() && began.elapsed() >= LIMIT;
                if !stays_at_risk(&orders, if has_hung { programs::PAUSE_AFTER_TIMEOUT } else { ASK_EVERY }) {
                    break;
                }
                began = Instant::now();
                objection = ask(&folders, objection);
            }
            report(None);
        }
    });
    sender
}

/// Waits for `pause` and returns `true`, or returns `false` as soon as the cluster stops considering fencing this host.
fn stays_at_risk(orders: &Receiver<bool>, pause: Duration) -> bool {
    let until = Instant::now() + pause;
    loop {
        match orders.recv_timeout(until.saturating_duration_since(Instant::now())) {
            Ok(true) => {}
            other => return other == Err(RecvTimeoutError::Timeout),
        }
    }
}

/// Does the work, and calls `notify` meanwhile if it takes longer than [`SLOW`].
fn notify_if_slow<T>(notify: impl FnOnce() + Send, work: impl FnOnce() -> T) -> T {
    std::thread::scope(|scope| {
        let (_working, ended) = mpsc::channel::<()>();
        let timer = move || (ended.recv_timeout(SLOW) == Err(RecvTimeoutError::Timeout)).then(notify);
        let _ = std::thread::Builder::new().spawn_scoped(scope, timer);
        work()
    })
}

/// Runs all hooks in parallel, and returns the objection that is in effect afterwards.
fn ask(folders: &[PathBuf], earlier: Option<Objection>) -> Option<Objection> {
    let answers = belay_system::in_parallel(&hooks(folders), |path| {
        let answer = run(path, LIMIT).map_err(|error| error.to_string()).and_then(|ended| answer(path, &ended));
        [answer.inspect_err(|error| tracing::warn!("{error}"))]
    });
    let is_unclear = answers.iter().any(Result::is_err);
    if let Some(reason) = answers.into_iter().flatten().flatten().next() {
        return Some(Objection { reason, unconfirmed: 0 });
    }
    let earlier = earlier.filter(|it| is_unclear && it.unconfirmed < UNCONFIRMED_MAX)?;
    Some(Objection { unconfirmed: earlier.unconfirmed + 1, ..earlier })
}

/// A sentence about each hook that ends within `limit` without an answer, and so would let this host be fenced.
///
/// A hook that is slower may only be waiting for storage that is starting. One that cannot be started is reported with
/// the other hooks of its directory.
pub(crate) fn without_answer(folders: &[PathBuf], limit: Duration) -> Vec<String> {
    belay_system::in_parallel(&hooks(folders), |path| answer(path, &run(path, limit).ok()?).err())
}

fn hooks(folders: &[PathBuf]) -> Vec<PathBuf> {
    let programs = list_hooks(folders, Naming::PatchSteps).programs.into_iter();
    programs.filter(|(name, _)| name.split('-').next() == Some("fenceable")).map(|(_, path)| path).collect()
}

fn run(path: &Path, limit: Duration) -> Result<Finished, HookError> {
    Hook::new(path).run(limit, |hook| hook.output_max(programs::OUTPUT_MAX))
}

/// The objection of a hook, if it has one.
///
/// An objection is exit status 1 with a reason on standard output. A script that crashes may exit with 1 too, but
/// prints only to standard error.
fn answer(path: &Path, ended: &Finished) -> Result<Option<String>, String> {
    let last_line = |output: &str| output.trim().lines().last().map(programs::printable);
    match (ended.status.code(), last_line(&ended.stdout)) {
        (Some(0), _) => Ok(None),
        (Some(1), Some(reason)) => Ok(Some(reason)),
        _ => {
            let cause = last_line(&ended.stderr).unwrap_or_else(|| ended.status.to_string());
            Err(format!(
                "{} gives no answer, so Belay may fence this host although its storage needs it: {cause}",
                path.display()
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_system::program::Program;

    #[test]
    fn only_a_clear_objection_of_a_protected_program_counts() {
        for (name, mode, script, expected) in [
            ("fenceable-a", "755", "echo asking; echo last copy; exit 1", Some("last copy")),
            ("fenceable-a", "755", "echo fine", None),
            ("fenceable-a", "755", "echo Traceback >&2; exit 1", None),
            ("fenceable-a", "755", "echo no answer; exit 2", None),
            ("fenceable-a", "777", "echo last copy; exit 1", None),
            ("ready-backup", "755", "echo a backup runs; exit 1", None),
        ] {
            let found = ask_one(name, mode, script, None).map(|objection| objection.reason);
            assert_eq!(found.as_deref(), expected, "{name} {mode}: {script}");
        }
    }

    #[test]
    fn a_hook_without_an_answer_is_found_in_advance() {
        let found = |script, limit| without_answer(&[with_program("fenceable-a", "755", script).path().into()], limit);
        assert!(found("echo no key >&2; exit 2", LIMIT).concat().ends_with("although its storage needs it: no key"));
        assert!(found("echo last copy; exit 1", LIMIT).is_empty() && found("exit 0", LIMIT).is_empty());
        assert!(found("sleep 999", Duration::from_millis(10)).is_empty());
    }

    #[test]
    fn an_objection_ends_with_a_clear_answer_or_after_some_rounds_without_one() {
        let after = |script, unconfirmed| {
            let earlier = Objection { reason: "last copy".to_owned(), unconfirmed };
            ask_one("fenceable-a", "755", script, Some(earlier)).map(|objection| objection.unconfirmed)
        };
        assert_eq!([after("exit 0", 0), after("exit 2", 0), after("exit 2", UNCONFIRMED_MAX)], [None, Some(1), None]);
    }

    #[tokio::test]
    async fn a_slow_first_answer_is_awaited_and_an_objection_ends_with_the_risk() {
        let folder =
            with_program("fenceable-a", "755", "until [ -e ${0%/*}/go ]; do sleep 0.05; done; echo needed; exit 1");
        let shared_report = SharedReport::default();
        let mut report = shared_report.0.subscribe();
        let mut next = async || {
            report.changed().await.unwrap();
            report.borrow_and_update().needed_by_storage.clone()
        };
        let may_be_fenced = watch(vec![folder.path().into()], shared_report);
        may_be_fenced.send(true).unwrap();
        assert_eq!(next().await.as_deref(), Some(NO_ANSWER_YET));
        std::fs::write(folder.path().join("go"), "").unwrap();
        assert_eq!(next().await.as_deref(), Some("needed"));
        may_be_fenced.send(false).unwrap();
        assert_eq!(next().await, None);
    }

    fn ask_one(name: &str, mode: &str, script: &str, earlier: Option<Objection>) -> Option<Objection> {
        ask(&[with_program(name, mode, script).path().into()], earlier)
    }

    fn with_program(name: &str, mode: &str, script: &str) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        // If this process wrote the file, a fork in another test could keep it open, and running it would fail with
        // ETXTBSY.
        let install = Program::of_words(["install", "--mode", mode, "/dev/stdin"], LIMIT);
        install.arg(folder.path().join(name)).input(format!("#!/bin/sh\n{script}\n")).run().unwrap();
        folder
    }
}

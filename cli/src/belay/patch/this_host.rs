//! This host's part of a rolling update, which runs as `belay-patch.service`: it carries out each order from the
//! cluster, and reports the result.
//!
//! `belayd` starts the service again as long as an order is unanswered. Two things must never happen:
//!
//! * A package manager is killed. So the `update` hooks run without a timeout.
//! * An order is carried out twice. So each order is first recorded in a file as interrupted, and the result replaces
//!   that record afterwards. A restarted service finds the record, and reports it instead of repeating the order.

use crate::shared::client::status_at;
use crate::shared::console::{Console, Failure};
use crate::shared::names::member_name;
use crate::shared::request::submit_expecting_success;
use crate::shared::storage_hooks::to_attempt;
use belay_proto::ClusterRequest;
use belay_proto::patch::{PatchOrder, PatchTask};
use belay_system::file::{Access, replace};
use belay_system::program::{Finished, Hook, Naming, Program, Skip, list_hooks};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const ANSWERS_WITHIN: Duration = Duration::from_secs(60);
/// The timeout for each `before` and `after` hook.
const ENDS_WITHIN: Duration = Duration::from_secs(1800);
/// How long to keep retrying the report of an update, which may have restarted `belayd` and corosync.
const REPORTS_FOR: Duration = Duration::from_secs(600);
const REPORT_AGAIN_AFTER: Duration = Duration::from_secs(2);
const JOURNAL: &str = "run on that host: journalctl -u belay-patch";

/// The record of the last order, with the reason if it has failed.
type Note = (PatchOrder, Option<String>);
type Environment = [(&'static str, String); 3];

pub(super) fn run(socket: &Path, folders: &[PathBuf], console: &mut Console) -> Result<u8, Failure> {
    let notes =
        std::env::var_os("RUNTIME_DIRECTORY").ok_or_else(|| Failure::of("--this-host is for belay-patch.service"))?;
    let file = Path::new(&notes).join("last-order");
    let save_note = |note: &Note| {
        let text = serde_json::to_vec(note).map_err(Failure::of)?;
        replace(&file, text, Access::PRIVATE).map_err(|error| Failure::of_file("write", &file, &error))
    };
    let mut reported = None;
    while let Ok(status) = status_at(socket)
        && let Some((order, host)) = status.patch.as_ref().and_then(|run| run.order.zip(run.host()))
        && reported.replace(order) != Some(order)
    {
        let failure = match std::fs::read(&file).ok().and_then(|text| serde_json::from_slice::<Note>(&text).ok()) {
            Some((last, failure)) if last == order => failure,
            _ => {
                let environment = [
                    ("BELAY_PATCH_HOST", member_name(&status, host)),
                    ("BELAY_THIS_HOST", member_name(&status, status.node)),
                    ("BELAY_CLUSTER", status.cluster.clone()),
                ];
                save_note(&(
                    order,
                    Some(format!("{} was interrupted, and may still be running; {JOURNAL}", order.task.word())),
                ))?;
                let note = (order, carry_out(order.task, folders, &environment, console).err());
                save_note(&note)?;
                note.1.iter().for_each(|failure| console.print_error(failure));
                note.1
            }
        };
        let report = ClusterRequest::ReportPatch { order, failure };
        let began = Instant::now();
        while let Err(error) = submit_expecting_success(
            socket,
            report.clone().into(),
            "report",
            Some((ANSWERS_WITHIN, "no answer")),
            console,
        ) {
            console.print_error(&format!("Cannot report the result to belayd: {error}"));
            // Retry only the report of an update. If the run has paused meanwhile, it does not repeat the order, and it
            // cannot return this host to service without that result.
            if order.task != PatchTask::Update || began.elapsed() >= REPORTS_FOR {
                break;
            }
            std::thread::sleep(REPORT_AGAIN_AFTER);
        }
    }
    Ok(0)
}

fn carry_out(
    task: PatchTask,
    folders: &[PathBuf],
    environment: &Environment,
    console: &mut Console,
) -> Result<(), String> {
    if task == PatchTask::Reboot {
        // Do not pass `--check-inhibitors`: the login session of an administrator who follows the run would block the
        // reboot.
        let reboot = Program::new("systemctl", ANSWERS_WITHIN).arg("reboot");
        // Force a full reboot, because both kexec and a soft reboot can keep the old kernel.
        let reboot = reboot.env("SYSTEMCTL_SKIP_AUTO_KEXEC", "1").env("SYSTEMCTL_SKIP_AUTO_SOFT_REBOOT", "1");
        return log("systemctl reboot", &reboot.merge_output().run().map_err(|error| error.to_string())?, console);
    }
    // An unreadable directory would look like one without hooks, and the step would pass. Only the first directory has
    // to exist.
    for (number, folder) in folders.iter().enumerate() {
        if number == 0 || folder.exists() {
            std::fs::read_dir(folder).map_err(|error| format!("{} cannot be read: {error}", folder.display()))?;
        }
    }
    let listing = list_hooks(folders, Naming::PatchSteps);
    if task == PatchTask::Before {
        listing.warnings().for_each(|text| console.print_error(&text));
    }
    if task == PatchTask::Ready {
        // Check the hooks of the later steps now. If that failed only at their step, the host would have been drained
        // in vain.
        let is_for_a_step =
            |name: &str| [PatchTask::Before, PatchTask::Update, PatchTask::After].iter().any(|it| is_for(name, *it));
        let mut skipped = listing.skipped.iter();
        if let Some((_, (path, _))) =
            skipped.find(|(name, (_, skip))| is_for_a_step(name) && *skip == Skip::NotExecutable)
        {
            return Err(format!("{} is not executable; correct that with chmod +x", path.display()));
        }
        for (_, path) in listing.programs.iter().filter(|(name, _)| is_for_a_step(name)) {
            Hook::new(path).check().map_err(|error| error.to_string())?;
        }
    }
    let mut programs = to_attempt(listing);
    programs.retain(|name, _| is_for(name, task));
    let mut results = programs.iter().map(|(name, path)| {
        let hook = Hook::new(path);
        if task == PatchTask::Update {
            hook.check().map_err(|error| error.to_string())?;
            return update(name, path, environment);
        }
        let ended = hook.run(if task == PatchTask::Ready { ANSWERS_WITHIN } else { ENDS_WITHIN }, |hook| {
            environment.iter().fold(hook, |hook, (name, value)| hook.env(name, value)).merge_output()
        });
        log(name, &ended.map_err(|error| error.to_string())?, console)
    });
    let first_failure = results.find(Result::is_err);
    if task == PatchTask::After {
        // `results` is lazy, so the other steps stop at the first failure. The `after` hooks must all run, because each
        // undoes something different.
        results.for_each(drop);
    }
    first_failure.unwrap_or(Ok(()))
}

fn is_for(program: &str, task: PatchTask) -> bool {
    program.split('-').next() == Some(task.word())
}

/// Logs a program's output to the journal. On failure, the last line becomes the reason that is reported to the
/// cluster.
fn log(name: &str, ended: &Finished, console: &mut Console) -> Result<(), String> {
    let output = ended.stdout.trim();
    output.lines().for_each(|line| console.print_error(&format!("{name}: {line}")));
    match output.lines().last() {
        _ if ended.status.success() => Ok(()),
        Some(line) => Err(format!("{line} ({name})")),
        None => Err(format!("{name} failed with {}", ended.status)),
    }
}

/// Runs an `update` hook, without a timeout. Its output goes directly to the journal instead of through a pipe, so it
/// survives if this process exits.
fn update(name: &str, path: &Path, environment: &Environment) -> Result<(), String> {
    #[expect(
        clippy::disallowed_methods,
        reason = "nothing may kill a package manager; the run pauses after an hour instead"
    )]
    let ended = Command::new(path).envs(environment.clone()).stdin(Stdio::null()).status();
    match ended {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{name} failed with {status}; {JOURNAL}")),
        Err(error) => Err(format!("{} cannot be run: {error}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_fails_with_its_first_program_that_fails_or_cannot_run_and_all_programs_clean_up() {
        let folder = tempfile::tempdir().unwrap();
        let files = [
            ("ready-a", "echo more; echo $BELAY_PATCH_HOST syncs >&2; false", 0o700),
            ("before.old", "false", 0o700),
            ("update", "true", 0o600),
            ("after-a", "false", 0o700),
            ("after-b", "rm $0", 0o700),
        ];
        for (name, text, mode) in files {
            // Let `install` write the file. If this process did, a child that another test forks could inherit the open
            // descriptor, and executing the file would fail.
            let install = Program::new("install", ANSWERS_WITHIN).args([&format!("-m{mode:o}"), "/dev/stdin"]);
            install.arg(folder.path().join(name)).input(format!("#!/bin/sh\n{text}\n")).run().unwrap();
        }
        let environment =
            ["BELAY_PATCH_HOST", "BELAY_THIS_HOST", "BELAY_CLUSTER"].map(|name| (name, "node2".to_owned()));
        let mut console = Console::silent(jiff::tz::TimeZone::UTC, Default::default);
        let mut step = |task| carry_out(task, &[folder.path().to_owned()], &environment, &mut console);
        assert!(step(PatchTask::Ready).unwrap_err().contains("update is not executable"));
        assert_eq!(step(PatchTask::Before), Ok(()));
        assert!(step(PatchTask::Update).unwrap_err().contains("Permission denied"));
        std::fs::remove_file(folder.path().join("update")).unwrap();
        assert_eq!(step(PatchTask::Ready), Err("node2 syncs (ready-a)".to_owned()));
        assert!(step(PatchTask::After).is_err() && !folder.path().join("after-b").exists());
    }
}

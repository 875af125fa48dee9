//! `belay-patch.service`: carries out the orders of this host, and reports each. `belayd` starts it again while one is open.
//!
//! What must never happen here: a package manager is killed, or an order is carried out twice.

use crate::shared::client::status_at;
use crate::shared::console::{Console, Failure};
use crate::shared::names::member_name;
use crate::shared::ready::to_attempt;
use crate::shared::request::granted;
use belay_proto::ClusterRequest;
use belay_proto::patch::{PatchOrder, PatchTask};
use belay_system::file::{Access, replace};
use belay_system::program::{Naming, Program, Skip, in_folders};
use belay_system::secrets::Secrets;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const ANSWERS_WITHIN: Duration = Duration::from_secs(60);
/// For `before` and `after`.
const ENDS_WITHIN: Duration = Duration::from_secs(1800);
/// An update restarts `belayd` and corosync.
const REPORTS_FOR: Duration = Duration::from_secs(600);
const REPORT_AGAIN_AFTER: Duration = Duration::from_secs(2);
const JOURNAL: &str = "see there: journalctl -u belay-patch";

/// The last order, and why it has failed.
type Note = (PatchOrder, Option<String>);
type Environment = [(&'static str, String); 2];

pub(super) fn run(socket: &Path, folders: &[PathBuf], console: &mut Console) -> Result<u8, Failure> {
    let notes =
        std::env::var_os("RUNTIME_DIRECTORY").ok_or_else(|| Failure::of("--this-host is for belay-patch.service"))?;
    let file = Path::new(&notes).join("last-order");
    let keep = |note: &Note| {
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
                let environment = [("BELAY_PATCH_HOST", host), ("BELAY_THIS_HOST", status.node)]
                    .map(|(name, id)| (name, member_name(&status, id)));
                keep(&(order, Some(format!("{} was interrupted, and may still run; {JOURNAL}", order.task.word()))))?;
                let note = (order, carry_out(order.task, folders, &environment, console).err());
                keep(&note)?;
                note.1.iter().for_each(|failure| console.print_error(failure));
                note.1
            }
        };
        let report = ClusterRequest::ReportPatch { order, failure };
        let began = Instant::now();
        while let Err(error) =
            granted(socket, report.clone().into(), "report", Some((ANSWERS_WITHIN, "no answer")), console)
        {
            console.print_error(&format!("The report waits for belayd: {error}"));
            // A paused run does not repeat its order, and cannot give this host back without the result of the update.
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
        // With --check-inhibitors, the session of the administrator who watches would prevent it.
        let reboot = Program::new("systemctl", ANSWERS_WITHIN).arg("reboot");
        // Both shortcuts can keep the old kernel.
        let reboot = reboot.env("SYSTEMCTL_SKIP_AUTO_KEXEC", "1").env("SYSTEMCTL_SKIP_AUTO_SOFT_REBOOT", "1");
        return finish("systemctl reboot", reboot, console);
    }
    // Without its programs, a step would pass.
    for (number, folder) in folders.iter().enumerate() {
        if number == 0 || folder.exists() {
            std::fs::read_dir(folder).map_err(|error| format!("{} cannot be read: {error}", folder.display()))?;
        }
    }
    let listing = in_folders(folders, Naming::PatchSteps);
    if task == PatchTask::Before {
        listing.warnings().for_each(|text| console.print_error(&text));
    }
    if task == PatchTask::Ready {
        // Later, the host would be emptied in vain.
        let is_for_a_step =
            |name: &str| [PatchTask::Before, PatchTask::Update, PatchTask::After].iter().any(|it| is_for(name, *it));
        let mut skipped = listing.skipped.iter();
        if let Some((_, (path, _))) =
            skipped.find(|(name, (_, skip))| is_for_a_step(name) && *skip == Skip::NotExecutable)
        {
            return Err(format!("{} is not executable; correct that with chmod +x", path.display()));
        }
    }
    let mut programs = to_attempt(listing);
    programs.retain(|name, _| is_for(name, task));
    let mut results = programs.iter().map(|(name, path)| {
        belay_system::open_protected(path).map_err(|error| format!("{} is not run: {error}", path.display()))?;
        if task == PatchTask::Update {
            return update(name, path, environment);
        }
        let program = Program::new(path, if task == PatchTask::Ready { ANSWERS_WITHIN } else { ENDS_WITHIN });
        finish(name, environment.iter().fold(program, |program, (name, value)| program.env(name, value)), console)
    });
    let first_failure = results.find(Result::is_err);
    if task == PatchTask::After {
        // Each one undoes something else.
        results.for_each(drop);
    }
    first_failure.unwrap_or(Ok(()))
}

fn is_for(program: &str, task: PatchTask) -> bool {
    program.split('-').next() == Some(task.word())
}

/// The journal gets the output, and the cluster its last line.
fn finish(name: &str, program: Program, console: &mut Console) -> Result<(), String> {
    let ended = program.merge_output().run().map_err(|error| error.to_string())?;
    let output = Secrets::default().hide(ended.stdout.trim());
    output.lines().for_each(|line| console.print_error(&format!("{name}: {line}")));
    match output.lines().last() {
        _ if ended.status.success() => Ok(()),
        Some(line) => Err(format!("{line} ({name})")),
        None => Err(format!("{name} ended with {}", ended.status)),
    }
}

/// Its output goes straight to the journal, so it does not need this process.
fn update(name: &str, path: &Path, environment: &Environment) -> Result<(), String> {
    #[expect(
        clippy::disallowed_methods,
        reason = "nothing may kill a package manager; the run pauses after an hour instead"
    )]
    let ended = Command::new(path).envs(environment.clone()).stdin(Stdio::null()).status();
    match ended {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{name} ended with {status}; {JOURNAL}")),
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
            // A file that this process writes may still be open in a child of another test, and cannot be run then.
            let install = Program::new("install", ANSWERS_WITHIN).args([&format!("-m{mode:o}"), "/dev/stdin"]);
            install.arg(folder.path().join(name)).input(format!("#!/bin/sh\n{text}\n")).run().unwrap();
        }
        let environment = ["BELAY_PATCH_HOST", "BELAY_THIS_HOST"].map(|name| (name, "node2".to_owned()));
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

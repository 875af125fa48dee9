//! Finds the tests in the programs that cargo has built. Their names are `PART/PROGRAM/TEST`: `PART` is the folder of the crate, and
//! `PROGRAM` is `unit` for the tests in its sources.

use crate::job::{Job, Kind};
use crate::plan;
use crate::selection::{Selection, part};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

struct Program {
    /// `PART/PROGRAM`.
    name: String,
    file: String,
    folder: PathBuf,
}

/// The jobs for the selected tests in the programs that cargo's `messages` name. A test has a process of its own. The scenes of a suite
/// of the lab share one, because they share a cluster.
///
/// # Errors
/// When a program does not list its tests.
pub fn jobs(build: &Job, messages: &str, selection: &Selection) -> Result<Vec<Job>> {
    let mut programs: Vec<Program> = messages.lines().filter_map(Program::of_message).collect();
    programs.retain(|program| plan::follows(&program.name, &build.name));
    programs.retain(|program| selection.has_part(|selected| selected == part(&program.name)));
    programs.sort_by_key(|program| (plan::rank(&program.name), program.name.clone()));
    let mut jobs = Vec::new();
    for program in programs {
        let mut tests = program.tests()?;
        if program.name == plan::LAB {
            tests.retain(|scene| selection.has(&format!("lab/{scene}")));
            jobs.extend(tests.chunk_by(|one, next| part(one) == part(next)).map(|scenes| {
                let names = scenes.iter().map(|scene| format!("lab/{scene}")).collect();
                program.job(Kind::Scenes(names), format!("lab/{}", part(&scenes[0])), scenes)
            }));
        } else {
            let job = |test: String| program.job(Kind::Test, format!("{}/{test}", program.name), &[test]);
            jobs.extend(tests.into_iter().map(job).filter(|job| selection.has(&job.name)));
        }
    }
    Ok(jobs)
}

/// The parts that have a crate.
///
/// # Errors
/// When cargo cannot read the workspace.
pub fn parts() -> Result<BTreeSet<String>> {
    let metadata = output(Command::new("cargo").args(["metadata", "--locked", "--no-deps", "--format-version=1"]))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let packages = metadata["packages"].as_array().context("cargo names no crates")?;
    Ok(packages.iter().filter_map(|package| Some(folder(package)?.file_name()?.to_str()?.to_owned())).collect())
}

fn folder(package: &Value) -> Option<&Path> {
    Path::new(package["manifest_path"].as_str()?).parent()
}

impl Program {
    fn of_message(line: &str) -> Option<Self> {
        let message = serde_json::from_str::<Value>(line).ok().filter(|message| message["profile"]["test"] == true)?;
        let (folder, target) = (folder(&message)?, &message["target"]);
        let program = if target["kind"][0] == "test" { target["name"].as_str()? } else { "unit" };
        let name = format!("{}/{program}", folder.file_name()?.to_str()?);
        Some(Self { name, file: message["executable"].as_str()?.to_owned(), folder: folder.to_owned() })
    }

    /// Its tests in its own order, without those that it ignores.
    fn tests(&self) -> Result<Vec<String>> {
        let list = |more: &[&str]| -> Result<Vec<String>> {
            let text = output(Command::new(&self.file).arg("--list").args(more).current_dir(&self.folder))?;
            Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
        };
        let (mut tests, ignored) = (list(&[])?, list(&["--ignored"])?);
        tests.retain(|test| !ignored.contains(test));
        Ok(tests)
    }

    fn job(&self, kind: Kind, name: String, tests: &[String]) -> Job {
        let options = [self.file.as_str(), "--exact", "--nocapture", "--color=never", "--"];
        let words = options.into_iter().map(str::to_owned).chain(tests.iter().cloned()).collect();
        let mut job =
            Job { lane: plan::lane(&name), needs: Vec::new(), name, kind, words, folder: self.folder.clone() };
        job.needs = job.names().iter().flat_map(|name| plan::needs(name)).collect();
        job
    }
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

//! Reads the calls, the recorded answers and the lists of exceptions in `tests/release`. The README there describes the
//! formats.

use super::answers::{Answer, Kind};
use anyhow::{Context, Result, bail, ensure};
use belay_lab::lab::repository;
use belay_lab::released;
use std::fs;
use std::path::PathBuf;

/// A line that is neither a comment nor indented, with what belongs to it.
pub(crate) struct Item {
    pub(crate) line: String,
    /// The indented lines below it.
    pub(crate) answer: Answer,
    /// Whether its paragraph has a comment above it.
    has_reason: bool,
}

pub(crate) struct Call {
    pub(crate) line: String,
    pub(crate) kind: Kind,
    pub(crate) host: &'static str,
    pub(crate) command: String,
    /// The releases whose answers later builds must keep.
    pub(crate) releases: Vec<&'static str>,
}

impl Call {
    pub(crate) fn parse(line: &str) -> Result<Self> {
        let (head, command) = line.split_once("$ ").context("a call has the form `KIND$ COMMAND`")?;
        let mut words = head.split(' ');
        let kind = words.next().and_then(Kind::named).context("unknown kind of call")?;
        let (mut host, mut releases) = (super::HOSTS[0].0, Vec::from_iter(released::versions()));
        for word in words {
            if let Some((name, _)) = super::HOSTS.iter().find(|(name, _)| *name == word) {
                host = name;
            } else if let Some(first) = releases.iter().position(|version| word.strip_suffix('+') == Some(version)) {
                releases.drain(..first);
            } else {
                bail!("`{word}` is neither a host nor a release followed by +");
            }
        }
        if command.contains("BELAY_COMPAT=0.2 ") {
            // 0.2.0 gives these answers anyway, and 0.3.0 ignores the variable.
            releases.retain(|version| *version != "0.3.0");
        }
        ensure!(!releases.is_empty(), "the call belongs to no release");
        Ok(Self { line: line.to_owned(), kind, host, command: command.to_owned(), releases })
    }
}

pub(crate) fn path(name: &str) -> PathBuf {
    repository().join("tests/release").join(name)
}

fn items(name: &str) -> Result<Vec<Item>> {
    let text = fs::read_to_string(path(name)).with_context(|| format!("tests/release/{name}"))?;
    let (mut items, mut has_reason) = (Vec::<Item>::new(), false);
    for (number, line) in (1..).zip(text.lines()) {
        let place = || format!("tests/release/{name}:{number}");
        if let Some(part) = line.strip_prefix("  ") {
            items.last_mut().with_context(place)?.answer.read_line(part).with_context(place)?;
        } else if line.is_empty() || line.starts_with('#') {
            has_reason = !line.is_empty();
        } else {
            items.push(Item { line: line.to_owned(), answer: Answer::default(), has_reason });
        }
    }
    Ok(items)
}

pub(crate) fn calls() -> Result<Vec<Call>> {
    let parse = |item: &Item| Call::parse(&item.line).with_context(|| format!("calls.txt: {}", item.line));
    items("calls.txt")?.iter().map(parse).collect()
}

pub(crate) fn calls_of(release: &str) -> Result<Vec<Call>> {
    Ok(calls()?.into_iter().filter(|call| call.releases.contains(&release)).collect())
}

/// A list in which each item needs a reason.
pub(crate) fn exceptions(name: &str) -> Result<Vec<Item>> {
    let items = items(name)?;
    for item in &items {
        ensure!(item.has_reason, "tests/release/{name}: `{}` needs a comment with the reason above it", item.line);
    }
    Ok(items)
}

/// The answers that a release gave, in the order of its calls.
pub(crate) fn recorded(release: &str) -> Result<Vec<Item>> {
    let (calls, answers) = (calls_of(release)?, items(&format!("answers/{release}.txt"))?);
    ensure!(
        !calls.is_empty() && calls.iter().map(|call| &call.line).eq(answers.iter().map(|answer| &answer.line)),
        "calls.txt has changed since {release} was recorded: run `make record-release RELEASE={release}`"
    );
    Ok(answers)
}

/// The recorded answers of a release, in which the corrections have replaced those that were wrong.
pub(crate) fn promised(release: &str) -> Result<Vec<Item>> {
    let mut answers = recorded(release)?;
    for correction in exceptions("corrections.txt")? {
        let (version, line) = correction.line.split_once(' ').unwrap_or_default();
        ensure!(released::version(version).is_some(), "corrections.txt: `{}` names no release", correction.line);
        if version != release {
            continue;
        }
        let Some(old) = answers.iter_mut().rfind(|answer| answer.line == line) else {
            bail!("corrections.txt: `{line}` names no call of {release}");
        };
        let is_needless = correction.answer.is_equivalent(Call::parse(line)?.kind, &old.answer);
        ensure!(!is_needless, "corrections.txt: {release} already answers `{line}` like that, so remove the entry");
        old.answer = correction.answer;
    }
    Ok(answers)
}

//! Reads the calls, the recorded answers and the lists of exceptions in `tests/release`. The README there describes the
//! formats.

use super::answers::{Answer, Kind};
use anyhow::{Context, Result, bail, ensure};
use belay_lab::lab::repository;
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
}

impl Call {
    pub(crate) fn parse(line: &str) -> Result<Self> {
        let (head, command) = line.split_once("$ ").context("a call has the form `KIND$ COMMAND`")?;
        let mut words = head.split(' ');
        let kind = words.next().and_then(Kind::named).context("unknown kind of call")?;
        let mut hosts = super::HOSTS.iter().map(|(name, _)| *name);
        let host = match words.next() {
            Some(word) => hosts.find(|name| *name == word).with_context(|| format!("`{word}` is no host"))?,
            None => super::HOSTS[0].0,
        };
        Ok(Self { line: line.to_owned(), kind, host, command: command.to_owned() })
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

/// A list in which each item needs a reason.
pub(crate) fn exceptions(name: &str) -> Result<Vec<Item>> {
    let items = items(name)?;
    for item in &items {
        ensure!(item.has_reason, "tests/release/{name}: `{}` needs a comment with the reason above it", item.line);
    }
    Ok(items)
}

/// The answers that the release gave, in the order of the calls.
pub(crate) fn recorded() -> Result<Vec<Item>> {
    let (calls, answers) = (calls()?, items("answers.txt")?);
    ensure!(
        !calls.is_empty() && calls.iter().map(|call| &call.line).eq(answers.iter().map(|answer| &answer.line)),
        "calls.txt has changed since the answers were recorded: run `make record-release`"
    );
    Ok(answers)
}

/// The recorded answers, in which the corrections have replaced those that were wrong.
pub(crate) fn promised() -> Result<Vec<Item>> {
    let mut answers = recorded()?;
    for correction in exceptions("corrections.txt")? {
        let line = correction.line.as_str();
        let Some(old) = answers.iter_mut().rfind(|answer| answer.line == line) else {
            bail!("corrections.txt: `{line}` names no call");
        };
        let is_needless = correction.answer.is_equivalent(Call::parse(line)?.kind, &old.answer);
        ensure!(!is_needless, "corrections.txt: the release already answers `{line}` like that, so remove the entry");
        old.answer = correction.answer;
    }
    Ok(answers)
}

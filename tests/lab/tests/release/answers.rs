//! The part of an answer on which a program may rely, and when a newer answer is equivalent to it.

use anyhow::{Result, bail};
use belay_lab::command::Output;
use serde_json::Value;
use std::fmt;

/// Fields whose numbers depend on the clock, on the machine, on the version, or on the count of entries in the log.
const VARYING: &[&str] = &[
    "age_ms",
    "committed",
    "epoch",
    "fenced",
    "index",
    "part",
    "protocol",
    "since",
    "term",
    "time",
    "transition",
    "until",
];

/// Fields with sentences for people, which each version may reword, and the snapshot, which only Belay reads.
const PROSE: &[&str] = &["detail", "fix", "obstacle", "reason", "snapshot", "text", "unprotected", "waiting"];

const WEEKDAYS: [&str; 7] = ["Mon ", "Tue ", "Wed ", "Thu ", "Fri ", "Sat ", "Sun "];

/// `calls.txt` explains them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Status,
    Text,
    Json,
    Fields,
}

impl Kind {
    pub(crate) fn named(name: &str) -> Option<Self> {
        let all = [("status", Self::Status), ("text", Self::Text), ("json", Self::Json), ("fields", Self::Fields)];
        all.into_iter().find(|(known, _)| *known == name).map(|(_, kind)| kind)
    }
}

#[derive(Default)]
pub(crate) struct Answer {
    status: i32,
    output: Vec<String>,
    errors: Vec<String>,
}

impl Answer {
    pub(crate) fn of(kind: Kind, output: &Output) -> Self {
        let text = |text: &str| text.lines().map(without_times).collect();
        let json = |line: &str| match serde_json::from_str(line) {
            Ok(value) => steady(kind, "", value).to_string(),
            Err(_) => line.to_owned(),
        };
        let status = output.code.unwrap_or(-1);
        match kind {
            Kind::Status => Self { status, ..Self::default() },
            Kind::Text => Self { status, output: text(&output.stdout), errors: text(&output.stderr) },
            Kind::Json | Kind::Fields => {
                Self { status, output: output.stdout.lines().map(json).collect(), errors: Vec::new() }
            }
        }
    }

    /// Reads a line that [`fmt::Display`] wrote, without its indentation.
    pub(crate) fn read_line(&mut self, line: &str) -> Result<()> {
        match line.split_at_checked(1) {
            Some(("|", text)) => self.output.push(text.to_owned()),
            Some(("!", text)) => self.errors.push(text.to_owned()),
            Some(("=", status)) => self.status = status.parse()?,
            _ => bail!("a line of an answer begins with |, ! or ="),
        }
        Ok(())
    }

    pub(crate) fn is_equivalent(&self, kind: Kind, old: &Self) -> bool {
        let same = |(new, old): (&String, &String)| match (serde_json::from_str(new), serde_json::from_str(old)) {
            (Ok(new), Ok(old)) if kind != Kind::Text => extends(&new, &old),
            _ => new == old,
        };
        (self.status, &self.errors, self.output.len()) == (old.status, &old.errors, old.output.len())
            && self.output.iter().zip(&old.output).all(same)
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.output.iter().try_for_each(|line| writeln!(out, "  |{line}"))?;
        self.errors.iter().try_for_each(|line| writeln!(out, "  !{line}"))?;
        if self.status == 0 { Ok(()) } else { writeln!(out, "  ={}", self.status) }
    }
}

/// Whether `new` is `old` with further fields at most.
fn extends(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            old.iter().all(|(field, old)| new.get(field).is_some_and(|new| extends(new, old)))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| extends(new, old))
        }
        _ => new == old,
    }
}

/// Replaces values that may differ by the names of their types.
fn steady(kind: Kind, field: &str, value: Value) -> Value {
    let all = kind == Kind::Fields;
    match value {
        Value::Number(_) if all || VARYING.contains(&field) => "NUMBER".into(),
        Value::String(_) if all || PROSE.contains(&field) => "TEXT".into(),
        Value::Array(_) if all || ["alarms", "alarm_details"].contains(&field) => "LIST".into(),
        Value::Array(values) => values.into_iter().map(|value| steady(kind, field, value)).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(field, value)| (field.clone(), steady(kind, &field, value))).collect()
        }
        other => other,
    }
}

/// Replaces dates in the two forms of the old commands.
fn without_times(line: &str) -> String {
    let mut line = line.to_owned();
    let date = |line: &str| {
        let start = WEEKDAYS.iter().find_map(|day| line.find(day))?;
        let place = start..start + "Tue Mar  6 10:15:02 2012".len();
        line.get(place.clone())?.replace(char::is_numeric, "0").ends_with("0 00:00:00 0000").then_some(place)
    };
    while let Some(place) = date(&line) {
        line.replace_range(place, "DATE");
    }
    let is_seconds = |word: &str| word.len() == 10 && word.bytes().all(|byte| byte.is_ascii_digit());
    line.split('"').map(|word| if is_seconds(word) { "SECONDS" } else { word }).collect::<Vec<_>>().join("\"")
}

#[test]
fn only_further_fields_other_times_and_other_sentences_are_equivalent() {
    let same = |kind, old: &str, (code, new): (i32, &str)| {
        let answer = |code, stdout: &str| {
            let (stdout, took) = (stdout.to_owned(), std::time::Duration::ZERO);
            Answer::of(kind, &Output { code: Some(code), stdout, stderr: String::new(), took })
        };
        answer(code, new).is_equivalent(kind, &answer(0, old))
    };
    let old = r#"[{"owner":1,"time":5,"text":"a","last":null}]"#;
    assert!(same(Kind::Json, old, (0, r#"[{"owner":1,"time":6,"text":"b","last":null,"more":1}]"#)));
    assert!(!same(Kind::Json, old, (1, old)));
    for (from, to) in [("1", "2"), ("5", "\"5\""), ("last", "former"), ("]", ",{}]"), (old, "")] {
        assert!(!same(Kind::Json, old, (0, &old.replace(from, to))), "{from} became {to}");
    }
    let old = "lab @ Tue Mar  6 10:15:02 2012";
    assert!(same(Kind::Text, old, (0, "lab @ Fri Dec 25 00:00:00 2026")));
    assert!(!same(Kind::Text, old, (0, "lab  @ Tue Mar  6 10:15:02 2012")));
    assert!(!same(Kind::Text, old, (0, "lab @ Tue 2012-03-06 10:15:02 UTC")));
}

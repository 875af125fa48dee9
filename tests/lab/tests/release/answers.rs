//! The part of an answer on which a program may rely, and when a newer answer is equivalent to it.

use anyhow::{Result, bail, ensure};
use belay_lab::command::Output;
use belay_proto::witness::WitnessId;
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
const PROSE: &[&str] =
    &["detail", "fix", "obstacle", "reason", "snapshot", "text", "unprotected", "waiting", "warnings"];

const WEEKDAYS: [&str; 7] = ["Mon ", "Tue ", "Wed ", "Thu ", "Fri ", "Sat ", "Sun "];

/// What is compared. `tests/release/README.md` explains each kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Status,
    Text,
    Json,
    Data,
    Fields,
    Alarms,
    Metrics,
    /// With the number of leading columns.
    List(usize),
    Until,
    Lab,
}

impl Kind {
    pub(crate) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "status" => Self::Status,
            "text" => Self::Text,
            "json" => Self::Json,
            "data" => Self::Data,
            "fields" => Self::Fields,
            "alarms" => Self::Alarms,
            "metrics" => Self::Metrics,
            "until" => Self::Until,
            "lab" => Self::Lab,
            _ => Self::List(name.strip_prefix("list:")?.parse().ok()?),
        })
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
        let columns = |line: &str, count| Vec::from_iter(line.split_whitespace().take(count)).join(" ");
        let lines = output.stdout.lines();
        Self {
            status: output.code.unwrap_or(-1),
            errors: if kind == Kind::Text { text(&output.stderr) } else { Vec::new() },
            output: match kind {
                Kind::Status | Kind::Until | Kind::Lab => Vec::new(),
                Kind::Text => text(&output.stdout),
                Kind::Json | Kind::Data | Kind::Fields | Kind::Alarms => lines.map(json).collect(),
                Kind::Metrics => lines.filter_map(series).collect(),
                Kind::List(count) => lines.map(|line| columns(line, count)).collect(),
            },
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
        let keeps_output = match kind {
            Kind::Metrics => {
                let removed = include_str!("../../../release/removed.txt").lines();
                old.output.iter().all(|series| self.output.contains(series) || removed.clone().any(|it| it == series))
            }
            _ => self.output.len() == old.output.len() && self.output.iter().zip(&old.output).all(same),
        };
        (self.status, &self.errors) == (old.status, &old.errors) && keeps_output
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.output.iter().try_for_each(|line| writeln!(out, "  |{line}"))?;
        self.errors.iter().try_for_each(|line| writeln!(out, "  !{line}"))?;
        if self.status == 0 { Ok(()) } else { writeln!(out, "  ={}", self.status) }
    }
}

/// The type of a metric, or the name and the labels of a series. Values, help texts and Belay's version are left out.
fn series(line: &str) -> Option<String> {
    if line.starts_with('#') {
        return line.starts_with("# TYPE ").then(|| line.to_owned());
    }
    let (series, _value) = line.rsplit_once(' ')?;
    Some(match series.split_once("version=\"") {
        Some((before, rest)) => format!("{before}version=\"VERSION\"{}", rest.split_once('"')?.1),
        None => series.to_owned(),
    })
}

/// Whether `new` is `old` with further fields and further alarms at most.
fn extends(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => old.iter().all(|(field, old)| match (new.get(field), old) {
            (Some(Value::Array(new)), Value::Array(old)) if field == "alarm_details" => {
                old.iter().all(|old| new.iter().any(|new| extends(new, old)))
            }
            (new, _) => new.is_some_and(|new| extends(new, old)),
        }),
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
        Value::String(_) if kind == Kind::Data && field == "text" => value,
        Value::String(_) if all || PROSE.contains(&field) => "TEXT".into(),
        // Each witness has a random id.
        Value::String(id) if field == "id" && id.parse::<WitnessId>().is_ok() => "TEXT".into(),
        // `alarms` only repeats the sentences of `alarm_details`.
        Value::Array(_) if all || field == "alarms" => "LIST".into(),
        Value::Array(values) => values.into_iter().map(|value| steady(kind, field, value)).collect(),
        Value::Object(mut fields) => {
            if kind == Kind::Alarms && field.is_empty() {
                fields.retain(|field, _| field == "alarm_details");
            }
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

/// Tests the comparison itself. The lab has its own harness, which would not run a function marked as a test.
pub(crate) fn check_equivalence() -> Result<()> {
    let same = |kind, old: &str, (code, new): (i32, &str)| {
        let answer = |code, stdout: &str| {
            let (stdout, took) = (stdout.to_owned(), std::time::Duration::ZERO);
            Answer::of(kind, &Output { code: Some(code), stdout, stderr: String::new(), took })
        };
        answer(code, new).is_equivalent(kind, &answer(0, old))
    };
    let old = r#"[{"owner":1,"time":5,"text":"a","last":null}]"#;
    ensure!(same(Kind::Json, old, (0, r#"[{"owner":1,"time":6,"text":"b","last":null,"more":1}]"#)));
    ensure!(!same(Kind::Json, old, (1, old)));
    for (from, to) in [("1", "2"), ("5", "\"5\""), ("last", "former"), ("]", ",{}]"), (old, "")] {
        ensure!(!same(Kind::Json, old, (0, &old.replace(from, to))), "{from} became {to}");
    }
    let old = "lab @ Tue Mar  6 10:15:02 2012";
    ensure!(same(Kind::Text, old, (0, "lab @ Fri Dec 25 00:00:00 2026")));
    ensure!(!same(Kind::Text, old, (0, "lab  @ Tue Mar  6 10:15:02 2012")));
    ensure!(!same(Kind::Text, old, (0, "lab @ Tue 2012-03-06 10:15:02 UTC")));
    ensure!(!same(Kind::Data, r#"{"text":"a"}"#, (0, r#"{"text":"b"}"#)));
    let alarms = r#"{"alarm_details":[{"name":"host-missing","hosts":["h3"]}]}"#;
    let metrics = "# HELP up Old\n# TYPE up gauge\nup{version=\"2\",host=\"h3\"} 1\n";
    let list = "vm:a  started  h1\n";
    for (kind, old, from, to, is_kept) in [
        (Kind::Json, alarms, "[{", r#"[{"name":"new"},{"#, true),
        (Kind::Json, alarms, "missing", "stays-off", false),
        (Kind::Alarms, alarms, "h3", "h2", false),
        (Kind::Metrics, metrics, "Old", "New\nmore 1", true),
        (Kind::Metrics, metrics, "2", "3", true),
        (Kind::Metrics, metrics, "host", "node", false),
        (Kind::Metrics, metrics, "gauge", "counter", false),
        (Kind::List(3), list, "h1", " h1 32", true),
        (Kind::List(3), list, "h1", "32 h1", false),
        (Kind::List(3), list, "vm:a", "NAME\nvm:a", false),
    ] {
        ensure!(same(kind, old, (0, &old.replace(from, to))) == is_kept, "{from} became {to}");
    }
    Ok(())
}

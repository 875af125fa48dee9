//! Compares the engine of this checkout with that of the last release, which runs in the program `replay.rs`.

use belay_engine::state::State;
use belay_proto::entry::Entry;
use serde_json::Value;
use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The engines compare their states after this many entries.
const ENTRIES_AT_ONCE: usize = 12;

pub(crate) struct ReleasedEngine(Child);

impl ReleasedEngine {
    pub(crate) fn start() -> Result<Self, Box<dyn Error>> {
        let mut scripts = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().map(|dir| dir.join("tests/release/build"));
        let script = scripts.find(|script| script.exists()).ok_or("tests/release/build is missing")?;
        if !Command::new(script).arg("replay").status()?.success() {
            return Err("the last release cannot be built".into());
        }
        let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("../released/replay");
        Ok(Self(Command::new(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?))
    }

    /// Fails unless the release reads this state and these entries, and draws the same conclusions.
    pub(crate) fn agrees(&mut self, mut state: State, entries: &[Entry]) -> Result<(), Box<dyn Error>> {
        for entries in entries.chunks(ENTRIES_AT_ONCE) {
            let question = serde_json::to_string(&(state.snapshot(), entries))?;
            writeln!(self.0.stdin.as_mut().ok_or("no input")?, "{question}")?;
            for entry in entries {
                state.apply(entry);
            }
            let (ours, mut theirs) = (state.snapshot(), String::new());
            BufReader::new(self.0.stdout.as_mut().ok_or("no output")?).read_line(&mut theirs)?;
            if ours == theirs.trim_end() {
                continue;
            }
            let theirs = serde_json::from_str(&theirs).map_err(|_| format!("the release says: {theirs}"))?;
            if let Some(difference) = difference(&serde_json::from_str(&ours)?, &theirs) {
                return Err(format!("after entry {}: {difference}", state.index()).into());
            }
        }
        Ok(())
    }
}

impl Drop for ReleasedEngine {
    fn drop(&mut self) {
        // It ends with its input.
        let _ = self.0.wait();
    }
}

/// The first difference, with its path. The wording of events and answers may differ: no decision depends on it.
fn difference(ours: &Value, theirs: &Value) -> Option<String> {
    match (ours, theirs) {
        (Value::Object(one), Value::Object(other)) => {
            let is_wording = |key: &str| match key {
                "text" | "severity" => one.contains_key("severity"),
                "reason" => one.contains_key("code"),
                _ => false,
            };
            let mut keys = one.keys().chain(other.keys().filter(|key| !one.contains_key(*key)));
            keys.find_map(|key| match (one.get(key), other.get(key)) {
                _ if is_wording(key) => None,
                (Some(one), Some(other)) => Some(format!("/{key}{}", difference(one, other)?)),
                (one, other) => Some(format!("/{key} is {one:?} here, and {other:?} in the release")),
            })
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => one
            .iter()
            .zip(other)
            .enumerate()
            .find_map(|(at, (one, other))| Some(format!("/{at}{}", difference(one, other)?))),
        _ => (ours != theirs)
            .then(|| format!(" is {:.300} here, and {:.300} in the release", ours.to_string(), theirs.to_string())),
    }
}

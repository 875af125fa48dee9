//! Compares the engine of this checkout with that of the last release, which runs in the program `replay.rs`.

#[path = "states.rs"]
mod states;

use belay_engine::state::State;
use belay_proto::alarm::Alarm;
use belay_proto::entry::Entry;
use states::{difference, without_wording};
use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

/// The engines compare their states after this many entries. They compare their alarms after each entry.
const ENTRIES_AT_ONCE: usize = 12;

pub(crate) struct ReleasedEngine {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl ReleasedEngine {
    pub(crate) fn start() -> Result<Self, Box<dyn Error>> {
        let mut scripts = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().map(|dir| dir.join("tests/release/build"));
        let script = scripts.find(|script| script.exists()).ok_or("tests/release/build is missing")?;
        if !Command::new(script).arg("replay").status()?.success() {
            return Err("the release cannot be built".into());
        }
        let (version, _) =
            include_str!("commits").lines().rev().find_map(|it| it.split_once(' ')).ok_or("no release")?;
        let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("../released/{version}/replay"));
        let mut process = Command::new(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        Ok(Self { output: BufReader::new(process.stdout.take().ok_or("no output")?), process })
    }

    /// Fails unless the release reads this state and these entries, and reaches the same state. Under a protocol that
    /// this checkout runs, the release must also raise no alarm that this checkout lacks.
    pub(crate) fn agrees(&mut self, mut state: State, entries: &[Entry]) -> Result<(), Box<dyn Error>> {
        let mut snapshot = state.snapshot();
        for entries in entries.chunks(ENTRIES_AT_ONCE) {
            let (question, mut alarms) = (serde_json::to_string(&(snapshot, entries))?, Vec::new());
            for entry in entries {
                state.apply(entry);
                alarms.extend((!state.protocol().is_outdated()).then(|| state.alarms()));
            }
            snapshot = state.snapshot();
            let compared = self.compare(&question, &snapshot, &alarms);
            compared.map_err(|error| format!("up to entry {}: {error}", state.index()))?;
        }
        Ok(())
    }

    fn compare(&mut self, question: &str, snapshot: &str, alarms: &[Vec<Alarm>]) -> Result<(), Box<dyn Error>> {
        writeln!(self.process.stdin.as_mut().ok_or("no input")?, "{question}")?;
        let (mut theirs, mut their_alarms) = (String::new(), String::new());
        self.output.read_line(&mut theirs)?;
        self.output.read_line(&mut their_alarms)?;
        let their_alarms: Vec<Vec<Alarm>> =
            serde_json::from_str(&their_alarms).map_err(|_| format!("the release says: {theirs}"))?;
        let read = |snapshot| serde_json::from_str(snapshot).map(without_wording);
        if snapshot != theirs.trim_end()
            && let Some(difference) = difference(&read(snapshot)?, &read(&theirs)?)
        {
            return Err(difference.into());
        }
        for (ours, theirs) in alarms.iter().zip(&their_alarms) {
            if let Some(lost) = theirs.iter().find(|old| !ours.iter().any(|new| keeps(new, old))) {
                let ours = Vec::from_iter(ours.iter().map(summary));
                return Err(format!("only the release raises {}; this checkout raises {ours:?}", summary(lost)).into());
            }
        }
        Ok(())
    }
}

impl Drop for ReleasedEngine {
    fn drop(&mut self) {
        // It ends with its input.
        let _ = self.process.wait();
    }
}

/// Whether an alert that selects the old alarm by its name, a host, a service or its urgency also selects the new one.
fn keeps(new: &Alarm, old: &Alarm) -> bool {
    new.name == old.name
        && (new.critical || !old.critical)
        && old.hosts.iter().all(|host| new.hosts.contains(host))
        && old.services.iter().all(|service| new.services.contains(service))
}

fn summary(alarm: &Alarm) -> String {
    let services = Vec::from_iter(alarm.services.iter().map(ToString::to_string));
    format!("{} on [{}] of [{}] ({:.200})", alarm.name, alarm.hosts.join(" "), services.join(" "), alarm.text)
}

//! Built with the engine of a release. Each line of the input has a snapshot and the entries after it. The answer
//! has two lines: the resulting snapshot, and a list with the alarms after each entry. If the release cannot read the
//! input, the first line has the error and the second is empty.

use belay_engine::state::State;
use belay_proto::entry::Entry;

fn replay(line: &str) -> Result<String, Box<dyn std::error::Error>> {
    let (snapshot, entries): (String, Vec<Entry>) = serde_json::from_str(line)?;
    let (mut state, mut alarms) = (State::restore(&snapshot)?, Vec::new());
    for entry in &entries {
        state.apply(entry);
        alarms.push(state.alarms());
    }
    Ok(format!("{}\n{}", state.snapshot(), serde_json::to_string(&alarms)?))
}

fn main() {
    for line in std::io::stdin().lines().map_while(Result::ok) {
        println!("{}", replay(&line).unwrap_or_else(|error| format!("{:?}\n", error.to_string())));
    }
}

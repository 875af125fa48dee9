//! Built with the engine of the last release. Each line of the input has a snapshot and the entries after it. The answer is a
//! line with the resulting snapshot, or with the error.

use belay_engine::state::State;
use belay_proto::entry::Entry;

fn replay(line: &str) -> Result<String, Box<dyn std::error::Error>> {
    let (snapshot, entries): (String, Vec<Entry>) = serde_json::from_str(line)?;
    let mut state = State::restore(&snapshot)?;
    for entry in &entries {
        state.apply(entry);
    }
    Ok(state.snapshot())
}

fn main() {
    for line in std::io::stdin().lines().map_while(Result::ok) {
        println!("{}", replay(&line).unwrap_or_else(|error| format!("{:?}", error.to_string())));
    }
}

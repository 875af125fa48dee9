//! Built with the engine of the last release. Each line of the input has a snapshot and the entries after it. The answer is a
//! line with the resulting snapshot, or with the error.

use belay_engine::state::State;
use belay_proto::entry::Entry;

/// `last` is the last answer and its state. To read that snapshot again would take most of the time, and show nothing new.
fn replay(line: &str, last: &mut Option<(String, State)>) -> Result<String, Box<dyn std::error::Error>> {
    let (snapshot, entries): (String, Vec<Entry>) = serde_json::from_str(line)?;
    let mut state = match last.take() {
        Some((own, state)) if own == snapshot => state,
        _ => State::restore(&snapshot)?,
    };
    for entry in &entries {
        state.apply(entry);
    }
    Ok(last.insert((state.snapshot(), state)).0.clone())
}

fn main() {
    let mut last = None;
    for line in std::io::stdin().lines().map_while(Result::ok) {
        println!("{}", replay(&line, &mut last).unwrap_or_else(|error| format!("{:?}", error.to_string())));
    }
}

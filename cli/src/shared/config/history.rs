//! Prints the versions that were in force.

use crate::shared::console::{Console, Failure};
use crate::shared::times::to_the_minute;
use belay_proto::Timestamp;
use belay_proto::text::clean;
use serde::Serialize;

/// A version of the configuration, or of a VM's definition.
#[derive(Serialize)]
pub(crate) struct PastVersion {
    pub(crate) version: u64,
    /// When it came into force.
    pub(crate) time: Timestamp,
    pub(crate) in_force: bool,
    /// What it changed, in words.
    pub(crate) changed: String,
}

pub(crate) fn print(history: &[PastVersion], console: &mut Console) -> Result<u8, Failure> {
    console.print_result(&history, |history, console| {
        let line = |past: &PastVersion| {
            let mark = if past.in_force { "*" } else { " " };
            let time = to_the_minute(past.time, &console.zone);
            let line = format!("{mark} {:>4}  {time}  {}", past.version, clean(&past.changed));
            console.fold(line.trim_end(), 26) + "\n"
        };
        history.iter().map(line).collect()
    })?;
    Ok(0)
}

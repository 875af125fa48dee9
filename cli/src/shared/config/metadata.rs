//! Gets the metadata of fence agents and OCF agents, within limits.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// The time limit for all agents together. They answer without their device.
const ANSWER: Duration = Duration::from_secs(10);
/// The longest metadata that is read.
const BYTES_MAX: u64 = 1024 * 1024;

/// Runs all agents at once with this standard input, and returns their output by their names. Those that do not answer are
/// left out.
pub(super) fn of_all(
    agents: impl IntoIterator<Item = (String, Command)>,
    input: &'static str,
) -> BTreeMap<String, String> {
    let (sender, answers) = mpsc::channel();
    for (name, command) in agents {
        let sender = sender.clone();
        thread::spawn(move || sender.send((name, output(command, input)?)).ok());
    }
    drop(sender);
    let until = Instant::now() + ANSWER;
    std::iter::from_fn(|| answers.recv_timeout(until.saturating_duration_since(Instant::now())).ok()).collect()
}

fn output(mut command: Command, input: &str) -> Option<String> {
    command.env("LC_ALL", "C").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().ok()?;
    // An agent that ends without reading closes the pipe.
    let _ = child.stdin.take()?.write_all(input.as_bytes());
    let mut text = String::new();
    let read = child.stdout.take()?.take(BYTES_MAX).read_to_string(&mut text);
    let _ = child.wait();
    read.ok().map(|_| text)
}

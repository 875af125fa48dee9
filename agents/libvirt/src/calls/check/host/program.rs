//! Runs programs of the system that may hang.

use belay_system::program::run;
use std::process::Output;

/// The longest time in seconds. The agent has 20 s for all checks of the host. A machine that runs tests may be slow.
const WITHIN: u32 = if cfg!(test) { 120 } else { 8 };
/// The exit status of `timeout` after that time.
const TOO_LONG: i32 = 124;
/// The same if there is no such program.
const MISSING: i32 = 127;

/// Runs a program, and returns what it prints, or the last line of its error.
pub(super) fn output(program: &str, arguments: &[&str]) -> Result<String, String> {
    let ran = run(WITHIN, &[&[program], arguments].concat());
    let Output { status, stdout, stderr } = ran.map_err(|error| format!("cannot run timeout: {error}"))?;
    match status.code() {
        Some(0) => Ok(String::from_utf8_lossy(&stdout).into_owned()),
        // `timeout` also kills itself if the program ignores the first signal.
        Some(TOO_LONG) | None => Err(format!("no answer within {WITHIN} s")),
        Some(MISSING) => Err(format!("{program} is not installed")),
        _ => {
            let text = String::from_utf8_lossy(&stderr);
            let last = text.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("it failed without a reason");
            Err(last.trim_start_matches("error: ").to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_says_why_it_failed() {
        let shell = |script| output("sh", &["-c", script]);
        assert_eq!(shell("echo yes"), Ok("yes\n".to_owned()));
        assert_eq!(shell("echo 'error: first' >&2; echo 'error: no route' >&2; exit 1"), Err("no route".to_owned()));
        assert_eq!(output("belay-no-such-program", &[]), Err("belay-no-such-program is not installed".to_owned()));
    }
}

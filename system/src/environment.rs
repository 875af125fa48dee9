//! Reads the environment of another process. During an `exec` the kernel shows none, or only a part of it.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, Instant};

/// The numbers of fields in `/proc/PID/stat`, as in proc(5).
const STATE: usize = 3;
const VSIZE: usize = 23;
const START_CODE: usize = 26;
const ENV_START: usize = 50;
const ENV_END: usize = 51;

/// The value of a variable that a process was started with. If the process is in `exec`, this waits for the new program, but only
/// `until` then: any user can make a process look like that for good.
#[must_use]
pub fn variable_of(pid: i32, name: &str, until: Instant) -> Option<OsString> {
    loop {
        let environment = std::fs::read(format!("/proc/{pid}/environ")).ok()?;
        if is_whole(pid, &environment).unwrap_or(true) || Instant::now() > until {
            let mut variables = environment.split(|byte| *byte == 0);
            let value = variables.find_map(|variable| variable.strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
            return Some(OsStr::from_bytes(value).to_owned());
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// `None` if the process is gone.
fn is_whole(pid: i32, environment: &[u8]) -> Option<bool> {
    let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The name may contain blanks and brackets, but no later field does.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let field = |number: usize| fields.get(number - STATE)?.parse::<usize>().ok();
    // A kernel thread and a process that ends have no memory. `exec` sets the start of the code after the environment.
    let length = field(ENV_END)?.saturating_sub(field(ENV_START)?);
    Some(field(VSIZE)? == 0 || (field(START_CODE)? != 0 && length == environment.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_process_has_its_variables_also_during_an_exec() {
        const AGAIN: &str = r#"exec sh -c "$0" "$0""#;
        let mut child = Command::new("sh").args(["-c", AGAIN, AGAIN]).env("BELAY_MARK", "a=b").spawn().unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let read = |name| variable_of(pid, name, Instant::now() + Duration::from_secs(60));
        // For a moment after `spawn`, a child still has the memory of its parent.
        while read("BELAY_MARK").is_none() && child.try_wait().unwrap().is_none() {
            std::thread::yield_now();
        }
        let missed = (0..1000).filter(|_| read("BELAY_MARK").is_none_or(|value| value != "a=b")).count();
        let shorter_name = read("BELAY_MAR");
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!((missed, shorter_name), (0, None));
        assert_eq!(read("BELAY_MARK"), None, "it is gone");
    }
}

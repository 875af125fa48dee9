//! Decides whether a hook can run, and runs it. `belay doctor` asks the same question in advance.

use super::{Finished, Program, RunError};
use crate::file::open_protected;
use crate::secrets::Secrets;
use std::ffi::OsStr;
use std::io::{ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

/// How much of a script the kernel reads to find its interpreter.
const FIRST_LINE_MAX: u64 = 256;

/// A program in one of the directories for hooks.
#[derive(Clone, Copy, Debug)]
pub struct Hook<'a> {
    path: &'a Path,
    wrapper: &'a [&'a str],
}

/// Why a hook gave no answer.
#[derive(Debug, thiserror::Error)]
pub enum HookError {
    /// It has failed [`Hook::check`].
    #[error("{path} is not run: {reason}")]
    Unfit {
        /// The hook's path.
        path: String,
        /// The cause and the remedy.
        reason: String,
    },
    /// It could not be started, or was killed at a limit.
    #[error(transparent)]
    Run(RunError),
}

impl<'a> Hook<'a> {
    /// The hook with this path.
    #[must_use]
    pub fn new(path: &'a Path) -> Self {
        Self { path, wrapper: &[] }
    }

    /// Runs it as the last argument of this command.
    #[must_use]
    pub fn under(self, wrapper: &'a [&'a str]) -> Self {
        Self { wrapper, ..self }
    }

    /// Checks that only root can change the hook, and that the interpreter of a script exists.
    ///
    /// # Errors
    /// When it must not or cannot run.
    pub fn check(self) -> Result<(), HookError> {
        let unfit = |reason| HookError::Unfit { path: self.path.display().to_string(), reason };
        let file = open_protected(self.path).map_err(|it| unfit(it.to_string()))?;
        let mut start = Vec::new();
        // If the file cannot be read, running it will tell why.
        let _ = file.take(FIRST_LINE_MAX).read_to_end(&mut start);
        interpreter_problem(&start).map_or(Ok(()), |reason| Err(unfit(reason)))
    }

    /// Checks the hook and runs it. `prepare` adds its arguments, input and limits. Passwords in its output are hidden.
    ///
    /// # Errors
    /// When it is unfit, cannot be started, or was killed at a limit. An exit status other than 0 is not an error.
    pub fn run(self, limit: Duration, prepare: impl FnOnce(Program) -> Program) -> Result<Finished, HookError> {
        self.check()?;
        let hide = |output: String| Secrets::default().hide(&output);
        let words = self.wrapper.iter().map(OsStr::new).chain([self.path.as_os_str()]);
        match prepare(Program::of_words(words, limit)).run() {
            Ok(Finished { status, stdout, stderr }) => {
                Ok(Finished { status, stdout: hide(stdout), stderr: hide(stderr) })
            }
            Err(RunError { cause, stdout, .. }) => {
                Err(HookError::Run(RunError { program: self.path.display().to_string(), cause, stdout: hide(stdout) }))
            }
        }
    }
}

/// Why the kernel would not find the interpreter of a file that begins with these bytes. Its own error would be "No
/// such file or directory", which seems to be about the hook itself.
fn interpreter_problem(start: &[u8]) -> Option<String> {
    let line = start.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let words = Vec::from_iter(line.split(|byte| b" \t".contains(byte)).filter(|word| !word.is_empty()));
    // A carriage return after an option is left to the interpreter, because some accept it.
    let name = match words[..] {
        [env, name] if env.ends_with(b"/env") => name,
        _ => words.first()?,
    };
    if name.ends_with(b"\r") {
        return Some("it has Windows line ends; convert it with dos2unix".to_owned());
    }
    let interpreter = Path::new(OsStr::from_bytes(words.first()?));
    let is_missing =
        interpreter.is_absolute() && interpreter.metadata().is_err_and(|it| it.kind() == ErrorKind::NotFound);
    is_missing.then(|| format!("its interpreter {} does not exist; install that", interpreter.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(600);

    /// Runs a hook with this mode and text, and returns its output or the error.
    fn run(mode: &str, text: &str) -> String {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("hook");
        // If this process wrote the file, a fork in another test could keep it open, and running it would fail with
        // ETXTBSY.
        Program::of_words(["install", "--mode", mode, "/dev/stdin"], LONG).arg(&path).input(text).run().unwrap();
        Hook::new(&path).run(LONG, |hook| hook).map_or_else(|error| error.to_string(), |ended| ended.stdout)
    }

    #[test]
    fn a_hook_that_cannot_run_is_refused_with_the_cause() {
        for (mode, text, expected) in [
            ("755", "#! /bin/sh -e\necho ran", "ran"),
            ("755", "#!/usr/bin/env sh\necho ran", "ran"),
            ("757", "#!/bin/sh\necho ran", "hook is not run: every user can change"),
            ("755", "#!/bin/sh\r\necho ran\r\n", "Windows line ends"),
            ("755", "#!/usr/bin/env sh\r\necho ran\r\n", "Windows line ends"),
            ("755", "#!/no/python -u\n", "its interpreter /no/python does not exist"),
        ] {
            let found = run(mode, text);
            assert!(found.contains(expected), "{text:?}: {found}");
        }
    }

    #[test]
    fn passwords_in_the_output_are_hidden() {
        let found = run("755", "#!/bin/sh\necho https://me:hunter22@ups/");
        assert!(found.contains("ups") && !found.contains("hunter22"), "{found}");
    }
}

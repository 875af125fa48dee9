//! A command's input and output, and the properties of the terminal. Tests use buffers instead.

use super::client::ClientError;
use belay_proto::Timestamp;
use belay_proto::text::is_printable;
use belay_system::describe;
use jiff::tz::TimeZone;
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
use serde::Serialize;
use serde_json::{Map, Value};
use std::fmt::Display;
use std::io::{self, BufRead, IsTerminal, Write};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// The width if the terminal does not report it.
const WIDTH: usize = 80;

/// A command's input and outputs.
pub struct Console {
    /// Standard output, for results.
    pub out: Box<dyn Write>,
    /// Standard error, for messages.
    pub err: Box<dyn Write>,
    /// Standard input.
    pub input: Box<dyn BufRead>,
    /// The columns of the terminal; 80 without one.
    pub width: usize,
    /// Whether `out` is a terminal.
    pub terminal: bool,
    /// Whether `err` is a terminal. Hints go only to terminals, not to scripts.
    pub stderr_is_terminal: bool,
    /// Whether to use colours.
    pub colour: bool,
    /// The time zone that times are shown in.
    pub zone: TimeZone,
    /// Returns the present time.
    pub now: fn() -> Timestamp,
    /// Set with `--json`.
    pub json: Option<Json>,
}

/// The state of the output with `--json`.
///
/// Printed text is buffered here. If the command ends without a structured result, that text becomes the `text` field
/// of its JSON output.
#[derive(Debug, Default)]
pub struct Json {
    text: String,
    printed: bool,
    /// Additional fields that are merged into the next result.
    fields: Map<String, Value>,
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A message of `belay`, which is printed after the program's name.
    #[error("belay: {text}")]
    Message {
        /// The message, in one or more lines.
        text: String,
        /// The exit status.
        status: u8,
    },
    /// A text that is printed as it is, such as a message of the Cluster Suite's commands. It may be empty.
    #[error("{text}")]
    Verbatim {
        /// The text.
        text: String,
        /// The exit status.
        status: u8,
    },
    /// A call to the daemon failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Writing the output failed.
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

impl Failure {
    /// A failure whose text is printed as it is.
    pub fn new(status: u8, text: impl Into<String>) -> Self {
        Self::Verbatim { text: text.into(), status }
    }

    /// A failure of `belay`.
    pub(crate) fn with_status(status: u8, text: impl Display) -> Self {
        Self::Message { text: text.to_string(), status }
    }

    /// A failure of `belay` with the exit status 1.
    pub(crate) fn of(text: impl Display) -> Self {
        Self::with_status(1, text)
    }

    /// The message without the program's name, for use in another message.
    pub(crate) fn cause(&self) -> String {
        match self {
            Self::Message { text, .. } => text.clone(),
            other => other.to_string(),
        }
    }

    /// A failure with the message `cannot STEP: ERROR`. `step` is a phrase such as "make a key".
    pub(crate) fn cannot(step: &str, error: &io::Error) -> Self {
        Self::of(format!("cannot {step}: {}", describe(error)))
    }

    /// A failure with the message `cannot VERB FILE: ERROR`. `verb` is a word such as "read".
    pub(crate) fn of_file(verb: &str, file: &Path, error: &io::Error) -> Self {
        Self::cannot(&format!("{verb} {}", file.display()), error)
    }
}

impl Console {
    /// The console of this process.
    #[must_use]
    pub fn of_process() -> Self {
        let terminal = io::stdout().is_terminal();
        let width = terminal
            .then(|| terminal_size::terminal_size_of(io::stdout()))
            .flatten()
            .map_or(WIDTH, |(columns, _)| usize::from(columns.0));
        let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Self {
            out: Box::new(io::BufWriter::new(io::stdout())),
            err: Box::new(io::stderr()),
            input: Box::new(io::stdin().lock()),
            width: if width == 0 { WIDTH } else { width },
            terminal,
            stderr_is_terminal: io::stderr().is_terminal(),
            colour: terminal && !plain,
            zone: TimeZone::system(),
            now,
            json: None,
        }
    }

    /// A console that has no input and discards its output, for use on a background thread.
    pub(crate) fn silent(zone: TimeZone, now: fn() -> Timestamp) -> Self {
        let (out, err, input) = (Box::new(io::sink()), Box::new(io::sink()), Box::new(io::empty()));
        Self {
            out,
            err,
            input,
            width: WIDTH,
            terminal: false,
            stderr_is_terminal: false,
            colour: false,
            zone,
            now,
            json: None,
        }
    }

    /// Prints to `out`.
    pub(crate) fn print(&mut self, text: &str) -> Result<(), Failure> {
        match &mut self.json {
            Some(json) => json.text.push_str(text),
            // Any text may contain names from `cluster.conf` or libvirt, so replace control characters for a terminal.
            // ESC can stay: XML does not allow it, so it must belong to our own colours. A pipe gets the exact text,
            // because a script may pass a name to another command.
            None if self.terminal => {
                let is_harmful = |c| !is_printable(c) && !matches!(c, '\n' | '\r' | '\t' | '\x1b');
                self.out.write_all(text.replace(is_harmful, "?").as_bytes())?;
            }
            None => self.out.write_all(text.as_bytes())?,
        }
        Ok(())
    }

    /// Prints the result of a command: its text, or with `--json` the value in one line.
    pub(crate) fn print_result<T: Serialize>(
        &mut self,
        value: &T,
        text: impl FnOnce(&T, &Self) -> String,
    ) -> Result<(), Failure> {
        let Some(output) = &mut self.json else {
            let text = text(value, self);
            return self.print(&text);
        };
        output.printed = true;
        let mut fields = std::mem::take(&mut output.fields);
        if !fields.is_empty()
            && let Ok(Value::Object(own)) = serde_json::to_value(value)
        {
            fields.extend(own);
            return Ok(writeln!(self.out, "{}", json(&fields)?)?);
        }
        Ok(writeln!(self.out, "{}", json(value)?)?)
    }

    /// With `--json`, merges the fields of this object into the next result. They replace those of any earlier call.
    pub(crate) fn set_json_fields(&mut self, object: Value) {
        if let (Some(output), Value::Object(fields)) = (&mut self.json, object) {
            output.fields = fields;
        }
    }

    /// With `--json`, prints the buffered text as a JSON object, unless the command has printed a structured result.
    pub(crate) fn finish_json(&mut self) -> Result<(), Failure> {
        let Some(Json { text, printed: false, mut fields }) = self.json.take() else { return Ok(()) };
        fields.insert("text".to_owned(), text.into());
        Ok(writeln!(self.out, "{}", json(&fields)?)?)
    }

    /// Prints untrusted text to `out`, with all control sequences sanitised. The text therefore cannot have colours.
    pub(crate) fn print_plain(&mut self, lines: &str) -> Result<(), Failure> {
        self.print(&plain(lines))
    }

    /// Prints to `out` and flushes, for prompts and progress. With `--json`, this text and any buffered text go to
    /// `err` instead, so that `out` stays valid JSON.
    pub(crate) fn print_now(&mut self, text: &str) -> Result<(), Failure> {
        self.print(text)?;
        if let Some(json) = &mut self.json {
            return Ok(self.err.write_all(std::mem::take(&mut json.text).as_bytes())?);
        }
        Ok(self.out.flush()?)
    }

    /// Prints a message to `err`. Ignores errors.
    pub fn print_error(&mut self, text: &str) {
        let _ = self.out.flush();
        let _ = writeln!(self.err, "{}", plain(text));
    }

    /// Runs a step and discards what it prints to `out`. Its messages on `err` still appear.
    pub fn quietly<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        let (out, json) = (std::mem::replace(&mut self.out, Box::new(io::sink())), self.json.take());
        let result = step(self);
        (self.out, self.json) = (out, json);
        result
    }

    /// Wraps lines to the width of the terminal, and indents the continuation lines. Output for a pipe is not wrapped.
    #[must_use]
    pub(crate) fn wrap(&self, lines: &str, indent: usize) -> String {
        if !self.terminal {
            return lines.to_owned();
        }
        // An indent of more than half the width would leave a column that is too narrow to read.
        let indent = " ".repeat(if indent > self.width / 2 { 6 } else { indent });
        let options = textwrap::Options::new(self.width)
            .subsequent_indent(&indent)
            .word_separator(textwrap::WordSeparator::AsciiSpace)
            .word_splitter(textwrap::WordSplitter::NoHyphenation);
        lines.split('\n').map(|line| textwrap::fill(line, &options)).collect::<Vec<_>>().join("\n")
    }

    /// Prompts for a line of text. With `secret`, the terminal does not echo what is typed.
    ///
    /// # Errors
    /// If the input ends, or the question cannot be printed.
    pub fn ask_for(&mut self, question: &str, secret: bool) -> Result<String, Failure> {
        self.print_now(question)?;
        let terminal = secret.then(|| tcgetattr(io::stdin()).ok()).flatten();
        if let Some(shown) = &terminal {
            let mut hidden = shown.clone();
            hidden.local_flags.remove(LocalFlags::ECHO);
            let _ = tcsetattr(io::stdin(), SetArg::TCSAFLUSH, &hidden);
        }
        let mut answer = String::new();
        let read = self.input.read_line(&mut answer);
        if let Some(shown) = terminal {
            let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, &shown);
            self.print("\n")?;
        }
        if read? == 0 {
            return Err(Failure::with_status(2, "the input ended before the answer"));
        }
        Ok(answer.trim_end_matches(['\r', '\n']).to_owned())
    }

    /// Asks a question, and returns the trimmed answer. The answer is empty at the end of the input.
    pub(crate) fn typed(&mut self, question: &str) -> Result<String, Failure> {
        self.print_now(question)?;
        let mut answer = String::new();
        self.input.read_line(&mut answer)?;
        Ok(answer.trim().to_owned())
    }

    /// Prints the error, if any, and returns the exit status.
    pub fn finish(&mut self, result: Result<u8, Failure>) -> u8 {
        let flushed = self.out.flush().map_err(Failure::Output);
        match result.and_then(|status| flushed.map(|()| status)) {
            Ok(status) => status,
            // The reader closed the pipe, as in `belay events | head`.
            Err(Failure::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => 0,
            Err(ref failure @ (Failure::Message { status, ref text } | Failure::Verbatim { status, ref text })) => {
                if !text.is_empty() {
                    self.print_error(&failure.to_string());
                }
                status
            }
            Err(other) => {
                self.print_error(&format!("belay: {other}"));
                1
            }
        }
    }
}

/// A value as JSON in one line.
pub(crate) fn json<T: Serialize>(value: &T) -> Result<String, Failure> {
    serde_json::to_string(value).map_err(Failure::of)
}

/// Sanitises the control characters in each line, and keeps the line breaks.
pub(crate) fn plain(lines: &str) -> String {
    lines.split('\n').map(belay_proto::text::clean).collect::<Vec<_>>().join("\n")
}

fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Asks a yes/no question. Anything but `y` or `yes` means no, including the end of the input, so a script without
/// `--yes` changes nothing.
pub(crate) fn confirmed(question: &str, console: &mut Console) -> Result<bool, Failure> {
    console.print_now(&format!("{question} [y/N] "))?;
    let mut answer = String::new();
    if console.input.read_line(&mut answer)? == 0 {
        console.print("\n")?;
    }
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

/// Asks for confirmation unless `yes` is set. If the user declines, prints that nothing was changed and returns true.
pub(crate) fn declines(yes: bool, question: &str, console: &mut Console) -> Result<bool, Failure> {
    let declines = !yes && !confirmed(question, console)?;
    if declines {
        console.print("Nothing was changed.\n")?;
    }
    Ok(declines)
}

//! A command's input and output, and the properties of the terminal. Tests use buffers instead.

use super::client::{ClientError, describe};
use belay_proto::Timestamp;
use belay_proto::text::is_printable;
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
    pub hints: bool,
    /// Whether to use colours.
    pub colour: bool,
    /// The time zone that times are shown in.
    pub zone: TimeZone,
    /// Returns the present time.
    pub now: fn() -> Timestamp,
    /// Set with `--json`.
    pub json: Option<Json>,
}

/// The output with `--json`. Text is collected for commands that have no value of their own.
#[derive(Debug, Default)]
pub struct Json {
    text: String,
    printed: bool,
    /// More fields for the result.
    fields: Map<String, Value>,
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A message and an exit status.
    #[error("{text}")]
    Message {
        /// The message, in one or more lines.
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
    /// Creates a failure with an exit status and a message.
    pub fn new(status: u8, text: impl Into<String>) -> Self {
        Self::Message { text: text.into(), status }
    }

    /// A failure of `belay` with the exit status 1.
    pub(crate) fn of(text: impl Display) -> Self {
        Self::new(1, format!("belay: {text}"))
    }

    /// The failure of a step, such as "make a key".
    pub(crate) fn cannot(step: &str, error: &io::Error) -> Self {
        Self::of(format!("cannot {step}: {}", describe(error)))
    }

    /// The failure to do something to a file, such as "read".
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
            hints: io::stderr().is_terminal(),
            colour: terminal && !plain,
            zone: TimeZone::system(),
            now,
            json: None,
        }
    }

    /// A console without input and output, for another thread.
    pub(crate) fn silent(zone: TimeZone, now: fn() -> Timestamp) -> Self {
        let (out, err, input) = (Box::new(io::sink()), Box::new(io::sink()), Box::new(io::empty()));
        Self { out, err, input, width: WIDTH, terminal: false, hints: false, colour: false, zone, now, json: None }
    }

    /// Prints to `out`.
    pub(crate) fn print(&mut self, text: &str) -> Result<(), Failure> {
        match &mut self.json {
            Some(json) => json.text.push_str(text),
            // Names from `cluster.conf` and libvirt can be in any text. XML allows no escape character, so those are colours.
            // A pipe gets the exact text, because a script may use it again.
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

    /// With `--json`, the next result also has the fields of this object, and none that were set before.
    pub(crate) fn set_json_fields(&mut self, object: Value) {
        if let (Some(output), Value::Object(fields)) = (&mut self.json, object) {
            output.fields = fields;
        }
    }

    /// With `--json`, prints the text of a command that has no value of its own.
    pub(crate) fn finish_json(&mut self) -> Result<(), Failure> {
        let Some(Json { text, printed: false, mut fields }) = self.json.take() else { return Ok(()) };
        fields.insert("text".to_owned(), text.into());
        Ok(writeln!(self.out, "{}", json(&fields)?)?)
    }

    /// Prints lines to `out` that contain text from other sources, and no colours.
    pub(crate) fn print_plain(&mut self, lines: &str) -> Result<(), Failure> {
        self.print(&plain(lines))
    }

    /// Prints to `out` and flushes it. With `--json`, this text and the one before it go to `err`.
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

    /// Runs a step without its output. Its messages still appear.
    pub fn quietly<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        let (out, json) = (std::mem::replace(&mut self.out, Box::new(io::sink())), self.json.take());
        let result = step(self);
        (self.out, self.json) = (out, json);
        result
    }

    /// Breaks lines that are wider than the terminal, and indents the rest of each. In a pipe they stay as they are.
    #[must_use]
    pub(crate) fn fold(&self, lines: &str, indent: usize) -> String {
        if !self.terminal {
            return lines.to_owned();
        }
        // A narrow rest of a line would be hard to read.
        let indent = " ".repeat(if indent > self.width / 2 { 6 } else { indent });
        let options = textwrap::Options::new(self.width)
            .subsequent_indent(&indent)
            .word_separator(textwrap::WordSeparator::AsciiSpace)
            .word_splitter(textwrap::WordSplitter::NoHyphenation);
        lines.split('\n').map(|line| textwrap::fill(line, &options)).collect::<Vec<_>>().join("\n")
    }

    /// Asks for a line of text. A terminal does not show a secret while it is typed.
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
            return Err(Failure::new(2, "belay: the input ended before the answer"));
        }
        Ok(answer.trim_end_matches(['\r', '\n']).to_owned())
    }

    /// Asks a question, and returns the answer without blanks around it. It is empty if the input has ended.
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
            Err(Failure::Message { text, status }) => {
                if !text.is_empty() {
                    self.print_error(&text);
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

/// Removes characters that a terminal would obey from each line.
pub(crate) fn plain(lines: &str) -> String {
    lines.split('\n').map(belay_proto::text::clean).collect::<Vec<_>>().join("\n")
}

fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Asks a question. Only `y` and `yes` agree, so a script without `--yes` changes nothing.
pub(crate) fn confirmed(question: &str, console: &mut Console) -> Result<bool, Failure> {
    console.print_now(&format!("{question} [y/N] "))?;
    let mut answer = String::new();
    if console.input.read_line(&mut answer)? == 0 {
        console.print("\n")?;
    }
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

/// Asks whether to go on, unless `yes`. Says so if the command then ends without a change.
pub(crate) fn declines(yes: bool, question: &str, console: &mut Console) -> Result<bool, Failure> {
    let declines = !yes && !confirmed(question, console)?;
    if declines {
        console.print("Nothing was changed.\n")?;
    }
    Ok(declines)
}

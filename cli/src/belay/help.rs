//! `belay help ALARM` and `belay help alarms`: print the manual's sections about alarms. `belay help COMMAND` is
//! handled by clap.

use crate::shared::console::{Console, Failure};
use crate::shared::markdown::without_markup;
use belay_config::nearest;
use belay_proto::alarm::{AlarmKind, Row};
use belay_proto::value::visible;
use clap::Command;
use std::ffi::OsString;
use std::fmt::Write;

/// The topic that lists all alarms.
const ALL: &str = "alarms";

/// The words that may follow `belay help`, besides commands.
fn topics<'a>() -> impl Iterator<Item = &'a str> {
    AlarmKind::ALL.iter().map(|kind| kind.row().name).chain([ALL])
}

/// Adds the alarm names as subcommands of `help`, so that a shell can complete them.
pub(super) fn with_topics(mut belay: Command) -> Command {
    belay.build();
    belay.mut_subcommand("help", |help| help.subcommands(topics().map(Command::new)))
}

/// Joins the lines of each paragraph in the `after_help` texts. clap wraps each line separately, which would leave
/// stray single words on a narrow terminal.
pub(super) fn with_whole_paragraphs(command: Command) -> Command {
    let command = command.mut_subcommands(with_whole_paragraphs);
    let Some(text) = command.get_after_help().map(ToString::to_string) else { return command };
    let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
    let lines: Vec<&str> = text.lines().collect();
    let paragraphs = lines.chunk_by(|one, next| is_prose(one) && is_prose(next)).map(|lines| lines.join(" "));
    command.after_help(paragraphs.collect::<Vec<_>>().join("\n"))
}

/// The word after `belay help`, if the command line is just that.
pub(super) fn topic(belay: Command, arguments: &[OsString]) -> Option<String> {
    let open = belay.disable_help_subcommand(true).allow_external_subcommands(true);
    let matches = open.try_get_matches_from(arguments).ok()?;
    let (_, help) = matches.subcommand().filter(|(name, _)| *name == "help")?;
    let mut words = help.try_get_many::<OsString>("").ok()??;
    let (Some(word), None) = (words.next(), words.next()) else { return None };
    Some(word.to_string_lossy().into_owned())
}

/// Prints the help for a topic that is not a command: an alarm, or the list of alarms.
pub(super) fn run(belay: &Command, topic: &str, console: &mut Console) -> Result<u8, Failure> {
    let text = match AlarmKind::named(topic) {
        Some(kind) => section(kind.row(), console),
        None if topic == ALL => list(console),
        None => {
            let commands = belay.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name);
            let advice = match nearest(topic, commands.chain(topics())) {
                Some(near) => format!("did you mean {near}?"),
                None => "list them with: belay help, belay help alarms".to_owned(),
            };
            return Err(Failure::with_status(2, format!("there is no command or alarm {}; {advice}", visible(topic))));
        }
    };
    console.print(&text)?;
    Ok(0)
}

fn list(console: &Console) -> String {
    let rows: Vec<Row> = AlarmKind::ALL.iter().map(|kind| kind.row()).collect();
    let width = rows.iter().map(|row| row.name.len()).max().unwrap_or_default();
    let (mut out, mut section) = ("To read about one of these alarms, run: belay help NAME\n".to_owned(), None);
    for row in rows {
        if section.replace(row.section) != Some(row.section) {
            let _ = writeln!(out, "\n{}", row.section.title());
        }
        let _ = writeln!(out, "  {:width$}  {}", row.name, row.title);
    }
    console.wrap(&out, width + 4)
}

fn section(row: Row, console: &Console) -> String {
    let (text, pages) = without_markup(row.manual);
    let mut out = console.wrap(&format!("{}: {}\n\n{text}\n", row.name, row.title), 0);
    if !row.commands.is_empty() {
        out.push_str("\nCommands that help:\n");
    }
    for (command, there) in row.patterns() {
        let _ = writeln!(out, "  {command}{}", if there { "    (on that host)" } else { "" });
    }
    if !pages.is_empty() {
        let _ = writeln!(out, "\nMore in the manual (/usr/share/doc/belay/docs):\n  {}", pages.join("\n  "));
    }
    out
}

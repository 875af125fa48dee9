//! Writes `docs/reference/commands.md`: one row for each command of the command line.

use super::is_shown;
use crate::belay;
use crate::belay::sections::{OTHERS, SECTIONS};
use clap::{Arg, Command};
use std::fmt::Write;

const INTRODUCTION: &str = "\
# Commands

This page lists all commands of `belay`. For the options, examples and [exit statuses](exit-statuses.md) of a command,
add `--help` or read its manual page, such as `man belay-vm-add`. With `--json`, a command prints its result in a form
[for scripts](json.md). The commands of the Red Hat Cluster Suite have [their own page](../how-to/from-cluster-suite.md).

All users can read the status and the event history. Users in the group `belay` can also run checks such as
`belay doctor`, and control VMs and hosts. Only root can change the configuration ([permissions](security.md)).
";

/// An argument as the row shows it. None for an option that may be left out.
fn argument(argument: &Arg) -> Option<String> {
    let value = argument.get_value_names()?.first()?.replace('|', "\\|");
    let more = if matches!(argument.get_action(), clap::ArgAction::Append) { "…" } else { "" };
    match (argument.get_long(), argument.is_required_set()) {
        (Some(long), true) => Some(format!(" --{long} {value}")),
        (Some(_), false) => None,
        (None, true) => Some(format!(" {value}{more}")),
        (None, false) => Some(format!(" [{value}{more}]")),
    }
}

fn add_rows(page: &mut String, before: &str, command: &Command) {
    let name = format!("{before} {}", command.get_name());
    if !command.is_subcommand_required_set() {
        let arguments: String = command.get_arguments().filter_map(argument).collect();
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        let also: String = command.get_visible_aliases().map(|alias| format!(", `{before} {alias}`")).collect();
        let _ = writeln!(page, "| `{name}{arguments}`{also} | {} |", about.replace('<', "&lt;"));
    }
    command.get_subcommands().filter(|command| is_shown(command)).for_each(|command| add_rows(page, &name, command));
}

#[test]
fn the_generated_page_of_commands_has_each_command() {
    let mut belay = belay::command_line();
    belay.build();
    let mut page = INTRODUCTION.to_owned();
    for (heading, pages, names) in SECTIONS {
        let _ = write!(page, "\n## {heading}\n\nSee {pages}.\n\n| command | what it does |\n|---|---|\n");
        for name in names {
            let command = belay.find_subcommand(name).unwrap_or_else(|| panic!("belay {name} does not exist"));
            add_rows(&mut page, "belay", command);
        }
    }
    let _ = write!(page, "\n## {OTHERS}\n\n| command | what it does |\n|---|---|\n");
    let placed = |command: &Command| SECTIONS.iter().any(|(_, _, names)| names.contains(&command.get_name()));
    for command in belay.get_subcommands().filter(|command| is_shown(command) && !placed(command)) {
        add_rows(&mut page, "belay", command);
    }
    belay_tidy::generated_page("docs/reference/commands.md", &page);
}

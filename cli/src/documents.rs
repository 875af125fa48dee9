//! Generates the manual's reference pages from the command-line definitions, and tests that the program accepts every
//! command and option that the other pages show.

#[cfg(test)]
mod alarms;
#[cfg(test)]
mod events;
#[cfg(test)]
mod exit_statuses;
#[cfg(test)]
mod overview;

use crate::belay;
use clap::Command;
use std::fmt::Write;

/// The widest line of the page, in columns.
const WIDTH: usize = 90;

/// A page in Markdown with the help text of each command.
#[must_use]
pub fn all_commands() -> String {
    let mut page = "# All options of all commands\n\n`--help` prints the same.\n".to_owned();
    let mut belay = belay::with_help(WIDTH);
    belay.build();
    add(&mut page, &mut belay);
    page
}

fn add(page: &mut String, command: &mut Command) {
    let name = command.get_bin_name().unwrap_or("belay").to_owned();
    // Writing to a String cannot fail.
    let _ = write!(page, "\n## {name}\n\n```text\n{}```\n", command.render_long_help());
    command.get_subcommands_mut().filter(|command| is_shown(command)).for_each(|command| add(page, command));
}

pub(super) fn is_shown(command: &Command) -> bool {
    command.get_name() != "help" && !command.is_hide_set()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::Console;
    use belay_proto::ServiceState;
    use belay_proto::alarm::AlarmKind;
    use belay_proto::control::MemberState;
    use belay_tidy::root;
    use clap::error::ErrorKind;
    use std::fs;
    use std::path::Path;

    /// The commands of a line, without prompts, comments and redirections.
    fn commands(line: &str) -> Vec<Vec<String>> {
        let line = line.trim_start().trim_start_matches(['#', '$']).trim_start();
        // In help texts, three or more spaces separate an example from its explanation.
        let words = shlex::split(line.split("   ").next().unwrap_or_default()).unwrap_or_default();
        let parts = words.split(|word| ["&&", "||", "|", ";"].contains(&word.as_str()));
        let parts = parts.map(|part| part.iter().take_while(|word| !word.starts_with('>')).cloned().collect());
        let ours = |part: &Vec<String>| {
            part.first().is_some_and(|name| ["belay", "clustat", "clusvcadm"].contains(&name.as_str()))
        };
        parts.filter(ours).collect()
    }

    /// The parse error of a command, if it has one. A command that is mentioned in a sentence may omit its arguments.
    fn complaint(belay: &mut Command, words: &[String], in_sentence: bool) -> Option<String> {
        let line = words.join(" ");
        let complaint = if words[0] == "belay" {
            use ErrorKind::{DisplayHelp, DisplayHelpOnMissingArgumentOrSubcommand, DisplayVersion};
            use ErrorKind::{MissingRequiredArgument, MissingSubcommand};
            if let [_, help, topic] = words
                && help == "help"
                && (["alarms", "NAME"].contains(&topic.as_str()) || AlarmKind::named(topic).is_some())
            {
                return None;
            }
            let error = belay.try_get_matches_from_mut(words).err();
            let incomplete = [DisplayHelpOnMissingArgumentOrSubcommand, MissingRequiredArgument, MissingSubcommand];
            let fine =
                |kind| [DisplayHelp, DisplayVersion].contains(&kind) || in_sentence && incomplete.contains(&kind);
            error.filter(|error| !fine(error.kind())).map(|error| error.to_string())
        } else {
            // The Cluster Suite's commands have no separate parser, so run the command. A valid one gets as far as
            // failing to connect to the daemon.
            let mut console =
                Console { out: Box::new(std::io::sink()), err: Box::new(std::io::sink()), ..Console::of_process() };
            let result = crate::old::run(&words[0], &words[1..], Path::new("/nowhere"), &mut console)
                .unwrap()
                .map_err(|failure| failure.to_string());
            let valid = words.len() == 1 || result.as_ref().is_err_and(|error| error.contains("connect"));
            (!valid).then(|| format!("{result:?}"))
        };
        complaint.map(|complaint| format!("{line}: {}", complaint.lines().next().unwrap_or_default()))
    }

    /// The invalid commands on a page, from its code blocks and from inline code, which may span a line break.
    fn wrong(belay: &mut Command, page: &str) -> Vec<String> {
        let (mut inside, mut paragraph, mut wrong) = (false, String::new(), Vec::new());
        for line in page.lines().chain([""]) {
            let fence = line.trim_start().starts_with("```");
            if inside && !fence {
                wrong.extend(commands(line).iter().filter_map(|words| complaint(belay, words, false)));
            } else if fence || line.is_empty() {
                let spans = paragraph.split('`').skip(1).step_by(2).flat_map(commands);
                wrong.extend(spans.filter_map(|words| complaint(belay, &words, true)));
                paragraph.clear();
                inside ^= fence;
            } else {
                paragraph.extend([line.trim(), " "]);
            }
        }
        wrong
    }

    #[test]
    fn the_program_accepts_every_command_in_the_documents_and_help_texts() {
        // Skip `docs/reference/commands.md`, which is generated and has placeholders in place of arguments.
        let pages = belay_tidy::files().into_iter().filter(|file| {
            file.is(".md")
                && file.path != "docs/reference/commands.md"
                && (file.path.starts_with("docs/") || ["README.md", "UPGRADING.md"].contains(&file.path.as_str()))
        });
        let mut belay = belay::command_line();
        let mut broken = Vec::new();
        for page in pages {
            broken.extend(wrong(&mut belay, &page.text).into_iter().map(|found| format!("{}: {found}", page.path)));
        }
        broken.extend(wrong(&mut belay, &all_commands()).into_iter().map(|found| format!("--help: {found}")));
        assert!(broken.is_empty(), "{}", broken.join("\n"));
    }

    /// The long options of a command and of all its subcommands, with their dashes.
    fn long_options(command: &Command) -> Vec<String> {
        let own = command.get_arguments().filter_map(clap::Arg::get_long).map(|name| format!("--{name}"));
        own.chain(command.get_subcommands().flat_map(long_options)).collect()
    }

    #[test]
    fn each_option_that_a_page_names_exists() {
        let mut known = Vec::new();
        for mut program in [belay::command_line(), <belayd::settings::Settings as clap::CommandFactory>::command()] {
            // This adds `--help` and `--version`.
            program.build();
            known.extend(long_options(&program));
        }
        known.extend(belay_tidy::names::foreign().into_iter().map(str::to_owned));
        let mut broken = Vec::new();
        for page in belay_tidy::names::pages() {
            let unknown = belay_tidy::names::options(&page.text).into_iter().filter(|option| !known.contains(option));
            broken.extend(unknown.map(|option| format!("{}: {option}", page.path)));
        }
        belay_tidy::refuse("a page names only options that exist, or that tests/tidy/foreign-names.txt lists", &broken);
    }

    #[test]
    fn the_page_of_status_words_has_each_word_once() {
        let next = |state: &MemberState| match state {
            MemberState::Online => Some(MemberState::Left),
            MemberState::Left => Some(MemberState::Lost),
            MemberState::Lost => Some(MemberState::Down),
            MemberState::Down => Some(MemberState::Unknown),
            MemberState::Unknown => None,
        };
        let members = std::iter::successors(Some(MemberState::Online), next);
        let members = members.map(|state| serde_json::to_value(state).unwrap().as_str().unwrap().to_owned());
        let mut words: Vec<String> =
            ServiceState::ALL.iter().map(|state| state.word().to_owned()).chain(members).collect();
        let page = fs::read_to_string(root().join("docs/guide/finding-a-fault.md")).unwrap();
        let tables = page.lines().skip_while(|line| *line != "## States of VMs");
        let rows = tables.filter_map(|line| line.strip_prefix("| `")?.split('`').next());
        let mut rows: Vec<String> = rows.map(str::to_lowercase).collect();
        // `absent` is not a `MemberState`. A host without quorum shows it for a member whose last known state was
        // `online`.
        words.push("absent".to_owned());
        words.sort();
        rows.sort();
        assert_eq!(rows, words);
    }
}

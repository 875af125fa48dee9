//! The commands and flags that a build's help texts offer, and whether the recorded calls use all of them.

use super::{PATIENCE, files};
use anyhow::{Result, ensure};
use belay_lab::command;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// Each command, such as `belay vm add`, with its help.
#[derive(Default)]
pub(crate) struct Commands(BTreeMap<String, Help>);

#[derive(Default)]
struct Help {
    status: Option<i32>,
    /// Each flag with all its spellings, the long one last.
    flags: Vec<Vec<String>>,
    /// The other names of the command, such as `belay stop`.
    aliases: Vec<String>,
}

impl Commands {
    /// Adds a command with its flags, and the same for the commands below it.
    pub(crate) fn read(&mut self, program: &Path, words: &str, help: &str) -> Result<()> {
        let (name, arguments) = words.split_once(' ').unwrap_or((words, ""));
        let output =
            command::run(Command::new(program).arg0(name).args(arguments.split_whitespace()).arg(help), PATIENCE)?;
        let text = output.stdout + &output.stderr;
        let spellings = |line: &str| -> Vec<String> {
            let words = line.split([' ', ',']).filter(|word| !word.is_empty());
            words.take_while(|word| word.starts_with('-') && word.len() > 1).map(str::to_owned).collect()
        };
        // A line of prose can begin with a flag too, but it is either not indented or indented as a description.
        let declares = |line: &&str| (1..=8).contains(&(line.len() - line.trim_start().len()));
        let mut flags: Vec<_> = text.lines().filter(declares).map(spellings).filter(|flag| !flag.is_empty()).collect();
        if !name.starts_with("belay") {
            // The commands of the Cluster Suite also name flags inside their synopses, such as `nodes [-a]`.
            for word in text.split([' ', '\n', '[', ']']).filter(|word| word.len() == 2 && word.starts_with('-')) {
                if !flags.iter().flatten().any(|known| known == word) {
                    flags.push(vec![word.to_owned()]);
                }
            }
        }
        self.0.insert(words.to_owned(), Help { status: output.code, flags, aliases: Vec::new() });
        let (first, end) = match words {
            // `belay --help` lists its commands in several sections.
            "belay" => ("Usage:", "Options:"),
            _ if words.ends_with("_tool") => ("usage:", "Options:"),
            _ => ("Commands:", ""),
        };
        let lines = text.lines().skip_while(|line| !line.starts_with(first)).skip(1).take_while(|line| *line != end);
        let mut command = String::new();
        for (below, line) in lines.filter_map(|line| Some((line.strip_prefix("  ")?.split([' ', ',']).next()?, line))) {
            if name == "belay" && !["", "help"].contains(&below) {
                command = format!("{words} {below}");
                self.read(program, &command, help)?;
            } else if below.starts_with(char::is_alphabetic) {
                self.0.entry(format!("{words} {below}")).or_default();
            }
            if let (Some((_, alias)), Some(help)) = (line.split_once("[alias: "), self.0.get_mut(&command)) {
                help.aliases.push(format!("{words} {}", alias.trim_end_matches(']')));
            }
        }
        Ok(())
    }

    /// One line for each command, and for each spelling of each flag.
    pub(crate) fn lines(&self) -> BTreeSet<String> {
        let mut lines = BTreeSet::new();
        for (command, help) in &self.0 {
            for command in help.aliases.iter().chain([command]) {
                lines.insert(format!("{command}, whose help exits with {:?}", help.status));
                lines.extend(help.flags.iter().flatten().map(|flag| format!("{command} {flag}")));
            }
        }
        lines
    }

    /// The commands and flags that no call uses.
    pub(crate) fn uncalled(&self) -> Result<BTreeSet<String>> {
        let calls = files::calls()?;
        let simple_commands = calls.iter().flat_map(|call| call.command.split([';', '|', '&', '(', ')']));
        let used: BTreeSet<String> = simple_commands.flat_map(|simple| self.used_by(simple)).collect();
        let mut uncalled = BTreeSet::new();
        for (command, help) in &self.0 {
            if !used.contains(command) {
                uncalled.insert(command.clone());
            }
            for flag in &help.flags {
                let mut spellings = flag.iter().map(|spelling| format!("{command} {spelling}"));
                if !spellings.clone().any(|spelling| used.contains(&spelling)) {
                    uncalled.extend(spellings.next_back());
                }
            }
        }
        Ok(uncalled)
    }

    /// The commands and flags in a simple command of the shell. Words before the program, such as `runuser`, are
    /// skipped.
    fn used_by(&self, simple: &str) -> Vec<String> {
        let words: Vec<&str> = simple.split_whitespace().skip_while(|word| !self.0.contains_key(*word)).collect();
        let commands: Vec<String> =
            (1..=words.len()).map(|end| words[..end].join(" ")).take_while(|it| self.0.contains_key(it)).collect();
        // `belay fence test --yes` does not use the `--yes` of `belay fence`. Only `--json` belongs to all levels.
        let innermost = commands.iter().rposition(|command| !self.0[command].flags.is_empty());
        let mut used = commands.clone();
        for (level, command) in commands.iter().enumerate() {
            let flags =
                words.iter().filter(|word| **word == "--json" || word.starts_with('-') && Some(level) == innermost);
            used.extend(flags.map(|flag| format!("{command} {flag}")));
        }
        used
    }
}

/// Fails unless `uncalled.txt` gives a reason for exactly these commands and flags.
pub(crate) fn have_reasons(uncalled: &BTreeSet<String>) -> Result<()> {
    let matches = |pattern: &str, item: &str| match (pattern.strip_prefix('*'), pattern.strip_suffix(" *")) {
        (Some(end), _) => item.ends_with(end),
        (_, Some(command)) => item == command || item.starts_with(&format!("{command} -")),
        _ => item == pattern,
    };
    let patterns: Vec<String> = files::exceptions("uncalled.txt")?.into_iter().map(|item| item.line).collect();
    let missing: Vec<_> = uncalled.iter().filter(|item| !patterns.iter().any(|it| matches(it, item))).collect();
    let needless: Vec<_> = patterns.iter().filter(|it| !uncalled.iter().any(|item| matches(it, item))).collect();
    ensure!(
        missing.is_empty() && needless.is_empty(),
        "these need a call in calls.txt or a reason in uncalled.txt: {missing:?}; remove these from uncalled.txt: {needless:?}"
    );
    Ok(())
}

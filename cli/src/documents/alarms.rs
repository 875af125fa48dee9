//! Generates `docs/reference/alarms.md` from the list of alarms, and checks that list against the code.

use crate::belay;
use crate::console::Console;
use belay_proto::ServiceName;
use belay_proto::alarm::AlarmKind;
use std::ffi::OsString;
use std::fmt::Write;
use std::path::Path;

const INTRODUCTION: &str = "\
# Alarms

An alarm is a problem that needs an administrator. `belay status` lists the alarms under \"Needs attention\", each with
its name in brackets and advice on what to do. This page explains every alarm in more detail, and `belay help NAME`
prints the same text. An alarm normally clears by itself when its cause is gone.

The name of an alarm never changes, so [scripts](json.md#alarms), [notifications](notifications.md) and
[alert rules](metrics.md#alerts) can rely on it, but its wording may change. In the commands below, replace `HOST`,
`SERVICE` (such as `vm:web1`) and `VM` (such as `web1`) with the names from the alarm.
";

#[test]
fn the_generated_page_of_alarms_has_each_alarm() {
    let (mut page, mut section) = (INTRODUCTION.to_owned(), None);
    for row in AlarmKind::ALL.iter().map(|kind| kind.row()) {
        if section.replace(row.section) != Some(row.section) {
            let _ = writeln!(page, "\n## {}", row.section.title());
        }
        // The links in the list are relative to `docs`, and this page is in a folder below it.
        let text = textwrap::fill(&row.manual.replace("](", "](../"), lines());
        let _ = writeln!(page, "\n### {}\n\n**{}.**\n{text}", row.name, row.title);
        if !row.commands.is_empty() {
            page.push('\n');
        }
        for (command, there) in row.patterns() {
            let _ = writeln!(page, "* `{command}`{}", if there { " on that host" } else { "" });
        }
    }
    belay_tidy::generated_page("docs/reference/alarms.md", &page);
}

/// Wrapping options that break lines only at spaces, so that links stay intact.
fn lines() -> textwrap::Options<'static> {
    let options = textwrap::Options::new(140).break_words(false).word_separator(textwrap::WordSeparator::AsciiSpace);
    options.word_splitter(textwrap::WordSplitter::NoHyphenation)
}

#[test]
fn the_command_line_accepts_each_command_of_an_alarm() {
    let vm = ServiceName::vm("-Bob's PC").unwrap();
    for kind in AlarmKind::ALL {
        let alarm = kind.alarm("").on(["node2"]).of([&vm]);
        assert_eq!(alarm.commands.len(), kind.row().commands.len(), "{alarm:?}");
        for words in alarm.commands.into_iter().map(|command| command.words) {
            let mut console =
                Console { out: Box::new(std::io::sink()), err: Box::new(std::io::sink()), ..Console::of_process() };
            if words[0] == "belay" {
                assert!(belay::understands(&words.iter().map(OsString::from).collect::<Vec<_>>()), "{words:?}");
            } else if let Some(result) = crate::old::run(&words[0], &words[1..], Path::new("/nowhere"), &mut console) {
                // A valid command gets as far as failing to connect to the daemon.
                assert!(
                    result.as_ref().is_err_and(|error| error.to_string().contains("cannot reach")),
                    "{words:?}: {result:?}"
                );
            } else {
                assert!(["virsh", "systemctl", "corosync-keygen", "ip"].contains(&words[0].as_str()), "{words:?}");
            }
        }
    }
}

#[test]
fn some_code_raises_each_alarm() {
    let raises = |file: &belay_tidy::File| {
        file.is(".rs")
            && !file.is_test()
            && ["engine/src/", "daemon/src/stalls/", "cli/src/belay/notify/"].iter().any(|f| file.path.starts_with(f))
    };
    let files: Vec<_> = belay_tidy::files().into_iter().filter(raises).collect();
    let lines = files.iter().flat_map(|file| belay_tidy::code(file)).map(|(_, line)| line);
    let named = lines.flat_map(|line| line.split("AlarmKind::").skip(1));
    let raised: Vec<&str> = named.filter_map(|rest| rest.split(|c: char| !c.is_alphanumeric()).next()).collect();
    let never: Vec<_> = AlarmKind::ALL.iter().filter(|kind| !raised.contains(&format!("{kind:?}").as_str())).collect();
    assert!(never.is_empty(), "no code raises {never:?}");
}

#[test]
fn no_alarm_has_the_name_of_a_command() {
    let belay = belay::command_line();
    assert!(AlarmKind::ALL.iter().all(|kind| belay.find_subcommand(kind.row().name).is_none()));
}

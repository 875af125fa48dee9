//! Rules about the book for administrators and the folder for developers: each lists its pages, the book's links stay
//! in it, and each subject has one page.

use belay_tidy::{File, code, files, refuse};

const DEVELOPERS: &str = "docs/developers/";

fn pages() -> Vec<File> {
    let in_book = |file: &File| file.path.starts_with("docs/") && !file.path.starts_with(DEVELOPERS) && file.is(".md");
    files().into_iter().filter(in_book).collect()
}

#[test]
fn the_book_lists_every_page_once_and_its_links_stay_in_it() {
    let pages = pages();
    let summary = &pages.iter().find(|page| page.path == "docs/SUMMARY.md").unwrap().text;
    let mut broken = Vec::new();
    for page in &pages {
        let listed = summary.matches(&format!("({})", &page.path["docs/".len()..])).count();
        if listed != 1 && page.path != "docs/SUMMARY.md" {
            broken.push(format!("docs/SUMMARY.md lists {} {listed} times", page.path));
        }
        let above_book = format!("]({}", "../".repeat(page.path.matches('/').count()));
        let leaves = |line: &str| line.contains(&above_book) || line.contains("developers/");
        broken.extend(page.lines().filter(|(_, line)| leaves(line)).map(|(number, _)| {
            format!("{}:{number}: the book does not contain that file; give the fact in place", page.path)
        }));
    }
    refuse("the pages in docs/ are one book", &broken);
}

fn written_pages() -> impl Iterator<Item = File> {
    pages().into_iter().filter(|page| !page.text.starts_with("<!-- `make pages`"))
}

/// Fencing, watchdogs and administrators can all give a false proof, so the promise must not appear without its
/// conditions.
#[test]
fn a_promise_that_nothing_runs_twice_links_to_its_conditions() {
    let promises =
        ["never runs twice", "never runs in two", "cannot run twice", "No two hosts have", "prevents split brain"];
    let mut broken = Vec::new();
    for page in written_pages().chain(files().into_iter().filter(|file| file.path == "README.md")) {
        for paragraph in page.text.split("\n\n").map(|lines| lines.split_whitespace().collect::<Vec<_>>().join(" ")) {
            let has_conditions = page.is("split-brain.md") || paragraph.contains("split-brain.md");
            if !has_conditions && promises.iter().any(|promise| paragraph.contains(promise)) {
                broken.push(format!("{}: {paragraph}", page.path));
            }
        }
    }
    refuse("these paragraphs link to docs/reference/split-brain.md", &broken);
}

#[test]
fn old_commands_older_versions_tests_and_times_stay_on_their_pages() {
    let homes: [(&[&str], &[&str]); 7] = [
        (&["clustat", "clusvcadm", "ccs_tool", "cman_tool"], &["from-cluster-suite.md"]),
        (&["0.1.0", "Belay 0.", "ersion 0."], &["UPGRADING.md", "from-cluster-suite.md"]),
        (&["not tested", "No test", "no test"], &["tested.md"]),
        (&[" 2.2 s", " 2.6 s", " 5.1 s"], &["timeouts.md"]),
        (&["`daemon_grace` (", "`quorum_grace` (", "`silent_grace` ("], &["failures.md"]),
        (&["`stop` timeout (", "host joins or leaves, or"], &["vms.md"]),
        (&["`shutdown_timeout` ("], &["shutdowns.md"]),
    ];
    let mut broken = Vec::new();
    for page in written_pages() {
        for (marks, home) in homes.iter().filter(|(_, home)| !home.iter().any(|name| page.is(name))) {
            let strays = page.lines().filter(|(_, line)| marks.iter().any(|mark| line.contains(mark)));
            broken.extend(strays.map(|(number, _)| format!("{}:{number}: belongs in {}", page.path, home[0])));
        }
    }
    refuse("each of these subjects has one page", &broken);
}

/// Administrators search the manual for the words of a message, so a reworded message must be reworded there too.
#[test]
fn the_messages_in_the_manual_are_those_of_the_programs() {
    let files = files();
    let page = &files.iter().find(|file| file.path == "docs/reference/messages.md").unwrap().text;
    let quoted: Vec<&str> = page.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect();
    assert!(!quoted.is_empty(), "no messages found: this test looks in the wrong place");
    let sources = files.iter().filter(|file| file.is(".rs") && !file.is_test());
    let lines: Vec<&str> = sources.flat_map(code).map(|(_, line)| line).collect();
    let is_unknown = |words: &&str| !lines.iter().any(|line| line.contains(*words));
    let broken: Vec<String> = quoted.into_iter().filter(is_unknown).map(str::to_owned).collect();
    refuse("docs/reference/messages.md quotes only messages that the source has", &broken);
}

#[test]
fn the_changelog_begins_with_what_changes_for_administrators() {
    let changelog = files().into_iter().find(|file| file.path == "CHANGELOG.md").unwrap().text;
    let newest = changelog.lines().skip_while(|line| !line.starts_with("## "));
    let headings: Vec<&str> = newest.filter(|line| line.starts_with("### ")).take(2).collect();
    assert_eq!(headings, ["### What changes for administrators", "### Before you upgrade"]);
}

#[test]
fn the_folder_for_developers_lists_its_pages() {
    let files = files();
    let index = &files.iter().find(|file| file.path == format!("{DEVELOPERS}README.md")).unwrap().text;
    let pages = files.iter().filter_map(|file| file.path.strip_prefix(DEVELOPERS));
    // The decisions have an index of their own.
    let pages = pages.filter(|name| *name != "README.md" && !name.contains('/'));
    let broken: Vec<String> = pages.filter(|name| !index.contains(&format!("({name})"))).map(str::to_owned).collect();
    refuse("docs/developers/README.md lists every page of its folder", &broken);
}

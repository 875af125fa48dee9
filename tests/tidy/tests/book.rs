//! Rules about the book for administrators and the folder for developers: each lists its pages, the book's links stay in it,
//! and it explains every alarm.

use belay_tidy::{File, files, refuse};
use std::collections::BTreeSet;

const DEVELOPERS: &str = "docs/developers/";

/// Functions that word an alarm, although their names do not say so.
const ALSO_ALARMS: [&str; 2] = ["moved_away", "ignored_edit"];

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
        let leaves = |line: &str| line.contains("](../") || line.contains("](developers/");
        broken.extend(page.lines().filter(|(_, line)| leaves(line)).map(|(number, _)| {
            format!("{}:{number}: the book does not contain that file; name it without a link", page.path)
        }));
    }
    refuse("the pages in docs/ are one book", &broken);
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

/// Whether the text of a function, from its name on, contains alarms.
fn words_alarms(function: &str) -> bool {
    let name = function.split('(').next().unwrap_or_default();
    let adds_one = function.contains("alarms.insert(") || function.contains("round.trouble = ");
    name.contains("alarm") || ALSO_ALARMS.contains(&name) || adds_one
}

/// The alarms are the texts in the functions that [`words_alarms`] finds. Each phrase in the first column of the page is a part of
/// one, with `…` for what changes.
#[test]
fn the_book_explains_every_alarm_and_no_others() {
    let pages = pages();
    let page = &pages.iter().find(|page| page.path == "docs/alarms.md").unwrap().text;
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `")?.split(" | ").next());
    let phrases: BTreeSet<&str> = rows.flat_map(|cell| cell.split('`').step_by(2)).filter(|p| p.len() > 2).collect();
    let says = |text: &str, phrase: &str| phrase.split('…').all(|part| text.contains(part.trim()));
    let engine: Vec<File> = files()
        .into_iter()
        .filter(|file| ["engine/src/", "driver/src/"].iter().any(|f| file.path.starts_with(f)) && !file.is_test())
        .collect();
    let mut texts = Vec::new();
    for file in &engine {
        let lines = file.text.lines().map(str::trim).filter(|line| !line.starts_with("//"));
        let code = lines.map(|line| line.strip_suffix('\\').map_or_else(|| format!("{line}\n"), str::to_owned));
        let code: String = code.collect();
        let alarms = code.split("fn ").filter(|function| words_alarms(function));
        texts.extend(
            alarms.flat_map(|function| function.split('"').skip(1).step_by(2).map(str::to_owned).collect::<Vec<_>>()),
        );
    }
    assert!(texts.len() > 30, "this test looks in the wrong place");
    let everything: String = engine.iter().map(|file| file.text.as_str()).collect();
    let mut broken: Vec<String> = Vec::new();
    // Shorter texts are parts of others.
    let long = |text: &&String| text.split(' ').filter(|word| !word.contains('{')).count() >= 9;
    broken.extend(texts.iter().filter(long).filter(|text| !phrases.iter().any(|phrase| says(text, phrase))).cloned());
    let gone = |phrase: &&&str| !texts.iter().any(|text| says(text, phrase)) && !says(&everything, phrase);
    broken.extend(phrases.iter().filter(gone).map(|phrase| format!("no alarm says: {phrase}")));
    refuse("docs/alarms.md has every alarm", &broken);
}

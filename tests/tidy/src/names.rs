//! Finds the options and settings that a page of the manual names, so that tests can check that they exist.
//!
//! A page also names those of other programs, which look the same. `tests/tidy/foreign-names.txt` lists them.

use crate::{File, files};
use std::collections::BTreeSet;

/// The pages that administrators read.
#[must_use]
pub fn pages() -> Vec<File> {
    let is_in_manual = |path: &str| path.starts_with("docs/") && !path.starts_with("docs/developers/");
    let is_page = |file: &File| is_in_manual(&file.path) || ["README.md", "UPGRADING.md"].contains(&file.path.as_str());
    files().into_iter().filter(|file| file.is(".md") && is_page(file)).collect()
}

/// The options, settings and XML elements that do not belong to Belay's commands or to `cluster.conf`.
#[must_use]
pub fn foreign() -> BTreeSet<&'static str> {
    let lines = include_str!("../foreign-names.txt").lines().filter(|line| !line.starts_with('#'));
    lines.flat_map(str::split_whitespace).collect()
}

/// The inline code of a page, with each line break replaced by a space.
#[must_use]
pub fn inline_code(page: &str) -> Vec<String> {
    let spans = page.split("```").step_by(2).flat_map(|prose| prose.split('`').skip(1).step_by(2));
    spans.map(|span| span.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// The code blocks of a page. Each begins with the name of its language, if it has one.
pub fn code_blocks(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").skip(1).step_by(2)
}

/// The long options, with their dashes, that a page names without a command or for `belayd`.
///
/// Those in a command line of `belay` are left out, because a test gives that whole line to the program's parser.
#[must_use]
pub fn options(page: &str) -> Vec<String> {
    let lines = code_blocks(page).flat_map(str::lines).map(|line| line.trim_start_matches("# ").to_owned());
    let code = inline_code(page).into_iter().filter(|span| span.starts_with("--") || span.starts_with("belayd "));
    let mut options = Vec::new();
    for code in code.chain(lines.filter(|line| line.starts_with("belayd "))) {
        options.extend(code.split([' ', '=']).filter(|word| word.starts_with("--")).map(str::to_owned));
    }
    options
}

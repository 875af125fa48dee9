//! Writes the short pages that an installation has at the former paths of the manual.
//!
//! Administrators copy alert rules and units, which link to the manual. A symbolic link would not do, because one
//! former page has become several, and the relative links in a page do not work from another directory. So each short
//! page lists the sections of the new pages, under the anchors that the old links have.

use std::fmt::Write as _;

/// The table of former and present pages, as a path in the source tree.
pub(super) const TABLE: &str = "packaging/moved-pages";

/// The beginning of each short page. A [`section`] follows for each new page.
pub(super) const HEAD: &str = "# This page has moved\n\nIts contents are now in the following pages.\n";

/// The rows of the table: a former page, and the pages that have its contents now. All paths are relative to `docs`.
pub(super) fn rows(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' '))
}

/// The links to the page at `path` and to each of its anchors.
pub(super) fn section(path: &str, text: &str) -> String {
    let title = text.lines().find_map(|line| line.strip_prefix("# ")).unwrap_or(path);
    let mut section = format!("\n## [{title}]({path})\n\n");
    for (anchor, name) in text.lines().filter_map(anchor_of) {
        // Writing to a String cannot fail.
        let _ = writeln!(section, "* <a id=\"{anchor}\"></a>[{name}]({path}#{anchor})");
    }
    section
}

/// The anchor that a line defines, and its name for a reader.
fn anchor_of(line: &str) -> Option<(String, &str)> {
    if let Some((_, rest)) = line.split_once("<a id=\"") {
        let (anchor, _) = rest.split_once('"')?;
        return Some((anchor.to_owned(), anchor));
    }
    let heading = line.strip_prefix("##")?.trim_start_matches('#').trim();
    let kept = heading.chars().filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter));
    Some((kept.collect::<String>().to_lowercase().replace(' ', "-"), heading))
}

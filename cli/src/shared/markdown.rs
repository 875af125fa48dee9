//! Shows texts of the manual in a terminal.

/// Markdown as plain text, and the targets of its links.
pub(crate) fn without_markup(mut markdown: &str) -> (String, Vec<&str>) {
    let (mut text, mut pages) = (String::new(), Vec::new());
    while let Some((before, link)) = markdown.split_once('[')
        && let Some((words, rest)) = link.split_once("](")
        && let Some((page, rest)) = rest.split_once(')')
    {
        text.extend([before, words]);
        pages.push(page);
        markdown = rest;
    }
    ((text + markdown).replace("**", ""), pages)
}

//! Rules about the book for administrators and the folder for developers: each lists its pages, and the book's links stay in
//! it.

use belay_tidy::{File, files, refuse};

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
